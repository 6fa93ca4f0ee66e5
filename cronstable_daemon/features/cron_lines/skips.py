"""Leaves a due time to cron if cron starts the job's line at that time too."""

import logging
import os
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Final

from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import IN_CRON, Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.printable import escape_line
from cronstable.plugin.contract.system import Threads
from cronstable_daemon.engine.advisers import CronStartAdviser
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.features.cron_lines.duplicates import describe_failure
from cronstable_daemon.system_cron.duplicates import Duplicate, group_jobs, match_lines
from cronstable_daemon.system_cron.machine import Machine
lazy from cronstable_daemon.system_cron.starts import select_started

READ_TIMEOUT: Final[Seconds] = 5.0
"""How long the due jobs wait for the crontabs. After that, they run."""


class _MovedCrontab:
    """Finds the active lines of one crontab that belong to imported jobs.

    It compares the lines with all jobs of the crontab. With only the due jobs, it could give a line to the wrong job.
    """

    def __init__(self, path: str, jobs: Sequence[Job]) -> None:
        self._path, self._jobs = path, jobs
        self._version: tuple[int, ...] = ()
        self._active: Sequence[Duplicate] = ()

    def list_active(self, machine: Machine) -> Sequence[Duplicate]:
        """Return the active lines that have a job. This blocks, and reads the file only after a change."""
        try:
            file = os.stat(machine.root + self._path)
            if (version := (file.st_ino, file.st_size, file.st_ctime_ns)) != self._version:
                self._active = list(match_lines(self._path, machine.read_lines(self._path), self._jobs))
                self._version = version
        except OSError, ValueError:
            return ()
        return self._active


@define(kw_only=True, eq=False, repr=False, slots=False)
class CronStartFinder(CronStartAdviser):
    """Looks at the crontabs of the due jobs at the due time, once for all of them."""

    _machine: Machine
    _loaded: LoadedConfig
    _scopes: JobScopes
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._crontabs: dict[str, _MovedCrontab] = {}  # by job

    def load(self) -> None:
        """Note the jobs that were imported on this machine."""
        self._crontabs = {}
        if (host := self._loaded.config.own_host) is None:
            return
        imported = (job for job in self._loaded.config.jobs if "host" in job.options.imported_from)
        for path, jobs in group_jobs(imported, host).items():
            self._crontabs |= dict.fromkeys((job.name for job in jobs), _MovedCrontab(path, jobs))

    async def find_skips(self, due: Iterable[tuple[Job, EpochSeconds]]) -> Mapping[tuple[str, EpochSeconds], Decision]:
        if not self._crontabs:
            return {}
        tied: dict[EpochSeconds, set[str]] = {}
        for job, at in due:
            is_full_minute = at % 60 == 0
            if is_full_minute and job.name in self._crontabs and not self._scopes.is_elected(job):
                tied.setdefault(at, set()).add(job.name)
        skips = {}
        for at, names in tied.items():
            for line in await self._find_lines(names, at):
                skips[line.job.name, at] = _make_skip(line)
        return skips

    async def _find_lines(self, names: set[str], at: EpochSeconds) -> list[Duplicate]:
        crontabs = {self._crontabs[name] for name in names if name in self._crontabs}
        try:
            return await self._threads.run(
                partial(self._read, crontabs, names, at), timeout=READ_TIMEOUT, lane="crontabs"
            )
        except Exception as error:  # noqa: BLE001 - users write the crontabs, and none may cost a run
            self._log.warning("%s", describe_failure(error))
            return []

    def _read(self, crontabs: set[_MovedCrontab], names: set[str], at: EpochSeconds) -> list[Duplicate]:
        machine = replace(self._machine)  # A copy has forgotten the zone and the cron, which may have changed.
        active = [line for each in crontabs for line in each.list_active(machine) if line.job.name in names]
        return select_started(active, machine, at, self._clock.now().wall) if active else []


def _make_skip(line: Duplicate) -> Decision:
    detail = escape_line(f"cron runs line {line.number} of {line.crontab} at this time")
    return Decision(Verdict.SKIP, Reason.NOT_ADMITTED, MappingProxyType({"detail": detail, "cause": IN_CRON}))
