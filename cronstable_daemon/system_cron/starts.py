"""Finds the imported jobs whose lines cron starts at a given time. A line in any doubt does not count.

Cron reads its files up to a second after the minute. An edit or a stop of cron in that second is seen too late.
Debian's cron compares whole seconds, so it misses the later of two edits in one second if it reads between them.
Nothing here shows that. The line then counts, and the message about the duplicate names it.
"""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import tzinfo
from functools import cache
from typing import Final

from msgspec.structs import replace

from cronstable.config.crontabs.reader import CronLine
from cronstable.config.validation.accounts import find_account
from cronstable.config.zones import find_zone
from cronstable.cron.expression import ClockMark, Schedule
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable_daemon.system_cron import accounts
from cronstable_daemon.system_cron.crons import Cron
from cronstable_daemon.system_cron.duplicates import Duplicate
from cronstable_daemon.system_cron.entries import check_whole_file, read_entries
from cronstable_daemon.system_cron.machine import Crontab, Machine
from cronstable_daemon.system_cron.processes import CronProcess, list_cron_processes
from cronstable_daemon.system_cron.reasons import Reason
from cronstable_daemon.system_cron.syntax import Kind, classify

_BUSYBOX_RESCAN: Final[Seconds] = 3660.0
"""BusyBox reads all crontabs again each hour."""
_START_TIME: Final[Seconds] = 0.02
"""The precision of a process's start time."""
_DEBIAN_WATCHES: Final = ("/etc/crontab", "/etc/cron.d")
"""A change to one of these also makes Debian's cron look at each user's crontab."""


def select_started(duplicates: Sequence[Duplicate], machine: Machine, at: EpochSeconds, now: float) -> list[Duplicate]:
    """Return the duplicates whose lines a running cron starts at ``at``. This blocks."""
    processes = [each for each in list_cron_processes(now) if each.started_at < at]
    if not processes:
        return []
    by_crontab = defaultdict[str, list[Duplicate]](list)
    for each in duplicates:
        by_crontab[each.crontab].append(each)
    started: list[Duplicate] = []
    for path, spool in machine.list_paths():
        if path in by_crontab:
            with suppress(OSError):
                started += _select_in_crontab(by_crontab[path], machine, spool, processes, at)
    return started


def _select_in_crontab(
    duplicates: Sequence[Duplicate],
    machine: Machine,
    spool: Cron | None,
    processes: Sequence[CronProcess],
    at: EpochSeconds,
) -> Iterator[Duplicate]:
    path = duplicates[0].crontab
    crontab = machine.read_crontab(path, spool, asks_packages=False)
    file = os.stat(machine.root + path)  # It comes last, to show a change since the duplicates were found.
    process = next((each for each in processes if each.sees(path, file)), None)
    if process is None or check_whole_file(crontab) or not _has_read(process, machine, crontab, file.st_ctime, at):
        return
    lines = _read_certain_lines(crontab, machine, process)
    accepts = cache(lambda user, home: _accepts_account(machine, crontab.cron, user, home))
    read_zone = cache(lambda name: None if name is None else find_zone(name))
    for each in duplicates:
        line = lines.get(each.number)
        if line is None or not _is_due(line, each.job.name, read_zone(line.zone or machine.zone), at):
            continue
        if accepts(line.user, line.variables.get("HOME")):
            yield each


def _has_read(process: CronProcess, machine: Machine, crontab: Crontab, changed_at: float, at: EpochSeconds) -> bool:
    """Return True if cron has the file's present lines at ``at``."""
    if changed_at >= at:
        return False
    if crontab.cron is Cron.CRONIE or crontab.is_system or changed_at < process.started_at + _START_TIME:
        return True
    if crontab.cron is Cron.BUSYBOX and changed_at + _BUSYBOX_RESCAN < at:
        return True
    # The others miss an edit in place. They read a user's crontab at the next minute after a change to its folder.
    watched = [os.path.dirname(crontab.path), *(_DEBIAN_WATCHES if crontab.cron is Cron.DEBIAN else ())]
    times = [os.path.getmtime(machine.root + path) for path in watched if os.path.exists(machine.root + path)]
    return any(changed_at // 60 <= time // 60 < at // 60 for time in times)


def _read_certain_lines(crontab: Crontab, machine: Machine, process: CronProcess) -> dict[int, CronLine]:
    """Return by number the lines that cron reads as the import does."""
    setup = replace(machine.read_setup(crontab.cron), zone=process.zone)
    # Cron runs a line that a tool manages. That doubt comes from a comment, and would hide the line's other doubts.
    lines = ["" if classify(line) is Kind.COMMENT else line for line in crontab.lines]
    reading = read_entries(replace(crontab, lines=lines), setup)
    in_doubt = {number for number, doubt in reading.doubts.items() if doubt.reason is not Reason.MANAGED}
    entries = (entry for entry in reading.entries if not entry.is_at_boot)
    return {entry.line.number: entry.line for entry in entries if entry.line.number not in in_doubt}


def _is_due(line: CronLine, job: str, zone: tzinfo | None, at: EpochSeconds) -> bool:
    """Return True if the line is due. For cronie's random times, the time that the import has drawn stands in."""
    if zone is None:
        return False
    schedule = Schedule.parse(line.delayed, job_name=job, zone=zone)
    # The crons differ in what they do for an hour that a clock change skips.
    return schedule.next_after(at - 1) == at and schedule.mark_at(at) is not ClockMark.MOVED


def _accepts_account(machine: Machine, cron: Cron, user: str | None, home: str | None) -> bool:
    if user is None or find_account("user", user) is None:
        return False
    service = machine.find_pam_service(cron)
    if service is not None and accounts.is_refused_by_pam(service, user):
        return False
    return cron is not Cron.CRONIE or accounts.can_enter(user, home or os.path.expanduser(f"~{user}"))
