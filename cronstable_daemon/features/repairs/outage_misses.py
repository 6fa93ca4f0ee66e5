"""Applies ``onMissed`` to the occurrences that were missed because the state store did not answer."""

import logging
from bisect import insort
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.model.admission import OccurrenceStatus
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.rules.missed import MissedPolicy
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.features.repairs.rerun_planner import AskPlan, AskRerun, RerunPlanner
from cronstable_daemon.features.repairs.result_finder import ResultFinder

STARTED_BY: Final = "onMissed"
PAUSE: Final[Seconds] = 1.0
MAX_TRIES: Final = 60
"""How often the leader is asked for one rerun while the store is open. After that, the time stays to repair."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class OutageMisses(RunObserver):
    """Reruns such occurrences with their children once the store is back, oldest first and one at a time.

    They are claimed and have a row, so they cannot join the backlog. Limit: only this daemon knows that they wait.
    If it stops first, they stay to repair.
    """

    _tasks: TaskGroup
    _gate: Gate
    _state: StateClient
    _history: RunHistory
    _catch_up: CatchUp
    _result_finder: ResultFinder
    _rerun_planner: RerunPlanner
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._times: dict[str, list[EpochSeconds]] = {}  # by job, oldest first

    def on_missed(self, job: Job, record: RunRecord) -> None:
        at = record.key.scheduled_at
        limit = MissedPolicy(job.options.on_missed).limit
        is_first_miss = record.skip_reason == Reason.STORE_UNAVAILABLE and not record.key.attempt
        if at is None or not limit or not is_first_miss:
            return
        if job.name not in self._times:
            self._tasks.start_soon(self._work, job.name)
        times = self._times.setdefault(job.name, [])
        insort(times, at)
        del times[:-limit]

    async def _work(self, name: str) -> None:
        times = self._times[name]
        try:
            while times:
                await self._wait_for_store(name)
                await self._rerun(name, times.pop(0))
        except Exception:  # noqa: BLE001 - an escaping error would stop the daemon
            self._log.exception("job %s: catching up after the outage of the state store failed", name)
        del self._times[name]

    async def _wait_for_store(self, name: str) -> None:
        """Wait until the store is open, and the job is not paused."""
        while True:
            await self._clock.sleep(PAUSE)
            job = self._gate.jobs.get(name)
            is_paused = job is not None and self._gate.check_ownership(job).reason is Reason.PAUSED
            if self._state.is_open and not is_paused:
                return

    async def _rerun(self, name: str, at: EpochSeconds) -> None:
        """Rerun one occurrence if it is still wanted, and wait for its end."""
        for _ in range(MAX_TRIES):
            job = self._gate.jobs.get(name)
            if job is None or not self._is_wanted(job, at):
                return
            if await self._try(job, at):
                while self._result_finder.is_in_progress(job, at):
                    await self._clock.sleep(PAUSE)
                return
            await self._wait_for_store(name)

    def _is_wanted(self, job: Job, at: EpochSeconds) -> bool:
        now = self._clock.now().wall
        deadline = job.options.starting_deadline
        if deadline is not None and now > at + deadline:
            return False
        has_catch_up = MissedPolicy(job.options.on_missed).limit > 0
        return has_catch_up and not self._catch_up.is_overtaken(job, at, now)

    async def _try(self, job: Job, at: EpochSeconds) -> bool:
        """Ask for the rerun. Return False if that has to be tried again."""
        if job.options.only_if_last_succeeded:  # The gate does not check that for a rerun.
            if not await self._history.update(job.name):
                return False
            if self._gate.find_hold(job) is not None:
                return True
        try:
            plan = await self._rerun_planner.ask(job, AskPlan(job.name, at, force=False))
            if plan.reruns and plan.reruns[0].status is not OccurrenceStatus.SKIPPED:
                return True  # Somebody has repaired it meanwhile.
            if plan.refusal is None:
                plan = await self._rerun_planner.ask(job, AskRerun(plan.reruns, STARTED_BY))
        except OSError:
            return False
        return plan.refusal is None
