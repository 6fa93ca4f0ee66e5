"""Finds what has changed in a crontab since its lines have moved. ``duplicates.py`` finds the lines that are back."""

import os.path
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import cached_property
from typing import Final

from msgspec import Struct

from cronstable.config.shell_work import find_work, list_commands
from cronstable.model.job import Job
from cronstable_daemon.system_cron import notes
from cronstable_daemon.system_cron.duplicates import group_jobs, is_system, match_lines
from cronstable_daemon.system_cron.entries import MAX_JOBS, MAX_VARIABLES
from cronstable_daemon.system_cron.machine import Machine
from cronstable_daemon.system_cron.managed import find_managed
from cronstable_daemon.system_cron.marks import MARK, hash_content, hash_line
from cronstable_daemon.system_cron.syntax import Kind, classify, get_variable_name, split_job

_VERSION_DIGITS: Final = 4
"""Enough to tell one edit from the next, and too few to reveal a value."""


class ChangeKind(StrEnum):
    """What has happened to a job's marked line. The values are stored."""

    EDITED = "edited"
    REPLACED = "replaced"
    """It is gone, and an active line resembles it."""
    VARIABLE = "variable"
    DELETED = "deleted"
    """The whole crontab is gone."""
    TIDIED = "tidied"
    """It is gone, and nothing has taken its place."""


class Change(Struct, frozen=True):
    """A change that has not reached a job. ``number`` is the line that shows it, or 0. ``version`` names the edit."""

    job: Job
    crontab: str
    kind: ChangeKind
    number: int = 0
    version: str = ""

    @property
    def key(self) -> str:
        """Identifies the change, also after a rename of the job or a shift of its line."""
        return f"{self.job.options.imported_from['lineChecksum']} {self.kind} {self.version[:_VERSION_DIGITS]}"


def find_changes(jobs: Iterable[Job], machine: Machine, host: str) -> list[Change]:
    """Return the changes for the enabled jobs of the server ``host`` that have a ``crontabChecksum``.

    This blocks. A file that cannot be read has no change.
    """
    changes: list[Change] = []
    imported = (job for job in jobs if "crontab" in job.options.imported_from)
    for path, own in group_jobs(imported, host).items():
        watched = [job for job in own if job.options.enabled and "crontabChecksum" in job.options.imported_from]
        if not watched:
            continue
        with suppress(OSError, ValueError):
            changes += _find_in_crontab(machine, path, own, watched)
    return changes


def _find_in_crontab(machine: Machine, path: str, jobs: Sequence[Job], watched: Sequence[Job]) -> list[Change]:
    try:
        lines = machine.read_lines(path)
    except FileNotFoundError:
        has_cron = os.path.isdir(machine.root + os.path.dirname(path))
        return [Change(job, path, ChangeKind.DELETED) for job in watched] if has_cron else []
    checksum = hash_content(lines)
    comparison = _Comparison(path, lines, jobs)
    affected = (job for job in watched if job.options.imported_from["crontabChecksum"] != checksum)
    return [change for job in affected if (change := comparison.find_change(job))]


class _Shape(Struct, frozen=True):
    """The parts of a line that an edit seldom changes both."""

    number: int
    schedule: Sequence[str]
    program: str


class _Comparison:
    """Compares the jobs of one crontab with its lines. It works out each fact once, and only if a job needs it."""

    def __init__(self, path: str, lines: Sequence[str], jobs: Sequence[Job]) -> None:
        self._path, self._lines, self._jobs = path, lines, jobs
        self._edited_variables: dict[str, int] = {}  # by `crontabChecksum`

    def find_change(self, job: Job) -> Change | None:
        if job.name in self._active_jobs:
            return None  # It is a duplicate.
        if numbers := self._marked.get(job.options.imported_from["lineChecksum"]):
            return self._find_variable_change(job, numbers)
        if self._edited:
            line = _find_similar(job, self._edited, managed=()) or self._edited[0]
            return self._name_line(job, ChangeKind.EDITED, line)
        if similar := _find_similar(job, self._others, self._managed):
            return self._name_line(job, ChangeKind.REPLACED, similar)
        return Change(job, self._path, ChangeKind.TIDIED)

    def _name_line(self, job: Job, kind: ChangeKind, line: _Shape) -> Change:
        return Change(job, self._path, kind, line.number, hash_line(self._lines[line.number - 1]))

    # -- lines --------------------------------------------------------------------------------------------------------

    @cached_property
    def _active(self) -> dict[int, str]:
        """The name of the job of each active line that has one."""
        return {each.number: each.job.name for each in match_lines(self._path, self._lines, self._jobs)}

    @cached_property
    def _active_jobs(self) -> set[str]:
        return set(self._active.values())

    @cached_property
    def _marked(self) -> dict[str, list[int]]:
        """The numbers of the marked lines, by checksum."""
        marked: dict[str, list[int]] = {}
        for number in self._with_variables:
            marked.setdefault(hash_line(self._lines[number - 1]), []).append(number)
        return marked

    @cached_property
    def _edited(self) -> list[_Shape]:
        """The marked lines that belong to no job."""
        known = {job.options.imported_from["lineChecksum"] for job in self._jobs}
        return self._read_shapes(numbers[0] for checksum, numbers in self._marked.items() if checksum not in known)

    @cached_property
    def _others(self) -> list[_Shape]:
        """The active lines that belong to no job."""
        numbers = (number for number, line in enumerate(self._lines, start=1) if classify(line) is Kind.JOB)
        return self._read_shapes(number for number in numbers if number not in self._active)

    @cached_property
    def _managed(self) -> set[int]:
        return {number for number, _ in find_managed(self._lines)}

    def _read_shapes(self, numbers: Iterable[int]) -> list[_Shape]:
        shapes = []
        for number in list(numbers)[:MAX_JOBS]:
            parts = split_job(self._lines[number - 1].removeprefix(MARK), is_system=is_system(self._path))
            if parts is None:
                shapes.append(_Shape(number, (), ""))
            else:
                shapes.append(_Shape(number, parts.columns, _name_program(parts.command)))
        return shapes

    # -- variables ----------------------------------------------------------------------------------------------------

    @cached_property
    def _with_variables(self) -> dict[int, str]:
        """The checksum of each marked line with its variables."""
        return notes.hash_marked_lines(self._lines)

    @cached_property
    def _recorded(self) -> set[str]:
        return notes.read_checksums(self._lines)

    def _find_variable_change(self, job: Job, numbers: Sequence[int]) -> Change | None:
        # Equal lines may belong to several jobs. A change above any of them counts for each.
        for number in numbers:
            checksum = self._with_variables[number]
            if self._recorded:
                has_changed = checksum not in self._recorded
            else:
                has_changed = 0 < self._find_edited_variable(job) < number
            if has_changed:
                return Change(job, self._path, ChangeKind.VARIABLE, number, checksum)
        return None

    def _find_edited_variable(self, job: Job) -> int:
        """Without a note, return the line of a variable whose edit is the crontab's only change, or 0.

        The job alone proves nothing, because root may have edited its ``environment``.
        """
        imported = job.options.imported_from["crontabChecksum"]
        if imported not in self._edited_variables:
            versions = _undo_variables(self._lines, self._jobs)
            found = (number for number, lines in versions if hash_content(lines) == imported)
            self._edited_variables[imported] = next(found, 0)
        return self._edited_variables[imported]


def _undo_variables(lines: Sequence[str], jobs: Sequence[Job]) -> Iterator[tuple[int, list[str]]]:
    """Yield what the crontab may have been before each variable was edited or added, with that variable's line."""
    values: dict[str, set[str]] = {}
    for job in jobs:
        for name, value in job.options.environment:
            values.setdefault(name, set()).add(value)
    indexes = [index for index, line in enumerate(lines) if classify(line) is Kind.VARIABLE]
    for index in indexes[:MAX_VARIABLES]:
        name = get_variable_name(lines[index])
        former = values.get(name, set())
        if notes.read_value(lines[index]) in former:
            continue
        above, below = lines[:index], lines[index + 1 :]
        yield index + 1, [*above, *below]
        for value in former:
            for quote in ("", '"', "'"):
                yield index + 1, [*above, f"{name}={quote}{value}{quote}", *below]


def _find_similar(job: Job, lines: Sequence[_Shape], managed: Container[int]) -> _Shape | None:
    """Return a line with the job's program, or else one with its schedule. The ``managed`` lines have never moved."""
    program = _name_program(job.command) if isinstance(job.command, str) else ""
    if found := next((line for line in lines if program and line.program == program), None):
        return found
    schedule = job.schedule.text.split()
    return next((line for line in lines if line.schedule == schedule and line.number not in managed), None)


def _name_program(command: str) -> str:
    work = find_work(list_commands(command))
    return os.path.basename(work[0]) if work else ""
