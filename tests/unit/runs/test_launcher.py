"""Tests that an internal error affects only the run in which it occurs."""

from __future__ import annotations

import logging
from collections.abc import Callable
from datetime import UTC

import anyio
import pytest

from cronstable.cron.expression import Schedule
from cronstable.model.decision import Decision, DecisionRing, Reason, Verdict
from cronstable.model.job import Job, JobOptions
from cronstable.model.runs import LiveRun, Outcome, RunRecord, Trigger
from cronstable.runs.launcher import Launcher
from cronstable.runs.observer import RunObserver
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.request import RunRequest
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual

LOG = logging.getLogger("test")
GO = Decision(Verdict.RUN, Reason.MANUAL)


class Ids:
    def __init__(self) -> None:
        self._n = 0

    def token(self, nbytes: int = 6) -> str:
        self._n += 1
        return f"{self._n:0{nbytes * 2}x}"


class RecordingObserver(RunObserver):
    """An observer that records calls and can raise an exception."""

    def __init__(self, *, breaks: bool = False) -> None:
        self.breaks = breaks
        self.records: list[RunRecord] = []
        self.starts: list[str] = []

    def on_started(self, job: Job, run: LiveRun) -> None:
        self.starts.append(run.key.job)
        if self.breaks:
            raise RuntimeError("a listener broke")

    def on_finished(self, job: Job, record: RunRecord) -> None:
        self.records.append(record)
        if self.breaks:
            raise RuntimeError("a listener broke")


def job(name: str) -> Job:
    return Job(name, "true", Schedule.parse("* * * * *", job_name=name, zone=UTC), JobOptions())


def play(*listeners: RecordingObserver, spawned: bool = False) -> Launcher:
    """Run ``bad`` and ``good`` concurrently. The runner of ``bad`` raises, after its spawn if ``spawned`` is set."""

    async def scenario() -> Launcher:
        clock = VirtualClock.of_loop(wall=1_800_000_000)

        async def execute(
            request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
        ) -> RunRecord:
            permit()
            now = clock.now().wall
            broken = request.job.name == "bad"
            if spawned or not broken:
                on_started(LiveRun(request.key, 4711, now))
            await clock.sleep(5.0 if broken else 10.0)
            if broken:
                raise ZeroDivisionError("something secret")
            return RunRecord(request.key, Outcome.SUCCESS, 0, now, clock.now().wall, clock.now().wall - now)

        tasks = anyio.create_task_group()
        launcher = Launcher(
            tasks=tasks,
            execute=execute,
            clock=clock,
            ids=Ids(),
            bus=EventBus(LOG),
            hub=RecentOutput(),
            log=LOG,
            node=lambda: "node-a",
            decisions=DecisionRing(),
            observers=lambda: listeners,
        )
        async with tasks:
            for name in ("bad", "good"):
                launcher.start(job(name), GO, scheduled_at=None, trigger=Trigger.MANUAL, recheck=lambda: GO)
            await launcher.wait_idle()
        return launcher

    return run_virtual(scenario)


@pytest.mark.parametrize("spawned", [False, True])
def test_an_internal_error_fails_only_its_run(caplog: pytest.LogCaptureFixture, *, spawned: bool) -> None:
    received = RecordingObserver()
    launcher = play(received, spawned=spawned)
    (bad,) = launcher.get_history()["bad"]
    (good,) = launcher.get_history()["good"]
    assert (bad.outcome, bad.exit_code) == (Outcome.UNKNOWN, None)
    assert bad.fail_reason == "internal error in cronstable: ZeroDivisionError"
    assert bad.duration == (5.0 if spawned else None)
    assert good.outcome is Outcome.SUCCESS
    assert [record.key.job for record in received.records] == ["bad", "good"]
    assert launcher.active_count == 0
    (logged,) = [record for record in caplog.records if record.exc_info]
    assert "job bad: the run failed with an internal error" in logged.getMessage()


def test_a_failing_observer_affects_neither_the_daemon_nor_other_observers(caplog: pytest.LogCaptureFixture) -> None:
    received = RecordingObserver()
    launcher = play(RecordingObserver(breaks=True), received, spawned=True)
    assert [run.outcome for run in launcher.get_history()["good"]] == [Outcome.SUCCESS]
    assert received.starts == ["bad", "good"]
    assert [record.key.job for record in received.records] == ["bad", "good"]
    assert sum("a run observer failed" in record.getMessage() for record in caplog.records) == 4


def test_an_internal_error_does_not_block_the_next_run() -> None:
    launcher = play()
    assert launcher.active_count == 0
    assert launcher.get_live_runs() == {}
