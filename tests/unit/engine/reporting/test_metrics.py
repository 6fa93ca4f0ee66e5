"""Tests the metrics collector."""

import math
from types import SimpleNamespace

import anyio
import pytest

from cronstable.api import Metrics
from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Instant
from cronstable.model.decision import Decision, DecisionRecord, Reason, Verdict
from cronstable.model.hooks import JobEvent, Lateness
from cronstable.model.metrics import DURATION_BOUNDS, Histogram, HistogramBuilder, JobMetrics, NotifierMetrics
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, Resources, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.notifier import Report
from cronstable.testing.clock import VirtualClock
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.reporting.delivery import NotifierCounts
from cronstable_daemon.engine.reporting.metrics import (
    LAG_SAMPLE_INTERVAL,
    LAG_SAMPLES,
    MetricsCollector,
    parse_duration_bounds,
)
from tests.daemons import make_job

NOON = 1_800_000_000.0


JOB = make_job("a")


def configure(*names: str, **sections: object) -> SimpleNamespace:
    return SimpleNamespace(jobs=[make_job(name) for name in names], sections=sections, lacks_jobs=False)


def make_collector(clock: object = None, loaded: LoadedConfig | None = None) -> MetricsCollector:
    loaded, clock = loaded or LoadedConfig(configure("a"), "h"), clock or VirtualClock(wall=NOON)
    return MetricsCollector(loaded=loaded, recent=RecentRuns(VirtualClock(wall=NOON), loaded), clock=clock)


def view(metrics: MetricsCollector) -> Metrics:
    return metrics.view((0, 0), {})


def end(metrics: MetricsCollector, record: RunRecord) -> None:
    metrics.on_ended(JOB, record.key, record)


def finished(outcome: Outcome = Outcome.SUCCESS, took: float | None = 2.0, **more: object) -> RunRecord:
    key = RunKey("r", "a", None)
    started = None if took is None else NOON - took
    exit_code = more.pop("exit_code", 0)
    assert isinstance(exit_code, int)
    resources = more.pop("resources", None)
    assert resources is None or isinstance(resources, Resources)
    return RunRecord(key, outcome, exit_code, started, NOON, took, resources=resources)


def decided(verdict: Verdict, reason: Reason, *, final: bool = True, late: float = 0.0) -> DecisionRecord:
    return DecisionRecord("n", "a", int(NOON), NOON + late, Decision(verdict, reason), None, not final)


def report(event: JobEvent, facts: Lateness | None = None) -> Report:
    return Report(event, JOB, finished(), facts=facts)


def test_runs_are_counted_by_outcome_and_duration() -> None:
    metrics = make_collector()
    for record in (
        finished(took=0.1),
        finished(took=99_999.0),
        finished(Outcome.FAILURE, took=0.2, resources=Resources(cpu_user=1.0, cpu_system=0.5, max_rss=7)),
        finished(Outcome.FAILURE, took=None, exit_code=LAUNCH_FAILED),
        finished(Outcome.FAILURE, took=1.0, exit_code=LAUNCH_FAILED),
        finished(Outcome.CANCELLED),
        finished(Outcome.UNKNOWN),
    ):
        end(metrics, record)
    job = view(metrics).jobs["a"]
    assert (job.success, job.failure, job.cancelled, job.unknown, job.skipped) == (2, 3, 1, 1, 0)
    assert job.start_failures == 1
    assert job.duration is not None
    assert job.duration.counts == (1, 1, 1, 0, 0, 0, 0, 0, 0, 1)
    assert job.duration.total == pytest.approx(100_000.3)
    assert (job.cpu_user, job.cpu_system, job.peak_rss) == (1.0, 0.5, 7)
    assert (job.last_success, job.last_failure) == (NOON, NOON)


def test_decisions_are_counted_by_verdict_reason_and_whether_they_are_final() -> None:
    metrics = make_collector()
    metrics.on_decided(decided(Verdict.RUN, Reason.LEADER, late=0.2))
    metrics.on_decided(decided(Verdict.SKIP, Reason.NOT_LEADER, final=False))
    metrics.on_decided(decided(Verdict.SKIP, Reason.PAUSED))
    metrics.on_decided(decided(Verdict.SKIP, Reason.PAUSED))
    seen = view(metrics)
    assert seen.decisions == {
        ("run", "leader", True): 1,
        ("skip", "not-leader", False): 1,
        ("skip", "paused", True): 2,
    }
    assert seen.jobs["a"].skipped == 2
    assert sum(seen.decision_delay.counts) == 1
    assert seen.decision_delay.total == pytest.approx(0.2, abs=1e-6)


def test_retries_catch_ups_hooks_claims_and_messages_are_counted() -> None:
    counts = {"mail": NotifierCounts(sent=3, failed=1, dropped=2)}
    metrics = make_collector()
    for trigger in (Trigger.RETRY, Trigger.CATCHUP, Trigger.SCHEDULE):
        metrics.on_started(JOB, LiveRun(RunKey("r", "a", None, 1, trigger), 7, NOON))
    metrics.on_report(report("onPermanentFailure"))
    metrics.on_report(report("onFailure"))
    metrics.on_report(report("onLate", Lateness("lateAfter", 1.0, 2.0)))
    metrics.record_append(0.02, "won")
    metrics.record_append(7.0, "unknown")
    seen = metrics.view((4, 5), counts)
    job = seen.jobs["a"]
    assert (job.retries, job.permanent_failures, job.breaches) == (1, 1, {"lateAfter": 1})
    assert (seen.catch_ups, seen.leader_transitions, seen.quorum_transitions) == (1, 4, 5)
    assert seen.claims == {"won": 1, "unknown": 1}
    assert sum(seen.claim_delay.counts) == 2
    assert seen.notifiers == {"mail": NotifierMetrics(3, 1, 2)}


def test_a_reload_drops_removed_jobs_and_reuses_unchanged_metrics() -> None:
    loaded = LoadedConfig(configure("a"), "h")
    metrics = make_collector(loaded=loaded)
    end(metrics, finished())
    first = view(metrics)
    assert view(metrics).jobs is first.jobs
    metrics.load()
    assert view(metrics).jobs["a"] == first.jobs["a"]
    loaded.set_config(configure("b"))
    metrics.load()
    assert view(metrics).jobs == {}
    assert first.jobs["a"].success == 1


def test_new_buckets_reset_only_the_duration_histogram() -> None:
    loaded = LoadedConfig(configure("a"), "h")
    metrics = make_collector(loaded=loaded)
    end(metrics, finished())
    loaded.set_config(configure("a", web={"metrics": {"durationBuckets": [1, 10]}}))
    metrics.load()
    end(metrics, finished(took=10.0))
    seen = view(metrics)
    assert seen.bounds == (1.0, 10.0)
    assert seen.jobs["a"] == JobMetrics(success=2, duration=Histogram((1.0, 10.0), (0, 1, 0), 10.0), last_success=NOON)


@pytest.mark.parametrize(
    "web",
    [
        None,
        {"metrics": True},
        {"metrics": {}},
        {"metrics": {"durationBuckets": [2, 1]}},
        {"metrics": {"durationBuckets": [math.inf]}},
        {"metrics": {"durationBuckets": []}},
    ],
)
def test_invalid_buckets_fall_back_to_the_defaults(web: object) -> None:
    assert parse_duration_bounds(web) == DURATION_BOUNDS


def test_a_bucket_includes_its_upper_bound() -> None:
    seen = HistogramBuilder((1.0, 2.0))
    for value in (0.0, 1.0, 1.5, 2.0, 2.1):
        seen.add(value)
    assert seen.freeze().counts == (2, 2, 1)


class LateClock:
    """A clock that oversleeps by each value in ``late``, and then sleeps forever."""

    def __init__(self, *late: float) -> None:
        self.late = list(late)
        self.boot = 0.0

    def now(self) -> Instant:
        return Instant(NOON + self.boot, self.boot)

    async def sleep(self, seconds: float) -> None:
        if not self.late:
            await anyio.sleep_forever()
        self.boot += seconds + self.late.pop(0)


@pytest.mark.anyio
async def test_loop_lag_reports_the_latest_and_the_worst_of_a_minute() -> None:
    async def seen(*late: float) -> tuple[float, float]:
        metrics = make_collector(LateClock(*late))
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(metrics.run)
            await anyio.wait_all_tasks_blocked()
            tasks.cancel_scope.cancel()
        return view(metrics).loop_lag

    assert await seen() == (0.0, 0.0)
    assert list(await seen(0.0, 0.5, 0.25)) == pytest.approx([0.25, 0.5])
    assert await seen(9.0, *[0.0] * LAG_SAMPLES) == (0.0, 0.0)
    assert await seen(-LAG_SAMPLE_INTERVAL) == (0.0, 0.0)
