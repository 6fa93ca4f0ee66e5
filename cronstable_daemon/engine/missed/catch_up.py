"""Starts the backlog: the missed occurrences that are to run late. The claim log or the job's checkpoint stores it."""

import logging
import math
from collections import deque
from collections.abc import Mapping, Sequence
from itertools import filterfalse
from types import MappingProxyType
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import ELECTION_SKIPS, Decision, Evidence, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.policies import ConcurrencyPolicy, OnMissed
from cronstable.model.runs import RunKey, Trigger
from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.admission.context import get_detail
from cronstable_daemon.engine.admission.controller import AdmissionController, explain_cancellation
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.values import is_exclusive
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_runs import HISTORY_LENGTH
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.missed.postponed import PostponedTimes
from cronstable_daemon.engine.missed.rules.missed import MAX_CATCH_UP_RUNS, compute_catch_up_delay
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence, subtract
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.model.attempt import Attempt, Cause

MAX_CONCURRENT_JOBS: Final = 16
"""The most jobs that catch up at once. Each job runs its missed occurrences one after another."""
RETRY_DELAY: Final[Seconds] = 1.0
MAX_BEHIND: Final = 200
"""The length at which a backlog takes no further due occurrence."""
RUNS_AVERAGED: Final = 5
"""The number of recent runs whose mean duration is compared with the job's period."""
BLOCKED_INTERVAL: Final[Seconds] = 5.0
"""How often a backlog is checked while its job is paused or belongs to another node."""
WINDOW_INTERVAL: Final[Seconds] = 30.0
"""How often a backlog is checked in a maintenance window. A sleep until its end would not notice a clock step."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class CatchUp(RunObserver):
    """The loop that starts the backlog of each job, oldest first and one run at a time.

    A job begins after its jitter. This class also decides how its due occurrences and its backlog are ordered.
    """

    _gate: Gate
    _pauses: PauseTracker
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _late_starts: LateStartQueue
    _postponed: PostponedTimes
    _admissions: AdmissionController
    _dispatcher: Dispatcher
    _active: ActiveRuns
    _recorder: RunRecorder
    _woken: Wakeup
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._ready_at: dict[str, float] = {}  # by job: the boot time from which its backlog may start
        self._ready: deque[str] = deque()  # the jobs that wait for a worker
        self._busy: set[str] = set()  # the jobs that are in `_ready` or catching up
        self._taken: dict[str, EpochSeconds] = {}  # by job: the occurrence that is being started
        self._urgent: set[str] = set()  # the jobs whose due occurrences wait for their backlog
        self._logged: Mapping[str, Sequence[EpochSeconds]] = {}  # a copy of the backlog in the log of `_term`
        self._term: OpenLog | None = None
        self._workers = 0
        self._held = 0  # the number of jobs whose backlog waits for the end of a window
        self._open_gaps.follow_catch_up(self.is_behind)

    # -- the backlog --------------------------------------------------------------------------------------------------

    def list_backlog(self, job: Job) -> Sequence[EpochSeconds]:
        """Return the job's backlog, oldest first."""
        backlog = self._open_gaps.backlog if self._claims.needs_claim(job) else self._checkpoints.backlog
        return backlog.get(job.name, ())

    def list_waiting(self, job: Job) -> list[EpochSeconds]:
        """Return the job's backlog, including the part that ``LateStartQueue`` starts."""
        return [*self._late_starts.list_backlog(job.name), *self.list_backlog(job)]

    def may_start(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if an occurrence is in the backlog, or has just been taken from it."""
        return self._taken.get(job.name) == at or at in self.list_waiting(job)

    def add_to_backlog(self, job: Job, times: Sequence[EpochSeconds], *, is_postponed: bool = False) -> bool:
        """Add to the job's backlog. Return False if the claim log has no capacity for it."""
        if is_postponed:
            self._postponed.mark(job, max(times))
        if self._claims.needs_claim(job):
            return self._open_gaps.add_to_backlog(job.name, times)
        if has_checkpoint(job) or is_postponed:
            self._checkpoints.set_backlog(job, {*self.list_backlog(job), *times})
        else:
            self._late_starts.add(job, times)
        return True

    def has_postponed(self, job: Job) -> bool:
        """Return True if the job's backlog holds a time that a maintenance window has postponed."""
        times = self.list_backlog(job)
        return bool(times) and self._postponed.has(job, times[0])

    def drop_replaced(self, job: Job, times: Sequence[EpochSeconds], reason: Reason) -> None:
        """Skip the times whose place a newer one takes. A postponed time is no miss, and stays if it is needed."""
        has_each = job.options.on_missed is OnMissed.RUN_ALL
        postponed = [] if has_each else [at for at in times if self._postponed.has(job, at)]
        self.drop(job, [at for at in times if at not in postponed], reason)
        # A chain that needs each time has the limit of `run-all`.
        surplus = self.list_backlog(job)[:-MAX_CATCH_UP_RUNS]
        self.drop(job, [at for at in postponed if at in surplus], Reason.COALESCED)
        replaceable = [at for at in postponed if at not in surplus and self._postponed.is_replaceable(job, at)]
        self.drop(job, replaceable, Reason.SUPERSEDED)

    def drop(self, job: Job, times: Sequence[EpochSeconds], reason: Reason, detail: str = "") -> None:
        """Take occurrences out of the job's backlog, and record their skip."""
        if self._claims.needs_claim(job):
            for at in times:
                self._open_gaps.skip_in_backlog(job.name, at, reason, detail)
        elif times:
            self._checkpoints.set_backlog(job, set(self.list_backlog(job)).difference(times))
            for at in times:
                evidence: Evidence = {"detail": detail} if detail else {"late_by": self._clock.now().wall - at}
                self._recorder.record(job, at, Decision(Verdict.SKIP, reason, MappingProxyType(evidence)))

    def list_cancellable(self, name: str) -> list[EpochSeconds]:
        """Return the job's postponed times, apart from one that is being started."""
        if (job := self._gate.jobs.get(name)) is None:
            return []
        return [at for at in self.list_backlog(job) if self._postponed.has(job, at) and self._taken.get(name) != at]

    def cancel(self, name: str, until: float, by: str) -> int:
        """Skip the job's postponed times up to a scheduled time. Return their number."""
        if times := [at for at in self.list_cancellable(name) if at <= until]:
            self.drop(self._gate.jobs[name], times, Reason.CANCELLED, get_detail(explain_cancellation(by)))
        return len(times)

    def list_pauses(self, job: Job) -> list[TimeRange]:
        """Return the times that the job's pauses cover."""
        pauses = self._pauses.list_intervals(job.name)
        return [TimeRange(math.ceil(each.since) - 1, math.ceil(each.until) - 1) for each in pauses]

    # -- the backlog and the due occurrences --------------------------------------------------------------------------

    def is_behind(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if the due occurrence ``at`` has to join the backlog, because ``run-all`` is catching up.

        The backlog is then started at once. No occurrence joins a backlog that is full, or whose runs take longer than
        the job's period, because that backlog would never end.
        """
        if job.options.on_missed is not OnMissed.RUN_ALL:
            return False
        if (log := self._claims.open_log) is not None and not log.has_same_term(self._term):
            self._term = log
            self._logged = self._open_gaps.backlog
        name = job.name
        backlog = self._logged.get(name) or self._checkpoints.backlog.get(name, ())
        runs = () if job.options.concurrency_policy is ConcurrencyPolicy.ALLOW else self._active.list_runs(name)
        # A fast clock may have left later times in the backlog.
        has_older = bool(backlog) and backlog[0] <= at
        is_running_late = any(run.key.trigger is Trigger.CATCHUP for run in runs)
        if not (has_older or name in self._taken or is_running_late):
            return False
        rows = self._recorder.recent.combine(name, (), HISTORY_LENGTH)
        durations = [row.duration for row in rows if row.duration is not None][-RUNS_AVERAGED:]
        period = at - (job.schedule.prev_before(at) or 0)
        are_runs_too_long = sum(durations) >= period * max(1, len(durations))
        if len(backlog) >= MAX_BEHIND or are_runs_too_long:
            return False
        self.hurry(name)
        return True

    def hurry(self, name: str) -> None:
        """Start the job's backlog without waiting for its jitter or a worker, because a due occurrence is in it."""
        self._urgent.add(name)
        self.wake()

    def is_overtaken(self, job: Job, at: EpochSeconds, now: float) -> bool:
        """Return True if ``run-once`` must not start ``at``, because a newer time has fallen due outside a pause."""
        return job.options.on_missed is OnMissed.RUN_ONCE and self.has_newer(job, at, now)

    def _find_overtaken_reason(self, job: Job, at: EpochSeconds, now: float) -> Reason | None:
        """Return the reason with which a time of the backlog gives way to a newer one, or None if it starts."""
        if not self._postponed.has(job, at):
            return Reason.COALESCED if self.is_overtaken(job, at, now) else None
        gives_way = self.has_newer(job, at, now) and self._postponed.is_replaceable(job, at)
        return Reason.SUPERSEDED if gives_way else None

    def has_newer(self, job: Job, at: EpochSeconds, now: float) -> bool:
        """Return True if a later time of the job has fallen due outside a pause."""
        log = self._claims.open_log
        is_new = log is not None and log.is_new_job(job.name)
        since = self._due.get_loaded_at(job.name) if is_new else self._snapshots.find_edit_time(job)
        later = subtract([TimeRange(max(at, since), int(now))], self.list_pauses(job))
        return any(has_occurrence(job.schedule, each) for each in later)

    def on_admitted(self, job: Job, key: RunKey) -> None:
        """Skip the older times that ``run-once`` was going to catch up, because a newer one starts."""
        if job.options.on_missed is not OnMissed.RUN_ONCE:
            return
        newer = key.scheduled_at or 0
        has_backlog = job.name in self._ready_at or job.name in self._taken
        if has_backlog:
            self.drop_replaced(job, [at for at in self.list_backlog(job) if at < newer], Reason.COALESCED)
        for waiter in self._admissions.list_waiting(job.name):
            # Without a backlog, two kinds of waiting attempt stay: a rerun, which an operator has asked for, and a
            # child, which starts in the order in which its parents end.
            is_picked = has_backlog or not (waiter.key.attempt or waiter.awaited)
            at = waiter.key.scheduled_at or newer
            if not (is_picked and at < newer and waiter.request.trigger is Trigger.CATCHUP):
                continue
            if not (waiter.is_backlog and self._postponed.has(job, at)):
                self._admissions.queue.dismiss(waiter, Decision(Verdict.SKIP, Reason.COALESCED))
            elif self._postponed.is_replaceable(job, at):
                self._admissions.queue.dismiss(waiter, Decision(Verdict.SKIP, Reason.SUPERSEDED))

    # -- starting the backlog -----------------------------------------------------------------------------------------

    def wake(self) -> None:
        """Look at the backlog now."""
        self._woken.set()

    def wake_soon(self) -> None:
        """Look at the backlog if the number of its jobs has doubled. A look per job would take quadratic time."""
        if len(self._checkpoints.backlog) > 2 * (len(self._ready_at) + self._held):
            self.wake()

    def on_gap(self) -> None:
        self._logged = self._open_gaps.backlog
        self.wake()

    async def run(self) -> None:
        """Catch up until cancelled."""
        async with anyio.create_task_group() as tasks:
            while True:
                self._woken.clear()
                delay = self._select_ready()
                for name in filterfalse(self._needs_worker, self._ready):
                    tasks.start_soon(self._catch_up, name)
                self._ready = deque(filter(self._needs_worker, self._ready))
                for _ in range(min(len(self._ready), MAX_CONCURRENT_JOBS - self._workers)):
                    self._workers += 1
                    tasks.start_soon(self._work)
                await self._woken.wait(delay)

    def _needs_worker(self, name: str) -> bool:
        """Return True if the job counts towards ``MAX_CONCURRENT_JOBS``.

        An urgent job does not. Neither does one with admission rules, which may wait for a job that needs a worker.
        """
        return not (name in self._urgent or self._admissions.covers(name))

    def _select_ready(self) -> Seconds:
        """Queue the jobs that may catch up now. Return the seconds until the next look."""
        wall, boot = self._clock.now()
        logged = self._open_gaps.backlog
        delay = math.inf
        self._held = 0
        known, self._ready_at = self._ready_at, {}
        for name in (*logged, *self._checkpoints.backlog):
            job = self._gate.jobs.get(name)
            if name in logged and self._drop_obsolete(name, job, logged[name]):
                continue
            if job is None or (name not in logged and self._claims.needs_claim(job)):
                continue
            if (window := self._gate.find_window(job)) is not None:
                self._hold(job)  # Its jitter begins at the window's end.
                delay = min(delay, max(window.end - wall, 0.001), WINDOW_INTERVAL)
                continue
            at = known[name] if name in known else boot + compute_catch_up_delay(name, job.options.catch_up_jitter)
            if name in self._urgent:
                at = boot
            self._ready_at[name] = at
            if name in self._busy:
                continue
            if at > boot:
                delay = min(delay, max(at - boot, 0.001))
            elif not self._gate.may_start(job):
                delay = min(delay, BLOCKED_INTERVAL)
            else:
                self._busy.add(name)
                self._ready.append(name)
        return delay

    def _hold(self, job: Job) -> None:
        """Keep the job's backlog through a maintenance window, and within its limit."""
        self._held += 1
        if not (times := self.list_backlog(job)):
            return
        self._postponed.mark(job, times[-1])
        limit = MAX_CATCH_UP_RUNS if job.options.on_missed is OnMissed.RUN_ALL else 1
        if len(times) > limit:
            self.drop_replaced(job, times[:-limit], Reason.COALESCED)

    def _is_lasting(self, job: Job) -> bool:
        """Return True if the job's backlog starts in order and without a time limit, unlike the catch-up window's."""
        return has_checkpoint(job) or self.has_postponed(job)

    def _drop_obsolete(self, name: str, job: Job | None, times: Sequence[EpochSeconds]) -> bool:
        """Skip the times in the claim log's backlog that a removal, an edit or a pause has made obsolete.

        Return True if any was skipped.
        """
        if job is None or not self._claims.needs_claim(job):
            obsolete = list(times)
        elif not self._is_lasting(job) and self._gate.check_ownership(job).reason is Reason.PAUSED:
            # Only the backlog of `onMissed` or of a maintenance window waits for the end of a pause.
            self.drop(job, times, Reason.PAUSED)
            return True
        else:
            obsolete = [at for at in times if job.schedule.next_after(at - 1) != at]
        for at in obsolete:
            self._open_gaps.skip_in_backlog(name, at, Reason.DISABLED)
        return bool(obsolete)

    async def _work(self) -> None:
        try:
            while self._ready:
                await self._catch_up(self._ready.popleft())
        finally:
            self._workers -= 1

    async def _catch_up(self, name: str) -> None:
        """Run the job's backlog until it is empty or has to wait."""
        try:
            while await self._start_next(name):
                pass
        except Exception:  # noqa: BLE001 - a bug delays this job's catch-up, but must not stop the daemon
            self._log.exception("job %s: catching up missed runs failed", name)
        self._ready_at[name] = self._clock.now().boot + RETRY_DELAY
        self._busy.discard(name)
        self._urgent.discard(name)
        self._taken.pop(name, None)
        if not self._ready:
            self.wake()

    async def _start_next(self, name: str) -> bool:
        """Run the oldest occurrence of the backlog to its end. Return False if there is none, or it must wait."""
        job = self._gate.jobs.get(name)
        if job is None or not self._gate.may_start(job) or not (times := self.list_backlog(job)):
            return False
        is_claimed = self._claims.needs_claim(job)
        now = self._claims.wall if is_claimed else self._clock.now().wall
        if times[0] > now or job.schedule.next_after(times[0] - 1) != times[0]:
            return False
        if is_claimed and self._awaits_gap(job, times[0]):
            return False
        if self._drop_outdated(job, times, now):
            return not is_claimed  # The backlog in the claim log changes only with the next append.
        if not is_claimed:
            return await self._start_from_checkpoint(job, times[0])
        if self._is_lasting(job):
            return await self._start_from_log(job, times[0])
        return await self._start_window(job, times)

    def _awaits_gap(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if a postponed time must stay until the next one is decided, which then runs in its place."""
        if job.options.on_missed is not OnMissed.SKIP or not self._postponed.has(job, at):
            return False
        following = job.schedule.next_after(at)
        if following is None or following in self.list_backlog(job):
            return False
        return self._claims.is_in_open_gap(job.name, following)

    def _drop_outdated(self, job: Job, times: Sequence[EpochSeconds], now: float) -> bool:
        """Skip the times past the starting deadline, or else an overtaken oldest one. Return True if any is skipped."""
        deadline = job.options.starting_deadline
        reason = self._find_overtaken_reason(job, times[0], now)
        if reason is Reason.SUPERSEDED:
            deadline = None  # Such a time is no miss, however late it is.
        if deadline is not None and now - times[0] > deadline:
            self.drop(job, [at for at in times if now - at > deadline], Reason.STARTING_DEADLINE)
            return True
        if reason is not None:
            self.drop(job, [times[0]], reason)
        return reason is not None

    async def _start_from_log(self, job: Job, at: EpochSeconds) -> bool:
        """Run an occurrence of the claim log's backlog, which its claim removes. Return True if it has been removed."""
        self._taken[job.name] = at
        if self._would_overlap(job):
            return False
        await self._start(job, at)
        return at not in self.list_backlog(job)

    async def _start_from_checkpoint(self, job: Job, at: EpochSeconds) -> bool:
        """Take an occurrence out of the checkpoint's backlog, and run it. Return False if the backlog has to wait."""
        self._taken[job.name] = at
        if self._would_overlap(job) or not await self._checkpoints.take(job, at):
            return False
        if self._was_due_since(job.name, at):
            return True
        if self._find_overtaken_reason(job, at, self._clock.now().wall) is not None:
            # A newer time fell due during the write. The next call records the skip.
            self._checkpoints.put_back(job, at)
            return True
        refusal = await self._start(job, at)
        if refusal is not None and refusal.verdict is not Verdict.SKIP:
            self._checkpoints.put_back(job, at)
        return at not in self.list_backlog(job)

    def _would_overlap(self, job: Job) -> bool:
        """Return True if the job has an active run here, and its runs may not overlap."""
        return is_exclusive(job) and self._active.is_active(job.name)

    def _was_due_since(self, name: str, at: EpochSeconds) -> bool:
        """Return True if an occurrence of the backlog has since fallen due in the ordinary way, and been decided.

        That happens when a clock that was ahead has put it into the backlog, and was then corrected.
        """
        record = self._recorder.decisions.get(name, at)
        if record is None or record.provisional or record.decision.reason in ELECTION_SKIPS:
            return False
        return "count" not in record.decision.evidence

    async def _start_window(self, job: Job, times: Sequence[EpochSeconds]) -> bool:
        """Start the whole backlog of a job without ``onMissed`` at once, as a leader does after a handover.

        Such a job has a backlog if occurrences in the catch-up window are unknown to the log, as when the log is new.
        Always return False, because nothing is left to start.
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
        return await self._dispatcher.run(Attempt(job, Cause.MISSED, at))
