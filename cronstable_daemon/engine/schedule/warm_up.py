"""Loads a job's runner shortly before the job is due, so that a slow import does not make the run late."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import anyio

from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.job import Job
from cronstable.plugin.contract.runner import SupportsWarmUp
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.runs.guarded_runner import CALL_TIMEOUT
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.schedule.scheduler import Scheduler

LEAD_TIME: Final[Seconds] = 60.0
CHECK_INTERVAL: Final[Seconds] = 30.0
REPEAT_AFTER: Final[Seconds] = 300.0


class WarmUp:
    """Warms up the runners of the jobs that this node is about to start."""

    def __init__(self, *, factories: RunnerFactories, gate: Gate, scheduler: Scheduler, clock: Clock) -> None:
        self._factories = factories
        self._gate = gate
        self._scheduler = scheduler
        self._clock = clock

    async def run(self) -> None:
        """Run until cancelled. Without runner jobs, this only waits for a reload."""
        while True:
            async with anyio.create_task_group() as tasks:
                jobs = [job for job in self._gate.jobs.values() if job.runner is not None]
                if jobs:
                    tasks.start_soon(self._watch, jobs)
                await self._gate.wait_for_load()
                tasks.cancel_scope.cancel()

    async def _watch(self, jobs: Sequence[Job]) -> None:
        warm_until: dict[str, float] = {}
        while True:
            now = self._clock.now()
            due = self._scheduler.next_fires()
            for job in jobs:
                at = due.get(job.name)
                is_near = at is not None and at <= now.wall + LEAD_TIME
                if not is_near or now.boot < warm_until.get(job.name, now.boot):
                    continue
                # Thousands of leadership checks in a row would delay other tasks.
                await anyio.lowlevel.checkpoint()
                if self._gate.may_start(job):
                    warm_until[job.name] = now.boot + REPEAT_AFTER
                    await self._warm_up(job)
            await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))

    async def _warm_up(self, job: Job) -> None:
        assert job.runner is not None
        with suppress(Exception):  # If the error lasts, the run reports it.
            runner = await self._factories.create(job.runner, job.runner_settings)
            if isinstance(runner, SupportsWarmUp):
                with anyio.move_on_after(CALL_TIMEOUT):
                    await runner.warm_up()
