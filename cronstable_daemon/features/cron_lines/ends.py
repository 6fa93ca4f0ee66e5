"""Finds up to when cron may have run the line of an imported job, as between ``switch to-cron`` and ``from-cron``."""

import logging
import math
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable.plugin.contract.system import Threads
from cronstable_daemon.engine.advisers import CronAdviser
from cronstable_daemon.features.cron_lines.duplicates import describe_failure, select_jobs
from cronstable_daemon.system_cron.duplicates import find_duplicates, find_edit_times, may_be_imported
from cronstable_daemon.system_cron.machine import Machine

READ_TIMEOUT: Final[Seconds] = 15.0
CACHE_TIME: Final[Seconds] = 5.0
"""How long one read of the crontabs serves. All jobs ask at once after a restart or a freeze."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class CronEndFinder(CronAdviser):
    """Cron may have run an active line until now, and any other line until its crontab last changed.

    The file's time also shows a switch by hand. It does not show which line has changed, so an edit of another
    line keeps the earlier times from starting late too.
    """

    _machine: Machine
    _loaded: LoadedConfig
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._ends: Mapping[str, EpochSeconds] = {}  # by job
        self._valid_until = -math.inf  # a boot time
        self._reading = anyio.Lock()

    async def find_end(self, job: Job) -> EpochSeconds:
        if not may_be_imported(job):
            return 0
        async with self._reading:
            if self._clock.now().boot >= self._valid_until or job.name not in self._ends:
                self._ends = {job.name: 0, **await self._read()}
                self._valid_until = self._clock.now().boot + CACHE_TIME
            return self._ends[job.name]

    async def _read(self) -> Mapping[str, EpochSeconds]:
        jobs = select_jobs(self._loaded.config.jobs, self._loaded.node)
        host = self._loaded.config.own_host or self._loaded.hostname
        read = partial(_read_crontabs, jobs, self._machine, host)
        try:
            active, edit_times = await self._threads.run(read, timeout=READ_TIMEOUT, lane="crontabs")
        except Exception as error:  # noqa: BLE001 - users write the crontabs, and none may stop the daemon
            self._log.warning("%s", describe_failure(error))
            active, edit_times = {job.name for job in jobs}, {}
        now = self._clock.now().wall
        ends = {}
        for job in jobs:
            end = now if job.name in active else edit_times.get(job.name, 0.0)
            # A time in the future comes from a wrong clock, and would stop each catch-up until then.
            ends[job.name] = math.ceil(end) if end <= now else 0
        return ends


def _read_crontabs(jobs: Sequence[Job], machine: Machine, host: str) -> tuple[set[str], dict[str, float]]:
    """Return the jobs whose lines are active, and the edit times. The times come last, to show a switch in between."""
    active = {each.job.name for each in find_duplicates(jobs, machine, host)}
    return active, find_edit_times(jobs, machine, host)
