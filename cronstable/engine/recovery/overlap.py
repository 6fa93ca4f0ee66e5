"""Applies ``concurrencyPolicy`` to the runs that a job's former owner still has, where there is no claim log."""

from __future__ import annotations

from collections.abc import Callable
from types import MappingProxyType
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct

from cronstable.config.current import Current
from cronstable.engine.advisers import Advisers
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.journal import Journal
from cronstable.engine.recovery.claimed_runs import HOLD_SECONDS
from cronstable.engine.recovery.listed_runs import ListedRuns
from cronstable.engine.runs.runner_factories import RunnerFactories
from cronstable.engine.scope import JobScopes
from cronstable.engine.state import slots
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.run_lists import DEAD_AFTER, REFRESH_INTERVAL, RunLists
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import Clock, EpochSeconds, Seconds, time_until_next_tick
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import ConcurrencyPolicy, Job
from cronstable.model.open_run import OpenRun
from cronstable.system.shared_read import SharedRead

TAKEOVER_WAIT: Final[Seconds] = 3 * DEAD_AFTER
"""How long a ``Forbid`` or ``Replace`` job waits for the takeover. After that, the run's daemon is evidently alive."""
PEER_POLL_INTERVAL: Final[Seconds] = 0.5
_BEHIND_WAITING: Final = {
    ConcurrencyPolicy.FORBID: Reason.CONCURRENCY_FORBID,
    ConcurrencyPolicy.QUEUE: Reason.QUEUE_FULL,
    ConcurrencyPolicy.REPLACE: Reason.COALESCED,
}
"""Why an occurrence is skipped while an earlier one of its job waits."""
_STORE_UNAVAILABLE: Final = Decision(
    Verdict.SKIP, Reason.STORE_UNAVAILABLE, MappingProxyType({"key": "concurrencyPolicy"})
)


class _Listing(Struct, frozen=True):
    """Another daemon's run, and the version of its run list."""

    run: OpenRun
    version: str


@define(kw_only=True, eq=False, repr=False, slots=False)
class ListedOverlap:
    """The check before a scheduled start for whether another node still has a run of the job.

    The run lists show durable runs, and ``OverlapAdviser`` shows the runs of gossip peers. The occurrence then waits or
    is skipped, as ``concurrencyPolicy`` says. This implements the dispatcher's ``RemoteOverlap``.
    """

    _tasks: TaskGroup
    _current: Current
    _state: StateClient
    _scopes: JobScopes
    _lists: RunLists
    _listed: ListedRuns
    _advisers: Advisers
    _runners: RunnerFactories
    _active: ActiveRuns
    _journal: Journal
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._elsewhere = SharedRead(self._read_scheduled_runs)
        self._waiting: dict[str, EpochSeconds] = {}  # by job

    def get_waiting(self, name: str) -> EpochSeconds | None:
        """Return the occurrence of a job that waits for another node's run."""
        return self._waiting.get(name)

    def postpone(self, attempt: Attempt, launch: Callable[[], object]) -> bool:
        job, at = attempt.job, attempt.scheduled_at
        if at is None or attempt.cause is not Cause.DUE:
            return False
        if not (self._may_be_listed(job) or self._advisers.overlap.may_run(job)):
            return False
        self._tasks.start_soon(self._start_or_skip, job, at, launch)
        return True

    def _may_be_listed(self, job: Job) -> bool:
        """Return True if another node may list a run of the job that this one must not overlap."""
        return (
            self._runners.is_durable(job)
            and job.options.concurrency_policy is not ConcurrencyPolicy.ALLOW
            and self._scopes.is_cluster_wide(job)
        )

    async def _read_scheduled_runs(self) -> dict[str, _Listing] | None:
        """Return the other daemons' scheduled runs without a claim, by job, or None if the store did not answer."""
        if (lists := await self._lists.read_others()) is None:
            return None
        found = (_Listing(run, stored.version) for stored in lists for run in stored.runs)
        scheduled = (each for each in found if each.run.key.scheduled_at is not None and not each.run.claimed)
        return {each.run.key.job: each for each in scheduled if not self._listed.has_moved(each.run)}

    async def _start_or_skip(self, job: Job, at: EpochSeconds, start: Callable[[], object]) -> None:
        if job.name in self._waiting:
            self._journal.record(job, at, Decision(Verdict.SKIP, _BEHIND_WAITING[job.options.concurrency_policy]))
            return
        self._waiting[job.name] = at
        # A run that stays with its node is not taken over, so only that node can end it.
        refusal = await self._wait_for_peers(job, at) if self._runners.is_node_local(job) else None
        if refusal is None and self._may_be_listed(job):
            refusal = await self._wait(job, at)
        refusal = refusal or await self._wait_for_peers(job, at)
        del self._waiting[job.name]
        if refusal is None and self._current.stopping:
            refusal = Decision(Verdict.SKIP, Reason.STOPPING)
        if refusal is None:
            start()
        else:
            self._journal.record(job, at, refusal)

    async def _wait(self, job: Job, at: EpochSeconds) -> Decision | None:
        """Wait until no other daemon lists a run of the job. Return None to start, or else the decision to skip.

        With ``Forbid``, a list that changes shows that its daemon is alive, and the occurrence is skipped. While the
        list does not change, the occurrence waits for the takeover, because the run may have ended.
        """
        policy, end = job.options.concurrency_policy, self._clock.now().boot + TAKEOVER_WAIT
        first: _Listing | None = None
        while (listings := await self._elsewhere.get()) and (listing := listings.get(job.name)) is not None:
            self._lists.scan_wanted, first = True, first or listing
            is_overdue = policy is not ConcurrencyPolicy.QUEUE and self._clock.now().boot >= end
            if is_overdue and slots.is_shared(job):
                return None  # The cluster-wide slot decides. For Replace, it asks the other daemon to end its run.
            if is_overdue or (policy is ConcurrencyPolicy.FORBID and listing.version != first.version):
                return _forbid(listing.run)
            self._record_wait(job, at, listing.run)
            await self._clock.sleep(time_until_next_tick(REFRESH_INTERVAL, self._clock.now()))
        doubted = first.run if first is not None and policy is ConcurrencyPolicy.FORBID else None
        if listings is None and (self._state.fail_closed or doubted is not None):
            return _STORE_UNAVAILABLE
        if doubted is not None and (adopted := self._active.find(job.name, doubted.key.run_id)) is not None:
            # This node has adopted the run. Its engine needs a moment to say whether it has already ended.
            with anyio.move_on_after(HOLD_SECONDS):
                await adopted.wait_finished()
        return None

    async def _wait_for_peers(self, job: Job, at: EpochSeconds) -> Decision | None:
        """Wait until no peer has a run of the job. Return None to start, or else the decision to skip."""
        policy, end = job.options.concurrency_policy, self._clock.now().boot + job.options.kill_timeout + DEAD_AFTER
        while not self._current.stopping and (run := await self._advisers.overlap.fetch(job)):
            is_overdue = policy is ConcurrencyPolicy.REPLACE and self._clock.now().boot >= end
            if is_overdue or policy is ConcurrencyPolicy.FORBID:
                return _forbid(run)
            self._record_wait(job, at, run)
            await self._clock.sleep(PEER_POLL_INTERVAL if policy is ConcurrencyPolicy.REPLACE else REFRESH_INTERVAL)
        return None

    def _record_wait(self, job: Job, at: EpochSeconds, run: OpenRun) -> None:
        if self._journal.decisions.get(job.name, at) is None:
            queued = Decision(Verdict.DEFER, Reason.QUEUED, MappingProxyType({"behind": run.key.run_id}))
            self._journal.record(job, at, queued)


def _forbid(run: OpenRun) -> Decision:
    detail = f"run {run.key.run_id} of {run.node} is not known to have ended"
    return Decision(Verdict.SKIP, Reason.CONCURRENCY_FORBID, MappingProxyType({"detail": detail}))
