"""Tells which job a record belongs to, after an edit has given that job another name.

A run keeps the name under which it began, and nothing is renamed in a store. A row gets its job's present name when it
is read. The line of a crontab is recognized by its line key, and any other job by its stored versions.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.crontab_lines import CrontabLines
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord

type Moves = Mapping[str, str | None]
"""The names whose rows may have another owner now. Each has the present name of the job that had it, if any."""


@dataclass(frozen=True, slots=True)
class NameUse:
    """The job that is now called ``job`` had ``name`` up to the time ``until``. A crontab's line has a ``line_key``.

    ``given_up_at`` is the time of the edit. If another job has got the name since then, ``until`` is later.
    """

    job: str
    name: str
    until: EpochSeconds
    line_key: str | None = None
    given_up_at: EpochSeconds = 0


class JobNames:
    """The present and the former names of a daemon's jobs."""

    def __init__(self) -> None:
        self.lines = CrontabLines()
        self.in_use: Collection[str] = ()
        """The names of the jobs in force."""
        self._watchers: list[Callable[[Moves], None]] = []
        self._uses: dict[str, list[NameUse]] = {}  # by name, oldest first; only if another job has had the name
        self._removed_lines: dict[str, list[NameUse]] = {}  # by job
        self._present: dict[str, str] = {}  # by each former name that no job has now
        self._former: dict[str, list[str]] = {}  # by job, newest first

    # -- changes ------------------------------------------------------------------------------------------------------

    def watch(self, *watchers: Callable[[Moves], None]) -> None:
        """Have these functions called when rows in memory must be grouped again."""
        self._watchers += watchers

    def load_lines(self, jobs: Mapping[str, Job], now: float) -> None:
        """Put the lines of a configuration's crontabs into force."""
        self.lines.load(jobs, now)
        self._notify(self.lines.moves)

    def load_uses(self, uses: Iterable[NameUse], in_use: Collection[str]) -> bool:
        """Replace what is known of the jobs' earlier names. Return True if a row may have another owner now."""
        before = self._list_owners()
        self.in_use = in_use
        self._index(sorted(uses, key=lambda use: use.until))
        after = self._list_owners()
        changed = [name for name in before | after if before.get(name) != after.get(name)]
        owners = [owner for name in changed for owner in (*before.get(name, ()), *after.get(name, ()))]
        self._notify({name: self.get_present(name) for name in (*changed, *sorted(owners))})
        return bool(changed)

    def _index(self, uses: Sequence[NameUse]) -> None:
        """Rebuild the four tables of names from ``uses``, which are oldest first."""
        self._uses = {}
        self._removed_lines = {}
        self._present = {}
        self._former = {}
        renames = (use for use in uses if use.job != use.name)
        passed_on = {use.name for use in renames if use.line_key is None}  # `lines` follows a crontab's lines.
        for use in uses:
            if use.name in passed_on:
                self._uses.setdefault(use.name, []).append(use)
            elif use.line_key is not None and use.job not in self.in_use:
                self._removed_lines.setdefault(use.job, []).append(use)
        for name, found in reversed(self._uses.items()):
            for job in {use.job for use in found} - {name}:
                self._former.setdefault(job, []).append(name)
            last_user = found[-1].job
            if name not in self.in_use and last_user in self.in_use:
                self._present[name] = last_user

    def _list_owners(self) -> dict[str, set[str]]:
        return {name: {self.get_present(name), *(use.job for use in uses)} for name, uses in self._uses.items()}

    def _notify(self, moves: Moves) -> None:
        if moves:
            for watcher in self._watchers:
                watcher(moves)

    # -- work that has begun ------------------------------------------------------------------------------------------

    def get_present(self, name: str) -> str:
        """Return the name of the job for which the runs of ``name`` count."""
        return self._present.get(name, name)

    def list_former(self, job: str) -> Sequence[str]:
        """Return the other names whose runs count for a job."""
        if job not in self._former:
            return ()
        return [name for name in self._former[job] if self._present.get(name) == job]

    def find_rename_time(self, job: str) -> EpochSeconds:
        """Return when a job last gave up one of its former names, or 0."""
        return max((self._uses[name][-1].until for name in self.list_former(job)), default=0)

    def list_all(self, name: str) -> list[str]:
        """Return all names whose runs count for the job that has or had ``name``. The present one is the last."""
        present = self.get_present(name)
        return [*self.list_former(present), present]

    # -- renames ------------------------------------------------------------------------------------------------------

    @property
    def passed_on(self) -> Set[str]:
        """The names that a job has given up in a rename. Another job may have one of them now."""
        return self._uses.keys()

    @property
    def renamed(self) -> Set[str]:
        """The jobs that have had another name, apart from the lines of crontabs."""
        return self._former.keys()

    def list_renames(self, job: str) -> list[NameUse]:
        """Return a job's uses of other names, oldest first."""
        uses = (use for name in self._former.get(job, ()) for use in self._uses[name])
        return sorted((use for use in uses if use.job == job), key=lambda use: use.given_up_at)

    # -- records ------------------------------------------------------------------------------------------------------

    def list_stored(self, job: str, since: float = 0) -> list[str]:
        """Return the names under which a job may have records. Its own is the first. Other jobs may have had them too.

        A line that was removed before ``since`` has only its own.
        """
        removed = (use.name for use in self._removed_lines.get(job, ()) if use.until >= since)
        return [*dict.fromkeys((job, *self._former.get(job, ()), *self.lines.list_former_names(job), *removed))]

    def owns(self, job: str, name: str, at: float) -> bool:
        """Return True if the output that was stored under ``name`` at a wall time belongs to the job."""
        if name in self._uses:
            return self.find_user(name, at) == self.get_present(job)
        if name == job:
            return True  # Output has no line key, and another node may have given the line this name earlier.
        key = self.lines.find_key(name, at)
        return self.lines.find_job(name, key) == job or self._is_removed_line(job, name, key)

    def select(self, job: str, name: str, rows: Sequence[RunRecord]) -> Sequence[RunRecord]:
        """Return the rows of ``name`` that belong to the job, under the job's name. The job may have been removed."""
        if job == name or job not in self._removed_lines:
            return self.group(name, rows).get(job, ())
        own = (row for row in rows if self._is_removed_line(job, name, self.lines.stamp(row).line_key))
        return [_rename_row(row, job) for row in own]

    def group(self, name: str, rows: Sequence[RunRecord]) -> Mapping[str, Sequence[RunRecord]]:
        """Return the rows of ``name`` by the job that owns them now, under that job's name.

        A former name that no job has also keeps its rows, because work that began under it looks for them there.
        """
        if not rows:
            return {}
        if name not in self._uses and not any(row.former_name for row in rows):
            return self.lines.group(name, rows)
        groups: dict[str, list[RunRecord]] = {}
        for row in rows:
            owner = self._find_owner(row)
            groups.setdefault(owner, []).append(_rename_row(row, owner))
            if name in self._present and row.former_name is None:
                groups.setdefault(name, []).append(row)
        return groups

    def _find_owner(self, row: RunRecord) -> str:
        if row.key.job in self.in_use and row.key.job not in self._uses:
            return row.key.job  # No other job has had this name.
        name = row.former_name or row.key.job
        if name in self._uses:
            return self.find_user(name, _find_time(row))
        is_known_job = row.key.job in self.in_use or row.key.job in self._removed_lines
        if name in self.in_use and not is_known_job:
            return name  # The row comes from a node that has a rename which this node lacks.
        return self.get_present(row.key.job)

    def find_user(self, name: str, at: float) -> str:
        """Return the job that had a name at a time. A node that lacks the rename uses the name for longer."""
        if name not in self._uses:
            return name
        for use in self._uses[name]:
            if at <= use.until:
                return use.job
        return name if name in self.in_use else self._uses[name][-1].job

    def _is_removed_line(self, job: str, name: str, key: str | None) -> bool:
        return any((use.name, use.line_key) == (name, key) for use in self._removed_lines.get(job, ()))


def _find_time(row: RunRecord) -> float:
    """Return when the row's job had the row's name. An operator uses the name of the day, also for an earlier time."""
    if row.key.scheduled_at is not None and row.key.started_by is None:
        return row.key.scheduled_at
    return row.started_at or row.finished_at


def _rename_row(row: RunRecord, job: str) -> RunRecord:
    """Return a row under the name of its owner."""
    if row.key.job == job:
        return row
    first_name = row.former_name or row.key.job
    return replace(row, key=replace(row.key, job=job), former_name=None if first_name == job else first_name)


def restore_name(job: Job, name: str) -> Job:
    """Return the job for following a run that began under ``name``. A former name gets no retry and no repeat."""
    if name == job.name:
        return job
    raw = {key: value for key, value in job.options.raw.items() if key != "onUnfinishedClaim"}
    if isinstance(hook := raw.get("onFailure"), Mapping):
        raw["onFailure"] = {key: value for key, value in hook.items() if key != "retry"}
    return replace(job, name=name, options=replace(job.options, raw=raw))
