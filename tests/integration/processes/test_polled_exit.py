"""The spawner's polling for an exit, when it cannot use a pidfd."""

import errno
import os
import signal
from collections.abc import Callable
from unittest.mock import Mock

import anyio
import pytest
from msgspec.structs import replace

from cronstable.model.job import Job
from cronstable.model.runs import RunKey
from cronstable.process.process_scan import ProcessScanner, PsutilSource
from cronstable.process.spawn import PosixSpawner, SpawnSpec
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import RunTools
from tests.commands import run_command

pytestmark = pytest.mark.anyio

KEY = RunKey("run", "job", 60)
SLEEP_PREFIX = f"990.{os.getpid():07d}"
"""A prefix for sleep durations that identifies the processes of these tests."""
OUTLAST_CHECK = "sleep 0.2; "
"""Keeps a command running past the spawner's first check, so that it has to be watched."""


def refuse(_: int) -> int:
    raise OSError(errno.EMFILE, "Too many open files")


@pytest.fixture(params=["no C library", "no descriptor left for one", "the loop cannot watch it"])
def polling(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, scanner: ProcessScanner) -> PosixSpawner:
    if request.param == "no C library":
        monkeypatch.setattr("cronstable.process.libc.load_libc", lambda: None)
        return PosixSpawner(scanner)
    if request.param == "the loop cannot watch it":
        # epoll rejects regular files.
        return PosixSpawner(scanner, pidfd_open=lambda _: os.open(__file__, os.O_RDONLY))
    return PosixSpawner(scanner, pidfd_open=refuse)


@pytest.mark.parametrize(("command", "code"), [("exit 7", 7), ("kill -TERM $$", -signal.SIGTERM)])
async def test_the_exit_code_is_the_same(
    tools: RunTools, job_of: Callable[..., Job], polling: PosixSpawner, command: str, code: int
) -> None:
    with anyio.fail_after(10):
        record = await run_command(RunRequest(KEY, job_of(OUTLAST_CHECK + command)), replace(tools, spawner=polling))
    assert record.exit_code == code
    assert polling.get_owned_pids() == frozenset()


async def test_a_timeout_kills_the_group(
    tools: RunTools, job_of: Callable[..., Job], polling: PosixSpawner, running: Callable[[str], list[int]]
) -> None:
    job = job_of(f"sleep {SLEEP_PREFIX}4; true", execution_timeout=0.2)
    with anyio.fail_after(10):
        record = await run_command(RunRequest(KEY, job), replace(tools, spawner=polling))
    assert record.exit_code == -100
    assert running(f"{SLEEP_PREFIX}4") == []


async def test_without_waitid_the_poll_collects_the_child(
    monkeypatch: pytest.MonkeyPatch, polling: PosixSpawner
) -> None:
    monkeypatch.delattr(os, "waitid")
    process = polling.spawn(SpawnSpec(("sh", "-c", OUTLAST_CHECK + "exit 5"), {"PATH": os.environ["PATH"]}))
    with anyio.fail_after(10):
        assert await process.wait() == 5
    process.release()
    assert polling.get_owned_pids() == frozenset()


async def test_without_proc_the_group_is_found_through_the_process_table(
    scanner: ProcessScanner, polling: PosixSpawner, tools: RunTools, job_of: Callable[..., Job]
) -> None:
    scanner.source = PsutilSource()
    job = job_of(f"trap 'sleep 0.2; exit' TERM; sleep {SLEEP_PREFIX}3 & wait", execution_timeout=0.2)
    with anyio.fail_after(10):
        record = await run_command(RunRequest(KEY, job), replace(tools, spawner=polling))
    assert record.exit_code == -100


def steal(pid: int) -> None:
    """Take the exit status as a careless library would."""
    os.waitpid(pid, 0)


def block_until_exit(pid: int) -> None:
    """Keep the event loop from running, as the other starts of a burst do."""
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)


@pytest.mark.skipif(not hasattr(os, "waitid"), reason="only waitid can wait for an exit without reaping")
@pytest.mark.parametrize("is_released_first", [False, True])
async def test_a_command_that_exits_during_a_burst_is_not_watched(scanner: ProcessScanner, is_released_first) -> None:
    spawner = PosixSpawner(scanner, pidfd_open=(pidfd_open := Mock(side_effect=refuse)))
    process = spawner.spawn(SpawnSpec(("sh", "-c", "exit 5"), {"PATH": os.environ["PATH"]}))
    block_until_exit(process.pid)
    if is_released_first:
        process.release()
    with anyio.fail_after(10):
        assert await process.wait() == 5
    process.release()
    pidfd_open.assert_not_called()
    assert spawner.get_owned_pids() == frozenset()
    with pytest.raises(ChildProcessError):
        steal(process.pid)


async def test_exit_code_is_unknown_if_reaped_elsewhere(spawner: PosixSpawner) -> None:
    process = spawner.spawn(SpawnSpec(("sh", "-c", "exit 5"), {"PATH": os.environ["PATH"]}))
    steal(process.pid)
    with anyio.fail_after(10):
        assert await process.wait() is None
    process.release()
    assert spawner.get_owned_pids() == frozenset()
