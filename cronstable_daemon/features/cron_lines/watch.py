"""Compares this machine's crontabs with the imported jobs each minute, and sends a message about each finding."""

import logging
from collections.abc import Mapping, Sequence
from typing import Final

from attrs import define
from msgspec import to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.config_faults import BEGINNINGS, ReloadCause
from cronstable.model.job import Job, Json
from cronstable.plugin.contract.notifier import HealthChange
from cronstable.plugin.contract.system import Threads
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.sections import get_sections, identify_section
from cronstable_daemon.engine.state.client import StateClient, Stored, Unavailable
from cronstable_daemon.features.cron_lines.changes import describe_changes, select_lasting
from cronstable_daemon.features.cron_lines.duplicates import describe_all, describe_failure, select_jobs
from cronstable_daemon.features.cron_lines.notices import Notice, Notices
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.system_cron.changes import Change, find_changes
from cronstable_daemon.system_cron.duplicates import Duplicate, find_duplicates
from cronstable_daemon.system_cron.machine import Machine

CHECK_INTERVAL: Final[Seconds] = 60.0
READ_TIMEOUT: Final[Seconds] = 60.0
SWITCH_TIME: Final[Seconds] = 90.0
"""How long a line may be active without a message. The switch from cron and the way back take less."""
EDIT_TIME: Final[Seconds] = 10.0
"""How long a change may last without a message. A tool may delete a crontab before it writes the new one."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class CrontabWatch:
    """Each node watches its own machine, and sends its own messages. A state store keeps what they have told."""

    _machine: Machine
    _loaded: LoadedConfig
    _state: StateClient
    _mutes: Mutes
    _reports: ReportSender
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self.warning = ""
        """The text for ``status``. It is empty without a duplicate or a lasting change."""
        self._changes: Sequence[Change] = ()
        self._found_since: dict[tuple[str, str], float] = {}  # boot times, by crontab and key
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
            await self._config_loaded.wait(self._choose_wait() if jobs else None)

    def _choose_wait(self) -> Seconds:
        """Return the time until the next check. A new change is confirmed soon."""
        now = self._clock.now().boot
        has_new_change = any(now < self._found_since[each.crontab, each.key] + EDIT_TIME for each in self._changes)
        return EDIT_TIME if has_new_change else CHECK_INTERVAL

    async def _check(self, jobs: Sequence[Job]) -> None:
        config = self._loaded.config
        host = config.own_host or self._loaded.hostname

        def find() -> tuple[list[Duplicate], list[Change]]:
            return find_duplicates(jobs, self._machine, host), find_changes(config.jobs, self._machine, host)

        try:
            duplicates, self._changes = await self._threads.run(find, timeout=READ_TIMEOUT, lane="crontabs")
        except Exception as error:  # noqa: BLE001 - users write the crontabs, and none may stop the daemon
            self._log.warning("%s", describe_failure(error))
            return
        elects = config.cluster is not None and config.cluster.elect_leader
        warnings = [describe_all(duplicates, "; ", elects=elects)] if duplicates else []
        if lasting := select_lasting(self._changes):
            warnings.append(self._describe(lasting, "; "))
        self.warning = "; ".join(warnings)
        news = self._take_news([*duplicates, *self._changes])
        if lines := [each for each in news if isinstance(each, Duplicate)]:
            self._log.warning("%s", describe_all(lines, "; ", elects=elects))
            self._reports.announce(
                self._make_message(ReloadCause.ALSO_IN_CRON, describe_all(lines, "\n", elects=elects))
            )
        if changes := [each for each in news if isinstance(each, Change)]:
            self._tell_changes(changes)

    def _tell_changes(self, changes: Sequence[Change]) -> None:
        """Send all changes to the site. Each address that got cron's mail learns only of its own jobs."""
        cause = ReloadCause.CRONTAB_CHANGED
        self._log.warning("%s", self._describe(changes, "; "))
        self._reports.announce(self._make_message(cause, self._describe(changes, "\n")))
        by_owner: dict[tuple[str, str], list[Change]] = {}
        for each in changes:
            if mailto := _find_mailto(each.job):
                by_owner.setdefault(identify_section("mailto", mailto), []).append(each)
        for own in by_owner.values():
            message = self._make_message(cause, self._describe(own, "\n"))
            self._reports.announce_to_owner(message, _find_mailto(own[0].job))

    def _describe(self, changes: Sequence[Change], separator: str) -> str:
        return describe_changes(changes, separator, in_cluster=self._loaded.config.cluster is not None)

    def _make_message(self, cause: ReloadCause, text: str) -> HealthChange:
        node, hostname = self._loaded.node, self._loaded.hostname
        now = self._clock.now().wall
        return HealthChange("reload_failure", node, now, BEGINNINGS[cause] + text, hostname, cause=cause)

    def _take_news(self, findings: Sequence[Duplicate | Change]) -> list[Duplicate | Change]:
        """Return the findings that need a message now, and note them as told."""
        now = self._clock.now()
        keys = [(each.crontab, each.key) for each in findings]
        self._found_since = {key: self._found_since.get(key, now.boot) for key in keys}
        groups: dict[str, list[Duplicate | Change]] = {crontab: [] for crontab in self._notices.by_crontab}
        for each in findings:
            groups.setdefault(each.crontab, []).append(each)
        news, after = [], {}
        for crontab, own in groups.items():
            notice = self._notices.by_crontab.get(crontab, Notice())
            notice = notice.keep_current({each.key for each in own}, now.wall)
            if new_keys := notice.select_news({each.key for each in own if self._has_lasted(each)}):
                news += [each for each in own if each.key in new_keys]
                notice = notice.add_message(new_keys, now.wall)
            if notice != Notice():
                after[crontab] = notice
        self._notices = Notices(after)
        return news

    def _has_lasted(self, finding: Duplicate | Change) -> bool:
        since = self._found_since[finding.crontab, finding.key]
        least = SWITCH_TIME if isinstance(finding, Duplicate) else EDIT_TIME
        return self._clock.now().boot >= since + max(least, self._mutes.min_problem_duration)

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


def _find_mailto(job: Job) -> dict[str, Json]:
    """Return the section into which the import has put the address of cron's mail. It is empty without one."""
    section = get_sections(job, "onFailure").get("mailto")
    return dict(section) if isinstance(section, Mapping) else {}
