"""Runs as real processes: their environment, output and termination."""

import contextlib
import gc
import logging
import os
import resource
import signal
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from cronstable.model.end_cause import REPLACED, EndCause
from cronstable.model.job import Job
from cronstable.model.policies import FailsWhen
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, RunKey, RunRecord
from cronstable.process.posix_spawn import keep_descriptors_from_children
from cronstable.process.spawn import PosixSpawner
from cronstable.testing.clock import until
from cronstable_daemon.engine.memory.request import FORCED_KILL_GRACE, Cancellation, RunRequest
from cronstable_daemon.engine.runs.command import RunTools
from cronstable_daemon.engine.runs.command_run import CommandRun
from tests.commands import run_command

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

Run = Callable[..., Awaitable[RunRecord]]
KEY = RunKey("run", "job", 60)
SLEEP_PREFIX = f"990.{os.getpid():07d}"
"""A prefix for sleep durations that identifies the processes of these tests."""


async def test_a_successful_run_has_its_output_and_times(run: Run) -> None:
    record = await run("echo hello", capture_stdout=True)
    assert (record.outcome, record.exit_code, record.stdout, record.stderr) == (Outcome.SUCCESS, 0, "hello\n", "")
    assert record.started_at is not None
    assert record.finished_at >= record.started_at
    assert record.duration is not None
    assert record.fail_reason is None


async def test_uncaptured_stream_is_none(run: Run) -> None:
    record = await run("true", capture_stderr=False)
    assert (record.stdout, record.stderr) == (None, None)


async def test_an_argument_list_runs_without_a_shell(run: Run) -> None:
    record = await run(("printf", "%s", "$HOME; x"), capture_stdout=True)
    assert record.stdout == "$HOME; x"


async def test_an_empty_shell_means_the_system_shell(run: Run) -> None:
    assert (await run("echo $0", capture_stdout=True, shell="")).stdout == "/bin/sh\n"


async def test_a_chosen_shell_gets_the_command_after_dash_c(run: Run, tmp_path: Path) -> None:
    shell = tmp_path / "shell"
    shell.write_text('#!/bin/sh\nprintf "%s|" "$@"\n')
    shell.chmod(0o755)
    assert (await run("any thing", capture_stdout=True, shell=str(shell))).stdout == "-c|any thing|"


async def test_the_exit_code_of_a_signal_is_negative(run: Run) -> None:
    record = await run("kill -KILL $$")
    assert (record.exit_code, record.outcome) == (-signal.SIGKILL, Outcome.FAILURE)


@pytest.mark.parametrize(
    ("command", "options", "words"),
    [
        (("no-such-command-here",), {}, "cannot start 'no-such-command-here': No such file"),
        (("/etc/passwd",), {}, "Permission denied"),
        ("true", {"working_directory": "/no/such/place"}, "working directory '/no/such/place': No such file"),
        ("true", {"working_directory": "/etc/passwd"}, "working directory '/etc/passwd': Not a directory"),
        ("true", {"env_file": "/no/such.env"}, "env_file '/no/such.env' cannot be used: No such file"),
        (("printf", "a\0b"), {}, "null byte"),
        ("true", {"environment": (("A=B", "c"),)}, "illegal environment variable name"),
        ("x" * 3_000_000, {}, "Argument list too long"),
    ],
)
async def test_launch_failure_has_code_127_and_a_reason(
    run: Run, command: Any, options: dict[str, Any], words: str
) -> None:
    record = await run(command, **options)
    assert (record.outcome, record.exit_code) == (Outcome.FAILURE, LAUNCH_FAILED)
    assert words in (record.fail_reason or "")


async def test_a_launch_failure_is_a_failure_even_where_exit_codes_do_not_matter(run: Run) -> None:
    record = await run(("no-such-command-here",), fails_when=FailsWhen(nonzero_return=False))
    assert record.outcome is Outcome.FAILURE


async def test_a_bad_line_of_the_env_file_is_named_without_its_value(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "x.env"
    file.write_text("A=1\nhunter2\n")
    record = await run("true", env_file=str(file))
    assert record.exit_code == LAUNCH_FAILED
    assert "line 2" in (record.fail_reason or "")
    assert "hunter2" not in (record.fail_reason or "")


async def test_changed_env_file_applies_to_the_next_run(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "x.env"
    file.write_text("A=1\n")
    assert (await run("echo $A", capture_stdout=True, env_file=str(file))).stdout == "1\n"
    file.write_text("A=2\n")
    assert (await run("echo $A", capture_stdout=True, env_file=str(file))).stdout == "2\n"


async def test_the_runs_own_variables_win_over_all_others(tools: RunTools, job_of: Callable[..., Job]) -> None:
    job = job_of("echo $A $B", capture_stdout=True, environment=(("A", "job"), ("B", "job")))
    tools = replace(tools, environ={**tools.environ, "A": "daemon"})
    record = await run_command(RunRequest(KEY, job, variables={"B": "run"}), tools)
    assert record.stdout == "job run\n"


@pytest.mark.parametrize(("has_file", "printed"), [(False, "job run\n"), (True, "job run late\n")])
async def test_a_planned_run_has_its_variables_and_reads_its_files_at_the_start(
    tools, job_of, tmp_path, has_file, printed
):
    file = tmp_path / "env"
    file.write_text("C=early\n")
    options = {"env_file": str(file)} if has_file else {}
    job = job_of("echo $A $B $C", capture_stdout=True, environment=(("A", "job"),), execution_timeout=60, **options)
    planned = CommandRun(RunRequest(KEY, job, variables={"B": "run"}), tools)
    await planned.plan()
    file.write_text("C=late\n")
    before = tools.clock.now().wall
    record = await planned.execute(lambda run: None, lambda: None)
    assert record.stdout == printed
    assert record.started_at >= before


async def test_the_working_directory_is_entered(run: Run, tmp_path: Path) -> None:
    (tmp_path / "here").touch()
    record = await run("ls", capture_stdout=True, working_directory=os.fspath(tmp_path), environment=(("A", "b"),))
    assert record.stdout == "here\n"


async def test_lines_reach_the_log_with_their_prefix(run: Run, sink: Any) -> None:
    await run("echo out; echo err >&2", capture_stdout=True)
    assert sorted(sink.logged().splitlines()) == ["[job stderr] err", "[job stdout] out"]
    assert sorted(line.number for batch in sink.batches for line in batch.lines()) == [1, 2]


async def test_empty_prefix_logs_bare_lines(run: Run, sink: Any) -> None:
    await run("echo out", capture_stdout=True, stream_prefix="")
    assert sink.logged() == "out\n"


async def test_uncaptured_output_goes_to_the_daemon_streams(
    run: Run, sink: Any, capfd: pytest.CaptureFixture[str]
) -> None:
    await run("echo through; echo also >&2", capture_stderr=False)
    captured = capfd.readouterr()
    assert (captured.out, captured.err) == ("through\n", "also\n")
    assert sink.batches == []


async def test_lines_that_are_too_long_are_warned_of_once(run: Run, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING, "cronstable.test"):
        record = await run("echo ok; echo toolong; echo toolong", capture_stdout=True, max_line_length=4)
    assert record.stdout == "ok\n" + 2 * "[.... 3 bytes cut by maxLineLength ...] long\n"
    assert len([r for r in caplog.records if "maxLineLength" in r.getMessage()]) == 1


@pytest.mark.usefixtures("both_ways")
async def test_a_child_inherits_nothing_of_the_daemon(run: Run) -> None:
    read, write = os.pipe()
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    # Simulate a descriptor that the daemon inherited.
    os.set_inheritable(read, True)
    keep_descriptors_from_children()
    try:
        record = await run("ls /proc/self/fd; grep -E '^Sig(Blk|Ign)' /proc/self/status", capture_stdout=True)
    finally:
        os.close(read)
        os.close(write)
    lines = (record.stdout or "").split()
    assert blocked == set()
    # 3 is the directory that ls itself reads.
    assert lines[:4] == ["0", "1", "2", "3"]
    assert lines[4:6] == ["SigBlk:", "0" * 16]
    # The C library reserves signals 32 and 33, so Popen passes them on as the test itself has inherited them.
    assert int(lines[7], 16) & ~(0b11 << 31) == 0


@pytest.mark.usefixtures("both_ways")
async def test_standard_input_is_empty(run: Run) -> None:
    assert (await run("cat; echo end", capture_stdout=True)).stdout == "end\n"


@pytest.mark.usefixtures("both_ways")
async def test_a_job_leads_a_session_and_a_group_of_its_own(run: Run) -> None:
    record = await run("cut -d' ' -f1,5,6 /proc/$$/stat", capture_stdout=True)
    pid, group, session = (record.stdout or "").split()
    assert pid == group == session


async def test_on_started_receives_the_running_process(tools: RunTools, job_of: Callable[..., Job]) -> None:
    seen: list[LiveRun] = []
    job = job_of("echo $$", capture_stdout=True)
    record = await run_command(RunRequest(KEY, job), tools, on_started=seen.append)
    assert [live.key for live in seen] == [KEY]
    assert record.stdout == f"{seen[0].pid}\n"


async def test_a_permit_that_is_refused_spawns_nothing(
    tools: RunTools, job_of: Callable[..., Job], tmp_path: Path
) -> None:
    class Refused(Exception):
        pass

    def refuse() -> None:
        raise Refused

    with pytest.raises(Refused):
        await run_command(RunRequest(KEY, job_of(f"touch {tmp_path}/ran")), tools, permit=refuse)
    assert os.listdir(tmp_path) == []


async def test_a_group_that_ignores_sigterm_is_killed(run: Run, running: Callable[[str], list[int]]) -> None:
    command = f"trap '' TERM; sleep {SLEEP_PREFIX}8 & sleep {SLEEP_PREFIX}8; sleep {SLEEP_PREFIX}8"
    record = await run(command, execution_timeout=0.2, kill_timeout=0.2)
    assert record.exit_code == -100
    assert running(f"{SLEEP_PREFIX}8") == []


async def test_a_stopped_job_still_obeys_its_timeout(run: Run, running: Callable[[str], list[int]]) -> None:
    with anyio.fail_after(20):
        record = await run(f"kill -STOP $$; sleep {SLEEP_PREFIX}7", execution_timeout=0.2, kill_timeout=30)
    assert record.exit_code == -100
    assert running(f"{SLEEP_PREFIX}7") == []


async def test_a_hurried_cancellation_does_not_wait_for_the_kill_timeout(
    tools: RunTools, job_of: Callable[..., Job], sink: Any
) -> None:
    cancellation = Cancellation()
    job = job_of("trap '' TERM; echo up; while :; do sleep 0.05; done", capture_stdout=True, kill_timeout=600)
    records: list[RunRecord] = []

    async def go() -> None:
        records.append(await run_command(RunRequest(KEY, job, cancellation), tools))

    with anyio.fail_after(20):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(go)
            await until(lambda: sink.count, within=10)
            cancellation.request(REPLACED)
            cancellation.request(EndCause.parse("told twice"), grace=FORCED_KILL_GRACE)
    assert (records[0].outcome, records[0].fail_reason) == (Outcome.CANCELLED, "replaced")


async def test_a_run_cancelled_before_its_spawn_spawns_nothing(
    tools: RunTools, job_of: Callable[..., Job], tmp_path: Path
) -> None:
    cancellation = Cancellation()
    cancellation.request(EndCause.parse("too early"))
    record = await run_command(RunRequest(KEY, job_of(f"touch {tmp_path}/ran"), cancellation), tools)
    assert (record.outcome, record.started_at, record.fail_reason) == (Outcome.CANCELLED, None, "too early")
    assert os.listdir(tmp_path) == []


async def test_abandoned_run_leaves_no_process(
    tools: RunTools, job_of: Callable[..., Job], sink: Any, running: Callable[[str], list[int]], spawner: PosixSpawner
) -> None:
    job = job_of(f"trap '' TERM; echo up; sleep {SLEEP_PREFIX}6 & sleep {SLEEP_PREFIX}6", capture_stdout=True)
    with anyio.fail_after(20):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(run_command, RunRequest(KEY, job), tools)
            await until(lambda: running(f"sleep\x00{SLEEP_PREFIX}6"), within=10)
            tasks.cancel_scope.cancel()
    assert running(f"{SLEEP_PREFIX}6") == []
    assert spawner.get_owned_pids() == frozenset()


async def test_background_child_outlives_a_finished_job(run: Run, running: Callable[[str], list[int]]) -> None:
    record = await run(f"sleep {SLEEP_PREFIX}5 >/dev/null 2>&1 & echo $!", capture_stdout=True)
    left = int(record.stdout or "0")
    try:
        assert running(f"{SLEEP_PREFIX}5") == [left]
    finally:
        os.kill(left, signal.SIGKILL)


async def test_background_output_flood_does_not_delay_the_run(run: Run, tmp_path: Path) -> None:
    try:
        with anyio.fail_after(10):
            record = await run(f"yes & echo $! >{tmp_path}/pid", capture_stdout=True)
    finally:
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
    assert record.outcome is Outcome.SUCCESS


async def test_a_priority_is_the_nice_value_of_the_group(run: Run) -> None:
    record = await run("sleep 0.1; nice", capture_stdout=True, priority="idle")
    assert record.stdout == "19\n"


def children() -> list[str]:
    """Living and dead children of this process."""
    return [pid for path in Path("/proc/self/task").glob("*/children") for pid in path.read_text().split()]


async def test_no_descriptor_and_no_zombie_is_left_behind(run: Run, spawner: PosixSpawner) -> None:
    await run("echo warm up", capture_stdout=True)
    gc.collect()  # Close the leftovers of earlier tests before counting.
    before, others = len(os.listdir("/proc/self/fd")), set(children())
    for _ in range(20):
        await run("echo x; exit 3", capture_stdout=True)
        await run(("no-such-command-here",), capture_stdout=True)
    assert len(os.listdir("/proc/self/fd")) <= before
    assert spawner.get_owned_pids() == frozenset()
    assert set(children()) <= others


async def test_hundreds_of_runs_at_once_keep_their_exit_codes_apart(
    tools: RunTools, job_of: Callable[..., Job]
) -> None:
    codes: dict[int, int | None] = {}

    async def go(number: int) -> None:
        record = await run_command(RunRequest(KEY, job_of(f"exit {number % 200}")), tools)
        codes[number] = record.exit_code

    with anyio.fail_after(60):
        async with anyio.create_task_group() as tasks:
            for number in range(300):
                tasks.start_soon(go, number)
    assert codes == {number: number % 200 for number in range(300)}


@contextlib.contextmanager
def no_descriptor_left() -> Iterator[None]:
    """Every descriptor that the limit allows is open."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = max(int(name) for name in os.listdir("/proc/self/fd"))
    resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 1, hard))
    filler: list[int] = []
    try:
        with contextlib.suppress(OSError):
            while True:
                filler.append(os.open("/dev/null", os.O_RDONLY))
        yield
    finally:
        for fd in filler:
            os.close(fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


async def test_running_out_of_descriptors_is_a_failed_launch_with_its_reason(run: Run) -> None:
    with no_descriptor_left():
        record = await run("true", capture_stdout=True)
    assert record.exit_code == LAUNCH_FAILED
    assert "Too many open files" in (record.fail_reason or "")
    assert (await run("true", capture_stdout=True)).outcome is Outcome.SUCCESS
