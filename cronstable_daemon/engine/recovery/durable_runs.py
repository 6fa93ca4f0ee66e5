"""Follows, adopts and hands over durable runs, which execute in an external engine and outlive their daemon."""

import logging
import math
from collections.abc import Awaitable, Callable
from functools import partial
from types import MappingProxyType
from typing import Final, Protocol

import anyio
from attrs import define
from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.decision import Decision, DecisionRecord, Reason, Verdict
from cronstable.model.end_cause import CANCELLED, EndCause, EndKind
from cronstable.model.job import Job
from cronstable.model.job_names import restore_name
from cronstable.model.rows import make_unknown_end_row
from cronstable.model.runs import LiveRun, Outcome, RowKind, RunRecord
from cronstable.plugin.errors import PluginError
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.request import RunRequest, build_variables
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.runs.launcher import Adoption, RunLeft
from cronstable_daemon.engine.runs.lease_guard import LeaseGuard
from cronstable_daemon.engine.runs.remote_run import RemoteRuns
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.model.open_run import OpenRun, needs_repeat

RECHECK_INTERVAL: Final[Seconds] = 1.0
READERS: Final = 8
"""The most adopted runs that are looked up in the state store at the same time."""
FIRST_ANSWER: Final[Seconds] = 0.5
"""The shortest time for which a new run is followed. If it succeeds at once, its engine may keep no record of it."""


class Registry(Protocol):
    """The place where other daemons find a run: the claim log or the run lists."""

    def is_findable(self, run: DurableRun) -> bool:
        """Return True if another daemon would find the run after this one has left it."""

    async def may_record(self, run: DurableRun) -> bool:
        """Return True if this daemon may record the run's end now. After False, it asks again."""

    def confirm(self, run_id: str) -> None:
        """Handle the engine's confirmation that it has the run."""

    def give_up(self, job: Job, run: OpenRun, *, has_row: bool) -> None:
        """Handle an adopted run that cannot be followed.

        With ``has_row``, it already has a history row. Otherwise its engine does not know it, or its runner has failed.
        """


class DurableRun(Struct, eq=False):
    """A durable run that this daemon follows."""

    request: RunRequest
    registry: Registry
    origin: str | None = None  # the node from which it was taken over
    live: LiveRun | None = None  # set once the engine has confirmed it
    is_starting: bool = False  # its start is on the way to the engine
    stays_until: float = -math.inf  # it is not left before this time, on the event loop's clock
    is_instant: bool = False  # it succeeded within FIRST_ANSWER
    must_leave: bool = False  # it is to be left as soon as another daemon could take it over
    is_abandoned: bool = False  # it goes on in its engine, and no daemon will follow it
    waits_since: float | None = None  # the boot time since which its end has waited to be recorded
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)

    @property
    def id(self) -> str:
        """The run id."""
        return self.request.key.run_id


@define(kw_only=True, eq=False, repr=False, slots=False)
class DurableRuns(RunObserver):
    """The durable runs that this daemon follows, whether it has started or adopted them.

    Each run has a ``Registry``, which says when the run can be left and when its end may be recorded.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _runners: RunnerFactories
    _remote: RemoteRuns
    _lists: RunLists
    _history: RunHistory
    _guard: LeaseGuard
    _recorder: RunRecorder
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._readers = anyio.Semaphore(READERS)
        self._registries: dict[str, Registry] = {}  # by run id, until the run is tracked
        self.active: dict[str, DurableRun] = {}

    def register(self, run_id: str, registry: Registry) -> None:
        """Name the place where other daemons find a new run. Each registry calls this when one of its runs starts."""
        self._registries[run_id] = registry

    def change_registry(self, run_id: str, registry: Registry) -> None:
        """Name another place where daemons find a run, if it is active."""
        if (run := self.active.get(run_id)) is not None:
            run.registry = registry

    async def track(self, request: RunRequest, start: Callable[[], Awaitable[RunRecord]]) -> RunRecord:
        """Execute a new run through ``start``. Return its record, or raise ``RunLeft`` if another daemon gets it."""
        run = DurableRun(request, self._registries.pop(request.key.run_id), is_starting=True)
        if (listed := self._lists.get_own(run.id)) is not None:
            self._lists.add(replace(listed, first_run_id=request.first_run_id))
        self.active[run.id] = run
        return await self._supervise(run, start)

    def prepare_adoption(self, job: Job, found: OpenRun, registry: Registry) -> Adoption:
        """Return another daemon's run for the launcher to adopt. The store and the engine are asked about it later."""
        job = restore_name(job, found.key.job)
        self._log.info(
            "job %s: following run %s, which %s started",
            job.name,
            found.key.run_id,
            found.node,
            extra=about_run(found.key),
        )
        variables = build_variables(job, found.key, self._loaded.node, found.first_run_id, None)
        request = RunRequest(found.key, job, variables=variables, first_run_id=found.first_run_id)
        run = DurableRun(request, registry, found.node)
        run.must_leave = self._loaded.stopping
        self.active[run.id] = run
        live = LiveRun(found.key, 0, found.started_at or self._clock.now().wall)
        follow = partial(self._follow, run, found, live.started_at)
        return Adoption(request, live, partial(self._supervise, run, follow))

    async def _follow(self, run: DurableRun, found: OpenRun, started_at: float) -> RunRecord:
        """Follow an adopted run to its end. Raise ``RunLeft`` if it already has a row, or cannot be followed."""
        job = run.request.job
        record = None
        async with self._readers:
            has_row = self._history.find_row(found, await self._history.read_since(found)) is not None
            listed = self._lists.get_own(run.id) or await self._lists.find(run.id) or found
        if not has_row:
            self._lists.add(replace(listed, node=self._loaded.node, left=False))
            if listed.cancelled_by is not None:
                run.request.cancellation.request(CANCELLED, by=listed.cancelled_by)
            handle = listed.handle[1] if listed.handle and listed.handle[0] == job.runner else None
            record = await self._resume(run.request, handle, listed.started_at or started_at)
        if record is None:
            self._lists.remove(run.id)
            run.registry.give_up(job, found, has_row=has_row)
            raise RunLeft
        return record

    async def _resume(self, request: RunRequest, handle: str | None, started_at: float) -> RunRecord | None:
        try:
            remote = await self._remote.prepare(request)
        except PluginError as error:
            self._log.error(
                "job %s: run %s cannot be followed: %s",
                request.job.name,
                request.key.run_id,
                error,
                extra=about_run(request.key),
            )
            return None
        record = await remote.resume(handle, started_at, is_enforced=self._runners.enforces_timeout(request.job))
        # The run may be going on in another node's engine, so a failure would be a guess.
        is_presumed = record is not None and record.kind is RowKind.LOST
        return None if is_presumed and self._stays_with_node(request.job) else record

    async def _supervise(self, run: DurableRun, work: Callable[[], Awaitable[RunRecord]]) -> RunRecord:
        """Await ``work``, and return its record once that may be stored. Raise ``RunLeft`` if the run is left first."""
        try:
            with run.scope:
                record = await work()
                has_ended_well = record.outcome in (Outcome.SUCCESS, Outcome.SKIPPED)
                run.is_instant = has_ended_well and anyio.current_time() < run.stays_until
                run.stays_until = -math.inf
                run.scope.deadline = math.inf
                # Only this daemon knows why the run was cancelled. Another would take its end for a failure.
                if record.outcome is not Outcome.CANCELLED:
                    await self._wait_until_recordable(run)
                if not run.scope.cancel_called:
                    return record
        finally:
            del self.active[run.id]
        if run.is_abandoned:
            return self._describe_abandoned(run)
        self._log.info(
            "job %s: run %s is left to the next daemon", run.request.job.name, run.id, extra=about_run(run.request.key)
        )
        if self._loaded.stopping and (listed := self._lists.get_own(run.id)) is not None:
            self._lists.add(replace(listed, left=True))
        else:
            self._lists.remove(run.id)
        raise RunLeft

    def _describe_abandoned(self, run: DurableRun) -> RunRecord:
        assert run.live is not None
        now = self._clock.now().wall
        why = f"its daemon has stopped, and no other can follow it; it goes on as {run.live.handle}"
        reason = EndCause(EndKind.INTERRUPTED, why).format()
        return make_unknown_end_row(run.live.key, started_at=run.live.started_at, at=now, reason=reason)

    async def _wait_until_recordable(self, run: DurableRun) -> None:
        run.waits_since = self._clock.now().boot
        while self._is_movable(run):
            self._leave_if_due(run)
            if await run.registry.may_record(run):
                return
            await self._clock.sleep(time_until_next_tick(RECHECK_INTERVAL, self._clock.now()))

    def on_confirmed(self, job: Job, run: LiveRun) -> None:
        """Record that the engine has a run. Runs that are not durable are ignored."""
        if (durable := self.active.get(run.key.run_id)) is not None:
            durable.live = run
            if durable.is_starting:
                durable.is_starting = False
                durable.stays_until = anyio.current_time() + FIRST_ANSWER
            else:
                self._explain(durable)
            durable.registry.confirm(durable.id)
            self._leave_if_due(durable)

    def _explain(self, run: DurableRun) -> None:
        """Show a takeover in ``cronstable why``. It does not count as a start, so events and metrics leave it out."""
        key = run.request.key
        now = self._clock.now().wall
        decision = Decision(Verdict.RUN, Reason.TAKEN_OVER, MappingProxyType({"from": run.origin}))
        self._recorder.decisions.add(
            DecisionRecord(self._loaded.node, key.job, key.scheduled_at, now, decision, run.id)
        )

    def leave(self, run: DurableRun) -> None:
        """Stop following a run as soon as another daemon could take it over. The run goes on in its engine."""
        run.must_leave = True
        self._leave_if_due(run)

    def leave_all(self) -> None:
        """Leave all runs, because the daemon is stopping."""
        for run in self.active.values():
            self.leave(run)

    def abandon_all(self) -> set[str]:
        """Stop following the runs that no other daemon would find, because this one must exit. Return their ids.

        They go on, and are recorded as interrupted. The caller ends a run on the node's own engine as it ends a
        command, and also one whose repeat would overlap it.
        """
        for run in self.active.values():
            job, key = run.request.job, run.request.key
            is_going = run.live is not None and run.waits_since is None and not run.request.cancellation.requested
            must_end = self._runners.is_node_local(job) or needs_repeat(job, key)
            if is_going and not must_end and not run.registry.is_findable(run):
                run.is_abandoned = True
                run.scope.cancel()
        return {run.id for run in self.active.values() if run.is_abandoned}

    def _leave_if_due(self, run: DurableRun) -> None:
        """Stop following a run that is to be left, if another daemon could find it and record it.

        A run that is being started or cancelled stays until that is over.
        """
        if run.must_leave and self._is_movable(run) and run.registry.is_findable(run):
            is_busy = (
                run.is_starting or run.request.cancellation.requested or self._guard.must_end_before_release(run.id)
            )
            if run.waits_since is not None or not is_busy:
                run.scope.deadline = run.stays_until

    def _is_movable(self, run: DurableRun) -> bool:
        """Return True if another daemon could record the run's end.

        It could not if it has another engine, or after a reload has removed the job or changed its runner. At a stop,
        this daemon also keeps a run that succeeded at once, because its engine may have no record of it.
        """
        if self._stays_with_node(run.request.job) or (run.is_instant and self._loaded.stopping):
            return False
        job = self._loaded.find_job(run.request.job.name)
        return job is not None and job.runner == run.request.job.runner

    def _stays_with_node(self, job: Job) -> bool:
        """Return True if the job's next owner may have another engine. A single daemon is its own successor."""
        return self._cluster.elects and self._runners.is_node_local(job)
