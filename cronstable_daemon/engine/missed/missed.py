"""Gives each occurrence of a gap a late run or a history row. One rule applies, whatever caused the gap.

``downtime/`` and ``log_gaps/`` find the gaps. ``catch_up.py`` starts the late runs that are picked here.
"""

import logging
import math
from collections.abc import Sequence
from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import OVERTAKEN, ROLLED_BACK, Reason
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable.model.printable import format_count
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.postponed import PostponedTimes
from cronstable_daemon.engine.missed.rules.missed import (
    MAX_CATCH_UP_RUNS,
    GapPlan,
    MissedPolicy,
    Picks,
    Window,
    list_newest,
    list_superseded,
    plan_gap,
)
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.occurrences.ranges import (
    KnownOccurrences,
    TimeRange,
    has_occurrence,
    span,
    subtract,
)
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.system.background_tasks import BackgroundTasks

WARNING_PERIOD: Final[Seconds] = 60.0
WARNINGS_PER_PERIOD: Final = 10
"""The most jobs that get a warning of their own in one period. The others are summarised."""
SUMMARY_DELAY: Final[Seconds] = 1.0
MAX_QUEUED_WRITES: Final = 512
"""Gaps wait while this many writes are queued, which leaves capacity for the rows of runs."""
QUEUE_POLL_INTERVAL: Final[Seconds] = 0.05


class _WindowPart(Struct, frozen=True):
    """What maintenance windows change about a gap.

    ``is_postponed``: the gap is caught up even without ``onMissed``. ``is_whole``: all its times are in windows.
    ``needed`` run for the job's chain, and ``superseded`` give way to a newer time. Neither is left to the policy.
    """

    is_postponed: bool = False
    is_whole: bool = False
    needed: Sequence[EpochSeconds] = ()
    superseded: Sequence[TimeRange] = ()


@define(kw_only=True, eq=False, repr=False, slots=False)
class MissedRuns(RunObserver):
    """The one place that applies ``onMissed`` to a gap. It also logs missed occurrences and tells the observers."""

    _state: StateClient
    _gate: Gate
    _catch_up: CatchUp
    _postponed: PostponedTimes
    _snapshots: JobSetSnapshots
    _recorder: RunRecorder
    _observers: Observers
    _background: BackgroundTasks
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._period_began = -math.inf
        self._warnings = 0
        self._unnamed: dict[str, int] = {}  # missed occurrences without a warning, by job

    def catch_up_or_skip(
        self,
        job: Job,
        gaps: Sequence[TimeRange],
        reason: Reason,
        now: float,
        window: Window | Picks | None = None,
        *,
        detail: str | None = None,
        cause: str | None = None,
    ) -> bool:
        """Decide occurrences that are known not to have started. Return False, and do nothing, if the backlog is full.

        Paused times are skipped. ``onMissed``, or else the catch-up ``window``, picks the times that run late. The
        others are recorded as missed, with ``reason``, ``detail`` and its code ``cause``. A gap with a time in a
        maintenance window is caught up as under ``run-once``, unless the job has ``run-all``.
        """
        # A rename is only inferred from the command, so a person decides about the work of the former name.
        before_rename = self._snapshots.select_before_rename(job, gaps)
        if before_rename:
            gaps = subtract(gaps, before_rename)
        part = self._find_window_part(job, gaps, now)
        policy = self._choose_policy(job, gaps, part, now)
        if part.is_whole:
            reason = Reason.COALESCED  # Only the limit of `run-all` makes such a time a miss.
        if part.needed or part.superseded:
            gaps = subtract(gaps, [*part.superseded, *map(TimeRange.of, part.needed)])
        picks = window if isinstance(window, Picks) else None
        window = window if job.options.on_missed is OnMissed.SKIP and not part.is_postponed else None
        plan = plan_gap(job.schedule, gaps, self._catch_up.list_pauses(job), policy, now, window)
        if not self._queue(job, plan, policy, part, reason):
            return False
        if plan.run and not part.is_whole:
            rule = policy.mode if window is None else "catch-up window"
            self._log.info("job %s: %d missed runs are caught up (%s)", job.name, len(plan.run), rule)
        self.skip(job, part.superseded, Reason.SUPERSEDED)
        if policy.mode is OnMissed.RUN_ALL and plan.missed and len(plan.run) >= MAX_CATCH_UP_RUNS:
            self._warn("job %s: more than %d runs were missed; the newest are run", job.name, MAX_CATCH_UP_RUNS)
        self.skip(job, before_rename, reason, detail, cause)
        if picks is not None and picks.excuses(plan.missed):
            cause = OVERTAKEN
            # A freeze keeps its reason, by which the rows of a fast clock are known.
            if reason is Reason.DOWNTIME and window is not None and detail is None:
                reason = Reason.COALESCED
        self._record(job, plan, reason, detail, cause)
        return True

    def _find_window_part(self, job: Job, gaps: Sequence[TimeRange], now: float) -> _WindowPart:
        """Find the postponed times of a gap. Only the gap's newest time runs for them, unless the chain needs more."""
        if not gaps:
            return _WindowPart()
        unpaused = subtract(gaps, self._catch_up.list_pauses(job))
        held = self._postponed.select(job, unpaused)
        # The gap's newest time takes the place of a postponed backlog, so it must run too.
        if not (held or self._catch_up.has_postponed(job)):
            return _WindowPart()
        is_whole = not any(has_occurrence(job.schedule, each) for each in subtract(unpaused, held))
        if job.options.on_missed is OnMissed.RUN_ALL:
            return _WindowPart(is_postponed=True, is_whole=is_whole)
        is_overtaken = self._catch_up.has_newer(job, span(gaps).until, now)
        newest = () if is_overtaken else list_newest(job.schedule, unpaused, 1)
        older = subtract(held, map(TimeRange.of, newest))
        needed = [at for each in older for at in self._postponed.list_needed(job, each)]
        superseded = subtract(older, map(TimeRange.of, needed))
        if len(needed) > MAX_CATCH_UP_RUNS:
            # The chain needs each time, so those beyond the limit are missed.
            needed, superseded = needed[-MAX_CATCH_UP_RUNS:], []
        return _WindowPart(not is_overtaken, is_whole, needed, superseded)

    def _choose_policy(self, job: Job, gaps: Sequence[TimeRange], part: _WindowPart, now: float) -> MissedPolicy:
        mode = job.options.on_missed
        if mode is OnMissed.SKIP and part.is_postponed:
            mode = OnMissed.RUN_ONCE
        elif gaps and self._catch_up.is_overtaken(job, span(gaps).until, now):
            mode = OnMissed.SKIP
        # `CatchUp` applies the deadline to a postponed time. Before the window ends, a newer one may take its place.
        return MissedPolicy(mode, None if part.is_postponed else job.options.starting_deadline)

    def _queue(self, job: Job, plan: GapPlan, policy: MissedPolicy, part: _WindowPart, reason: Reason) -> bool:
        """Put the late runs into the backlog, and skip the times that they replace. Return False if it is full."""
        if not (times := sorted([*part.needed, *plan.run])):
            return True
        replaced = list_superseded(self._catch_up.list_backlog(job), plan, policy) if plan.run else ()
        if not self._catch_up.add_to_backlog(job, times, is_postponed=part.is_postponed or bool(part.needed)):
            return False
        self._catch_up.drop_replaced(job, replaced, reason)
        return True

    def skip(
        self, job: Job, gaps: Sequence[TimeRange], reason: Reason, detail: str | None = None, cause: str | None = None
    ) -> None:
        """Record occurrences as skipped, whatever ``onMissed`` says.

        With the detail ``ROLLED_BACK``, none counts as paused, because the store may have forgotten a resume.
        """
        if gaps:
            pauses = () if detail == ROLLED_BACK else self._catch_up.list_pauses(job)
            plan = plan_gap(job.schedule, gaps, pauses, MissedPolicy(), now=0.0, window=None)
            self._record(job, plan, reason, detail, cause)

    def skip_forgotten(self, job: Job, gaps: Sequence[TimeRange], past: KnownOccurrences) -> None:
        """Record that the times without a row may have run. After a restore, a missing row proves nothing."""
        times = [part for gap in gaps for part in past.find_open(gap, is_proven=True)]
        self.skip(job, times, Reason.FATE_UNKNOWN, ROLLED_BACK)

    def _record(self, job: Job, plan: GapPlan, reason: Reason, detail: str | None, cause: str | None) -> None:
        rows = [*((each, Reason.PAUSED) for each in plan.paused), *((each, reason) for each in plan.missed)]
        rows += [(each, Reason.COALESCED) for each in plan.coalesced]
        for stretch, why in sorted(rows, key=lambda row: row[0].first):
            text, code = (detail, cause) if why is reason else (None, None)
            row = self._recorder.record_gap(job, stretch.first, stretch.last, stretch.count, why, text, code)
            if row.missed:
                self._report(job, row)
            else:
                self._log.info("job %s: skipped %s (%s)", job.name, _describe(row), row.skip_reason)

    async def wait_for_capacity(self) -> None:
        """Wait until the queue of a working state store has capacity for more rows."""
        while self._state.is_open and (status := self._state.status()) and status.pending >= MAX_QUEUED_WRITES:
            await self._clock.sleep(QUEUE_POLL_INTERVAL)

    # -- reporting ----------------------------------------------------------------------------------------------------

    def on_recorded(self, record: RunRecord) -> None:
        """Report the row of a single missed occurrence. Rows of whole gaps are reported when they are written."""
        if not record.missed or record.skipped_count is not None:
            return
        job = self._gate.jobs.get(record.key.job)
        # A refused manual start is no occurrence, and its caller gets the refusal.
        if job is not None and (record.key.scheduled_at is not None or job.schedule.reboot):
            was_empty = not self._unnamed
            self._report(job, record)
            if was_empty and self._unnamed:
                self._background.start(self._summarise_soon)

    async def _summarise_soon(self) -> None:
        await self._clock.sleep(SUMMARY_DELAY)
        self.summarise()

    def _report(self, job: Job, row: RunRecord) -> None:
        why = f"{row.skip_reason}: {row.skip_detail}" if row.skip_detail else row.skip_reason
        if not self._warn("job %s: missed %s (%s)", job.name, _describe(row), why):
            self._unnamed[job.name] = self._unnamed.get(job.name, 0) + row.occurrences
        self._observers.notify(RunObserver.on_missed, job, row)

    def _warn(self, text: str, *args: object) -> bool:
        """Log a warning and return True, unless ``WARNINGS_PER_PERIOD`` have been logged in this period."""
        if (boot := self._clock.now().boot) >= self._period_began + WARNING_PERIOD:
            self.summarise()
            self._period_began = boot
            self._warnings = 0
        self._warnings += 1
        if self._warnings <= WARNINGS_PER_PERIOD:
            self._log.warning(text, *args)
        return self._warnings <= WARNINGS_PER_PERIOD

    def summarise(self) -> None:
        """Warn of the missed occurrences that have had no warning of their own."""
        if self._unnamed:
            jobs = format_count(len(self._unnamed), "job")
            count = sum(self._unnamed.values())
            what = "occurrence of %s was" if count == 1 else "occurrences of %s were"
            text = f"%d more {what} missed, such as %s; each job's history has a row"
            self._log.warning(text, count, jobs, next(iter(self._unnamed)))
            self._unnamed = {}


def _describe(row: RunRecord) -> str:
    if (first := row.key.scheduled_at) is None:
        return "the start at boot"
    if row.occurrences == 1:
        return f"the occurrence at {format_scheduled_at(first)}"
    last = format_scheduled_at(row.skipped_until or first)
    return f"{row.occurrences} occurrences from {format_scheduled_at(first)} to {last}"
