"""Tests lateness alerts and recovery on virtual time."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import UTC
from pathlib import Path
from types import MappingProxyType

import anyio
import pytest
import yaml

from cronstable.cron.expression import Schedule
from cronstable.model.cluster_view import ClusterView
from cronstable.model.decision import DecisionRing
from cronstable.model.job import ConcurrencyPolicy, Job, JobOptions
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord
from cronstable.monitoring.lateness import LatenessWatch
from cronstable.plugin.contract.commands import Pause
from cronstable.plugin.contract.notifier import Report
from cronstable.runs.launcher import Launcher
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.request import RunRequest
from cronstable.scheduler.scheduler import Scheduler
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import SeededIds

NOON = 1_800_000_000 - 1_800_000_000 % 86_400 + 12 * 3600
CASES = Path(__file__).resolve().parents[2] / "cases"


def view(*, own: bool, quorate: bool = True) -> ClusterView:
    leader = "node-a" if own else "node-b"
    return ClusterView("fs", "node-a", "v1:0", quorate=quorate, leader=leader, is_leader=own, available=own)


class Cluster:
    """A fake cluster manager."""

    def __init__(self) -> None:
        self.answer: ClusterView | None = None
        self.elects = False

    def view(self) -> ClusterView | None:
        return self.answer


class Reports:
    def __init__(self) -> None:
        self.reported: list[Report] = []
        self.breaks = False

    def report(self, report: Report) -> None:
        if self.breaks:
            raise RuntimeError("nobody can be told")
        self.reported.append(report)

    @property
    def checks(self) -> list[str]:
        return [r.facts.check for r in self.reported if r.facts is not None]


class World:
    def __init__(self) -> None:
        self.clock = VirtualClock.of_loop(wall=NOON - 30)
        self.lasts = 0.0
        self.outcome = Outcome.SUCCESS
        self.cluster = Cluster()
        self.reports = Reports()
        log = logging.Logger("test")
        self.tasks = anyio.create_task_group()
        self.launcher = Launcher(
            tasks=self.tasks,
            execute=self._execute,
            clock=self.clock,
            ids=SeededIds(),
            bus=EventBus(log),
            hub=RecentOutput(),
            log=log,
            node=lambda: "node-a",
            decisions=DecisionRing(),
            observers=lambda: self.observers,
        )
        cluster: object = self.cluster
        self.scheduler = Scheduler(clock=self.clock, cluster=cluster, launcher=self.launcher, log=log)
        self.watch = LatenessWatch(
            clock=self.clock,
            scheduler=self.scheduler,
            cluster=cluster,
            launcher=self.launcher,
            log=log,
            reports=self.reports,
        )
        self.observers = (self.watch,)

    async def _execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        permit()
        now = self.clock.now().wall
        on_started(LiveRun(request.key, 1, now))
        outcome = self.outcome
        await self.clock.sleep(self.lasts)
        return RunRecord(request.key, outcome, 0, now, self.clock.now().wall, self.clock.now().wall - now)


def job(sla: dict[str, float], schedule: str = "* * * * *") -> Job:
    options = JobOptions(raw=MappingProxyType({"sla": dict(sla)}))
    return Job("a", "true", Schedule.parse(schedule, job_name="a", zone=UTC), options)


def play(seconds: float, job: Job, script: Callable[[World], Awaitable[None]]) -> World:
    async def scenario() -> World:
        world = World()
        world.scheduler.load([job])
        async with world.tasks as runs:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(world.scheduler.run)
                tasks.start_soon(world.watch.run)
                tasks.start_soon(_await, script(world))
                await world.clock.sleep(seconds)
                tasks.cancel_scope.cancel()
            runs.cancel_scope.cancel()
        return world

    return run_virtual(scenario)


async def _await(this: Awaitable[None]) -> None:
    await this


async def do_nothing(world: World) -> None:
    """Leave the scenario unchanged."""


def test_a_blocked_job_alerts_once_and_then_recovers() -> None:
    case = yaml.safe_load((CASES / "report-late-alert-latches.yaml").read_text())
    seen: list[object] = []

    async def script(world: World) -> None:
        world.cluster.elects = True
        world.cluster.answer = view(own=True)
        await world.clock.sleep(100)
        world.cluster.answer = view(own=False, quorate=False)
        await world.clock.sleep(590)
        seen.append({name: [one.check for one in found] for name, found in world.watch.late.items()})
        world.cluster.answer = view(own=True)
        await world.clock.sleep(120)
        seen.append({name: [one.check for one in found] for name, found in world.watch.late.items()})

    world = play(900, job(case["input"]["job"]["sla"]), script)
    assert len(world.reports.reported) == case["expected"]["alerts"]
    assert world.reports.checks == ["lateAfter"]
    assert seen == [{"a": ["lateAfter"]}, {}]
    assert world.watch.breaches == {("a", "lateAfter"): 1}


def test_a_long_run_breaches_only_the_duration_limit() -> None:
    async def script(world: World) -> None:
        world.lasts = 500.0

    world = play(400, job({"lateAfterSeconds": 60, "maxRuntimeSeconds": 90}, "0 12 * * *"), script)
    assert world.reports.checks == ["maxRuntime"]


def test_a_long_run_between_two_checks_is_reported() -> None:
    async def script(world: World) -> None:
        world.lasts = 45.0
        await world.clock.sleep(180)
        world.lasts = 1.0

    # The run lasts from 3:05 to 3:50, and checks follow each full minute.
    world = play(300, job({"maxRuntimeSeconds": 30}, "5 * * * * * *"), script)
    assert world.reports.checks == ["maxRuntime"]
    assert "a run took 45 s" in (world.reports.reported[0].record.fail_reason or "")
    assert world.watch.late == {}


def test_a_long_run_alert_clears_at_the_check_after_its_end() -> None:
    seen: list[bool] = []

    async def script(world: World) -> None:
        world.lasts = 90.0
        await world.clock.sleep(185)
        seen.append(bool(world.watch.late))

    world = play(300, job({"maxRuntimeSeconds": 30}, "5 0 12 * * * *"), script)
    assert (world.reports.checks, seen) == (["maxRuntime"], [False])


def test_a_late_start_between_two_checks_is_reported() -> None:
    async def script(world: World) -> None:
        world.lasts = 40.0
        await world.clock.sleep(55)
        world.lasts = 0.0

    once = job({"lateAfterSeconds": 20}, "5,10 0 12 * * * *")
    queued = replace(once, options=replace(once.options, concurrency_policy=ConcurrencyPolicy.QUEUE))
    world = play(300, queued, script)
    assert world.reports.checks == ["lateAfter"]
    assert "a run has started 35 s after its scheduled time" in (world.reports.reported[0].record.fail_reason or "")


def test_limits_that_a_reload_brings_are_watched_from_the_next_full_minute_on() -> None:
    bare = replace(job({}), options=JobOptions(raw=MappingProxyType({})))
    late: list[dict[str, float]] = []

    async def script(world: World) -> None:
        world.cluster.elects = True
        world.cluster.answer = view(own=True)
        await world.clock.sleep(400)
        world.lasts = 500.0
        world.scheduler.load([job({"maxRuntimeSeconds": 90})])
        for _ in range(2):
            await world.clock.sleep(120)
            found = world.watch.late.get("a", ())
            late.append({lateness.check: (lateness.since or 0.0) - NOON for lateness in found})

    # Loaded 370 s past noon; the next run starts at 420 s and is too long from 510 s on.
    world = play(700, bare, script)
    assert world.reports.checks == ["maxRuntime"]
    assert late == [{}, {"maxRuntime": 540.5}]


def test_a_job_that_a_reload_leaves_without_limits_is_no_longer_late() -> None:
    bare = replace(job({}), options=JobOptions(raw=MappingProxyType({})))
    seen: list[bool] = []

    async def script(world: World) -> None:
        world.lasts = 500.0
        await world.clock.sleep(200)
        seen.append("a" in world.watch.late)
        world.scheduler.load([bare])
        await world.clock.sleep(60)
        seen.append("a" in world.watch.late)

    play(300, job({"maxRuntimeSeconds": 90}), script)
    assert seen == [True, False]


def test_a_success_that_came_too_early_is_suspicious() -> None:
    case = yaml.safe_load((CASES / "report-early-finish-suspicious.yaml").read_text())
    key = case["expected"]["optional_feature"].split(".")[1].split()[0]

    async def script(world: World) -> None:
        await world.clock.sleep(200)
        world.lasts = 45.0

    world = play(600, job({key: 30}), script)
    assert world.reports.checks == [key.removesuffix("Seconds")]
    assert world.watch.late == {}
    assert "took only" in (world.reports.reported[0].record.fail_reason or "")


@pytest.mark.parametrize("name", ["report-early-failure-is-not-suspicious", "report-early-again-after-a-long-success"])
def test_only_successes_are_reported_as_too_early_and_each_once(name: str) -> None:
    case = yaml.safe_load((CASES / "extra" / f"{name}.yaml").read_text())

    async def script(world: World) -> None:
        await world.clock.sleep(20)
        for lasts, outcome in case["input"]["runs"]:
            world.lasts, world.outcome = lasts, Outcome(outcome)
            await world.clock.sleep(60)

    world = play(60 * len(case["input"]["runs"]) + 80, job(case["input"]["job"]["sla"]), script)
    assert len(world.reports.reported) == case["expected"]["alerts"]


def test_time_since_the_last_success_counts_from_the_start_of_the_watch() -> None:
    world = play(7300, job({"maxTimeSinceSuccessSeconds": 3600}, "0 0 1 1 *"), do_nothing)
    assert world.reports.checks == ["maxTimeSinceSuccess"]
    facts = world.reports.reported[0].facts
    assert facts is not None
    assert facts.last_success_at is None
    assert 3600 < facts.observed < 3700


def test_a_follower_does_not_alert_and_resets_on_takeover() -> None:
    async def script(world: World) -> None:
        world.cluster.elects = True
        world.cluster.answer = view(own=False)
        await world.clock.sleep(1800)
        world.cluster.answer = view(own=True)

    world = play(1900, job({"lateAfterSeconds": 60, "maxTimeSinceSuccessSeconds": 600}), script)
    assert world.reports.reported == []


def test_a_former_owner_does_not_alert() -> None:
    async def script(world: World) -> None:
        world.cluster.elects = True
        world.cluster.answer = view(own=True)
        await world.clock.sleep(100)
        world.cluster.answer = view(own=False)

    assert play(1900, job({"lateAfterSeconds": 60}), script).reports.reported == []


def test_a_second_outage_is_a_second_alert() -> None:
    case = yaml.safe_load((CASES / "extra" / "report-late-again-after-recovery.yaml").read_text())

    async def script(world: World) -> None:
        world.cluster.elects = True
        for _ in range(2):
            world.cluster.answer = view(own=True)
            await world.clock.sleep(600)
            world.cluster.answer = view(own=False, quorate=False)
            await world.clock.sleep(300)
        world.cluster.answer = view(own=True)

    assert len(play(2000, job(case["input"]["job"]["sla"]), script).reports.reported) == case["expected"]["alerts"]


def test_a_pause_is_not_late() -> None:
    case = yaml.safe_load((CASES / "extra" / "report-pause-is-not-late.yaml").read_text())

    async def script(world: World) -> None:
        await world.clock.sleep(100)
        world.scheduler.pauses = MappingProxyType({"a": Pause("a", NOON + 3670.0)})

    assert len(play(4200, job(case["input"]["job"]["sla"]), script).reports.reported) == case["expected"]["alerts"]


def test_a_failed_check_stops_neither_the_watch_nor_the_job() -> None:
    async def script(world: World) -> None:
        world.reports.breaks = True
        world.lasts = 45.0

    world = play(300, job({"maxRuntimeSeconds": 30}, "5 * * * * * *"), script)
    assert [run.outcome for run in world.launcher.get_history()["a"]] == [Outcome.SUCCESS] * 4


def test_a_job_that_is_removed_is_forgotten() -> None:
    async def script(world: World) -> None:
        await world.clock.sleep(100)
        world.scheduler.load([])
        await world.clock.sleep(100)
        world.scheduler.load([job({"lateAfterSeconds": 60}, "0 0 1 1 *")])

    world = play(1000, job({"lateAfterSeconds": 60}), script)
    assert world.reports.reported == []
    assert world.watch.late == {}


def test_a_restart_does_not_make_a_stale_job_fresh() -> None:
    key = RunKey("before", "a", None)

    async def script(world: World) -> None:
        now = world.clock.now().wall
        world.outcome = Outcome.FAILURE
        rows = [
            RunRecord(key, Outcome.SUCCESS, 0, now - 7300, now - 7200, 100.0),
            RunRecord(key, Outcome.FAILURE, 1, now - 60, now - 50, 10.0),
        ]
        world.watch.restore("a", rows)

    world = play(300, job({"maxTimeSinceSuccessSeconds": 3600, "minRuntimeSeconds": 200}), script)
    assert world.reports.checks == ["maxTimeSinceSuccess"]
    fresh = play(300, job({"maxTimeSinceSuccessSeconds": 3600}), do_nothing)
    assert fresh.reports.checks == []
