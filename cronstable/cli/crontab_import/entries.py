"""Reads the entries of one crontab that can be imported, and reports the others."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import UTC
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.cli.crontab_import.crons import BUSYBOX, CRONIE, DEBIAN, find_refused_line
from cronstable.cli.crontab_import.machine import Crontab
from cronstable.config.crontabs.reader import AT_EACH_START, SWITCH_ON, CronLine, CrontabReader, ProblemCallback
from cronstable.config.validation.accounts import find_account
from cronstable.config.zones import find_zone
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule
from cronstable.model.finding import Severity
from cronstable.plugin.text_files import split_lines

EVERY: Final = re.compile(r"\s*-?@every\s+(\S+)", re.IGNORECASE)
_RUNS_PACKAGES: Final = re.compile(r"\brun-parts\b.* /etc/(cron\.(hourly|daily|weekly|monthly)|periodic/\w+)(?![\w.-])")
"""Matches a line that runs the scripts which packages install."""


class Entry(Struct, frozen=True):
    """A line to import. Its ``user`` is set wherever it is known."""

    crontab: Crontab
    line: CronLine
    at_each_start: bool = False

    @property
    def is_at_boot(self) -> bool:
        """True for an ``@reboot`` line."""
        return self.line.when.lower() == "@reboot"


def read_entries(crontab: Crontab, report: ProblemCallback) -> list[Entry]:
    """Return the entries that can be converted. Of a file that cron runs, return only those that cron can give up."""
    is_live = crontab.content is not None
    text = crontab.text
    if is_live and crontab.cron is BUSYBOX:
        text = text.replace("%", "\\%")  # BusyBox has no standard input after a percent sign.
    reader = CrontabReader(report, system=crontab.is_system, for_import=True)
    lines = [replace(line, user=line.user or crontab.owner) for line in _parse(reader, text)]
    if is_live:
        lines = [_drop_unread_settings(crontab, line, report) for line in lines]
    valid = [line for line in lines if _check_times(line, report)]
    if is_live:
        if _is_ignored_whole(crontab, lines, valid, report):
            return []
        valid = [line for line in valid if _can_leave_cron(line, report)]
    _, switch = reader.switches.get(AT_EACH_START, (0, ""))
    return [Entry(crontab, line, switch.lower() in SWITCH_ON) for line in valid]


def _parse(reader: CrontabReader, text: str) -> Iterator[CronLine]:
    """Yield the entries, including those with ``@every DURATION``. The reader sees a nickname in their place."""
    lines = split_lines(text)
    intervals = {}
    for number, line in enumerate(lines, 1):
        if found := EVERY.match(line):
            intervals[number] = found
            lines[number - 1] = "@hourly" + line[found.end() :]
    for entry in reader.parse("\n".join(lines) if intervals else text):
        every = intervals.get(entry.number)
        yield replace(entry, when=f"@every {every[1]}", delay=None) if every else entry


def _drop_unread_settings(crontab: Crontab, line: CronLine, report: ProblemCallback) -> CronLine:
    """Return the line without the settings that its cron does not know."""
    if crontab.cron is CRONIE:
        return line
    if line.zone is not None:
        message = "this cron ignores CRON_TZ, so the job keeps the machine's time zone"
        report(line.number, message, f"to move it, add `timezone: {line.zone}`", Severity.ADVISORY)
    variables = line.variables
    if crontab.cron is BUSYBOX:
        variables = {name: value for name, value in variables.items() if name == "PATH"}
    return replace(line, zone=None, delay=None, variables=variables)


def _check_times(line: CronLine, report: ProblemCallback) -> bool:
    try:
        if every := EVERY.match(line.when):
            parse_schedule({"every": every[1]}, job_name="", zone=UTC)
        else:
            Schedule.parse(line.when, job_name="", zone=UTC)
    except ScheduleError as error:
        report(line.number, str(error), error.hint, Severity.ERROR)
        return False
    if line.zone is not None and find_zone(line.zone) is None:
        report(line.number, f"unknown timezone `{line.zone}`", "correct CRON_TZ", Severity.ERROR)
        return False
    return True


def _is_ignored_whole(crontab: Crontab, lines: list[CronLine], valid: list[CronLine], report: ProblemCallback) -> bool:
    """Report a line that makes cron ignore its whole file. An import would start jobs that have not been running."""
    number = find_refused_line(crontab.cron, crontab.text)
    if number is None and crontab.cron is DEBIAN:
        valid_numbers = {line.number for line in valid if _has_account(line)}
        number = next((line.number for line in lines if line.number not in valid_numbers), None)
    if number is None:
        return False
    message = "Debian's cron skips a whole file that has a bad line or no final line break, so this one is not imported"
    report(number, message, "if its jobs should run, correct this line and import again", Severity.ADVISORY)
    return True


def _can_leave_cron(line: CronLine, report: ProblemCallback) -> bool:
    if not _has_account(line):
        report(line.number, "cron skips this line, so it is not imported", None, Severity.ADVISORY)
        return False
    if _RUNS_PACKAGES.search(line.command):
        report(0, "the lines with run-parts stay with cron, because packages add scripts to them", None, Severity.NOTE)
        return False
    return True


def _has_account(line: CronLine) -> bool:
    return line.user is not None and find_account("user", line.user) is not None
