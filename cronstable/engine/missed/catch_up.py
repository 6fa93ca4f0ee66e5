"""Starts the backlog: the missed occurrences that are to run late. The claim log or the job's checkpoint stores it."""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Sequence
from itertools import filterfalse
from types import MappingProxyType
from typing import Final

import anyio
from attrs import define

from cronstable.engine.admission.admissions import Admissions
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.values import is_exclusive
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.journal import Journal
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.missed.checkpoints import Checkpoints, has_checkpoint
from cronstable.engine.missed.rules.missed import compute_catch_up_delay
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import ConcurrencyPolicy, Job
from cronstable.system.wakeup import Wakeup

MAX_CONCURRENT_JOBS: Final = 16
"""The most jobs that catch up at once. Each job runs its missed occurrences one after another."""
RETRY_DELAY: Final[Seconds] = 1.0
BLOCKED_INTERVAL: Final[Seconds] = 5.0
"""How often a backlog is checked whose job is paused or not this node's to run."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class CatchUp(RunObserver):
    """Starts each job's backlog after its jitter, oldest first and one at a time."""

    _gate: Gate
    _claims: LocalClaims
    _checkpoints: Checkpoints
    _admissions: Admissions
    _dispatcher: Dispatcher
    _active: ActiveRuns
    _journal: Journal
    _woken: Wakeup
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._ready_at: dict[str, float] = {}  # boot time, by job
        self._ready: deque[str] = deque()
        self._busy: set[str] = set()  # the jobs that are in `_ready` or catching up
        self._taken: dict[str, EpochSeconds] = {}  # by job: the occurrence that is being started
        self._workers = 0

    # -- the backlog --------------------------------------------------------------------------------------------------

    def list_backlog(self, job: Job) -> Sequence[EpochSeconds]:
        """Return the job's backlog, oldest first."""
        return (self._claims.backlog if self._claims.needs_claim(job) else self._checkpoints.backlog).get(job.name, ())

    def may_start(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if an occurrence is in the backlog, or has just been taken from it."""
        return self._taken.get(job.name) == at or at in self.list_backlog(job)

    def add_to_backlog(self, job: Job, times: Sequence[EpochSeconds]) -> bool:
        """Add to the job's backlog. Return False if the claim log has no capacity for it."""
        if self._claims.needs_claim(job):
            return self._claims.add_to_backlog(job.name, times)
        self._checkpoints.set_backlog(job, {*self.list_backlog(job), *times})
        return True

    def drop(self, job: Job, times: Sequence[EpochSeconds], reason: Reason) -> None:
        """Take occurrences out of the job's backlog, and record their skip."""
        if self._claims.needs_claim(job):
            for at in times:
                self._claims.skip_in_backlog(job.name, at, reason)
        elif times:
            self._checkpoints.set_backlog(job, set(self.list_backlog(job)).difference(times))
            for at in times:
                evidence = MappingProxyType({"late_by": self._clock.now().wall - at})
                self._journal.record(job, at, Decision(Verdict.SKIP, reason, evidence))

    # -- starting it --------------------------------------------------------------------------------------------------

    def wake(self) -> None:
        """Look at the backlog now."""
        self._woken.set()

    def wake_soon(self) -> None:
        """Look at a growing backlog each time it has doubled, which keeps the work linear."""
        if len(self._checkpoints.backlog) > 2 * len(self._ready_at):
            self.wake()

    def on_gap(self) -> None:
        self.wake()

    async def run(self) -> None:
        """Catch up until cancelled."""
        async with anyio.create_task_group() as tasks:
            while True:
                self._woken.clear()
                delay = self._select_ready()
                # A job with admission rules takes no worker, because it may wait for a job that needs one.
                for name in filter(self._admissions.covers, self._ready):
                    tasks.start_soon(self._catch_up, name)
                self._ready = deque(filterfalse(self._admissions.covers, self._ready))
                for _ in range(min(len(self._ready), MAX_CONCURRENT_JOBS - self._workers)):
                    self._workers += 1
                    tasks.start_soon(self._work)
                await self._woken.wait(delay)

    def _select_ready(self) -> Seconds:
        """Queue the jobs that may catch up now. Return the seconds until the next look."""
        boot, logged, delay = self._clock.now().boot, self._claims.backlog, math.inf
        known, self._ready_at = self._ready_at, {}
        for name in (*logged, *self._checkpoints.backlog):
            job = self._gate.jobs.get(name)
            if name in logged and self._drop_obsolete(name, job, logged[name]):
                continue
            if job is None or (name not in logged and self._claims.needs_claim(job)):
                continue
            at = known[name] if name in known else boot + compute_catch_up_delay(name, job.options.catch_up_jitter)
            self._ready_at[name] = at
            if name in self._busy:
                continue
            if at > boot or not self._gate.may_start(job):
                delay = min(delay, max(at - boot, 0.001) if at > boot else BLOCKED_INTERVAL)
                continue
            self._busy.add(name)
            self._ready.append(name)
        return delay

    def _drop_obsolete(self, name: str, job: Job | None, times: Sequence[EpochSeconds]) -> bool:
        """Skip the logged backlog of a job that is off, paused or rescheduled. Return True if any was skipped."""
        schedule = job.schedule if job is not None and self._claims.needs_claim(job) else None
        if job and schedule and not has_checkpoint(job) and self._gate.check_ownership(job).reason is Reason.PAUSED:
            # Only the backlog of `onMissed` waits for the end of a pause.
            self.drop(job, times, Reason.PAUSED)
            return True
        obsolete = [at for at in times if schedule is None or schedule.next_after(at - 1) != at]
        for at in obsolete:
            self._claims.skip_in_backlog(name, at, Reason.DISABLED)
        return bool(obsolete)

    async def _work(self) -> None:
        try:
            while self._ready:
                await self._catch_up(self._ready.popleft())
        finally:
            self._workers -= 1

    async def _catch_up(self, name: str) -> None:
        try:
            while await self._start_next(name):
                pass
        except Exception:  # noqa: BLE001 - a bug delays this job's catch-up, but must not stop the daemon
            self._log.exception("job %s: catching up missed runs failed", name)
        self._ready_at[name] = self._clock.now().boot + RETRY_DELAY
        self._busy.discard(name)
        self._taken.pop(name, None)
        if not self._ready:
            self.wake()

    async def _start_next(self, name: str) -> bool:
        """Run the oldest occurrence of the backlog to its end. Return False if there is none, or it must wait."""
        job = self._gate.jobs.get(name)
        if job is None or not self._gate.may_start(job) or not (times := self.list_backlog(job)):
            return False
        is_claimed, deadline = self._claims.needs_claim(job), job.options.starting_deadline
        now, at = self._claims.wall if is_claimed else self._clock.now().wall, times[0]
        if at > now or job.schedule.next_after(at - 1) != at:
            return False
        if deadline is not None and now - at > deadline:
            self.drop(job, [each for each in times if now - each > deadline], Reason.STARTING_DEADLINE)
            return not is_claimed
        if is_claimed and not has_checkpoint(job):
            return await self._start_window(job, times)
        # The claim log makes an attempt wait for an active run in the same way.
        is_blocked = job.options.concurrency_policy is not ConcurrencyPolicy.ALLOW and self._active.is_active(name)
        self._taken[name] = at
        if not is_claimed and (is_blocked or not await self._checkpoints.take(job, at)):
            return False
        if not is_claimed and self._was_due_since(name, at):
            return True
        refusal = await self._start(job, at)
        if refusal is not None and not is_claimed and refusal.verdict is not Verdict.SKIP:
            self._checkpoints.put_back(job, at)
        return at not in self.list_backlog(job)

    def _was_due_since(self, name: str, at: EpochSeconds) -> bool:
        """Return True if an occurrence that a fast clock put into the backlog has since fallen due and been decided."""
        record = self._journal.decisions.get(name, at)
        return record is not None and not record.provisional and "count" not in record.decision.evidence

    async def _start_window(self, job: Job, times: Sequence[EpochSeconds]) -> bool:
        """Start the whole backlog of a job without ``onMissed`` at once, as a leader does after a handover.

        Such a job has a backlog if occurrences in the catch-up window are unknown to the log, as when the log is new.
        """
        oldest = self._claims.wall - self._claims.window
        self.drop(job, [at for at in times if at < oldest], Reason.OUTSIDE_WINDOW)
        times = [at for at in times if at >= oldest]
        if times and is_exclusive(job) and (job.schedule.next_after(times[-1]) or math.inf) <= self._claims.wall:
            self.drop(job, times, Reason.COALESCED)
            return False
        if job.options.concurrency_policy is ConcurrencyPolicy.FORBID and self._active.is_active(job.name):
            self.drop(job, times, Reason.CONCURRENCY_FORBID)
            return False
        async with anyio.create_task_group() as tasks:
            for at in times:
                tasks.start_soon(self._start, job, at)
        return False

    async def _start(self, job: Job, at: EpochSeconds) -> Decision | None:
        """Start one run and wait for its end. Return the decision that refused it, if any."""
        ended, refusals = anyio.Event(), []

        def on_over(refusal: Decision | None) -> None:
            refusals.append(refusal)
            ended.set()

        self._dispatcher.start(Attempt(job, Cause.MISSED, at, on_over=on_over))
        await ended.wait()
        return refusals[0]
