"""A real network file system: one GlusterFS server and three FUSE mounts on loopback, each standing for one host."""

import contextlib
import errno
import itertools
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import anyio.lowlevel
import pytest
from cronstable_fs.backend import make
from cronstable_fs.layout import Layout
from cronstable_fs.lease import FilesystemLeaseStore
from cronstable_fs.settings import parse
from cronstable_fs.state import FilesystemStateStore
from cronstable_fs.state_settings import StateSettings

from cronstable.api import Held, Holder, PluginError, Seen, StateStore, StoreUnavailable, Topology, Vacant
from cronstable.system.clock import SystemClock, SystemIds
from cronstable.system.files import SystemFiles
from cronstable.system.threads import ThreadLanes
from cronstable.testing.batch_contract import BatchContract
from cronstable.testing.clock import always, until
from cronstable.testing.host import FakeHost
from cronstable.testing.state_contract import StateStoreContract

pytestmark = [pytest.mark.integration, pytest.mark.anyio, pytest.mark.release]

STORAGE = """volume posix
  type storage/posix
  option directory {brick}
end-volume
"""
LOCKS = """volume locks
  type features/locks
  subvolumes posix
end-volume
"""
SERVER = """volume brick
  type performance/io-threads
  subvolumes {below}
end-volume
volume server
  type protocol/server
  option transport-type tcp
  option transport.socket.bind-address 127.0.0.1
  option transport.socket.listen-port {port}
  option auth.addr.brick.allow 127.0.0.1
  option auth.login.brick.allow *
  subvolumes brick
end-volume
"""
CLIENT = """volume remote
  type protocol/client
  option transport-type tcp
  option remote-host 127.0.0.1
  option remote-port {port}
  option remote-subvolume brick
end-volume
"""


Ports = Callable[[int], list[int]]


def missing() -> str | None:
    """Return the reason why these tests cannot run here, or None."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "mounting needs root on Linux"
    if not os.path.exists("/dev/fuse"):
        return "there is no /dev/fuse"
    absent = [name for name in ("glusterfs", "glusterfsd") if shutil.which(name) is None]
    return "GlusterFS is not installed: apt-get install glusterfs-server glusterfs-client" if absent else None


class Gluster:
    """The server and its mounts. Every process is ended by its own pid, every mount by its own path."""

    def __init__(self, directory: Path, port: int, mounts: int, *, locks: bool = True) -> None:
        self.directory = directory
        self.server: subprocess.Popen[bytes] | None = None
        self.clients: list[subprocess.Popen[bytes]] = []
        self.mounts = [directory / f"mount-{number}" for number in range(mounts)]
        (directory / "brick").mkdir(parents=True)
        storage = STORAGE.format(brick=directory / "brick") + (LOCKS if locks else "")
        server = SERVER.format(below="locks" if locks else "posix", port=port)
        (directory / "server.vol").write_text(storage + server)
        (directory / "client.vol").write_text(CLIENT.format(port=port))
        self._port = port

    async def start(self) -> None:
        await self.start_server()
        for number, mount in enumerate(self.mounts):
            mount.mkdir()
            volume, log = self.directory / "client.vol", self.directory / f"client-{number}.log"
            self.clients.append(self._spawn("glusterfs", volume, log, "--direct-io-mode=disable", str(mount)))
        await self.usable()

    async def start_server(self) -> None:
        self.server = self._spawn("glusterfsd", self.directory / "server.vol", self.directory / "server.log")
        await until(self._listening, within=20, every=0.05, what="the file server")

    def kill_server(self) -> None:
        assert self.server is not None
        self.server.kill()
        self.server.wait()

    async def restart_server(self) -> None:
        """Restart the server, which drops every lock."""
        self.kill_server()
        await self.start_server()
        await self.usable()

    async def usable(self) -> None:
        for mount in self.mounts:
            await until(partial(self._works, mount), within=30, every=0.05, what=f"the mount {mount}")

    def stop_client(self, number: int) -> None:
        """Make every call on that mount hang."""
        self.clients[number].send_signal(signal.SIGSTOP)
        os.waitpid(self.clients[number].pid, os.WUNTRACED)

    def continue_client(self, number: int) -> None:
        self.clients[number].send_signal(signal.SIGCONT)

    def close(self) -> None:
        for client, mount in zip(self.clients, self.mounts, strict=True):
            client.send_signal(signal.SIGCONT)
            subprocess.run(["umount", "-l", str(mount)], check=False, capture_output=True)
            client.kill()
            client.wait()
        if self.server is not None:
            self.kill_server()

    def _spawn(self, program: str, volume: Path, log: Path, *arguments: str) -> subprocess.Popen[bytes]:
        command = [program, "-N", "-f", str(volume), "-l", str(log), *arguments]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def _listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._port)) == 0

    @staticmethod
    def _works(mount: Path) -> bool:
        try:
            (mount / ".alive").write_bytes(b"x")
        except OSError:
            return False
        return os.path.ismount(mount)


@pytest.fixture(scope="module")
def volume(tmp_path_factory: pytest.TempPathFactory, free_ports: Ports) -> Iterator[Gluster]:
    reason = missing()
    if reason is not None:
        pytest.skip(f"THE NETWORK FILE SYSTEM WAS NOT TESTED: {reason}")
    gluster = Gluster(tmp_path_factory.mktemp("gluster"), free_ports(1)[0], 3)
    try:
        anyio.run(gluster.start)
        yield gluster
    finally:
        gluster.close()


@pytest.fixture
def places(volume: Gluster, request: pytest.FixtureRequest) -> list[Path]:
    """Return the path of one new directory on each of the three mounts."""
    return [mount / request.node.name[:60] for mount in volume.mounts]


def real_host(name: str, fs: SystemFiles) -> Any:
    host: Any = FakeHost(SystemClock(), name, fs=fs)
    host.threads, host.ids = ThreadLanes(), SystemIds()
    return host


class Host:
    """One host's process: a store on its own mount."""

    def __init__(self, place: Path, name: str, *, op_timeout: float = 30.0, fs: SystemFiles | None = None) -> None:
        self.host = host = real_host(name, fs or SystemFiles())
        self.me = Holder(name, host.ids.token())
        self.layout = Layout.of(str(place), "default", "e")
        self.store = FilesystemLeaseStore(
            host, self.layout, "e", ttl=15.0, op_timeout=op_timeout, use_process_locks=True
        )

    async def win(self, over: Seen | None = None) -> Any:
        answer = await self.store.acquire(self.me, 15.0, nonce=self.host.ids.token(), over=over)
        assert isinstance(answer, Held), answer
        return answer.grant

    async def seen(self) -> Seen:
        answer = await self.store.observe()
        assert isinstance(answer, Seen), answer
        return answer


async def test_a_write_on_one_host_is_seen_by_the_next_read_on_another(places: list[Path]) -> None:
    a, b = Host(places[0], "a"), Host(places[1], "b")
    assert await b.store.observe() == Vacant(None)
    grant = await a.win()
    assert (await b.seen()).record.nonce == grant.nonce
    for number in range(20):
        answer = await a.store.renew(grant, nonce=f"n{number}")
        assert isinstance(answer, Held)
        grant = answer.grant
        assert (await b.seen()).record.nonce == f"n{number}"
    await a.store.release(grant, ("run-1",))
    assert await b.store.observe() == Vacant(grant.fence, ("run-1",))


async def test_process_locks_are_not_used_on_a_network_mount(places: list[Path]) -> None:
    a, b = Host(places[0], "a"), Host(places[1], "b")
    grant = await a.win()
    assert "life" not in json.loads(Path(b.layout.lease).read_bytes())
    assert not os.path.exists(b.layout.life)
    assert grant.owns((await b.seen()).record)


async def test_three_competing_hosts_never_overlap_terms(places: list[Path], storm: Any) -> None:
    held_results = await anyio.to_thread.run_sync(lambda: storm.run_workers(places, 150))
    storm.check_fences(held_results)
    assert {held["who"][:2] for held in held_results} == {"w0", "w1", "w2"}


async def test_a_reboot_mark_is_made_by_one_host_only(places: list[Path]) -> None:
    a, b = Host(places[0], "a"), Host(places[1], "b")
    first = await a.win()
    assert await a.store.mark_reboot(first, "set", "job", nonce="n1")
    second = await b.win(over=await b.seen())
    assert not await b.store.mark_reboot(second, "set", "job", nonce="n2")
    assert await b.store.reboot_marks("set") == {"job"}


async def test_holder_frozen_under_the_lock_blocks_takeovers(volume: Gluster, places: list[Path]) -> None:
    a, b = Host(places[0], "a"), Host(places[1], "b")
    grant = await a.win()
    judged = await b.seen()
    fd = os.open(a.layout.lock, os.O_RDWR)
    assert a.host.fs.lock(fd)
    volume.stop_client(0)
    try:
        with pytest.raises(StoreUnavailable, match="the lock was not free"):
            await Host(places[1], "b", op_timeout=3.0).win(over=judged)
        assert grant.owns((await b.seen()).record)
    finally:
        volume.continue_client(0)
        os.close(fd)


async def test_a_mount_that_hangs_is_unavailable_in_time_and_works_again_afterwards(
    volume: Gluster, places: list[Path]
) -> None:
    a, b = Host(places[0], "a", op_timeout=1.0), Host(places[1], "b")
    grant = await Host(places[0], "a").win()  # without the short timeout
    volume.stop_client(0)
    try:
        with pytest.raises(StoreUnavailable, match="no answer from the mount"):
            await a.store.renew(grant, nonce="hung")
        assert (await b.seen()).record.nonce == grant.nonce
    finally:
        volume.continue_client(0)
    answers: list[Any] = []

    async def renew_again() -> None:
        while not answers:
            try:
                answers.append(await a.store.renew(replace(grant, tried=("hung", "after")), nonce="after"))
            except StoreUnavailable:
                await anyio.lowlevel.checkpoint()

    with anyio.fail_after(30):
        await renew_again()
    assert isinstance(answers[0], Held)


class InterruptedFileSystem(SystemFiles):
    """A file system that runs an action once, just before the named call."""

    def __init__(self, call: str, interruption: Callable[[], None]) -> None:
        super().__init__()
        self.call, self.interruption, self.done = call, interruption, False

    def _inject_fault(self, call: str) -> None:
        if call == self.call and not self.done:
            self.done = True
            self.interruption()

    def replace(self, source: str, target: str) -> None:
        self._inject_fault("replace")
        super().replace(source, target)

    def fsync(self, fd: int) -> None:
        self._inject_fault("fsync")
        super().fsync(fd)


async def test_a_server_restart_between_the_last_check_and_the_rename_makes_no_second_leader(
    volume: Gluster, places: list[Path]
) -> None:
    """The lock is lost, another host takes over, and then the first host's rename overwrites its lease."""
    b = Host(places[1], "b")
    won: list[Any] = []

    async def restart_and_take_over() -> None:
        judged = await b.seen()
        await volume.restart_server()
        won.append(await b.win(over=judged))

    disk = InterruptedFileSystem("replace", lambda: anyio.from_thread.run(restart_and_take_over))
    a = Host(places[0], "a", fs=disk)
    disk.done = True
    grant = await a.win()
    disk.done = False
    a.host.threads = LoopAwareThreads()
    with pytest.raises(StoreUnavailable, match="lost the lock during a write") as failure:
        await a.store.renew(grant, nonce="covering")
    assert failure.value.ambiguous
    assert len(won) == 1
    a.host.threads = ThreadLanes()
    tried = replace(grant, tried=("covering",))
    assert not isinstance(await a.store.renew(tried, nonce="again"), Held)
    assert won[0].fence > grant.fence


async def test_a_server_restart_before_the_write_only_means_taking_the_lock_again(
    volume: Gluster, places: list[Path]
) -> None:
    b = Host(places[1], "b")
    disk = InterruptedFileSystem("fsync", lambda: anyio.from_thread.run(volume.restart_server))
    a = Host(places[0], "a", fs=disk)
    disk.done = True
    grant = await a.win()
    disk.done = False
    a.host.threads = LoopAwareThreads()
    answer: Any = None
    # The temporary file's descriptor may not survive the restart. The next round then renews.
    with contextlib.suppress(StoreUnavailable):
        answer = await a.store.renew(grant, nonce="n2")
    if answer is None:
        answer = await a.store.renew(grant, nonce="n3")
    assert disk.done
    assert isinstance(answer, Held)
    assert (await b.seen()).record.nonce == answer.grant.nonce


class LoopAwareThreads:
    """A thread pool that remembers its event loop, so that an injected fault can use it."""

    async def run(self, call: Callable[[], Any], *, timeout: float, lane: str = "default") -> Any:
        with anyio.fail_after(timeout):
            return await anyio.to_thread.run_sync(call)


class RunningElection:
    """A whole election on one host."""

    def __init__(self, place: Path, name: str, ttl: int = 60) -> None:
        self.host = real_host(name, SystemFiles())
        settings = parse({"path": str(place), "ttl": ttl})
        self.election = make(self.host.context("filesystem", settings), self.host)
        self.scope = anyio.CancelScope()

    @property
    def leads(self) -> bool:
        return self.election.view().is_leader

    async def run(self, *, task_status: Any = anyio.TASK_STATUS_IGNORED) -> None:
        with self.scope:
            await self.election.run(self.host, task_status=task_status)


@asynccontextmanager
async def elections(places: list[Path], ttl: int) -> AsyncIterator[list[RunningElection]]:
    nodes = [RunningElection(place, name, ttl) for place, name in zip(places, "abc", strict=True)]
    async with anyio.create_task_group() as tasks:
        for node in nodes:
            await tasks.start(node.run)
        yield nodes
        for node in nodes:
            node.scope.cancel()


async def test_a_network_mount_is_elected_over_without_a_warning_about_its_topology(places: list[Path]) -> None:
    async with elections(places, ttl=60) as nodes:
        assert [node.leads for node in nodes] == [True, False, False]
        assert nodes[0].host.logged("THIS host") == []
        assert nodes[0].host.logged(f"election ready at {places[0]} ")


@asynccontextmanager
async def hold_lock(place: Path) -> AsyncIterator[None]:
    fs = SystemFiles()
    fd = fs.open(Layout.of(str(place), "default", "cluster/leader").lock, os.O_RDWR)
    try:
        await until(lambda: fs.lock(fd), within=10, what="a free lock")
        yield
    finally:
        fs.close(fd)


async def test_a_leader_whose_mount_hangs_stands_down_before_another_leads(volume: Gluster, places: list[Path]) -> None:
    async with elections(places, ttl=3) as nodes:
        await until(lambda: any(node.leads for node in nodes), within=30, what="a leader")
        number = [node.leads for node in nodes].index(True)
        leader = nodes[number]
        others = {name: node for name, node in zip("abc", nodes, strict=True) if node is not leader}
        async with anyio.create_task_group() as watch:
            watch.start_soon(never_two, nodes)
            # A mount that hangs while it holds the lock blocks all other nodes, so another host holds it meanwhile.
            async with hold_lock(places[number - 1]):
                volume.stop_client(number)
            try:
                await until(lambda: not leader.leads, within=10, what="standing down")
                await until(lambda: any(node.leads for node in others.values()), within=30, what="the takeover")
            finally:
                volume.continue_client(number)
            await until(lambda: leader.election.view().leader in others, within=30, what="the old leader following")
            watch.cancel_scope.cancel()


async def test_leadership_survives_a_restart_of_the_file_server(volume: Gluster, places: list[Path]) -> None:
    async with elections(places, ttl=3) as nodes, anyio.create_task_group() as watch:
        watch.start_soon(never_two, nodes)
        await until(lambda: any(node.leads for node in nodes), within=30, what="a leader")
        await volume.restart_server()
        lease = Path(Layout.of(str(places[1]), "default", "cluster/leader").lease)
        nonces: set[str] = set()

        def was_renewed() -> bool:
            # The read can fail while another host renames the file.
            with contextlib.suppress(OSError):
                nonces.add(json.loads(lease.read_text())["nonce"])
            return len(nonces) > 1

        await until(was_renewed, within=30, what="a renewal after the restart")
        await until(lambda: sum(node.leads for node in nodes) == 1, within=30, what="one leader after the restart")
        watch.cancel_scope.cancel()


async def never_two(nodes: list[RunningElection]) -> None:
    await always(lambda: sum(node.leads for node in nodes) <= 1, during=120, every=0.01, what="at most one leader")


async def test_a_mount_without_lock_support_is_refused(volume: Gluster, tmp_path: Path, free_ports: Ports) -> None:
    lockless = Gluster(tmp_path / "lockless", free_ports(1)[0], 1, locks=False)
    try:
        await lockless.start()
        node = RunningElection(lockless.mounts[0] / "share", "a")
        with (
            pytest.raises(PluginError, match=r"refusing to elect over .*: it does not lock"),
            anyio.fail_after(60),
        ):
            await node.run()
        assert not node.election.view().quorate
    finally:
        lockless.close()


class GlusterHarness:
    """A state harness that opens each handle on the next of three hosts. It does not change clocks."""

    def __init__(self, places: list[Path]) -> None:
        self.first = places[0]
        self.places = itertools.cycle(places)
        self.hosts: list[Any] = []
        self.down = False

    def store(self) -> StateStore:
        host = real_host("state", UnmountedFileSystem() if self.down else SystemFiles())
        self.hosts.append(host)
        return FilesystemStateStore(host, StateSettings(str(next(self.places))), op_timeout=30.0)

    def step_clock(self, seconds: float) -> None:
        return None

    async def aside(self) -> Sequence[bytes]:
        files = sorted((self.first / "default" / "quarantine").rglob("*.json"))
        return [file.read_bytes().rpartition(b"\n{")[0] for file in files]

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        self.down = True
        for host in self.hosts:
            host.threads = HungThreads()
        yield
        self.down = False
        for host in self.hosts:
            host.threads = ThreadLanes()


class UnmountedFileSystem(SystemFiles):
    """A file system that is not mounted."""

    def makedirs(self, path: str, mode: int = 0o700) -> None:
        raise OSError(errno.ENOTCONN, "Transport endpoint is not connected", path)


class HungThreads:
    """Threads that never answer in time."""

    async def run(self, call: Callable[[], Any], *, timeout: float, lane: str = "default") -> Any:
        raise TimeoutError


class TestStateOfThreeHosts(StateStoreContract, BatchContract):
    """The whole contract of a state store, each handle on another host."""

    page_size = 100  # A directory has no pages.

    @pytest.fixture
    def harness(self, places: list[Path]) -> GlusterHarness:
        return GlusterHarness(places)


async def test_a_restart_of_the_file_server_loses_no_acknowledged_record(volume: Gluster, places: list[Path]) -> None:
    harness = GlusterHarness(places)
    acknowledged: list[bytes] = []
    over = anyio.Event()

    async def write(who: int) -> None:
        store = harness.store()
        number = 0
        while not (over.is_set() and number > 10):
            data = b"%d-%d" % (who, number)
            try:
                await store.open()
                await store.append("runs/a", data)
            except StoreUnavailable:
                await anyio.lowlevel.checkpoint()
                continue
            acknowledged.append(data)
            number += 1

    async with anyio.create_task_group() as tasks:
        for who in range(3):
            tasks.start_soon(write, who)
        await until(lambda: len(acknowledged) > 10, within=30, what="the first records")
        await volume.restart_server()
        before = len(acknowledged)
        await until(lambda: len(acknowledged) > before + 10, within=60, what="records after the restart")
        over.set()
    store = harness.store()
    assert (await store.open()).topology is Topology.SHARED
    found = [record.data for record in await store.read("runs/a")]
    assert sorted(set(found)) == sorted(acknowledged)
