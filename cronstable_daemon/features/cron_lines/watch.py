"""Compares this machine's crontabs with the imported jobs each minute, and sends a message about new duplicates."""

import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

from attrs import define
from msgspec import to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.config_faults import BEGINNINGS, ReloadCause
from cronstable.model.decoding import decode_as
from cronstable.model.job import Job
from cronstable.plugin.contract.notifier import HealthChange
from cronstable.plugin.contract.system import Threads
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.state.client import StateClient, Stored, Unavailable
from cronstable_daemon.features.cron_lines.duplicates import (
    describe_all,
    describe_failure,
    group_by_crontab,
    select_jobs,
)
from cronstable_daemon.features.cron_lines.notices import Notice, Notices
from cronstable_daemon.system_cron.duplicates import Duplicate, find_duplicates
from cronstable_daemon.system_cron.machine import Machine

CHECK_INTERVAL: Final[Seconds] = 60.0
READ_TIMEOUT: Final[Seconds] = 60.0
SWITCH_TIME: Final[Seconds] = 90.0
"""How long a line may be active without a message. The switch from cron and the way back take less."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class CrontabWatch:
    """Each node watches its own machine, and sends its own messages. A state store keeps what they have told."""

    _machine: Machine
    _loaded: LoadedConfig
    _state: StateClient
    _reports: ReportSender
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self.warning = ""
        """The text for ``status``. It is empty without duplicates."""
        self._active_since: dict[tuple[str, str], float] = {}  # boot times, by crontab and job
        self._notices = Notices()
        self._stored: Notices | None = None  # None until the store has answered
        self._config_loaded = EventWakeup()

    def load(self) -> None:
        """Check the jobs of a new configuration at once."""
        self._config_loaded.set()

    async def run(self) -> None:
        """Check until cancelled. Without imported jobs, only a reload wakes this loop."""
        while True:
            self._config_loaded.clear()
            jobs = select_jobs(self._loaded.config.jobs, self._loaded.node)
            # If the last job has been removed, one more check ends the warning.
            if jobs or self.warning:
                await self._sync_notices()
                await self._check(jobs)
                await self._sync_notices()
            await self._config_loaded.wait(CHECK_INTERVAL if jobs else None)

    async def _check(self, jobs: Sequence[Job]) -> None:
        host = self._loaded.config.own_host or self._loaded.hostname
        find = partial(find_duplicates, jobs, self._machine, host)
        try:
            duplicates = await self._threads.run(find, timeout=READ_TIMEOUT, lane="crontabs")
        except Exception as error:  # noqa: BLE001 - users write the crontabs, and none may stop the daemon
            self._log.warning("%s", describe_failure(error))
            return
        self.warning = describe_all(duplicates, "; ") if duplicates else ""
        now = self._clock.now().boot
        keys = [(each.crontab, each.job.name) for each in duplicates]
        self._active_since = {key: self._active_since.get(key, now) for key in keys}
        if news := self._take_news(duplicates):
            self._log.warning("%s", describe_all(news, "; "))
            cause = ReloadCause.ALSO_IN_CRON
            detail = BEGINNINGS[cause] + describe_all(news, "\n")
            node, hostname = self._loaded.node, self._loaded.hostname
            now = self._clock.now().wall
            self._reports.announce(HealthChange("reload_failure", node, now, detail, hostname, cause=cause))

    def _take_news(self, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
        """Return the duplicates that need a message now, and note them as told."""
        now = self._clock.now().wall
        groups, before = group_by_crontab(duplicates), self._notices.by_crontab
        news, after = [], {}
        for crontab in groups.keys() | before.keys():
            lines = groups.get(crontab, [])
            notice = before.get(crontab, Notice()).keep_current(lines, now)
            if untold := notice.select_news([each for each in lines if self._has_lasted(each)]):
                news += untold
                notice = notice.add_message(untold, now)
            if notice != Notice():
                after[crontab] = notice
        self._notices = Notices(after)
        return news

    def _has_lasted(self, duplicate: Duplicate) -> bool:
        since = self._active_since[duplicate.crontab, duplicate.job.name]
        return self._clock.now().boot >= since + max(SWITCH_TIME, self._loaded.config.min_problem_duration)

    async def _sync_notices(self) -> None:
        """Take over the notices of the previous daemon, and store each change. A failure is tried at the next check."""
        if self._stored == self._notices or not self._state.is_open:
            return
        name = f"cron-lines/{self._loaded.node}"
        found = await self._state.get(name)
        if isinstance(found, Unavailable):
            return
        data, version = (found.data, found.version) if isinstance(found, Stored) else (None, None)
        stored = decode_as(Notices, data) or Notices()
        if self._stored is None:
            self._notices = Notices({**stored.by_crontab, **self._notices.by_crontab})
        self._stored = stored
        if self._notices != stored:
            await self._state.put(name, to_builtins(self._notices), version)
