"""Counts runs, decisions and claims as plain numbers. The web service exports them to Prometheus."""

import math
from collections import deque
from collections.abc import Mapping
from types import MappingProxyType

from msgspec import Struct, field

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.decision import OVERTAKEN, DecisionRecord, Verdict
from cronstable.model.job import Job, Json
from cronstable.model.metrics import (
    DELAY_BOUNDS,
    DURATION_BOUNDS,
    HistogramBuilder,
    JobMetrics,
    Metrics,
    NotifierMetrics,
)
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, RowKind, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.reporting.delivery import NotifierCounts

LAG_SAMPLE_INTERVAL: Seconds = 5.0
"""How often the event loop's lag is sampled. The interval is long to keep an idle daemon cheap."""
LAG_SAMPLES = 12
"""The number of lag samples, one minute's worth, from which the maximum is reported."""


class _JobCounters(Struct):
    """The mutable counters of one job."""

    duration: HistogramBuilder
    outcomes: dict[Outcome, int] = field(default_factory=lambda: dict.fromkeys(Outcome, 0))
    retries: int = 0
    permanent_failures: int = 0
    start_failures: int = 0
    missed: int = 0
    peak_rss: int = 0
    last_success: float | None = None
    last_failure: float | None = None
    breaches: dict[str, int] = field(default_factory=dict)
    cpu_user: float = 0.0
    cpu_system: float = 0.0

    def join(self, other: JobMetrics) -> None:
        """Add counts that an earlier daemon stored."""
        for outcome in Outcome:
            self.outcomes[outcome] += getattr(other, outcome.value)
        self.retries += other.retries
        self.permanent_failures += other.permanent_failures
        self.start_failures += other.start_failures
        self.missed += other.missed
        self.peak_rss = max(self.peak_rss, other.peak_rss)
        if other.duration is not None:
            self.duration.merge(other.duration)
        # This daemon's times are the later ones, even if the earlier daemon's clock was ahead.
        self.last_success = self.last_success or other.last_success
        self.last_failure = self.last_failure or other.last_failure
        for check, count in other.breaches.items():
            self.breaches[check] = self.breaches.get(check, 0) + count
        self.cpu_user += other.cpu_user
        self.cpu_system += other.cpu_system

    def value(self) -> JobMetrics:
        return JobMetrics(
            **{outcome.value: count for outcome, count in self.outcomes.items()},
            retries=self.retries,
            permanent_failures=self.permanent_failures,
            start_failures=self.start_failures,
            duration=self.duration.freeze(),
            last_success=self.last_success,
            last_failure=self.last_failure,
            breaches=MappingProxyType(dict(self.breaches)),
            cpu_user=self.cpu_user,
            cpu_system=self.cpu_system,
            peak_rss=self.peak_rss,
            missed=self.missed,
        )


class MetricsCollector(RunObserver):
    """Collects the daemon's metrics."""

    def __init__(self, *, loaded: LoadedConfig, recent: RecentRuns, clock: Clock) -> None:
        self._recent = recent
        self._loaded = loaded
        self._clock = clock
        self._bounds = DURATION_BOUNDS
        self._jobs: dict[str, _JobCounters] = {}
        self._decisions: dict[tuple[str, str, bool], int] = {}
        self._decision_delay = HistogramBuilder(DELAY_BOUNDS)
        self._claim_delay = HistogramBuilder(DELAY_BOUNDS)
        self._claims: dict[str, int] = {}
        self._catch_ups = 0
        self._lags: deque[Seconds] = deque(maxlen=LAG_SAMPLES)
        self._job_views: dict[str, JobMetrics] = {}
        self._stale: set[str] = set()
        self._jobs_view: Mapping[str, JobMetrics] = MappingProxyType({})
        self._last: tuple[object, Metrics] | None = None
        self._version = 0

    def load(self) -> None:
        """Apply the duration buckets of the ``web`` section, and drop the counters of removed jobs.

        Changing the buckets resets the duration histograms.
        """
        bounds = parse_duration_bounds(self._loaded.config.sections.get("web"))
        if bounds != self._bounds:
            self._bounds = bounds
            for job in self._jobs.values():
                job.duration = HistogramBuilder(bounds)
            self._stale.update(self._jobs)
        for name in [name for name in self._jobs if not self._may_exist(name)]:
            del self._jobs[name]
            self._stale.add(name)

    def _may_exist(self, name: str) -> bool:
        """Return True for a configured job, and for one that may only be left out because of an error."""
        return name in self._loaded.jobs or self._loaded.config.lacks_jobs

    # -- counting -----------------------------------------------------------------------------------------------------

    def on_decided(self, record: DecisionRecord) -> None:
        self._version += 1
        decision = record.decision
        final = not record.provisional
        key = (decision.verdict.value, decision.reason.value, final)
        self._decisions[key] = self._decisions.get(key, 0) + 1
        if decision.verdict is Verdict.SKIP and final:
            self._touch_job(record.job).outcomes[Outcome.SKIPPED] += 1
        if decision.verdict is Verdict.RUN and record.scheduled_at is not None:
            self._decision_delay.add(max(0.0, record.decided_at - record.scheduled_at))

    def on_started(self, job: Job, run: LiveRun) -> None:
        self._version += 1
        if run.key.trigger is Trigger.RETRY:
            self._touch_job(job.name).retries += 1
        elif run.key.trigger is Trigger.CATCHUP:
            self._catch_ups += 1

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        if record is not None:
            self._count_run(record)

    def on_recorded(self, record: RunRecord) -> None:
        """Count the occurrences of a gap. Its decision has counted one of them."""
        if record.occurrences > 1 and record.kind is not RowKind.DISMISSAL:
            self._touch_job(record.key.job).outcomes[Outcome.SKIPPED] += max(0, self._recent.count_new(record) - 1)

    def on_missed(self, job: Job, record: RunRecord) -> None:
        # Sites alert on this counter, and each reboot has such times. The job's health shows them until a success.
        if record.skip_cause != OVERTAKEN:
            self._touch_job(job.name).missed += self._recent.count_new(record)

    def on_report(self, report: Report) -> None:
        """Count a permanent failure or an SLA breach."""
        if report.event == "onPermanentFailure":
            self._touch_job(report.job.name).permanent_failures += 1
        elif report.event == "onLate" and report.facts is not None:
            breaches = self._touch_job(report.job.name).breaches
            breaches[report.facts.check] = breaches.get(report.facts.check, 0) + 1

    def record_append(self, duration: Seconds, answer: str) -> None:
        """Count an append to the claim log, with its duration and the name of its result."""
        self._version += 1
        self._claim_delay.add(duration)
        self._claims[answer] = self._claims.get(answer, 0) + 1

    def restore(self, jobs: Mapping[str, JobMetrics]) -> None:
        """Add the counts that an earlier daemon stored, for the jobs that still exist."""
        for name, counts in jobs.items():
            if self._may_exist(name):
                self._touch_job(name).join(counts)

    def restore_failure(self, name: str, at: float) -> None:
        """Note when the job failed on some node, unless a later failure is known."""
        job = self._touch_job(name)
        job.last_failure = max(at, job.last_failure or at)

    async def run(self) -> None:
        """Sample the event loop's lag until cancelled."""
        now = self._clock.now()
        while True:
            before = now
            pause = time_until_next_tick(LAG_SAMPLE_INTERVAL, now)
            await self._clock.sleep(pause)
            now = self._clock.now()
            self._lags.append(max(0.0, now.boot - before.boot - pause))
            self._version += 1

    def _touch_job(self, name: str) -> _JobCounters:
        found = self._jobs.get(name)
        if found is None:
            found = self._jobs[name] = _JobCounters(HistogramBuilder(self._bounds))
        self._stale.add(name)
        return found

    def _count_run(self, record: RunRecord) -> None:
        job = self._touch_job(record.key.job)
        job.outcomes[record.outcome] += 1
        if record.outcome is Outcome.SUCCESS:
            job.last_success = record.finished_at
        elif record.outcome is Outcome.FAILURE:
            job.last_failure = record.finished_at
            if record.exit_code == LAUNCH_FAILED and record.started_at is None:
                job.start_failures += 1
        if record.duration is not None and record.outcome in (Outcome.SUCCESS, Outcome.FAILURE):
            job.duration.add(record.duration)
        if record.resources is not None:
            job.cpu_user += record.resources.cpu_user
            job.cpu_system += record.resources.cpu_system
            job.peak_rss = max(job.peak_rss, record.resources.max_rss)

    # -- queries ------------------------------------------------------------------------------------------------------

    def get_jobs(self) -> Mapping[str, JobMetrics]:
        """Return the counters of each job. The same object is returned until a number changes."""
        if self._stale:
            for name in self._stale:
                if name in self._jobs:
                    self._job_views[name] = self._jobs[name].value()
                else:
                    self._job_views.pop(name, None)
            self._stale.clear()
            self._jobs_view = MappingProxyType(dict(self._job_views))
            self._version += 1
        return self._jobs_view

    def view(self, transitions: tuple[int, int], deliveries: Mapping[str, NotifierCounts]) -> Metrics:
        """Return the current metrics. The same object is returned until a number changes.

        ``transitions`` are the numbers of leadership and quorum changes. ``deliveries`` has each notifier's counts.
        """
        delivered = tuple((name, counts.sent, counts.failed, counts.dropped) for name, counts in deliveries.items())
        jobs = self.get_jobs()
        state = (self._version, self._bounds, transitions, delivered)
        if self._last is not None and self._last[0] == state:
            return self._last[1]
        leader, quorum = transitions
        metrics = Metrics(
            bounds=self._bounds,
            jobs=jobs,
            decisions=MappingProxyType(dict(self._decisions)),
            decision_delay=self._decision_delay.freeze(),
            claim_delay=self._claim_delay.freeze(),
            claims=MappingProxyType(dict(self._claims)),
            catch_ups=self._catch_ups,
            loop_lag=(self._lags[-1], max(self._lags)) if self._lags else (0.0, 0.0),
            leader_transitions=leader,
            quorum_transitions=quorum,
            notifiers=MappingProxyType({name: NotifierMetrics(*counts) for name, *counts in delivered}),
        )
        self._last = (state, metrics)
        return metrics


def parse_duration_bounds(web: object) -> tuple[Seconds, ...]:
    """Return ``web.metrics.durationBuckets``, or the default buckets if it is missing or invalid."""
    metrics: object = web.get("metrics") if isinstance(web, Mapping) else None
    buckets: Json | object = metrics.get("durationBuckets") if isinstance(metrics, Mapping) else None
    if not isinstance(buckets, list):
        return DURATION_BOUNDS
    bounds = tuple(float(bucket) for bucket in buckets if isinstance(bucket, int | float))
    if not bounds or not all(0 < bound < math.inf for bound in bounds):
        return DURATION_BOUNDS
    is_rising = bounds == tuple(sorted(set(bounds)))
    return bounds if is_rising else DURATION_BOUNDS
