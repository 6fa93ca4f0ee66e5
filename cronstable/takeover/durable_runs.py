"""Tracks the durable runs of this daemon: adopts them, holds back their ends, and leaves them to other daemons."""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from types import MappingProxyType
from typing import Final, Protocol

import anyio
from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.decision import Decision, DecisionRecord, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.open_run import OpenRun
from cronstable.model.runs import LiveRun, Outcome, RunRecord
from cronstable.runs.launcher import Launcher, RunLeft
from cronstable.runs.request import RunRequest
from cronstable.state.run_lists import RunLists

RECHECK_INTERVAL: Final[Seconds] = 1.0
READERS: Final = 8
FIRST_ANSWER: Final[Seconds] = 0.5
"""How long a new run is followed at least. A run that succeeds with its hand-over may leave no trace to find."""


class Registry(Protocol):
    """The place where other daemons find a run: the claim log or the run lists."""

    def is_findable(self, run: DurableRun) -> bool:
        """Return True if another daemon would find the run after this one has left it."""

    async def may_record(self, run: DurableRun) -> bool:
        """Return True if this daemon may record the run's end now. Otherwise the call is repeated."""

    def on_confirmed(self, run_id: str) -> None:
        """Handle the engine's confirmation that it has the run."""

    def on_gone(self, job: Job, run: OpenRun, *, has_row: bool) -> None:
        """Handle an adopted run that already has a history row, or else that its engine does not know."""


class DurableRun(Struct, eq=False):
    """A durable run that this daemon follows."""

    request: RunRequest
    registry: Registry
    origin: str | None = None  # the node from which it was taken over
    is_starting: bool = False  # its start is on the way to the engine
    stays_until: float = -math.inf  # on the event loop's clock
    is_instant: bool = False  # it succeeded within FIRST_ANSWER
    must_leave: bool = False
    waits_since: float | None = None  # boot time from which the wait to record its end counts
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)

    @property
    def id(self) -> str:
        """The run id."""
        return self.request.key.run_id


class DurableRuns:
    """The durable runs of this daemon.

    ``resume`` follows a run from its handle, if known, and its start time. It returns None for an unknown run.
    ``choose_registry`` and ``is_guarded`` take a run id. The latter says whether ``onLeaseLost`` will end the run.
    """

    def __init__(
        self,
        *,
        launcher: Launcher,
        lists: RunLists,
        jobs: Callable[[], Mapping[str, Job]],
        resume: Callable[[RunRequest, str | None, float], Awaitable[RunRecord | None]],
        has_row: Callable[[OpenRun], Awaitable[bool]],
        choose_registry: Callable[[str], Registry],
        is_guarded: Callable[[str], bool],
        clock: Clock,
        log: logging.Logger,
    ) -> None:
        self._launcher = launcher
        self._lists = lists
        self._jobs = jobs
        self._resume = resume
        self._has_row = has_row
        self._choose_registry = choose_registry
        self._is_guarded = is_guarded
        self._clock = clock
        self._log = log
        self._readers = anyio.Semaphore(READERS)
        self.active: dict[str, DurableRun] = {}

    def has_run(self, job: str) -> bool:
        """Return True if a run of ``job`` is among them."""
        return any(run.request.job.name == job for run in self.active.values())

    async def track(self, request: RunRequest, start: Callable[[], Awaitable[RunRecord]]) -> RunRecord:
        """Execute a new run through ``start``. Return its record, or raise ``RunLeft``."""
        run = DurableRun(request, self._choose_registry(request.key.run_id), is_starting=True)
        if (listed := self._lists.get_own(run.id)) is not None:
            self._lists.add(replace(listed, first_run_id=request.first_run_id))
        self.active[run.id] = run
        return await self._supervise(run, start)

    def adopt(self, job: Job, found: OpenRun, registry: Registry) -> None:
        """Make another daemon's run active here at once. The store and the engine are asked about it afterwards."""
        self._log.info("job %s: following run %s, which %s started", job.name, found.key.run_id, found.node)
        run = DurableRun(RunRequest(found.key, job, first_run_id=found.first_run_id), registry, found.node)
        run.must_leave = self._launcher.stopping
        self.active[run.id] = run
        live = LiveRun(found.key, 0, found.started_at or self._clock.now().wall)
        follow = partial(self._follow, run, found, live.started_at)
        self._launcher.resume(run.request, live, partial(self._supervise, run, follow))

    async def _follow(self, run: DurableRun, found: OpenRun, started_at: float) -> RunRecord:
        job, record = run.request.job, None
        async with self._readers:
            has_row = await self._has_row(found)
            listed = self._lists.get_own(run.id) or await self._lists.find(run.id) or found
        if not has_row:
            self._lists.add(replace(listed, node=self._launcher.node, left=False))
            handle = listed.handle[1] if listed.handle and listed.handle[0] == job.runner else None
            record = await self._resume(run.request, handle, listed.started_at or started_at)
        if record is None:
            self._lists.remove(run.id)
            run.registry.on_gone(job, found, has_row=has_row)
            raise RunLeft
        return record

    async def _supervise(self, run: DurableRun, work: Callable[[], Awaitable[RunRecord]]) -> RunRecord:
        try:
            with run.scope:
                record = await work()
                run.is_instant = record.outcome is Outcome.SUCCESS and anyio.current_time() < run.stays_until
                run.stays_until, run.scope.deadline = -math.inf, math.inf
                # Only this daemon knows why the run was cancelled. Another would take its end for a failure.
                if record.outcome is not Outcome.CANCELLED:
                    await self._wait_until_recordable(run)
                if not run.scope.cancel_called:
                    return record
        finally:
            del self.active[run.id]
        self._log.info("job %s: run %s is left to the next daemon", run.request.job.name, run.id)
        if self._launcher.stopping and (listed := self._lists.get_own(run.id)) is not None:
            self._lists.add(replace(listed, left=True))
        else:
            self._lists.remove(run.id)
        raise RunLeft

    async def _wait_until_recordable(self, run: DurableRun) -> None:
        run.waits_since = self._clock.now().boot
        while self._is_movable(run):
            self._leave_if_due(run)
            if await run.registry.may_record(run):
                return
            await self._clock.sleep(time_until_next_tick(RECHECK_INTERVAL, self._clock.now()))

    def confirm(self, run_id: str) -> None:
        """Record that the engine has a run. Runs that are not durable are ignored."""
        if (run := self.active.get(run_id)) is not None:
            if run.is_starting:
                run.is_starting, run.stays_until = False, anyio.current_time() + FIRST_ANSWER
            else:
                self._explain(run)
            run.registry.on_confirmed(run_id)
            self._leave_if_due(run)

    def _explain(self, run: DurableRun) -> None:
        """Show a takeover in ``cronstable why``. It is no start, so events and metrics leave it out."""
        key, now = run.request.key, self._clock.now().wall
        decision = Decision(Verdict.RUN, Reason.TAKEN_OVER, MappingProxyType({"from": run.origin}))
        self._launcher.decisions.add(
            DecisionRecord(self._launcher.node, key.job, key.scheduled_at, now, decision, run.id)
        )

    def leave(self, run: DurableRun) -> None:
        """Stop following a run as soon as another daemon could take it over. The run goes on in its engine."""
        run.must_leave = True
        self._leave_if_due(run)

    def leave_all(self) -> None:
        """Leave all runs, because the daemon is stopping."""
        for run in self.active.values():
            self.leave(run)

    def _leave_if_due(self, run: DurableRun) -> None:
        if run.must_leave and self._is_movable(run) and run.registry.is_findable(run):
            is_busy = run.is_starting or run.request.cancellation.requested or self._is_guarded(run.id)
            if run.waits_since is not None or not is_busy:
                run.scope.deadline = run.stays_until

    def _is_movable(self, run: DurableRun) -> bool:
        """Return False if only this daemon can record the run, as after a reload that removes its job or runner."""
        if run.is_instant and self._launcher.stopping:
            return False
        job = self._jobs().get(run.request.job.name)
        return job is not None and job.runner == run.request.job.runner
