"""Checks each job's ``sla`` limits once a minute, and reports each breach once."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from types import MappingProxyType

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.expression import Schedule
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pauses import PauseTracker
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.observer import Observers, RunObserver
from cronstable.engine.journal.rules.row_order import is_fresh
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import Verdict
from cronstable.model.hooks import Lateness
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.notifier import Report
from cronstable_builtin.monitors.rules.lateness import (
    Breach,
    Check,
    SlaFacts,
    count_excluded,
    find_breaches,
    latch,
    read_limits,
)

CHECK_OFFSET: Seconds = 0.5
"""The delay of the check after each full minute, so that it sees the runs that start on the minute."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class LatenessWatch(RunObserver):
    """Checks the SLA limits of the jobs that this node owns.

    A node keeps checking a job until another owner is known. After a loss of quorum, the last owner therefore reports
    that the job does not run. Pauses, excluded times and the time before this node owned the job do not count.
    """

    _loaded: LoadedConfig
    _gate: Gate
    _pauses: PauseTracker
    _active: ActiveRuns
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._owned: set[str] = set()
        self._since: dict[str, tuple[Schedule, float]] = {}
        self._started: dict[str, float] = {}
        self._succeeded: dict[str, tuple[float, Seconds | None]] = {}
        self._checked_at = 0.0
        self._began = float("inf")
        self._worst_spans: dict[str, dict[Check, Seconds]] = {}
        self._latched: dict[str, frozenset[Check]] = {}
        self._found: dict[str, tuple[Lateness, ...]] = {}
        self.late: Mapping[str, tuple[Lateness, ...]] = MappingProxyType({})

    def on_started(self, job: Job, run: LiveRun) -> None:
        """Record a start, which satisfies every scheduled time up to now."""
        self._started[job.name] = run.started_at
        if run.key.scheduled_at is not None and run.key.trigger is Trigger.SCHEDULE:
            self._record_span(job, Check.LATE_START, run.key.scheduled_at, run.started_at - run.key.scheduled_at)

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        """Count a run that was taken over from another daemon as a start."""
        if not run.pid:
            self._started[job.name] = max(run.started_at, self._started.get(job.name, 0.0))

    def on_finished(self, job: Job, record: RunRecord) -> None:
        """Record a result. A run that failed counts as started, so it is not also reported as late."""
        if record.started_at is not None:
            self._started[job.name] = max(record.started_at, self._started.get(job.name, 0.0))
        if record.outcome is Outcome.SUCCESS:
            self._succeeded[job.name] = (record.finished_at, record.duration)
        if record.started_at is not None and record.duration is not None:
            self._record_span(job, Check.LONG_RUN, record.started_at, record.duration)

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        """Restore the job's last success from stored history, so that a restart does not hide a stale job."""
        now = self._clock.now().wall
        for record in rows:
            # The time of a success from the future is a guess, which would advance with each read.
            is_guess = record.finished_at > now and is_fresh(record, now) and job in self._succeeded
            at = record.finished_at if record.finished_at <= now else record.order
            if record.outcome is Outcome.SUCCESS and not is_guess and at > self._succeeded.get(job, (0.0, None))[0]:
                self._succeeded[job] = (at, None)

    def _record_span(self, job: Job, check: Check, since: float, span: Seconds) -> None:
        """Keep the longest span between two checks. Ignore a span that was already over its limit at the last check."""
        limit = read_limits(job.options.raw).get(check)
        if limit is not None and since + limit >= self._checked_at:
            worst = self._worst_spans.setdefault(job.name, {})
            worst[check] = max(span, worst.get(check, 0.0))

    async def run(self) -> None:
        """Check once at the start, then after each full minute while any job has limits."""
        while True:
            self.check()
            if not any("sla" in job.options.raw for job in self._gate.jobs.values()):
                await self._gate.wait_for_load()
                # Breaches from before the reload are not reported.
                self._checked_at = self._clock.now().wall
            wall = self._clock.now().wall
            await self._clock.sleep(60 - (wall - CHECK_OFFSET) % 60)

    def check(self) -> None:
        """Check the limits of every job now."""
        jobs = self._gate.jobs
        self._began = min(self._began, self._clock.now().wall)
        limited = {name: job for name, job in jobs.items() if "sla" in job.options.raw}
        for known in (self._started, self._succeeded):
            for name in [name for name in known if name not in jobs]:
                del known[name]
        # A job that a reload leaves without limits is no longer late.
        for table in (self._since, self._worst_spans, self._latched, self._found):
            for name in [name for name in table if name not in limited]:
                del table[name]
        for job in limited.values():
            try:
                self._check_job(job)
            except Exception:  # noqa: BLE001 - one job's error must not stop the other checks
                self._log.exception("job %s: the lateness check failed", job.name)
        self._checked_at = self._clock.now().wall
        if self._found != self.late:
            self.late = MappingProxyType(dict(self._found))

    def _check_job(self, job: Job) -> None:
        now = self._clock.now().wall
        between = self._worst_spans.pop(job.name, {})
        schedule, since = self._since.get(job.name, (None, now))
        # After the clock was set back, times from the future would silence the checks.
        since = min(since, now)
        if self._started.get(job.name, now) > now:
            self._started[job.name] = now
        if (success := self._succeeded.get(job.name)) is not None and success[0] > now:
            self._succeeded[job.name] = (now, success[1])
        if not self._owns(job) or self._pauses.check(job) is not None or not job.options.enabled:
            self._since[job.name] = (job.schedule, now)
            self._latched.pop(job.name, None)
            self._found.pop(job.name, None)
            return
        if schedule is None or not schedule.is_written_like(job.schedule):
            since = now
        self._since[job.name] = (job.schedule, since)
        facts = self._collect_facts(job, since, now, between)
        tripped = find_breaches(read_limits(job.options.raw), facts)
        self._latched[job.name], fresh, recovered = latch(self._latched.get(job.name, frozenset()), tripped)
        self._store_breaches(job, tripped, now)
        for breach in fresh:
            self._report(job, breach, facts)
        for check in recovered:
            self._log.info("job %s: %s is met again", job.name, check.key)

    def _owns(self, job: Job) -> bool:
        if self._gate.check_leadership(job).verdict is Verdict.RUN:
            self._owned.add(job.name)
        elif self._gate.has_moved(job):
            self._owned.discard(job.name)
        return job.name in self._owned

    def _collect_facts(self, job: Job, since: float, now: float, between: Mapping[Check, Seconds]) -> SlaFacts:
        success, duration = self._succeeded.get(job.name, (since, None))
        watched_from = 0.0 if since <= self._began else since
        due = job.schedule.next_after(int(max(since, self._started.get(job.name, since))))
        is_overdue = due is not None and due <= now
        success = max(success, watched_from)
        runs = self._active.get_live_runs().get(job.name, ())
        return SlaFacts(
            now=now,
            due=due if is_overdue else None,
            oldest_start=min((run.started_at for run in runs), default=None),
            success_since=success + count_excluded(job.schedule, int(success), int(now)),
            last_duration=duration,
            late_start=between.get(Check.LATE_START),
            long_run=between.get(Check.LONG_RUN),
        )

    def _store_breaches(self, job: Job, tripped: Sequence[Breach], now: float) -> None:
        """Store the job's current breaches, each with the time at which it began."""
        before = {lateness.check: lateness.since for lateness in self._found.pop(job.name, ())}
        last = self._succeeded.get(job.name, (None, None))[0]
        found = tuple(
            Lateness(b.check.value, b.threshold, b.observed, last, before.get(b.check.value, now)) for b in tripped
        )
        if found:
            self._found[job.name] = found

    def _report(self, job: Job, breach: Breach, facts: SlaFacts) -> None:
        self._log.warning("job %s: %s", job.name, breach.description)
        key = RunKey("", job.name, facts.due)
        record = RunRecord(
            key,
            Outcome.FAILURE,
            exit_code=None,
            started_at=facts.oldest_start,
            finished_at=facts.now,
            duration=None,
            fail_reason=breach.description,
        )
        lateness = next(item for item in self._found[job.name] if item.check == breach.check)
        report = Report("onLate", job, record, self._loaded.hostname, facts=lateness)
        self._observers.notify(RunObserver.on_report, report)
