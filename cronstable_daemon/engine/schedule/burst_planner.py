"""Plans the starts of a burst in the second before it is due, so that less work lies between its spawns."""

import logging
from typing import Final

import anyio
import anyio.lowlevel
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.model.attempt import Attempt, Cause

LEAD_TIME: Final[Seconds] = 0.9
MARGIN: Final[Seconds] = 0.02
"""The planning ends this long before the due time. The remaining runs are planned when they start."""
MIN_BURST: Final = 17
"""A smaller burst would gain too little for a second wake-up."""
MAX_PLANS: Final = 2000
"""Each plan holds a copy of the environment."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class BurstPlanner:
    """Has the launcher plan the next due occurrences. The scheduler calls it in place of a sleep."""

    _loaded: LoadedConfig
    _gate: Gate
    _claims: ClaimLogClient
    _due: DueQueue
    _launcher: Launcher
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._planned_for: EpochSeconds | None = None

    def reset(self) -> None:
        """Drop the plans, because their time has passed or the jobs have changed."""
        self._planned_for = None
        self._launcher.drop_plans()

    async def plan_next(self, within: Seconds) -> bool:
        """Wait until the next burst is near, and plan it. Return False at once if none is ``within`` reach."""
        at = self._due.next_at
        if at is None or at == self._planned_for:
            return False
        wait = at - LEAD_TIME - self._clock.now().wall
        if wait > within:
            return False
        self.reset()
        self._planned_for = at
        jobs = [job for job in self._due.list_next_jobs() if self._can_plan(job)]
        if len(jobs) < MIN_BURST:
            return False
        await self._clock.sleep(max(0.0, wait))
        # The clock may have stepped back during the sleep.
        left = min(LEAD_TIME, at - self._clock.now().wall)
        with anyio.move_on_after(left - MARGIN):
            for job in jobs[:MAX_PLANS]:
                await anyio.lowlevel.checkpoint()
                await self._plan(job, at)
        return True

    def _can_plan(self, job: Job) -> bool:
        """A claim brings its own run id and fence. A job with parents gets its date from their rows."""
        return not (self._claims.needs_claim(job) or self._loaded.config.rules.list_parents(job.name))

    async def _plan(self, job: Job, at: EpochSeconds) -> None:
        if not self._gate.may_start(job):
            return
        try:
            await self._launcher.plan_ahead(Attempt(job, Cause.DUE, at))
        except Exception:  # noqa: BLE001 - the start meets the same error, and reports it
            self._log.debug("job %s: the start cannot be planned ahead", job.name, exc_info=True)
