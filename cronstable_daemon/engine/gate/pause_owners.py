"""Tells which jobs a pause or a resume is for, after an edit has renamed a job or moved the line of a crontab.

A change keeps the names with which it was given. It gets its jobs when it is read, as a row of the history does.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import zip_longest
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.job_names import JobNames
from cronstable.plugin.contract.commands import Pause
from cronstable_daemon.engine.gate.rules.pause_set import CHANGE_BYTES, KEPT_FOR, applies_to, measure
from cronstable_daemon.engine.gate.rules.pauses import PauseChange

RENAME_ROUNDING: Final[Seconds] = 2.0
"""The stored time of a rename is up to so much before the real one."""


class NamedChange(Struct, frozen=True):
    """One name in a change. ``line_key`` is None unless the name stood for the line of a crontab."""

    name: str
    line_key: str | None
    change: PauseChange


class PauseOwners:
    """Applies ``JobNames`` to pauses and resumes."""

    def __init__(self, names: JobNames) -> None:
        self._names = names

    # -- changes by name ----------------------------------------------------------------------------------------------

    def list_named(self, change: PauseChange) -> Iterator[NamedChange]:
        """Yield each name in a shared change."""
        for name, key in zip_longest(change.names, change.lines[: len(change.names)], fillvalue=""):
            yield self._add_key(name, key, change)

    def list_stored(self, stored: Mapping[str, Sequence[PauseChange]]) -> Iterator[NamedChange]:
        """Yield each change in the jobs' own streams."""
        for name, changes in stored.items():
            for change in changes:
                yield self._add_key(name, "".join(change.lines), change)  # Such a record has at most one line key.

    def _add_key(self, name: str, key: str, change: PauseChange) -> NamedChange:
        """Without a ``key``, use the line key that the name had at the time. Older stored pauses have none."""
        return NamedChange(name, key or self._names.lines.find_key(name, change.at), change)

    def find_owner(self, named: NamedChange) -> str | None:
        """Return today's name of the job that a name in a change stood for, or None if it stands for no job."""
        if named.line_key:
            return self._names.lines.find_job(named.name, named.line_key)
        if named.name in named.change.former and named.name in self._names.passed_on:
            return None  # This node has the rename, and the change has the new name too.
        return self._names.find_user(named.name, named.change.at - RENAME_ROUNDING)

    def list_owners(self, change: PauseChange) -> Sequence[str]:
        """Return today's names of the jobs that ``change`` names."""
        if not (self._names.lines.keys or self._names.passed_on):
            return change.names
        owners = dict.fromkeys(map(self.find_owner, self.list_named(change)))
        return [owner for owner in owners if owner is not None]

    def group_stored(self, stored: Mapping[str, Sequence[PauseChange]]) -> Mapping[str, Sequence[PauseChange]]:
        """Return the changes in the jobs' own streams by the job that owns them now."""
        may_have_moved = stored.keys() if self._names.lines.keys else stored.keys() & self._names.passed_on
        if not may_have_moved:
            return stored
        groups = dict(stored)
        moved = {name: groups.pop(name) for name in sorted(may_have_moved)}
        for named in self.list_stored(moved):
            if (owner := self.find_owner(named)) is not None:
                groups[owner] = (*groups.get(owner, ()), named.change)
        return groups

    def list_stream_owners(self, name: str, changes: Sequence[PauseChange]) -> Sequence[str]:
        """Return ``name``, and the jobs that own one of the ``changes`` in its stream."""
        owners = map(self.find_owner, self.list_stored({name: changes}))
        return [name, *filter(None, owners)]

    # -- changes by pattern -------------------------------------------------------------------------------------------

    def is_matched(self, job: str, change: PauseChange) -> bool:
        """Return True if a pattern of ``change`` applies to a job that has been renamed.

        The name that the job had at the time decides. A pause also covers each later name that matches, as it covers
        the jobs that are added later.
        """
        renames = self._names.list_renames(job)
        former = [use.name for use in renames if change.at <= use.given_up_at + RENAME_ROUNDING]
        is_before_rename = any(change.at < use.given_up_at for use in renames)
        names = former if is_before_rename and change.pause is None else [*former, job]
        return any(fnmatchcase(name, pattern) for name in names for pattern in change.patterns)

    # -- for the nodes that lack a rename, or do not recognize it -----------------------------------------------------

    def add_former_names(self, change: PauseChange, jobs: Iterable[str]) -> PauseChange:
        """Return a new change of these ``jobs`` with both names of each recently renamed one, if it has the room."""
        names = dict.fromkeys(change.names)
        former: list[str] = []
        for job in jobs:
            if self._names.find_rename_time(job) <= change.at - KEPT_FOR:
                continue
            if unmatched := [name for name in self._names.list_former(job) if not applies_to(change, name)]:
                names[job] = None
                former += unmatched
        extended = replace(change, names=(*names, *former), former=tuple(former))
        return extended if measure(extended) <= CHANGE_BYTES else change

    def copy_for_new_names(self, changes: Sequence[PauseChange], paused: Mapping[str, Pause]) -> list[PauseChange]:
        """Return copies of the ``changes`` that pause a job only under a name that it has given up since then.

        A copy has the same order, so it overrides no later change. Each node gives it the same id.
        """
        jobs: dict[PauseChange, list[str]] = {}
        for job in sorted(self._names.renamed & paused.keys()):
            causes = [change for change in changes if _is_cause(change, paused[job])]
            if not causes or any(applies_to(change, job) for change in causes):
                continue
            # A later change may be for a job that has taken the old name in an edit that this node still lacks.
            if causes[0].at <= self._names.find_rename_time(job) + RENAME_ROUNDING:
                jobs.setdefault(causes[0], []).append(job)
        return [self._copy(change, renamed) for change, renamed in jobs.items()]

    def _copy(self, change: PauseChange, renamed: Sequence[str]) -> PauseChange:
        digest = hashlib.blake2b(ascii(renamed).encode("ascii"), digest_size=3).hexdigest()
        copy = replace(change, id=f"{digest}-{change.id}", names=tuple(renamed), patterns=(), lines=(), former=())
        return self.add_former_names(copy, renamed)


def _is_cause(change: PauseChange, pause: Pause) -> bool:
    return change.pause is not None and (change.pause.since, change.pause.until) == (pause.since, pause.until)
