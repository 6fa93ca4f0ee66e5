"""The whole backend on virtual time: start, refusal, handover, the view."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import anyio
import pytest
from cronstable_fs.backend import FilesystemElection, make
from cronstable_fs.settings import FilesystemSettings, Topology, parse

from cronstable.api import Election, ElectionContext, InvalidSettings, PluginError, RebootLedger
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock, always, run_virtual, until
from cronstable.testing.host import FakeHost


class RunningElection:
    """A running election in virtual time."""

    def __init__(
        self, root: Path, name: str, skew: float = 0.0, files: Callable[[], Any] = SystemFiles, **settings: Any
    ) -> None:
        self.files = files()
        self.host = FakeHost(VirtualClock.of_loop(wall=1_800_000_000.0 + skew), name, fs=self.files)
        self.settings = parse({"path": str(root), "ttl": 15, **settings})
        context = self.host.context("filesystem", self.settings)
        self.memory = context.memory
        self.election = make(context, self.host)
        self.scope = anyio.CancelScope()

    @property
    def leads(self) -> bool:
        return self.election.view().is_leader

    async def run(self, *, task_status: Any) -> None:
        with self.scope:
            await self.election.run(self.host, task_status=task_status)


@asynccontextmanager
async def elections(root: Path, *names: str, **settings: Any) -> AsyncIterator[list[RunningElection]]:
    nodes = [RunningElection(root, name, **settings) for name in names]
    async with anyio.create_task_group() as tasks:
        for node in nodes:
            await tasks.start(node.run)
        yield nodes
        for node in nodes:
            node.scope.cancel()


def run_in_virtual_time(function: Callable[[], Awaitable[None]]) -> None:
    run_virtual(function)


def test_the_first_node_leads_once_it_is_ready_and_the_second_follows(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b") as (a, b):
            assert a.leads
            assert not b.leads
            assert b.election.view().leader == "a"
            assert b.election.view().quorate

    run_in_virtual_time(scenario)


def test_startup_log_names_path_and_identity(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a") as (a,):
            (line,) = a.host.logged("election ready")
            holder = json.loads(next((tmp_path / "default" / "leases").glob("*.lease")).read_text())["holder"]
            assert holder.startswith("a#")
            assert line == (
                f"cluster: filesystem election ready at {tmp_path} (election=cluster/leader, identity=a, ttl=15)"
            )

    run_in_virtual_time(scenario)


def test_the_lease_view_has_path_and_election_and_a_followers_fence_and_expiry(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b") as (a, b):
            own, theirs = a.election.view().lease, b.election.view().lease
            assert own is not None
            assert theirs is not None
            assert own.fields == (("path", str(tmp_path)), ("electionName", "cluster/leader"))
            assert (theirs.holder, theirs.fence, theirs.expiry) == ("a", own.fence, own.expiry)

    run_in_virtual_time(scenario)


def test_a_graceful_stop_hands_over_within_half_a_second(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b") as (a, b):
            a.scope.cancel()
            await until(lambda: b.leads, within=0.5, what="the takeover after a release")

    run_in_virtual_time(scenario)


def test_a_dead_leader_is_replaced_within_the_documented_bound(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b") as (a, b):
            a.host.threads.hang.add("cronstable-fs")
            await until(lambda: not a.leads, within=14.01, what="standing down")
            assert not b.leads
            await until(lambda: b.leads, within=15 + 1 + 5, what="the takeover")
            assert b.election.view().lease

    run_in_virtual_time(scenario)


class KillableFileSystem(SystemFiles):
    """A file system that can close all its descriptors, to simulate the death of its process."""

    def __init__(self) -> None:
        super().__init__()
        self.opened: set[int] = set()

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        fd = super().open(path, flags, mode)
        self.opened.add(fd)
        return fd

    def close(self, fd: int) -> None:
        self.opened.discard(fd)
        super().close(fd)

    def end(self) -> None:
        for fd in list(self.opened):
            self.close(fd)

    def mounts(self) -> str | None:
        return "/dev/vda / ext4 rw 0 0\n"


@pytest.mark.parametrize("topology", ["auto", "single-node"])
def test_a_leader_whose_process_has_ended_is_replaced_within_half_a_second(tmp_path: Path, topology: str) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b", "c", files=KillableFileSystem, topology=topology) as (a, b, c):
            a.host.threads.hang.add("cronstable-fs")
            a.files.end()
            await until(lambda: b.leads or c.leads, within=0.5, what="the takeover")
            assert len(b.host.logged(" died; ") + c.host.logged(" died; ")) == 1

    run_in_virtual_time(scenario)


def test_removing_the_process_lock_delays_a_stop_by_at_most_a_second(tmp_path: Path) -> None:
    ended: dict[str, float] = {}

    async def scenario() -> None:
        for topology in ("single-node", "shared"):
            node = RunningElection(tmp_path / topology, "a", files=KillableFileSystem, topology=topology)
            async with anyio.create_task_group() as tasks:
                await tasks.start(node.run)
                node.host.threads.hang.add("cronstable-fs")
                began = anyio.current_time()
                node.scope.cancel()
            ended[topology] = anyio.current_time() - began
            node.files.end()

    run_in_virtual_time(scenario)
    assert 0 < ended["single-node"] - ended["shared"] <= 1.0


def test_shared_topology_disables_dead_process_detection(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b", files=KillableFileSystem, topology="shared") as (a, b):
            a.host.threads.hang.add("cronstable-fs")
            a.files.end()
            await always(lambda: not b.leads, during=14, what="waiting for the ttl")
            await until(lambda: b.leads, within=1 + 5 + 1, what="the takeover")

    run_in_virtual_time(scenario)


def test_stopped_election_removes_its_process_lock(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b", files=KillableFileSystem) as nodes:
            locks = tmp_path / "default" / "life" / "cluster%2Fleader"
            assert len(list(locks.iterdir())) == 1
            for node in nodes:
                node.scope.cancel()
            await until(lambda: not any(node.files.opened for node in nodes), within=3, what="the end of both")
            assert list(locks.iterdir()) == []

    run_in_virtual_time(scenario)


@pytest.mark.slow
def test_intermittent_hangs_never_produce_two_leaders(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b", ttl=3) as nodes:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(hiccups, nodes)
                await always(lambda: sum(n.leads for n in nodes) <= 1, during=300, what="at most one leader")
                tasks.cancel_scope.cancel()
            assert len({n.election.view().lease.fence for n in nodes}) == 1

    async def hiccups(nodes: list[RunningElection]) -> None:
        clock = nodes[0].host.clock
        while True:
            for node in nodes:
                node.host.threads.hang.add("cronstable-fs")
                await clock.sleep(7)
                node.host.threads.hang.clear()
                await clock.sleep(9)

    run_in_virtual_time(scenario)


@pytest.mark.parametrize("skew", [-3600.0, -60.0, 60.0, 3600.0])
def test_challenger_with_a_wrong_clock_replaces_only_a_dead_leader(tmp_path: Path, skew: float) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a") as (a,):
            b = RunningElection(tmp_path, "b", skew)
            async with anyio.create_task_group() as tasks:
                await tasks.start(b.run)
                await always(lambda: a.leads and not b.leads, during=120, what="the living leader's lead")
                a.host.threads.hang.add("cronstable-fs")
                await until(lambda: b.leads or not a.leads, within=15, what="the end of the dead one's lead")
                assert not b.leads
                await until(lambda: b.leads, within=2 * 15 + 5 + 1, what="the takeover")
                b.scope.cancel()

    run_in_virtual_time(scenario)


def test_ineffective_locks_are_refused_with_the_documented_message(tmp_path: Path) -> None:
    class NoLocks(SystemFiles):
        def lock(self, fd: int) -> bool:
            return True

    async def scenario() -> None:
        host = FakeHost(VirtualClock.of_loop(), "a", fs=NoLocks())
        election = make(host.context("filesystem", parse({"path": str(tmp_path)})), host)
        with pytest.raises(PluginError) as refusal, anyio.fail_after(60):
            await election.run(host, task_status=anyio.TASK_STATUS_IGNORED)
        assert str(refusal.value) == (
            f"cluster.backend filesystem: refusing to elect over {tmp_path}: "
            "it grants two exclusive locks on one file (its locks are no-ops)"
        )
        assert not election.view().quorate

    run_in_virtual_time(scenario)


def test_a_mount_that_hangs_at_start_elects_no_leader_and_recovers_by_itself(tmp_path: Path) -> None:
    async def scenario() -> None:
        node = RunningElection(tmp_path, "a")
        node.host.threads.hang.add("cronstable-fs")
        async with anyio.create_task_group() as tasks:
            await tasks.start(node.run)
            assert not node.election.view().quorate
            assert node.host.logged("could not be tested: no answer within 9 s")
            node.host.threads.hang.clear()
            await until(lambda: node.leads, within=5, what="leading once the mount answers")
            node.scope.cancel()

    run_in_virtual_time(scenario)


@pytest.mark.parametrize(("topology", "count"), [(Topology.AUTO, 1), (Topology.SINGLE_NODE, 0)])
def test_a_local_directory_is_warned_about_unless_it_is_meant(tmp_path: Path, topology: Topology, count: int) -> None:
    class LocalDisk(SystemFiles):
        def mounts(self) -> str | None:
            return "/dev/vda / ext4 rw 0 0\n"

    async def scenario() -> None:
        host = FakeHost(VirtualClock.of_loop(), "a", fs=LocalDisk())
        settings = FilesystemSettings(str(tmp_path), topology=topology)
        election = FilesystemElection(host.context("filesystem", settings), host, settings, platform="linux")
        async with anyio.create_task_group() as tasks:
            await tasks.start(lambda *, task_status: election.run(host, task_status=task_status))
            tasks.cancel_scope.cancel()
        lines = host.logged("its locks only exclude processes on THIS host")
        start = f"cluster.backend filesystem: {tmp_path}: the directory counts as single-node"
        assert [line[: len(start)] for line in lines] == [start] * count

    run_in_virtual_time(scenario)


def test_only_the_leader_marks_reboot_jobs_and_the_successor_knows(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b") as (a, b):
            await until(lambda: a.election.reboot_ran("warm-up") is False, within=5)
            assert await a.election.mark_reboot_ran("warm-up")
            assert not await b.election.mark_reboot_ran("warm-up")
            assert a.election.reboot_ran("warm-up")
            a.scope.cancel()
            await until(lambda: b.leads, within=1)
            await until(lambda: b.election.reboot_ran("warm-up") is not None, within=5)
            assert b.election.reboot_ran("warm-up")

    run_in_virtual_time(scenario)


def test_election_implements_all_optional_protocols(tmp_path: Path) -> None:
    async def scenario() -> None:
        election = RunningElection(tmp_path, "a").election
        assert isinstance(election, Election)
        assert isinstance(election, RebootLedger)
        async with elections(tmp_path, "b") as (b,):
            with anyio.fail_after(60):
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(b.election.wait_change)
                    b.host.threads.hang.add("cronstable-fs")

    run_in_virtual_time(scenario)


def test_wrong_settings_type_is_rejected(tmp_path: Path) -> None:
    async def scenario() -> None:
        host = FakeHost(VirtualClock.of_loop(), "a")
        context: ElectionContext = replace(host.context("filesystem"), settings={"path": str(tmp_path)})
        with pytest.raises(PluginError, match="not parsed by this plugin"):
            make(context, host)
        with pytest.raises(InvalidSettings):
            parse({})

    run_in_virtual_time(scenario)


def rebuild(root: Path, before: RunningElection) -> RunningElection:
    """Rebuild the election in the same process, as a reload does."""
    after = RunningElection(root, "a")
    after.election = make(replace(after.host.context("filesystem", after.settings), memory=before.memory), after.host)
    return after


def test_reload_refuses_an_unmounted_share(tmp_path: Path) -> None:
    root, away = tmp_path / "mnt", tmp_path / "away"

    async def scenario() -> None:
        async with elections(root, "a") as (a,):
            assert a.leads
        root.rename(away)
        root.mkdir()
        with pytest.raises(PluginError, match=r"not the directory that this daemon elected over before .*mounted"):
            await rebuild(root, a).run(task_status=anyio.TASK_STATUS_IGNORED)
        assert list(root.iterdir()) == []
        root.rmdir()
        away.rename(root)
        async with anyio.create_task_group() as tasks:
            again = rebuild(root, a)
            await tasks.start(again.run)
            await until(lambda: again.leads, within=20)
            again.scope.cancel()

    run_in_virtual_time(scenario)


def test_replaced_store_is_refused_on_reload_but_accepted_on_restart(tmp_path: Path) -> None:
    root, away = tmp_path / "mnt", tmp_path / "away"

    async def scenario() -> None:
        async with elections(root, "a") as (a,):
            assert a.leads
        root.rename(away)
        async with elections(root, "b") as (b,):
            assert b.leads
        with pytest.raises(PluginError, match="store-id has changed"):
            await rebuild(root, a).run(task_status=anyio.TASK_STATUS_IGNORED)

    run_in_virtual_time(scenario)


def test_nodes_that_start_at_once_agree_on_the_identity_of_their_directory(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with elections(tmp_path, "a", "b", "c") as nodes:
            assert len({text for node in nodes for text in node.memory.values()}) == 1

    run_in_virtual_time(scenario)
