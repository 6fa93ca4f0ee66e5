"""Hands the jobs of a daemon without ``cluster`` to the next daemon, as soon as the stop has begun."""

from collections.abc import Sequence
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.end_cause import REPLACED
from cronstable_daemon.engine.memory.active import ActiveRun, ActiveRuns
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.recovery.durable_runs import DurableRuns
from cronstable_daemon.engine.retry.saved.leaving import RetryLeaving
from cronstable_daemon.engine.schedule.scheduler import Scheduler
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.lifecycle.instance_lock import InstanceLock
from cronstable_daemon.lifecycle.phases import Step

SETTLE_TIMEOUT: Final[Seconds] = 3.0
"""How long the handover waits for the runs that are being started, or left to the next daemon.

Limit: an attempt that ``Replace`` delays for longer is stored too late for the next daemon. The one after it starts it.
"""
SETTLE_INTERVAL: Final[Seconds] = 0.02
STORE_TIMEOUT: Final[Seconds] = 10.0
"""How long the handover waits for the store. After that, the next daemon goes on as after a crash."""
POLL_INTERVAL: Final[Seconds] = 0.25
SNAPSHOT_LIFE: Final[Seconds] = 10.0
"""A daemon that exits this soon after its handover stores no further snapshot. Its successor is storing one then."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class Handover:
    """Stores what the next daemon reads at its start, and only then gives it the names in the state directory.

    The runs finish here afterwards. ``lifecycle/README.md`` has the reasons.
    """

    _loaded: LoadedConfig
    _lock: InstanceLock
    _state: StateClient
    _active: ActiveRuns
    _durable_runs: DurableRuns
    _lists: RunLists
    _snapshots: JobSetSnapshots
    _scheduler: Scheduler
    _retry_leaving: RetryLeaving
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._handed_over_at: float | None = None  # a boot time

    async def begin(self, steps: Sequence[Step]) -> None:
        """Call this once the scheduler has stopped. ``steps`` store what the next daemon needs."""
        is_store_local = self._state.is_lasting and not self._state.shared
        if self._loaded.config.cluster is None and is_store_local:
            await self._settle()
            with anyio.move_on_after(STORE_TIMEOUT):
                for step in steps:
                    await step()
                self._handed_over_at = self._clock.now().boot
        await self._lock.hand_over(self._lists.me.token)

    async def _settle(self) -> None:
        with anyio.move_on_after(SETTLE_TIMEOUT):
            while self._durable_runs.active or any(map(_is_starting, self._active.list_all())):
                await self._clock.sleep(SETTLE_INTERVAL)

    async def serve_successor(self) -> None:
        """Offer the retries of the runs that fail now, and end the runs that the next daemon names, until cancelled."""
        while self._handed_over_at is not None:
            await self._clock.sleep(POLL_INTERVAL)
            await self._retry_leaving.offer_to_any_name()
            runs = {active.key.run_id: active for active in self._active.list_all()}
            for stored in await self._lists.read_others() or ():
                for run_id in stored.to_end.keys() & runs.keys():
                    self._end(runs[run_id], stored.to_end[run_id])

    def _end(self, active: ActiveRun, by: str | None) -> None:
        if active.cancellation.requested:
            return
        if by is None:
            active.cancellation.request(REPLACED)
        else:
            self._active.cancel_for(active, by)

    async def finish(self) -> None:
        """Store the last job-set snapshot, unless it would take the place of the next daemon's."""
        if self._handed_over_at is not None:
            is_recent = self._clock.now().boot < self._handed_over_at + SNAPSHOT_LIFE
            if is_recent or await self._snapshots.is_replaced():
                return
        await self._scheduler.finish()


def _is_starting(active: ActiveRun) -> bool:
    """Return True if the run is about to be spawned or refused. The run list has only those with a process."""
    return active.run is None and not active.queued
