"""Recognizes the lines of a crontab for ``JobNames``, after an edit has given them other names.

Records are stored under a job's name, and a line's name is its number. So each line also has a *line key*, which
identifies its command. Nothing is renamed in the store. A record goes to the line that best matches its key when it is
read. A record without a key gets the one that its name had at that time, from the stream ``roster/lines``.

Claims go by name and schedule, so a line that moves counts as a new job for catch-up. If the leader changes while nodes
have two versions of the file, that line can run twice for one time.
"""

import hashlib
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from cronstable.model.job import Job
from cronstable.model.job_edits import reads_name
from cronstable.model.runs import RunRecord, is_skipped_start
from cronstable.model.secret_names import is_secret_variable

KEYS_PER_NAME: Final = 8

type KeyHistory = tuple[tuple[float, str], ...]
"""The line keys that a name has had, oldest first, each with the wall time at which it was loaded."""


def _get_place(job: Job) -> str:
    """Return the job's ``FILE:LINE``, without the file's directory."""
    return job.source.rpartition("/")[2]


def is_named_by_line(job: Job) -> bool:
    """Return True for a job whose name is ``FILE:LINE``."""
    return job.options.from_crontab and job.name == _get_place(job)


def _hash(value: object, size: int) -> str:
    return hashlib.blake2b(ascii(value).encode(), digest_size=size).hexdigest()


def identify_lines(jobs: Iterable[Job]) -> dict[str, str]:
    """Return the line key of each job of a crontab, by its name.

    A key has hashes of the file's name with the command, of the schedule and of the variables. Then follow the line's
    position among equal lines, and the number of hashes that are needed to tell it from the other lines.
    """
    hashes_by_name = _hash_lines(job for job in jobs if job.options.from_crontab)
    lines_with = Counter(hashes[:length] for hashes in hashes_by_name.values() for length in (1, 2, 3))
    keys = {}
    seen: Counter[tuple[str, str, str]] = Counter()
    for name, hashes in hashes_by_name.items():
        # The shortest prefix that only equal lines have.
        needed = next(length for length in (1, 2, 3) if lines_with[hashes[:length]] == lines_with[hashes])
        keys[name] = ".".join((*hashes, str(seen[hashes]), str(needed)))
        seen[hashes] += 1
    return keys


def _hash_lines(lines: Iterable[Job]) -> dict[str, tuple[str, str, str]]:
    """Return the hashes of each line's command, schedule and variables, by the line's name."""
    hashes = {}
    variables: dict[int, str] = {}  # by the id of the options, which many lines share
    for job in lines:
        if id(job.options) not in variables:
            public = [pair for pair in job.options.environment if not is_secret_variable(*pair)]
            variables[id(job.options)] = _hash(sorted(public), 2)
        file = _get_place(job).rpartition(":")[0]
        hashes[job.name] = (_hash((file, job.command), 6), _hash(job.schedule.text, 3), variables[id(job.options)])
    return hashes


class CrontabLines:
    """Holds the line ``keys`` of the loaded jobs, and the ``history`` of each name.

    ``moves`` maps each name whose command has left it in the last load to the new name, or to None. ``version``
    changes whenever a record may get another owner.
    """

    def __init__(self) -> None:
        self.keys: Mapping[str, str] = {}
        self.history: dict[str, KeyHistory] = {}
        self.moves: Mapping[str, str | None] = {}
        self.version = 0
        self._lasting: frozenset[str] = frozenset()  # the names that do not depend on a line's number
        self._name_readers: frozenset[str] = frozenset()  # those of them whose command reads the name
        self._by_prefix: dict[tuple[str, ...], str] = {}
        self._former_names: dict[str, list[str]] | None = None

    def load(self, jobs: Mapping[str, Job], now: float) -> None:
        """Put the jobs of a configuration into force."""
        before = self.keys
        self.keys = identify_lines(jobs.values())
        if not (before or self.keys):
            self.moves = {}
            return
        self._lasting = frozenset(name for name, job in jobs.items() if not is_named_by_line(job))
        self._name_readers = frozenset(name for name in self._lasting & self.keys.keys() if reads_name(jobs[name]))
        for name, key in self.keys.items():
            known = tuple((min(since, now), each) for since, each in self.history.get(name, ()))
            self.history[name] = _shorten((*known, (now, key)))
        self._index()
        new_names = {name: self.find_job(name, key) for name, key in before.items()}
        self.moves = {name: new for name, new in new_names.items() if new != name}

    def restore(self, stored: Mapping[str, KeyHistory]) -> None:
        """Add what earlier daemons have loaded."""
        for name, keys in stored.items():
            own = self.history.get(name, ())
            own_since = own[0][0] if own else math.inf
            older = [(since, key) for since, key in keys if since < own_since]
            if merged := _shorten((*older, *own)):
                self.history[name] = merged
        self._index()

    def _index(self) -> None:
        """Index the loaded lines. A line with a lasting name also owns its former commands, unless a line has them."""
        lasting = [name for name in self.keys if name in self._lasting]
        former = [(name, key) for name in lasting for _, key in self.history[name]]
        self._by_prefix = {}
        for name, key in (*self.keys.items(), *former):
            # As in `find_renames`, a line that reads its name takes over only from one with its schedule.
            for length in (2, 3, 4) if name in self._name_readers else (1, 2, 3, 4):
                self._by_prefix.setdefault(tuple(key.split(".")[:length]), name)
        self.version += 1
        self._former_names = None

    def get_named_at(self, name: str) -> float | None:
        """Return the wall time at which a loaded line got its name, or None for any other job."""
        return self.history[name][-1][0] if name in self.keys else None

    def find_key(self, name: str, at: float) -> str | None:
        """Return the line key that a name had at a wall time. The first known key covers all earlier times."""
        keys = self.history.get(name)
        if not keys:
            return None
        _, first_key = keys[0]
        return next((key for since, key in reversed(keys) if since <= at), first_key)

    def find_job(self, name: str, key: str | None) -> str | None:
        """Return the job that owns a record with this name and line key.

        If its command is gone, that is ``name`` as for any removed job, or None if another line has that name now.
        """
        if not key or name in self._lasting or self.keys.get(name) == key:
            return name
        *parts, needed = key.split(".")
        shortest = int(needed) if needed in ("1", "2", "3") else 1
        for length in reversed(range(shortest, len(parts) + 1)):  # The line that matches the most parts wins.
            if (found := self._by_prefix.get(tuple(parts[:length]))) is not None:
                return found
        return None if name in self.keys else name

    def has_had_another(self, name: str, at: float) -> bool:
        """Return True if a name stood for another line at a wall time."""
        return self.find_job(name, self.find_key(name, at)) != name

    def is_same_or_edited(self, name: str, key: str | None) -> bool:
        """Return True if the line that had this name and key still has the name, maybe with another command.

        A new command counts as an edit if the schedule is the same, and no other line has had that command.
        """
        present = self.keys.get(name)
        if not key or present is None:
            return True
        command, schedule = present.split(".")[:2]
        if key.startswith(f"{command}.{schedule}."):
            return True
        if (owner := self.find_job(name, key)) is not None:
            return owner == name
        others = (keys for other, keys in self.history.items() if other != name)
        has_moved_here = any(each.startswith(f"{command}.") for keys in others for _, each in keys)
        return schedule in key.split(".")[1:2] and not has_moved_here

    def list_former_names(self, job: str) -> Sequence[str]:
        """Return the other names under which records of a job may be stored."""
        if self._former_names is None:
            self._former_names = {}
            for name, keys in self.history.items():
                for owner in {self.find_job(name, key) for _, key in keys} - {name}:
                    self._former_names.setdefault(owner or "", []).append(name)
        return self._former_names.get(job, ())

    def stamp(self, row: RunRecord) -> RunRecord:
        """Return a history row with the line key of the command that it is about.

        A dismissal belongs to the line that had the name when it was typed, even if it is for an earlier time.
        """
        if row.line_key is not None or row.key.job not in self.history:
            return row
        is_scheduled_skip = is_skipped_start(row) and row.key.started_by is None
        at = row.key.scheduled_at if is_scheduled_skip else row.started_at
        return replace(row, line_key=self.find_key(row.key.job, row.finished_at if at is None else at))

    def group(self, name: str, rows: Sequence[RunRecord]) -> Mapping[str, Sequence[RunRecord]]:
        """Return the rows of ``name`` by the job that owns them now, and leave out those that none owns."""
        if not self.keys or name in self._lasting:
            return {name: rows}
        groups: dict[str, list[RunRecord]] = {}
        for row in rows:
            stamped = self.stamp(row)
            if (owner := self.find_job(name, stamped.line_key)) is not None:
                # A moved row gets its line key now, because `stamp` would look under the new name later.
                owned = row if owner == name else replace(stamped, key=replace(row.key, job=owner))
                groups.setdefault(owner, []).append(owned)
        return groups


def _shorten(keys: KeyHistory) -> KeyHistory:
    """Drop repeats. Keep the newest keys, and the first, which owns the records that older versions have stored."""
    changes = list(keys[:1])
    for (_, previous), (since, key) in pairwise(keys):
        if key != previous:
            changes.append((since, key))
    return (*changes[:1], *changes[1:][1 - KEYS_PER_NAME :])
