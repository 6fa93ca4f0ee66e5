"""Takes a run from the decision to start it to the record of how it ended."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from types import MappingProxyType
from typing import Protocol

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct, field

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.daily_counts import Day
from cronstable.model.decision import Decision, DecisionRecord, DecisionRing, Reason, Verdict
from cronstable.model.events import Decided, RunFinished, RunStarted
from cronstable.model.job import Job
from cronstable.model.last_run import LastRun
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.system import Ids
from cronstable.runs.deferred_ends import DeferredEnds
from cronstable.runs.observer import RunObserver
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.recent_runs import RecentRuns
from cronstable.runs.request import FORCED_KILL_GRACE, Cancellation, RunRequest
from cronstable.runs.rules.overlap import Enqueue, Full, Overlap, Replace, Skip, decide_overlap
from cronstable.system.event_bus import EventBus

REPLACE_GRACE: Seconds = 5.0
"""How much longer than ``killTimeout`` a new run waits for the runs that it replaces."""

Recheck = Callable[[], Decision]
Execute = Callable[[RunRequest, Callable[[LiveRun], None], Callable[[], None]], Awaitable[RunRecord]]
"""Executes one run and returns its record.

The arguments are the request, a callback for the started process, and a permission check. The check is called right
before the spawn, and raises to prevent it.
"""

SILENT_SKIPS = frozenset({Reason.NOT_LEADER, Reason.NOT_OWNER})
"""The routine skips of a follower. They are recorded as decisions, but get no history row and no log line."""


class Tracer(Protocol):
    """Creates a tracing span for each run. The methods run on the event loop and never raise."""

    def begin(self, job: Job, key: RunKey) -> Mapping[str, str]:
        """Open the span of a run, and return the environment variables that carry the trace context."""

    def end(self, key: RunKey, record: RunRecord | None) -> None:
        """Close the span of a run, if it has one. ``record`` is None if the run never started."""


class SlotManager(Protocol):
    """Prevents runs of one job from overlapping across nodes."""

    def is_needed(self, job: Job) -> bool:
        """Return True if runs of ``job`` need a slot."""

    async def enter(self, job: Job, key: RunKey) -> Decision | None:
        """Acquire the slot for a run. Return None on success, or the decision that refuses the run."""

    def adopt(self, job: Job, run_id: str) -> None:
        """Reacquire the slot for a run that outlived an earlier daemon."""

    def leave(self, run_id: str) -> None:
        """Release a run's share of its slot, if it has one."""


class Denied(Exception):
    """A run was refused right before its spawn."""

    def __init__(self, decision: Decision) -> None:
        super().__init__(decision.reason)
        self.decision = decision


class RunLeft(Exception):
    """This daemon has stopped following a durable run, and records nothing about it."""


class ActiveRun(Struct, eq=False):
    """A run between its admission and its final record. It counts for the overlap policy during all that time.

    ``ahead`` lists the runs that must end first. A ``queued`` run waits for them, and any other run replaces them.
    """

    job: Job
    key: RunKey
    cancellation: Cancellation
    at: float
    run: LiveRun | None = None
    ahead: tuple[ActiveRun, ...] = ()
    queued: bool = False
    first_run_id: str | None = None
    variables: Mapping[str, str] = field(default_factory=dict)
    on_over: Callable[[Decision | None], None] | None = None
    is_left: bool = False
    _is_finished: bool = False
    _finished: anyio.Event | None = None

    def mark_finished(self) -> None:
        self._is_finished = True
        if self._finished is not None:
            self._finished.set()

    async def wait_finished(self) -> None:
        # The event is created on demand, because few runs are ever waited for.
        if not self._is_finished:
            self._finished = self._finished or anyio.Event()
            await self._finished.wait()

    def as_live(self) -> LiveRun:
        """Return the run as the overlap check sees it. A run that has no process yet gets pid 0."""
        return self.run or LiveRun(self.key, 0, self.at)


class Launcher:
    """Starts runs, tracks the active ones, and keeps their recent history.

    Nothing is awaited between the overlap check and the registration of a run. A scheduled start and a simultaneous
    manual start therefore cannot both pass the check.

    The query methods return the same object until their content changes, so callers can cache by identity.
    """

    def __init__(
        self,
        *,
        tasks: TaskGroup,
        execute: Execute,
        clock: Clock,
        ids: Ids,
        bus: EventBus,
        hub: RecentOutput,
        log: logging.Logger,
        node: Callable[[], str],
        decisions: DecisionRing,
        observers: Callable[[], Sequence[RunObserver]] = tuple,
        slots: Callable[[], SlotManager | None] = lambda: None,
        tracer: Tracer | None = None,
        add_usage: Callable[[RunRecord], RunRecord] = lambda record: record,
    ) -> None:
        self._execute = execute
        self._clock = clock
        self._ids = ids
        self._bus = bus
        self._hub = hub
        self._log = log
        self._node = node
        self._tasks = tasks
        self._active: dict[str, list[ActiveRun]] = {}
        self._recent = RecentRuns(clock, node)
        self.decisions = decisions
        self._observers = observers
        self._slots = slots
        self._tracer = tracer
        self._add_usage = add_usage
        self.ends = DeferredEnds()
        """Finished runs that are not recorded yet. Flush a job's entries before deciding anything about that job."""
        self.stopping = False
        self._live_view: Mapping[str, tuple[LiveRun, ...]] | None = None

    @property
    def node(self) -> str:
        """This node's current name."""
        return self._node()

    def _notify(self, job: str, call: Callable[[RunObserver], None]) -> None:
        for observer in self._observers():
            try:
                call(observer)
            except Exception:  # noqa: BLE001 - one observer's bug must not affect the others
                self._log.exception("job %s: a run observer failed", job)

    # -- queries ------------------------------------------------------------------------------------------------------

    def get_live_runs(self) -> Mapping[str, tuple[LiveRun, ...]]:
        """Return the runs that have a process, by job."""
        if self._live_view is None:
            found = {n: tuple(run.run for run in runs if run.run is not None) for n, runs in self._active.items()}
            self._live_view = MappingProxyType({name: runs for name, runs in found.items() if runs})
        return self._live_view

    def get_history(self) -> Mapping[str, tuple[RunRecord, ...]]:
        """Return the finished runs and skips by job, oldest first."""
        return self._recent.get_history()

    def get_last_runs(self) -> Mapping[str, LastRun]:
        """Return the last run of each job that has run."""
        return self._recent.get_last_runs()

    def get_daily_counts(self) -> Mapping[str, Day]:
        """Return each job's outcome counts on this node for the last 24 hours."""
        return self._recent.get_daily_counts()

    @property
    def queued(self) -> frozenset[str]:
        """The names of the jobs that have a queued run."""
        return frozenset(name for name, runs in self._active.items() if any(run.queued for run in runs))

    def get_active_jobs(self) -> Mapping[str, Job]:
        """Return the job of each active run by run id, including queued runs."""
        return {run.key.run_id: run.job for runs in self._active.values() for run in runs}

    def is_active(self, job: str) -> bool:
        """Return True if a run of ``job`` is running, queued or about to be spawned."""
        return job in self._active

    def is_waiting(self, run_id: str) -> bool:
        """Return True if this run must wait for another run of its job."""
        return any(run.key.run_id == run_id and bool(run.ahead) for runs in self._active.values() for run in runs)

    def get_first_run_id(self, key: RunKey) -> str | None:
        """Return the run id of attempt 0 if the active run ``key`` is a retry and that id is known."""
        return next((run.first_run_id for run in self._active.get(key.job, ()) if run.key == key), None)

    @property
    def active_count(self) -> int:
        """The number of active runs."""
        return sum(len(runs) for runs in self._active.values())

    async def wait_idle(self) -> None:
        """Wait until no run is active."""
        while self._active:
            for runs in tuple(self._active.values()):
                for active in tuple(runs):
                    await active.wait_finished()

    # -- decisions ----------------------------------------------------------------------------------------------------

    def record(
        self,
        job: Job,
        scheduled_at: EpochSeconds | None,
        decision: Decision,
        *,
        run_id: str | None = None,
        provisional: bool = False,
    ) -> None:
        """Record a decision. A final skip also gets a log line and a history row.

        A ``provisional`` decision may be replaced by a later one about the same occurrence.
        """
        now = self._clock.now().wall
        # A follower's "not leader" is provisional, because this node may still take over and catch up.
        provisional = provisional or decision.verdict is Verdict.DEFER or decision.reason in SILENT_SKIPS
        record = DecisionRecord(self.node, job.name, scheduled_at, now, decision, run_id, provisional)
        if not self.decisions.add(record):
            return
        self._bus.emit(Decided(record))
        self._notify(job.name, lambda observer: observer.on_decided(record))
        if decision.verdict is Verdict.SKIP and not provisional:
            detail = ", ".join(f"{k}={v}" for k, v in decision.evidence.items())
            self._log.info("job %s: skipped (%s)%s", job.name, decision.reason, f": {detail}" if detail else "")
            key = RunKey("", job.name, scheduled_at)
            self.add_row(RunRecord(key, Outcome.SKIPPED, None, None, now, None, skip_reason=decision.reason.value))

    def add_row(self, record: RunRecord) -> None:
        """Add a row to the history of its job."""
        self._recent.add(record)
        self._notify(record.key.job, lambda observer: observer.on_recorded(record))

    def merge_history(self, job: str, rows: Sequence[RunRecord]) -> None:
        """Merge stored rows, from an earlier daemon or from other nodes, into the history of ``job``."""
        self._recent.merge(job, rows)

    def forget(self, keep: Mapping[str, Job]) -> None:
        """Drop the history of jobs that are neither configured nor running."""
        self._recent.forget({*keep, *self._active})

    # -- starting and ending ------------------------------------------------------------------------------------------

    def start(
        self,
        job: Job,
        decision: Decision,
        *,
        scheduled_at: EpochSeconds | None,
        trigger: Trigger,
        recheck: Recheck,
        attempt: int = 0,
        first_run_id: str | None = None,
        run_id: str | None = None,
        variables: Mapping[str, str] = MappingProxyType({}),
        on_over: Callable[[Decision | None], None] | None = None,
        requested_for: EpochSeconds | None = None,
    ) -> str | Decision:
        """Start a run of ``job``. Return its run id, or the recorded decision that refused it.

        ``recheck`` is called right before the spawn, and any verdict but RUN refuses the run. A retry passes the run id
        of attempt 0 as ``first_run_id``. A claimed run passes its ``run_id`` and ``variables``. ``on_over`` is called
        at the end with the refusal, or with None if there was none.
        """
        self.ends.flush(job.name)
        runs = self._active.get(job.name, ())
        verdict = self._check_overlap(job, runs)
        if isinstance(verdict, Skip | Full):
            refused = _skip_as_forbidden(verdict.reason) if isinstance(verdict, Skip) else _skip_as_queue_full(verdict)
            self.record(job, scheduled_at, refused)
            return refused
        queued = isinstance(verdict, Enqueue)
        ahead = tuple(runs) if isinstance(verdict, Replace) or queued else ()
        key = RunKey(run_id or self._ids.token(8), job.name, scheduled_at, attempt, trigger, requested_for)
        at = self._clock.now().wall
        active = ActiveRun(
            job,
            key,
            Cancellation(),
            at,
            ahead=ahead,
            queued=queued,
            first_run_id=first_run_id,
            variables=variables,
            on_over=on_over,
        )
        self._active.setdefault(job.name, []).append(active)
        self._notify(job.name, lambda observer: observer.on_admitted(job, key))
        if isinstance(verdict, Enqueue):
            self.record(job, scheduled_at, _defer_as_queued(verdict), run_id=key.run_id)
        self._tasks.start_soon(self._run, active, decision, recheck)
        return key.run_id

    @staticmethod
    def _check_overlap(job: Job, runs: Sequence[ActiveRun]) -> Overlap:
        live = [active.as_live() for active in runs]
        waiting = next((active.as_live() for active in runs if active.queued), None) if live else None
        return decide_overlap(job.options.concurrency_policy, live, waiting=waiting)

    def cancel(self, job: str) -> int:
        """Request the end of all runs of ``job``, and return their number."""
        runs = self._active.get(job, [])
        for active in runs:
            active.cancellation.request("cancelled")
        return len(runs)

    def end(self, job: str, run_id: str, reason: str, *, grace: Seconds | None = None) -> None:
        """Request the end of one run. Its record shows ``reason``. See ``Cancellation.request`` for ``grace``."""
        for active in self._active.get(job, []):
            if active.key.run_id == run_id:
                active.cancellation.request(reason, grace=grace)

    def end_all(self) -> None:
        """End all runs with a short grace period, after a second stop signal."""
        for runs in self._active.values():
            for active in runs:
                active.cancellation.request("the daemon received a second stop signal", grace=FORCED_KILL_GRACE)

    async def _run(self, active: ActiveRun, decision: Decision, recheck: Recheck) -> None:
        job, key = active.job, active.key
        record: RunRecord | None = None
        refusal: Decision | None = None

        def permit() -> None:
            final = recheck()
            if final.verdict is not Verdict.RUN:
                raise Denied(final)
            self.record(job, key.scheduled_at, decision, run_id=key.run_id)

        self._hub.open(key.run_id)
        try:
            if active.queued:
                await self._wait_in_queue(active)
            elif active.ahead and not await self._replace(active.ahead, job):
                raise Denied(_skip_as_forbidden("the run to be replaced did not end in time"))
            if (slots := self._slots()) is not None and slots.is_needed(job):
                await self._enter_slot(slots, active)
            traced = {} if self._tracer is None else self._tracer.begin(job, key)
            variables = {**active.variables, **traced}
            request = RunRequest(key, job, active.cancellation, variables, active.first_run_id)
            record = await self._execute(request, lambda live: self._mark_started(active, live), permit)
        except Denied as denied:
            self.record(job, key.scheduled_at, denied.decision)
            refusal = denied.decision
        except RunLeft:
            active.is_left = True
        except Exception as error:  # noqa: BLE001 - an escaping error would cancel every other run
            self._log.exception("job %s: the run failed with an internal error (run %s)", job.name, key.run_id)
            record = self._make_error_record(active, error)
        finally:
            self.ends.submit(job.name, partial(self._finish, active, record, refusal))

    def _make_error_record(self, active: ActiveRun, error: Exception) -> RunRecord:
        """Build the record of a run whose outcome was lost to an internal error."""
        now, started = self._clock.now().wall, None if active.run is None else active.run.started_at
        duration = None if started is None else now - started
        reason = f"internal error in cronstable: {type(error).__name__}"
        return RunRecord(active.key, Outcome.UNKNOWN, None, started, now, duration, fail_reason=reason)

    async def _wait_in_queue(self, active: ActiveRun) -> None:
        """Wait until the runs ahead have ended or this run is cancelled."""
        with active.cancellation.scope():
            for other in active.ahead:
                await other.wait_finished()
        active.queued = False

    async def _enter_slot(self, slots: SlotManager, active: ActiveRun) -> None:
        refused: Decision | None = None
        with active.cancellation.scope():
            refused = await slots.enter(active.job, active.key)
        if refused is not None:
            raise Denied(refused)

    async def _replace(self, old_runs: Sequence[ActiveRun], job: Job) -> bool:
        for old_run in old_runs:
            old_run.cancellation.request("replaced")
        with anyio.move_on_after(job.options.kill_timeout + REPLACE_GRACE):
            for old_run in old_runs:
                await old_run.wait_finished()
            return True
        return False

    def _mark_started(self, active: ActiveRun, live: LiveRun) -> None:
        active.run = live
        self._live_view = None
        self._bus.emit(RunStarted(live))
        self._notify(active.job.name, lambda observer: observer.on_started(active.job, live))

    def set_handle(self, key: RunKey, handle: str) -> None:
        """Add a runner's handle to an active run, and later to its record."""
        active = next(run for run in self._active[key.job] if run.key.run_id == key.run_id)
        live = active.run = replace(active.as_live(), handle=handle)
        self._live_view = None
        self._notify(key.job, lambda observer: observer.on_confirmed(active.job, live))

    def adopt(self, job: Job, run: LiveRun) -> ActiveRun:
        """Track a run that outlived an earlier daemon as if this daemon had started it.

        The caller must end the process when the run's ``cancellation`` is requested, and must call ``release``.
        """
        return self._adopt(ActiveRun(job, run.key, Cancellation(), run.started_at, run=run))

    def _adopt(self, active: ActiveRun) -> ActiveRun:
        job, run = active.job, active.as_live()
        if (slots := self._slots()) is not None:
            slots.adopt(job, run.key.run_id)
        self._active.setdefault(job.name, []).append(active)
        self._live_view = None
        self._notify(job.name, lambda observer: observer.on_adopted(job, run))
        return active

    def resume(self, request: RunRequest, run: LiveRun, follow: Callable[[], Awaitable[RunRecord]]) -> None:
        """Adopt a run whose result ``follow`` returns. Its end is reported and retried like that of any other run."""
        self._hub.open(run.key.run_id)
        active = ActiveRun(
            request.job, run.key, request.cancellation, run.started_at, run, first_run_id=request.first_run_id
        )
        self._tasks.start_soon(self._follow, self._adopt(active), follow)

    async def _follow(self, active: ActiveRun, follow: Callable[[], Awaitable[RunRecord]]) -> None:
        record: RunRecord | None = None
        try:
            record = await follow()
        except RunLeft:
            active.is_left = True
        except Exception as error:  # noqa: BLE001 - an escaping error would cancel every other run
            self._log.exception("job %s: run %s cannot be followed", active.job.name, active.key.run_id)
            record = self._make_error_record(active, error)
        finally:
            self.ends.submit(active.job.name, partial(self._finish, active, record, None))

    def release(self, active: ActiveRun, record: RunRecord | None) -> None:
        """Stop tracking an adopted run. ``record`` is its result, or None if it is still running."""
        self._remove(active)
        if record is not None:
            self.add_row(record)
            self._bus.emit(RunFinished(record))
        self._notify(active.job.name, lambda observer: observer.on_released(active.key.run_id))

    def _remove(self, active: ActiveRun) -> None:
        if (slots := self._slots()) is not None:
            slots.leave(active.key.run_id)
        runs = self._active[active.job.name]
        runs.remove(active)
        if not runs:
            del self._active[active.job.name]
        active.mark_finished()
        self._live_view = None

    def _finish(self, active: ActiveRun, record: RunRecord | None, refusal: Decision | None) -> None:
        self._hub.close(active.key.run_id)
        self._remove(active)
        if active.on_over is not None:
            active.on_over(refusal)
        if self._tracer is not None:
            self._tracer.end(active.key, record)
        if record is not None:
            handle = active.as_live().handle
            final = self._add_usage(record) if handle is None else replace(record, handle=handle)
            self._log_result(final)
            self.add_row(final)
            self._bus.emit(RunFinished(final))
            self._notify(active.job.name, lambda observer: observer.on_finished(active.job, final))
        elif refusal is not None:
            self._notify(active.job.name, lambda observer: observer.on_denied(active.job, active.key, refusal))
        elif active.is_left:
            self._notify(active.job.name, lambda observer: observer.on_left(active.job, active.key))

    def _log_result(self, record: RunRecord) -> None:
        name, run = record.key.job, record.key.run_id
        if record.outcome is Outcome.FAILURE:
            self._log.warning("job %s: failed: %s (run %s)", name, record.fail_reason, run)
        else:
            self._log.info("job %s: %s in %.3f s (run %s)", name, record.outcome, record.duration or 0.0, run)


def _skip_as_forbidden(detail: str) -> Decision:
    return Decision(Verdict.SKIP, Reason.CONCURRENCY_FORBID, MappingProxyType({"detail": detail}))


def _defer_as_queued(verdict: Enqueue) -> Decision:
    return Decision(Verdict.DEFER, Reason.QUEUED, MappingProxyType({"behind": verdict.behind.key.run_id}))


def _skip_as_queue_full(verdict: Full) -> Decision:
    return Decision(Verdict.SKIP, Reason.QUEUE_FULL, MappingProxyType({"waiting": verdict.waiting.key.run_id}))
