"""Process locks with real processes: an ended process is detected at once, and a stopped one is not."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import anyio
import anyio.lowlevel
import anyio.to_thread
import pytest
from cronstable_fs.layout import Layout
from cronstable_fs.lease import FilesystemLeaseStore

from cronstable.api import Observation, Seen, Vacant
from cronstable.system.clock import SystemClock, SystemIds
from cronstable.system.files import SystemFiles
from cronstable.system.threads import ThreadLanes
from cronstable.testing.host import FakeHost

pytestmark = pytest.mark.slow

SCRIPT = Path(__file__).with_name("holder.py")
POLL_COUNT = 20


class HolderProcess:
    """A process that holds a lease and runs commands."""

    def __init__(self, path: Path, *prefix: str) -> None:
        self.process = subprocess.Popen(
            [*prefix, sys.executable, str(SCRIPT), str(path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.children: list[int] = []
        assert self._line() == "held"

    def _line(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def send_command(self, word: str) -> int:
        """Send a command and return the pid from its answer."""
        assert self.process.stdin is not None
        self.process.stdin.write(f"{word}\n")
        self.process.stdin.flush()
        done, echoed, pid = self._line().split()
        assert (done, echoed) == ("done", word)
        if word in ("fork", "child"):
            self.children.append(int(pid))
        return int(pid)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(30)

    def close(self) -> None:
        for pid in self.children:
            os.kill(pid, signal.SIGKILL)
        if self.process.poll() is None:
            self.kill()
        for stream in (self.process.stdin, self.process.stdout):
            if stream is not None:
                stream.close()


@pytest.fixture
def start_holder() -> Iterator[Callable[..., HolderProcess]]:
    with ExitStack() as stack:

        def start(path: Path, *prefix: str) -> HolderProcess:
            holder_process = HolderProcess(path, *prefix)
            stack.callback(holder_process.close)
            return holder_process

        yield start


def follower(path: Path) -> FilesystemLeaseStore:
    host: Any = FakeHost(SystemClock(), "follower", fs=SystemFiles())
    host.threads, host.ids = ThreadLanes(), SystemIds()
    layout = Layout.of(str(path), "default", "life")
    return FilesystemLeaseStore(host, layout, "life", ttl=3600.0, op_timeout=30.0, use_process_locks=True)


def observe(path: Path) -> Observation:
    return anyio.run(follower(path).observe)


def assert_alive(path: Path) -> None:
    assert all(isinstance(observe(path), Seen) for _ in range(POLL_COUNT))


def assert_released(path: Path) -> None:
    assert isinstance(observe(path), Vacant)


def test_killed_process_is_detected(tmp_path: Path, start_holder: Callable[..., HolderProcess]) -> None:
    holder_process = start_holder(tmp_path)
    assert_alive(tmp_path)
    holder_process.kill()
    assert_released(tmp_path)
    start_holder(tmp_path)
    assert_alive(tmp_path)
    assert len(list((tmp_path / "default" / "life" / "life").iterdir())) == 1


def test_exit_without_cleanup_is_detected(tmp_path: Path, start_holder: Callable[..., HolderProcess]) -> None:
    holder_process = start_holder(tmp_path)
    assert holder_process.process.stdin is not None
    holder_process.process.stdin.close()
    assert holder_process.process.wait(30) == 3
    assert_released(tmp_path)


def test_stopped_process_is_not_treated_as_dead(tmp_path: Path, start_holder: Callable[..., HolderProcess]) -> None:
    holder_process = start_holder(tmp_path)
    holder_process.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, holder_process.process.pid, os.WSTOPPED | os.WNOWAIT)
    assert_alive(tmp_path)
    holder_process.kill()
    assert_released(tmp_path)


def test_a_zombie_has_ended(tmp_path: Path, start_holder: Callable[..., HolderProcess]) -> None:
    holder_process = start_holder(tmp_path)
    holder_process.process.send_signal(signal.SIGKILL)
    os.waitid(os.P_PID, holder_process.process.pid, os.WEXITED | os.WNOWAIT)
    assert_released(tmp_path)


def test_job_process_does_not_inherit_the_lock(tmp_path: Path, start_holder: Callable[..., HolderProcess]) -> None:
    holder_process = start_holder(tmp_path)
    child = holder_process.send_command("child")
    holder_process.kill()
    os.kill(child, 0)
    assert_released(tmp_path)


def test_fork_without_exec_keeps_the_lock(tmp_path: Path, start_holder: Callable[..., HolderProcess]) -> None:
    holder_process = start_holder(tmp_path)
    holder_process.send_command("fork")
    holder_process.kill()
    assert_alive(tmp_path)


def test_exec_frees_the_lock(tmp_path: Path, start_holder: Callable[..., HolderProcess]) -> None:
    holder_process = start_holder(tmp_path)
    assert holder_process.send_command("exec") == holder_process.process.pid
    assert_released(tmp_path)


def test_concurrent_observers_see_a_vacancy_that_can_be_acquired(
    tmp_path: Path, start_holder: Callable[..., HolderProcess]
) -> None:
    holder_process = start_holder(tmp_path)
    stores = [follower(tmp_path) for _ in range(6)]
    answers: list[Observation] = []

    async def poll_until_free(store: FilesystemLeaseStore) -> None:
        answers.append(await until_vacant(store))

    async def run_all() -> None:
        async with anyio.create_task_group() as tasks:
            for store in stores:
                tasks.start_soon(poll_until_free, store)
            await anyio.to_thread.run_sync(holder_process.kill)

    anyio.run(run_all)
    assert answers == answers[:1] * len(stores)
    start_holder(tmp_path)


# -- one kernel, several views of it ----------------------------------------------------------------------------------


@pytest.fixture
def mount() -> Iterator[Callable[..., None]]:
    """Mount something for the time of a test, or skip with the reason."""
    with ExitStack() as stack:

        def do(target: Path, *arguments: str) -> None:
            if os.geteuid() != 0 or shutil.which("mount") is None:
                pytest.skip("mounting needs root and mount(8)")
            target.mkdir(exist_ok=True)
            done = subprocess.run(["mount", *arguments, str(target)], capture_output=True, text=True, check=False)
            if done.returncode:
                pytest.skip(f"this machine mounts nothing: {done.stderr.strip()}")
            stack.callback(subprocess.run, ["umount", str(target)], check=True)

        yield do


def test_a_bind_mount_shows_the_same_files_and_the_same_locks(
    tmp_path: Path, start_holder: Callable[..., HolderProcess], mount: Callable[..., None]
) -> None:
    shared, bound = tmp_path / "shared", tmp_path / "bound"
    shared.mkdir()
    mount(bound, "--bind", str(shared))
    holder_process = start_holder(shared)
    assert_alive(bound)
    holder_process.kill()
    assert_released(bound)


@pytest.mark.parametrize("apart", [False, True], ids=["one disk", "two disks"])
def test_lock_on_an_overlay_proves_nothing_in_its_underlying_layer(
    tmp_path: Path, start_holder: Callable[..., HolderProcess], mount: Callable[..., None], apart: bool
) -> None:
    """An overlay of several file systems may report the inodes of an underlying layer."""
    lower, layer, merged = tmp_path / "lower", tmp_path / "layer", tmp_path / "merged"
    lower.mkdir()
    layer.mkdir()
    if apart:
        mount(layer, "-t", "tmpfs", "tmpfs")
    upper, work = layer / "upper", layer / "work"
    upper.mkdir()
    work.mkdir()
    mount(merged, "-t", "overlay", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}")
    holder_process = start_holder(merged)
    assert_alive(merged)
    # Through this path the file can be locked although its process is alive.
    (sign,) = (upper / "default" / "life" / "life").iterdir()
    assert subprocess.run(["flock", "--nonblock", str(sign), "true"], check=False).returncode == 0
    assert_alive(upper)
    holder_process.kill()
    assert isinstance(observe(upper), Seen)
    assert_released(merged)


def test_a_holder_in_another_pid_namespace_is_no_different(
    tmp_path: Path, start_holder: Callable[..., HolderProcess]
) -> None:
    unshare = ["unshare", "--pid", "--mount-proc", "--fork", "--kill-child"]
    if shutil.which("unshare") is None or subprocess.run([*unshare, "true"], capture_output=True).returncode:
        pytest.skip("this machine makes no pid namespaces for us")
    holder_process = start_holder(tmp_path, *unshare)
    assert_alive(tmp_path)
    holder_process.kill()
    # The holder is a child of the killed process, and the kernel ends it slightly later.
    anyio.run(until_vacant, follower(tmp_path))


async def until_vacant(store: FilesystemLeaseStore) -> Observation:
    with anyio.fail_after(30):
        while not isinstance(answer := await store.observe(), Vacant):
            await anyio.lowlevel.checkpoint()
    return answer
