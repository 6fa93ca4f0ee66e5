"""The timer: makes an attempt for each occurrence when it is due."""

import logging
from collections import deque
from collections.abc import Mapping, Sequence
from itertools import chain
from types import MappingProxyType

import anyio
import anyio.lowlevel
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Instant, Seconds, time_until_next_tick
from cronstable.model.decision import SILENT_SKIPS, Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate, explain_window
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.missed.downtime.late import LateGapCollector
from cronstable_daemon.engine.missed.downtime.stop import StopRecorder
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.start_saver import StartSaver
from cronstable_daemon.engine.occurrences.due import BACKWARD_LIMIT, REPLAY_LIMIT, DueOccurrence, DueQueue, Missed
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.schedule.burst_planner import BurstPlanner
from cronstable_daemon.engine.schedule.early import EarlyStarts
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.model.attempt import Attempt, Cause

LAUNCH_BATCH_SIZE = 16
"""The number of attempts after which the scheduler yields to the event loop."""
MAX_BUSY_STEP: Seconds = 1.0
"""The most that one batch of attempts counts as work. A longer time means that the daemon was suspended."""
MAX_SLEEP: Seconds = REPLAY_LIMIT / 2
"""A sleep notices neither a suspend nor a step of the clock. What comes due just after one must still be in time."""
CLOCK_STEP_THRESHOLD: Seconds = 1.0
"""A wall clock that moves this far against the boot clock is logged as stepped."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class Scheduler:
    """Passes due occurrences to the dispatcher, then sleeps until the next one is due, for at most ``MAX_SLEEP``."""

    _loaded: LoadedConfig
    _gate: Gate
    _dispatcher: Dispatcher
    _claims: ClaimLogClient
    _cluster: ClusterManager
    _scopes: JobScopes
    _due: DueQueue
    _advisers: Advisers
    _late_gaps: LateGapCollector
    _stop_recorder: StopRecorder
    _early: EarlyStarts
    _planner: BurstPlanner
    _saver: StartSaver
    _snapshots: JobSetSnapshots
    _recorder: RunRecorder
    _deferred_ends: DeferredEnds
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._sleep = anyio.CancelScope()
        self._before: Instant | None = None
        self._busy: Seconds = 0.0  # the time that starts have taken since the last batch was due

    def load(self) -> None:
        """Follow the schedules of the gate's jobs."""
        now = self._clock.now()
        self._before = self._before or now
        returned = self._due.load(self._gate.jobs.values(), now.wall, lacks_jobs=self._loaded.config.lacks_jobs)
        self._late_gaps.add_downtime(returned)
        self._planner.reset()
        self._sleep.cancel()

    def next_fires(self) -> Mapping[str, EpochSeconds | None]:
        """Return the next scheduled time of every job. The same object is returned until a time changes."""
        return self._due.get_next_occurrences()

    async def run(self) -> None:
        """Start due jobs until cancelled."""
        async with anyio.create_task_group() as tasks:
            while not self._loaded.stopping:
                now = self._clock.now()
                while self._follow_clock(now):
                    await self._early.follow_step_back()
                    now = self._clock.now()
                batch = self._due.take(now.wall, self._busy)
                self._busy = 0.0
                for missed in batch.missed:
                    self._skip_missed(missed, now)
                rounds = [deque(due) for due in batch.rounds]
                deferred = await self._start_rounds(rounds)
                if any(rounds):
                    return  # The daemon is stopping.
                self._due.through = int(now.wall)
                if deferred:
                    # Use a separate task, so that a stale election does not delay jobs that need no leader.
                    tasks.start_soon(self._start_after_refresh, deferred)
                await self._wait()

    async def finish(self) -> None:
        """At the stop, store up to when all occurrences have a run or a row. The clock may have just jumped."""
        self._follow_clock(self._clock.now())
        await self._stop_recorder.finish()

    async def _start_rounds(self, rounds: Sequence[deque[DueOccurrence]]) -> list[DueOccurrence]:
        """Take and start the due occurrences. Return those that a stale view of the election has deferred."""
        deferred: list[DueOccurrence] = []
        try:
            for due in rounds:
                deferred += await self._start_all(due)
        finally:
            # Only a stop leaves some. They then belong to the downtime of the next daemon.
            for occurrence in chain(*rounds):
                self._due.unmark(occurrence.job.name, occurrence.scheduled_at)
            if rounds:
                self._planner.reset()
        return deferred

    async def _start_all(self, due: deque[DueOccurrence]) -> list[DueOccurrence]:
        """Take simultaneous occurrences from ``due`` and start them in batches, until the daemon is stopping."""
        deferred = []
        in_cron = await self._advisers.cron_starts.find_skips((each.job, each.scheduled_at) for each in due)
        since = self._clock.now().boot
        try:
            while due and not self._loaded.stopping:
                batch = [due.popleft() for _ in range(min(len(due), LAUNCH_BATCH_SIZE))]
                for occurrence in batch:
                    job, at = occurrence.job, occurrence.scheduled_at
                    # This comes before the gate, because a pause or a wait could leave the time to repair.
                    if in_cron and (skip := in_cron.get((job.name, at))):
                        self._recorder.record(job, at, skip)
                    elif self.start(job, at, is_last_try=False).reason is Reason.STALE_VIEW:
                        deferred.append(occurrence)
                self._deferred_ends.defer(self)
                # The runs spawn in this turn of the event loop, and so before the hold ends.
                await anyio.lowlevel.checkpoint()
                if due:
                    await self._saver.save(occurrence.job for occurrence in batch)
                else:
                    self._saver.request()
                before = since
                since = self._clock.now().boot
                self._busy += min(since - before, MAX_BUSY_STEP)
        finally:
            self._deferred_ends.release(self)
        return deferred

    def start(self, job: Job, at: EpochSeconds, *, is_last_try: bool) -> Decision:
        """Make the attempt for a due occurrence."""
        if job.windows and (postponed := self._postpone(job, at)) is not None:
            return postponed
        is_behind = self._late_gaps.put_behind(job, at)
        if is_behind:
            # The occurrence follows the job's catch-up of older ones.
            decision = Decision(Verdict.DEFER, Reason.QUEUED)
            self._recorder.record(job, at, decision)
        else:
            decision = self._dispatcher.start(Attempt(job, Cause.DUE, at), is_last_try=is_last_try)
        if is_behind or decision.reason in SILENT_SKIPS or self._claims.needs_claim(job):
            # The catch-up, another node or the claim log decides. A start here is marked when it happens.
            self._due.unmark(job.name, at)
        return decision

    def _postpone(self, job: Job, at: EpochSeconds) -> Decision | None:
        """Leave an occurrence in a maintenance window to the backlog. Return None for any other, or in a pause."""
        if (span := job.windows.pausing.find_span(at)) is None:
            return None
        decision = self._gate.check_ownership(job, at)
        if decision.reason in (Reason.PAUSED, Reason.DISABLED):
            return None
        if decision.reason not in SILENT_SKIPS:
            decision = explain_window(span)
            if (job.schedule.prev_before(at) or 0) < span.start:  # A frequent job gets one line for each window.
                until = format_scheduled_at(span.end)
                self._log.info("job %s: postponed until %s (maintenance window %s)", job.name, until, span.name)
        self._recorder.record(job, at, decision)
        self._due.unmark(job.name, at)
        self._late_gaps.postpone(job, at)
        return decision

    async def _start_after_refresh(self, deferred: Sequence[DueOccurrence]) -> None:
        """Refresh the election, then try each occurrence once more with its job's current definition."""
        await self._cluster.refresh()
        for i, occurrence in enumerate(deferred, start=1):
            job = self._gate.jobs.get(occurrence.job.name, occurrence.job)
            self.start(job, occurrence.scheduled_at, is_last_try=True)
            if i % LAUNCH_BATCH_SIZE == 0:
                await anyio.lowlevel.checkpoint()

    async def _wait(self) -> None:
        with anyio.CancelScope() as self._sleep:
            if await self._planner.plan_next(within=time_until_next_tick(MAX_SLEEP, self._clock.now())):
                return
            now = self._clock.now()
            due = self._due.next_at
            longest = time_until_next_tick(MAX_SLEEP, now)
            await self._clock.sleep(longest if due is None else min(due - now.wall, longest))

    def _skip_missed(self, missed: Missed, now: Instant) -> None:
        if self._scopes.is_elected(missed.job):
            # Another node may have run them. With a claim log, the sweep and the log's gaps decide.
            evidence = {"first": missed.first, "last": missed.last, "late_by": now.wall - missed.last}
            decision = Decision(Verdict.SKIP, Reason.LATE_RESYNC, MappingProxyType(evidence))
            self._recorder.record(missed.job, missed.last, decision, provisional=True)
        if not self._claims.needs_claim(missed.job):
            self._late_gaps.add_late(missed)

    def _follow_clock(self, now: Instant) -> bool:
        """Log a step of the wall clock. Return True if the times were recomputed, after a step back."""
        before = self._before or now
        self._before = now
        step = (now.wall - before.wall) - (now.boot - before.boot)
        if abs(step) > CLOCK_STEP_THRESHOLD:
            self._log.warning("the wall clock was stepped by %+.1f s; jobs follow the new time", step)
        if abs(step) > BACKWARD_LIMIT:
            self._due.running_since = int(now.wall)
            self._snapshots.wake()
        if step > BACKWARD_LIMIT:
            self._due.follow_step_forward(now.wall)
        if step < -BACKWARD_LIMIT:
            # The step happened during the sleep, so what came due in the sleep needs a run or a row too.
            self._late_gaps.follow_step_back(before.wall + step, step)
            self._due.reseed(before.wall + step)
        return step < -BACKWARD_LIMIT
