"""Tests the life cycle of one run with a fake spawner, on virtual time."""

import logging
import signal
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from zoneinfo import ZoneInfo

import anyio
import pytest

from cronstable.cron.expression import Schedule
from cronstable.model.clock import Seconds
from cronstable.model.end_cause import CANCELLED, REPLACED, EndCause
from cronstable.model.job import Job, JobOptions
from cronstable.model.runs import EXECUTION_TIMEOUT, LAUNCH_FAILED, LiveRun, Outcome, RunKey, RunRecord
from cronstable.process.spawn import SpawnFailed, SpawnSpec, Stream
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.engine.memory.request import FORCED_KILL_GRACE, Cancellation, RunRequest
from cronstable_daemon.engine.runs.command import RunTools
from cronstable_daemon.engine.runs.helper_starts import HelperStartLimiter
from tests.commands import run_command
from tests.daemons import GroupTree
from tests.masks import make_secrets

KEY = RunKey("run", "job", 60)
LOG = logging.getLogger("cronstable.test")


class FakeThreads:
    """A fake thread pool that runs calls inline or hangs."""

    def __init__(self, clock: VirtualClock) -> None:
        self.clock = clock
        self.hangs = False

    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        if self.hangs:
            await self.clock.sleep(timeout)
            raise TimeoutError
        return call()


class Sink:
    """An output sink that is congested until ``flow`` is set."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        self.flow = anyio.Event()
        self.flow.set()

    def write(self, batch: LineBatch) -> None:
        self.texts.extend(batch.texts)

    async def ready(self, run_id: str) -> None:
        await self.flow.wait()


class FakeProcess:
    """A process that ends after ``lifetime`` seconds with ``code``, or at a signal that it does not ``ignore``."""

    pid = 4242

    def __init__(self, clock: VirtualClock) -> None:
        self.clock = clock
        self.lifetime = 10.0
        self.code: int | None = 0
        self.ignores: set[int] = set()
        self.survivors_until = 0.0
        self.chunks: dict[str, list[bytes]] = {"stdout": [], "stderr": []}
        self.holds_pipe = False
        self.refusal: str | None = None
        self.direct = False
        self.starts_after = 0.0
        self.denies_priority = False
        self.signals: list[tuple[float, int]] = []
        self.released = False
        self.began = clock.now().boot
        self._ended = anyio.Event()
        self._output_ended = anyio.Event()

    async def wait_started(self) -> None:
        if self.starts_after:
            await self.clock.sleep(self.began + self.starts_after - self.clock.now().boot)
        if self.refusal is not None:
            self._ended.set()
            raise SpawnFailed(self.refusal)

    def describe_wait(self) -> str | None:
        is_waiting = self.clock.now().boot < self.began + self.starts_after and not self._ended.is_set()
        return "the program '/share/x'" if is_waiting else None

    async def wait(self) -> int | None:
        with anyio.move_on_after(max(0.0, self.began + self.lifetime - self.clock.now().boot)):
            await self._ended.wait()
        self._ended.set()
        return self.code

    async def wait_for_output(self, streams: Sequence[Stream]) -> Sequence[Stream]:
        if not any(self.chunks.values()) or not self.lifetime:
            await self.wait()
        return [stream for stream in streams if self.chunks[stream] or self.holds_pipe]

    @property
    def is_over(self) -> bool:
        return self._ended.is_set() and not self.holds_pipe

    async def read(self, stream: Stream) -> bytes:
        if self.chunks[stream]:
            return self.chunks[stream].pop(0)
        if self.holds_pipe:
            await self._output_ended.wait()
        elif not self._output_ended.is_set():
            await self.wait()
        return b""

    def end_output(self) -> None:
        self._output_ended.set()

    def signal_group(self, signum: int) -> None:
        self.signals.append((round(self.clock.now().boot - self.began, 3), signum))
        if signum in (signal.SIGTERM, signal.SIGKILL) and signum not in self.ignores:
            self.code = -signum if not self._ended.is_set() else self.code
            self._ended.set()
        if signum == signal.SIGKILL:
            self.survivors_until = 0.0

    def is_group_alive(self) -> bool:
        return not self._ended.is_set() or self.clock.now().boot - self.began < self.survivors_until

    def open_tree(self, run_id: str) -> GroupTree:
        return GroupTree(self.pid, self.signal_group, self.is_group_alive)

    def renice(self, nice: int) -> None:
        if self.denies_priority:
            raise PermissionError(13, "Permission denied")

    def release(self) -> None:
        self.released = True


class RunHarness:
    """One run with its fake dependencies."""

    def __init__(self, **options: object) -> None:
        self.clock = VirtualClock.of_loop()
        self.process = FakeProcess(self.clock)
        self.sink = Sink()
        self.starts = HelperStartLimiter()
        self.hung = self.starts.hung
        self.threads = FakeThreads(self.clock)
        self.cancellation = Cancellation()
        self.failure: str | None = None
        self.specs: list[SpawnSpec] = []
        self.started: list[LiveRun] = []
        self.stuck: dict[RunKey, float] = {}
        self.job = Job("job", "command", Schedule("* * * * *", ZoneInfo("UTC")), JobOptions(**options))

    def may_hang(self, spec: SpawnSpec) -> bool:
        return bool(self.process.starts_after)

    def spawn(self, spec: SpawnSpec) -> FakeProcess:
        self.specs.append(spec)
        if self.failure is not None:
            raise SpawnFailed(self.failure)
        return self.process

    async def run(self) -> RunRecord:
        secrets = make_secrets(self.clock, self.threads)
        tools = RunTools(
            self,
            self.clock,
            self.threads,
            self.sink,
            secrets,
            LOG,
            {"PATH": "/bin"},
            (),
            self.stuck.__setitem__,
            helper_starts=self.starts,
            render_uncaptured=None,
            relay_tasks=None,
        )
        request = RunRequest(KEY, self.job, self.cancellation)
        return await run_command(request, tools, on_started=self.started.append)

    async def run_beside(self, other: Callable[[], Coroutine[object, object, None]]) -> RunRecord:
        """Execute the run concurrently with ``other``."""
        records: list[RunRecord] = []
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(other)
            records.append(await self.run())
        return records[0]


def run_scenario[T](play: Callable[[], Awaitable[T]]) -> T:
    return run_virtual(play)


def test_the_duration_is_that_of_the_boot_clock() -> None:
    async def play() -> RunRecord:
        return await RunHarness().run()

    record = run_scenario(play)
    assert (record.outcome, record.exit_code, record.duration) == (Outcome.SUCCESS, 0, 10.0)


def test_a_timeout_is_a_failure_whatever_the_command_answers_to_sigterm() -> None:
    async def play() -> tuple[RunRecord, list[tuple[float, int]], bool]:
        stage = RunHarness(execution_timeout=3.0)
        record = await stage.run()
        return record, stage.process.signals, stage.process.released

    record, signals, released = run_scenario(play)
    assert (record.outcome, record.exit_code) == (Outcome.FAILURE, EXECUTION_TIMEOUT)
    assert record.fail_reason == "failsWhen=nonzeroReturn and retcode=-100 (executionTimeout of 3 s expired)"
    assert signals == [(3.0, signal.SIGTERM), (3.0, signal.SIGCONT), (3.0, signal.SIGKILL)]
    assert released


def test_sigkill_follows_after_the_kill_timeout() -> None:
    async def play() -> tuple[RunRecord, list[tuple[float, int]]]:
        stage = RunHarness(execution_timeout=3.0, kill_timeout=2.0)
        stage.process.ignores.add(signal.SIGTERM)
        return await stage.run(), stage.process.signals

    record, signals = run_scenario(play)
    assert signals[-1] == (5.0, signal.SIGKILL)
    assert record.duration == 5.0


def test_a_member_of_the_group_that_outlives_the_leader_gets_all_of_the_kill_timeout() -> None:
    async def play() -> list[tuple[float, int]]:
        stage = RunHarness(execution_timeout=1.0, kill_timeout=30.0)
        stage.process.survivors_until = 6.0
        await stage.run()
        return stage.process.signals

    at, last = run_scenario(play)[-1]
    assert last == signal.SIGKILL
    assert 6.0 <= at < 7.0


def test_a_group_that_sigkill_does_not_end_is_warned_of_and_waited_for(caplog: pytest.LogCaptureFixture) -> None:
    async def play() -> RunRecord:
        stage = RunHarness(execution_timeout=1.0, kill_timeout=1.0)
        stage.process.ignores |= {signal.SIGTERM, signal.SIGKILL}
        stage.process.lifetime = 100.0
        record = await stage.run()
        assert list(stage.stuck) == [KEY]
        return record

    record = run_scenario(play)
    assert record.duration == 100.0
    assert "still there 5 s after SIGKILL" in caplog.text


def test_a_timeout_counts_the_time_that_the_machine_was_suspended() -> None:
    async def play() -> RunRecord:
        stage = RunHarness(execution_timeout=3600.0)
        stage.process.lifetime = 1e6

        async def suspend() -> None:
            await stage.clock.sleep(10)
            stage.clock.advance(7200)

        return await stage.run_beside(suspend)

    record = run_scenario(play)
    assert record.exit_code == EXECUTION_TIMEOUT
    assert record.duration is not None
    assert record.duration < 7200 + 10 + 61


def test_a_cancelled_run_is_neither_success_nor_failure() -> None:
    async def play() -> RunRecord:
        stage = RunHarness()

        async def cancel() -> None:
            await stage.clock.sleep(2)
            stage.cancellation.request(REPLACED)
            stage.cancellation.request(EndCause.parse("a later reason"))

        return await stage.run_beside(cancel)

    record = run_scenario(play)
    assert (record.outcome, record.exit_code, record.fail_reason) == (Outcome.CANCELLED, -15, "replaced")


def test_hurry_cuts_the_kill_timeout_short() -> None:
    async def play() -> float | None:
        stage = RunHarness(kill_timeout=600.0)
        stage.process.ignores.add(signal.SIGTERM)
        stage.process.lifetime = 1e6

        async def cancel() -> None:
            await stage.clock.sleep(2)
            stage.cancellation.request(EndCause.parse("stopping"))
            await stage.clock.sleep(5)
            stage.cancellation.request(EndCause.parse("told twice"), grace=FORCED_KILL_GRACE)

        record = await stage.run_beside(cancel)
        return record.duration

    assert run_scenario(play) == 8.0


@pytest.mark.parametrize(
    ("first", "later", "over_at"),
    [
        (None, 3.0, 8.0),  # cancelled by a person, then its lease is lost
        (None, 0.0, 5.0),
        (20.0, 3.0, 8.0),
        (4.0, 3.0, 6.0),  # the first deadline is earlier
        (4.0, None, 6.0),
        (None, 900.0, 602.0),
    ],
)
def test_a_later_request_can_shorten_the_kill_grace(first: float | None, later: float | None, over_at: float) -> None:
    async def play() -> RunRecord:
        stage = RunHarness(kill_timeout=600.0)
        stage.process.ignores.add(signal.SIGTERM)
        stage.process.lifetime = 1e6

        async def cancel() -> None:
            await stage.clock.sleep(2)
            stage.cancellation.request(CANCELLED, grace=first)
            await stage.clock.sleep(3)
            stage.cancellation.request(EndCause.parse("the lease is lost"), grace=later)

        return await stage.run_beside(cancel)

    record = run_scenario(play)
    assert (record.duration, record.outcome, record.fail_reason) == (over_at, Outcome.CANCELLED, "cancelled")


def test_a_lost_lease_shortens_the_kill_grace_after_a_timeout() -> None:
    async def play() -> RunRecord:
        stage = RunHarness(execution_timeout=2.0, kill_timeout=600.0)
        stage.process.ignores.add(signal.SIGTERM)
        stage.process.lifetime = 1e6

        async def lose() -> None:
            await stage.clock.sleep(5)
            stage.cancellation.request(EndCause.parse("the lease is lost"), grace=0.0)

        return await stage.run_beside(lose)

    record = run_scenario(play)
    assert (record.duration, record.outcome, record.exit_code) == (5.0, Outcome.FAILURE, EXECUTION_TIMEOUT)


def test_a_cancellation_after_the_end_changes_nothing() -> None:
    async def play() -> RunRecord:
        stage = RunHarness()
        record = await stage.run()
        stage.cancellation.request(EndCause.parse("too late"))
        return record

    assert run_scenario(play).outcome is Outcome.SUCCESS


def test_a_failed_spawn_is_a_record(caplog: pytest.LogCaptureFixture) -> None:
    async def play() -> tuple[RunRecord, list[LiveRun]]:
        stage = RunHarness()
        stage.failure = "no such command"
        return await stage.run(), stage.started

    record, started = run_scenario(play)
    assert (record.outcome, record.exit_code, started) == (Outcome.FAILURE, LAUNCH_FAILED, [])
    assert record.fail_reason == "failsWhen=nonzeroReturn and retcode=127 (launch failed: no such command)"
    assert "launch failed: no such command" in caplog.text


def test_a_start_that_the_helper_refuses_is_a_failed_launch_and_leaves_nothing() -> None:
    async def play() -> tuple[RunRecord, bool, list[LiveRun]]:
        stage = RunHarness()
        stage.process.refusal = "cannot switch to uid 5"
        return await stage.run(), stage.process.released, stage.started

    record, released, started = run_scenario(play)
    assert record.exit_code == LAUNCH_FAILED
    assert "cannot switch to uid 5" in (record.fail_reason or "")
    assert (released, started) == (True, [])


@pytest.mark.parametrize(
    ("options", "what"),
    [
        ({"working_directory": "/mnt/hangs"}, "the working directory '/mnt/hangs'"),
        ({"env_file": "/mnt/hangs"}, "env_file '/mnt/hangs'"),
        ({"user": "nobody"}, "the account database"),
    ],
)
def test_a_hung_mount_fails_only_that_launch(options: dict[str, str], what: str) -> None:
    async def play() -> tuple[RunRecord, list[SpawnSpec]]:
        stage = RunHarness(**options)
        stage.threads.hangs = True
        return await stage.run(), stage.specs

    record, specs = run_scenario(play)
    assert f"{what} did not answer within 10 s" in (record.fail_reason or "")
    assert specs == []


def test_an_exit_status_reaped_elsewhere_gives_an_unknown_outcome() -> None:
    async def play() -> RunRecord:
        stage = RunHarness()
        stage.process.code = None
        return await stage.run()

    record = run_scenario(play)
    assert (record.outcome, record.exit_code) == (Outcome.UNKNOWN, None)


def test_an_inherited_pipe_is_read_for_a_second_outside_the_duration() -> None:
    async def play() -> tuple[RunRecord, float]:
        stage = RunHarness(capture_stdout=True)
        stage.process.holds_pipe = True
        stage.process.chunks["stdout"] = [b"done\n"]
        return await stage.run(), stage.clock.now().boot - stage.process.began

    record, passed = run_scenario(play)
    assert (record.duration, record.stdout, passed) == (10.0, "done\n", 11.0)


def test_a_congested_log_stops_the_reading_and_not_the_daemon() -> None:
    async def play() -> tuple[list[str], list[str], RunRecord]:
        stage = RunHarness(capture_stdout=True)
        stage.process.chunks["stdout"] = [b"one\n", b"two\n", b"three\n"]
        stage.sink.flow = anyio.Event()
        early: list[str] = []

        async def open_up() -> None:
            await stage.clock.sleep(5)
            early.extend(stage.sink.texts)
            stage.sink.flow.set()

        record = await stage.run_beside(open_up)
        return early, stage.sink.texts, record

    early, late, record = run_scenario(play)
    assert early == ["one"]
    assert late == ["one", "two", "three"]
    assert record.stdout == "one\ntwo\nthree\n"


@pytest.mark.parametrize("lifetime", [0.0, 10.0])
def test_a_congested_log_does_not_block_a_finished_run(lifetime: float) -> None:
    async def play() -> tuple[RunRecord, float]:
        stage = RunHarness(capture_stdout=True)
        stage.process.lifetime = lifetime
        stage.process.chunks = {"stdout": [b"one\n", b"two\n"], "stderr": [b"three\n"]}
        stage.sink.flow = anyio.Event()
        return await stage.run(), stage.clock.now().boot - stage.process.began

    record, passed = run_scenario(play)
    assert (passed, record.stdout, record.stderr) == (lifetime + 1, "one\ntwo\n", "three\n")


def test_a_priority_that_is_not_allowed_is_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    async def play() -> RunRecord:
        stage = RunHarness(priority="high")
        stage.process.denies_priority = True
        return await stage.run()

    assert run_scenario(play).outcome is Outcome.SUCCESS
    assert "priority high was not set: Permission denied" in caplog.text


def test_a_run_whose_task_is_cancelled_kills_its_group_first() -> None:
    async def play() -> tuple[list[tuple[float, int]], bool]:
        stage = RunHarness()
        stage.process.ignores.add(signal.SIGTERM)
        with anyio.move_on_after(2):
            await stage.run()
        return stage.process.signals, stage.process.released

    signals, released = run_scenario(play)
    assert signals == [(2.0, signal.SIGTERM), (2.0, signal.SIGCONT), (3.0, signal.SIGKILL)]
    assert released


@pytest.mark.parametrize(
    ("starts_after", "timeout", "is_stuck", "code", "text"),
    [
        (200, None, False, 0, None),
        (900, 3600, False, 0, None),
        (900, None, False, 127, "could not start: no answer within 300 s from the program '/share/x'"),
        (900, 20, False, EXECUTION_TIMEOUT, "timed out after 20 s, with no answer from the program '/share/x'"),
        (900, 20, True, EXECUTION_TIMEOUT, "timed out after 20 s, with no answer from the program '/share/x'"),
    ],
)
def test_a_slow_start_is_an_active_run_until_its_limit(caplog, starts_after, timeout, is_stuck, code, text):
    async def play():
        stage = RunHarness(execution_timeout=timeout)
        stage.process.starts_after, stage.process.lifetime = starts_after, 1000
        stage.process.ignores = {signal.SIGTERM, signal.SIGKILL} if is_stuck else set()

        async def look():
            await anyio.sleep(6)
            assert stage.started
            assert "waits for an answer from the program '/share/x'" in caplog.text

        record = await stage.run_beside(look)
        assert (record.exit_code, record.fail_text) == (code, text)
        assert [number for _, number in stage.process.signals[:1]] == ([signal.SIGKILL] if code else [])
        assert not code or record.duration <= (timeout or 300) + 2

    run_scenario(play)


@pytest.mark.parametrize(("hung", "text"), [(7, "it is missing"), (8, "8 earlier runs are still waiting")])
def test_a_slow_start_can_still_fail_and_only_eight_wait(hung, text):
    async def play():
        stage = RunHarness()
        stage.process.starts_after, stage.process.refusal, stage.hung["job"] = 8, "it is missing", hung
        record = await stage.run()
        assert (record.exit_code, stage.hung["job"]) == (127, hung)
        assert record.fail_text.endswith(text)

    run_scenario(play)


def test_starts_on_a_share_leave_descriptors_for_the_others(monkeypatch):
    async def play():
        monkeypatch.setattr("os.sysconf", lambda name: 64)
        *stages, local = (RunHarness() for _ in range(7))
        async with anyio.create_task_group() as tasks:
            for stage in stages:
                stage.starts, stage.process.starts_after = local.starts, 9
                tasks.start_soon(stage.run)
            tasks.start_soon(local.run)
            await anyio.sleep(0.5)
            assert [len(stage.specs) for stage in (*stages, local)] == [1, 1, 0, 0, 0, 0, 1]
        assert [bool(stage.process.signals) for stage in stages] == [False] * 4 + [True] * 2

    run_scenario(play)
