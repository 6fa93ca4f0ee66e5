"""Finds the imported jobs whose lines cron runs too, before the switch or because a line has come back."""

import json
import os.path
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from itertools import chain
from typing import Final

from msgspec import Struct

from cronstable.config.crontabs.reader import CronLine, CrontabReader
from cronstable.config.shell_work import describe_work
from cronstable.model.job import Job
from cronstable.system.text_files import MAX_CONFIG_BYTES, read_leniently
from cronstable_daemon.system_cron.crons import Cron
from cronstable_daemon.system_cron.entries import MAX_JOBS
from cronstable_daemon.system_cron.jobs import hide_input
from cronstable_daemon.system_cron.machine import Machine, find_owner
from cronstable_daemon.system_cron.marks import MARK, hash_line
from cronstable_daemon.system_cron.syntax import Kind, classify, translate

_HEADING: Final = re.compile(r'\s*# From (?:([^\s"]+)|("(?:[^"\\]|\\["\\])*"))')
"""Matches the comment with which the printed form names the crontab of the jobs below it."""
_MAX_LINES: Final = 2 * MAX_JOBS


class Duplicate(Struct, frozen=True):
    """A job, and the line of a crontab by which cron runs the same."""

    job: Job
    crontab: str
    number: int

    @property
    def key(self) -> str:
        """Identifies the duplicate within its crontab."""
        return self.job.name


def may_be_imported(job: Job) -> bool:
    """Return False for a job that the import cannot have written. This is quick, and rules out most."""
    options = job.options
    if "crontab" in options.imported_from:
        return "lineChecksum" in options.imported_from
    if options.from_crontab or options.utc:
        return False
    return options.working_directory is not None


def find_duplicates(jobs: Iterable[Job], machine: Machine, host: str) -> list[Duplicate]:
    """Return the active lines of this machine that have a job. Pass over the jobs of other servers than ``host``.

    This blocks. A file that cannot be read has no such line.
    """
    found: list[Duplicate] = []
    seen = set()
    for path, own in group_jobs(jobs, host).items():
        with suppress(OSError, ValueError):
            duplicates = list(match_lines(path, machine.read_lines(path), own))
            # Two of cron's folders may be one.
            file = os.path.realpath(machine.root + path)
            found += [each for each in duplicates if (file, each.number) not in seen]
            seen |= {(file, each.number) for each in duplicates}
    return found


def find_marked_lines(jobs: Iterable[Job], machine: Machine, host: str) -> Iterator[Duplicate]:
    """Yield the duplicates that would arise if all marks were removed. This blocks."""
    for path, own in group_jobs(jobs, host).items():
        with suppress(OSError, ValueError):
            lines = machine.read_lines(path, MAX_CONFIG_BYTES)
            restored = match_lines(path, [line.removeprefix(MARK) for line in lines], own)
            yield from (each for each in restored if lines[each.number - 1].startswith(MARK))


def find_edit_times(jobs: Iterable[Job], machine: Machine, host: str) -> dict[str, float]:
    """Return when each job's crontab last changed, by the job's name. This blocks."""
    times: dict[str, float] = {}
    for path, own in group_jobs(jobs, host).items():
        edited_at = _read_edit_time(machine.root + path)
        for job in own:
            times[job.name] = max(edited_at, times.get(job.name, 0.0))
    return times


def _read_edit_time(file: str) -> float:
    """Return the file's time. That of its folder stands in for a crontab that is removed or hidden from this user."""
    for path in (file, os.path.dirname(file)):
        with suppress(OSError, ValueError):
            return os.path.getmtime(path)
    return 0.0


def group_jobs(jobs: Iterable[Job], host: str) -> dict[str, list[Job]]:
    """Return the jobs that may have come from each crontab of the server ``host``."""
    by_crontab = defaultdict[str, list[Job]](list)
    read_headings = cache(_read_headings)
    for job in filter(may_be_imported, jobs):
        if job.options.imported_from.get("host", host) == host:
            for path in _list_crontabs(job, read_headings):
                by_crontab[path].append(job)
    return by_crontab


def _list_crontabs(job: Job, read_headings: Callable[[str], list[tuple[int, str]]]) -> list[str]:
    if path := job.options.imported_from.get("crontab"):
        return [path]
    file, _, line = job.source.rpartition(":")
    above = [path for number, path in read_headings(file) if number < int(line)]
    if not above:
        return []
    path = above[-1]
    if os.path.isabs(path) and (is_system(path) or find_owner(path)):
        return [path]
    # The import has read a copy, as from `crontab -l`.
    user = job.options.user
    return [f"{cron.value}/{user}" for cron in Cron] if isinstance(user, str) else []


def _read_headings(file: str) -> list[tuple[int, str]]:
    """Return the line and the crontab of each heading in a printed file."""
    try:
        text = read_leniently(file, MAX_CONFIG_BYTES) if os.path.isfile(file) else ""
    except OSError:
        return []
    headings = []
    for number, line in enumerate(text.splitlines(), start=1):
        if found := _HEADING.fullmatch(line):
            headings.append((number, found[1] or json.loads(found[2], strict=False)))
    return headings


def is_system(path: str) -> bool:
    """Return True for a crontab with a user column."""
    return path == "/etc/crontab" or os.path.dirname(path) == "/etc/cron.d"


def match_lines(path: str, lines: Sequence[str], jobs: Sequence[Job]) -> Iterator[Duplicate]:
    """Find a line's job by its checksum, or else by its command, because a deployment may change the schedule."""
    numbers = [number for number, line in enumerate(lines, start=1) if classify(line.removeprefix(MARK)) is Kind.JOB]
    texts = {number: lines[number - 1] for number in numbers[:_MAX_LINES]}
    active = [number for number, line in texts.items() if not line.startswith(MARK)]
    if not active:
        return
    checksums = {number: hash_line(line) for number, line in texts.items()}
    own_jobs = _match_checksums(checksums, jobs)
    present = set(checksums.values())
    # A job whose own line is still there, with or without a mark, has no other line.
    by_command = defaultdict[object, list[Job]](list)
    for job in jobs:
        if job.options.imported_from.get("lineChecksum") not in present:
            by_command[job.command].append(job)
    matches = _match_commands(path, texts, by_command) if by_command else {}
    # Only the marks show which lines a printed file has taken.
    moved = {checksums[number] for number in texts.keys() - set(active)}
    has_moved = {job.name for number, job in matches.items() if checksums[number] in moved}
    for number in active:
        found = own_jobs.get(number)
        if found is None and number in matches:
            is_other_line = matches[number].name in has_moved and checksums[number] not in moved
            found = None if is_other_line else matches[number]
        if found is not None:
            yield Duplicate(found, path, number)


def _match_checksums(checksums: dict[int, str], jobs: Sequence[Job]) -> dict[int, Job]:
    """Return the job of each unchanged line. Equal lines get their jobs in order, and the last job gets the rest."""
    by_checksum = defaultdict[str | None, list[Job]](list)
    for job in jobs:
        by_checksum[job.options.imported_from.get("lineChecksum")].append(job)
    matches = {}
    for number, checksum in checksums.items():
        if left := by_checksum.get(checksum):
            matches[number] = left.pop(0) if len(left) > 1 else left[0]
    return matches


def _match_commands(path: str, texts: dict[int, str], by_command: dict[object, list[Job]]) -> dict[int, Job]:
    """Return the job with the command of each line. A job without such a line gets one that does the same work."""
    lines = list(_read_lines(path, texts))
    matches: dict[int, Job] = {}
    for number, line in lines:
        candidates = by_command.get(line.command) or by_command.get(hide_input(line)[0], [])
        if job := _choose_job(line, candidates):
            matches[number] = job
    matched = {job.name for job in matches.values()}
    by_work = defaultdict[str, list[Job]](list)
    for job in chain.from_iterable(by_command.values()):
        if job.name not in matched and isinstance(job.command, str):
            by_work[describe_work(job.command)].append(job)
    by_work.pop("", None)  # Such commands have no program to compare.
    if not by_work:
        return matches
    for number, line in lines:
        if job := _choose_job(line, by_work.get(describe_work(line.command), ())):
            matches.setdefault(number, job)
    return matches


def _read_lines(path: str, texts: dict[int, str]) -> Iterator[tuple[int, CronLine]]:
    """Yield each line with its number, as each cron would read it."""
    numbers = list(texts)
    for text in {"".join(translate(cron, line.removeprefix(MARK)) + "\n" for line in texts.values()) for cron in Cron}:
        reader = CrontabReader(lambda *_: None, system=is_system(path), path="", offline=True)
        for line in reader.parse(text):
            yield numbers[line.number - 1], line


def _choose_job(line: CronLine, jobs: Sequence[Job]) -> Job | None:
    same_user = [job for job in jobs if line.user in (None, job.options.user)]
    same_times = [job for job in same_user if job.schedule.text.split() == line.when.split()]
    return next(iter(same_times or same_user), None)
