"""Reads the entries of one crontab, and finds the doubts that its text raises."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.config.crontabs.reader import AT_EACH_START, SWITCH_ON, CronLine, CrontabReader
from cronstable.config.validation.accounts import find_account
from cronstable.config.zones import find_zone
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule
from cronstable.model.finding import Severity
from cronstable.system.text_files import has_bad_bytes
from cronstable_daemon.system_cron import syntax
from cronstable_daemon.system_cron.crons import Cron, Setup
from cronstable_daemon.system_cron.machine import Crontab
from cronstable_daemon.system_cron.managed import find_managed
from cronstable_daemon.system_cron.marks import MARK
from cronstable_daemon.system_cron.reasons import Doubt, Reason
from cronstable_daemon.system_cron.syntax import Kind

MAX_JOBS: Final = 1000
MAX_VARIABLES: Final = 200
EVERY: Final = re.compile(r"\s*-?@every\s+(\S+)", re.IGNORECASE)
_RUNS_PACKAGES: Final = re.compile(r" /etc/(cron\.(hourly|daily|weekly|monthly)|periodic/\w+)(?![\w.-])")
"""Matches a folder with the scripts that packages install."""
_SET_BY_CRON: Final = {Cron.DEBIAN: ("LOGNAME",), Cron.CRONIE: ("LOGNAME", "USER")}


class Entry(Struct, frozen=True):
    """A line to import. Its ``user`` is set wherever it is known."""

    crontab: Crontab
    line: CronLine
    at_each_start: bool = False

    @property
    def is_at_boot(self) -> bool:
        """True for an ``@reboot`` line."""
        return self.line.when.lower() == "@reboot"


class Reading(Struct):
    """A crontab's entries, and the doubts and the remarks by the number of their line. An entry may have a doubt."""

    entries: list[Entry] = field(default_factory=list)
    doubts: dict[int, Doubt] = field(default_factory=dict)
    remarks: list[tuple[int, str, str | None]] = field(default_factory=list)

    def report(self, number: int, message: str, hint: str | None, severity: Severity) -> None:
        """Take a problem from the reader."""
        if severity is Severity.ERROR:
            self.doubts.setdefault(number, Doubt(Reason.NOT_CONVERTIBLE, message, hint))
        else:
            self.remarks.append((number, message, hint))


def check_whole_file(crontab: Crontab) -> tuple[int, Doubt] | None:
    """Return why no line of a file can move, with the number of the line that is the cause, or 0."""
    if crontab.doubt is not None:
        return 0, crontab.doubt
    if not crontab.is_live:
        return None
    kinds = Counter(map(syntax.classify, crontab.lines))
    if kinds[Kind.JOB] > MAX_JOBS:
        return 0, Doubt(Reason.OVER_LIMIT, f"{MAX_JOBS:,} jobs")
    if kinds[Kind.VARIABLE] > MAX_VARIABLES:
        return 0, Doubt(Reason.OVER_LIMIT, f"{MAX_VARIABLES} lines with variables")
    return syntax.check_file(crontab.cron, crontab.lines, is_system=crontab.is_system) or _check_users(crontab)


def _check_users(crontab: Crontab) -> tuple[int, Doubt] | None:
    if crontab.cron is not Cron.DEBIAN or not crontab.is_system:
        return None
    for number, line in _list_jobs(crontab):
        job = syntax.split_job(line, is_system=True)
        if job is not None and find_account("user", job.user or "") is None:
            return number, Doubt(Reason.SKIPPED_FILE, f"this machine has no user `{job.user}`")
    return None


def read_entries(crontab: Crontab, setup: Setup) -> Reading:
    """Read a crontab as its cron does."""
    reading = Reading()
    if crontab.is_live:
        reading.doubts |= _find_doubts(crontab, setup)
    else:
        reading.remarks += _list_remarks(crontab)
    reader = CrontabReader(reading.report, system=crontab.is_system, for_import=True, passes_all=crontab.is_live)
    lines = list(_parse(reader, _translate(crontab)))
    for number, doubt in _follow_variables(crontab):
        reading.doubts.setdefault(number, doubt)
    _, switch = reader.switches.get(AT_EACH_START, (0, ""))
    for line in lines:
        line = replace(line, user=line.user or crontab.owner)
        if crontab.is_live:
            line = _keep_known_settings(line, setup, reading)
        if mistake := _check_times(line):
            reading.doubts.setdefault(line.number, mistake)
        reading.entries.append(Entry(crontab, line, switch.lower() in SWITCH_ON))
    return reading


def _list_jobs(crontab: Crontab) -> Iterator[tuple[int, str]]:
    return ((number, line) for number, line in enumerate(crontab.lines, start=1) if syntax.classify(line) is Kind.JOB)


def _find_doubts(crontab: Crontab, setup: Setup) -> dict[int, Doubt]:
    doubts = {number: Doubt(Reason.MANAGED, tool) for number, tool in find_managed(crontab.lines)}
    for number, line in _list_jobs(crontab):
        if _RUNS_PACKAGES.search(line.partition("run-parts")[2]):
            doubts.setdefault(number, Doubt(Reason.RUN_PARTS))
        elif doubt := setup.doubt or syntax.check_job(setup, line, crontab.owner):
            doubts.setdefault(number, doubt)
        elif crontab.cron is Cron.CRONIE and number == len(crontab.lines):
            doubts.setdefault(number, Doubt(Reason.NO_LINE_BREAK))
    return doubts


def _list_remarks(crontab: Crontab) -> Iterator[tuple[int, str, str | None]]:
    """Yield the remarks on a single file, which is converted as far as possible. It may come from another machine."""
    for number, tool in find_managed(crontab.lines):
        yield number, Doubt(Reason.MANAGED, tool).cause, "take it out of that tool, or the job will run twice"
    if crontab.cron is Cron.DEBIAN:
        for number, line in _list_jobs(crontab):
            if syntax.translate(Cron.DEBIAN, line) != line:
                yield (
                    number,
                    "two backslashes become one, as under Debian's cron",
                    "for another cron, double them again",
                )


def _follow_variables(crontab: Crontab) -> Iterator[tuple[int, Doubt]]:
    """Yield each job that would lack a variable, or get another value than under cron."""
    in_doubt: dict[str, Doubt] = {}
    for number, line in enumerate(crontab.lines, start=1):
        kind = syntax.classify(line)
        if kind is Kind.JOB and in_doubt:
            yield number, next(iter(in_doubt.values()))
        elif kind is Kind.VARIABLE:
            name = syntax.get_variable_name(line)
            in_doubt.pop(name, None)
            if has_bad_bytes(line):
                in_doubt[name] = Doubt(Reason.ODD_VARIABLE, number)
            elif crontab.is_live and (doubt := syntax.check_variable(crontab.cron, line, number)):
                in_doubt[name] = doubt


def _translate(crontab: Crontab) -> list[str]:
    # A single file on Alpine is seldom BusyBox's own, and keeps the usual meaning of `%`.
    follows_cron = crontab.is_live or crontab.cron is Cron.DEBIAN
    lines = []
    for line in crontab.lines:
        if line.startswith(MARK):
            line = "#" + line.removeprefix(MARK)  # The reader then gives the name above it to no other job.
        elif follows_cron and syntax.classify(line) is Kind.JOB:
            line = syntax.translate(crontab.cron, line)
        lines.append(line)
    return lines


def _parse(reader: CrontabReader, lines: Sequence[str]) -> Iterator[CronLine]:
    """Yield the entries, including those with ``@every DURATION``. The reader sees a nickname in their place."""
    lines = list(lines)
    intervals = {}
    for number, line in enumerate(lines, 1):
        if found := EVERY.match(line):
            intervals[number] = found
            lines[number - 1] = "@hourly" + line[found.end() :]
    for entry in reader.parse("\n".join(lines) + "\n"):
        every = intervals.get(entry.number)
        yield replace(entry, when=f"@every {every[1]}", delay=None) if every else entry


def _keep_known_settings(line: CronLine, setup: Setup, reading: Reading) -> CronLine:
    """Return the line with only the settings that its cron follows."""
    if setup.cron is not Cron.CRONIE and line.zone is not None:
        message = "this cron ignores CRON_TZ, so the job keeps cron's time zone"
        reading.remarks.append((line.number, message, f"to move it, add `timezone: {line.zone}`"))
    if setup.cron is Cron.BUSYBOX:
        return replace(line, zone=None, delay=None, variables={})
    variables = {name: value for name, value in line.variables.items() if name not in _SET_BY_CRON[setup.cron]}
    if setup.cron is Cron.DEBIAN:
        return replace(line, zone=setup.zone, delay=None, variables=variables)
    return replace(line, zone=line.zone or setup.zone, variables=variables)


def _check_times(line: CronLine) -> Doubt | None:
    try:
        if every := EVERY.match(line.when):
            parse_schedule({"every": every[1]}, job_name="", zone=UTC)
        else:
            Schedule.parse(line.when, job_name="", zone=UTC)
    except ScheduleError as error:
        return Doubt(Reason.NOT_CONVERTIBLE, str(error), error.hint)
    if line.zone is not None and find_zone(line.zone) is None:
        return Doubt(Reason.NOT_CONVERTIBLE, f"unknown timezone `{line.zone}`", "correct CRON_TZ")
    return None
