"""Keeps in memory which occurrences are undone, and which jobs have new rows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final, TypeAlias

import anyio
from attrs import define

from cronstable.config.current import Current
from cronstable.engine.advisers import UndoneAdviser
from cronstable.engine.journal.observer import RunObserver
from cronstable.model.account import Series
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.cluster_facts import SeriesByJob
from cronstable.model.decision import Reason
from cronstable.model.job_state import CLOSING
from cronstable.model.runs import RowKind, RunRecord
from cronstable.plugin.contract.commands import Rerun
from cronstable.system.wakeup import EventWakeup
from cronstable_builtin.audit.rules.undone import is_blocked_from_outside, may_leave_undone
from cronstable_builtin.audit.versions import JobVersions
from cronstable_builtin.cluster_view.runs.replica import ReplicaObserver

READ_TIMEOUT: Final[Seconds] = 30.0
REFRESH_TIMEOUT: Final[Seconds] = 1.0
MAX_AWAITED_JOBS: Final = 20
"""A reader of all jobs does not wait while more than these have new rows."""

ByNode: TypeAlias = Mapping[str | None, Sequence[Series]]


@define(kw_only=True, eq=False, repr=False, slots=False)
class UndoneList(RunObserver, ReplicaObserver, UndoneAdviser):
    """The undone occurrences of the ``counted`` jobs, and the blocked occurrence of each other child.

    A failure or a miss under a former name counts like a blocked occurrence. ``UndoneWatch`` takes the requests, and
    reads the histories.
    """

    _current: Current
    _versions: JobVersions

    def __attrs_post_init__(self) -> None:
        self.counted: Mapping[str, None] = {}
        self.watched: Mapping[str, None] = {}
        """The counted jobs, the others that a parent can block, and the renamed ones."""
        self.unread: set[str] = set()
        """The watched jobs whose whole history has not been read yet."""
        self.requested = EventWakeup()
        self._blocking: set[str] = set()  # the ancestors that a counted job requires
        self._with_undone: set[str] = set()  # the jobs that have or may have an undone occurrence
        self._found: dict[str, ByNode] = {}
        self._view: tuple[SeriesByJob, SeriesByJob] | None = None
        self._in_progress: dict[str, frozenset[EpochSeconds]] = {}
        self._accepted: dict[str, Rerun] = {}  # by job: the latest rerun that a confirmation here has caused
        self._requests: dict[str, EpochSeconds] = {}  # by job: how far back to read
        self._awaited: list[str] = []
        self._reading: str | None = None
        self._has_read = anyio.Event()

    def load(self) -> None:
        """Follow a new configuration."""
        rules, jobs, counted = self._current.config.rules, self._current.jobs, self._versions.counted
        children = (name for name, scopes in rules.scopes.items() if any(each.required for each in scopes))
        # All readers follow the line of a crontab, but only the audit follows another rename.
        present = filter(None, map(jobs.get, self._current.renames.by_former.values()))
        renamed = (job.name for job in present if not job.options.from_crontab)
        others = (name for name in (*children, *renamed) if name in jobs and jobs[name].options.enabled)
        watched = {**counted, **dict.fromkeys(others)}
        kept = {name for name in watched if name in self.watched and (name in counted) == (name in self.counted)}
        self.counted, self.watched = counted, watched
        self.unread = {name for name in watched if name in self.unread or name not in kept}
        self._blocking = set(rules.list_required(counted))
        self._found = {name: found for name, found in self._found.items() if name in kept}
        for name in sorted(self._found):  # The edit may have renamed or removed a parent.
            self.request(name, min(series[0].first for series in self._found[name].values()))
        self._in_progress = {name: times for name, times in self._in_progress.items() if name in self._found}
        self._accepted = {name: rerun for name, rerun in self._accepted.items() if name in kept}
        self._with_undone = {*self.unread, *self._found, *self._requests} & counted.keys()
        self._view = None

    # -- queries ------------------------------------------------------------------------------------------------------

    @property
    def views(self) -> tuple[SeriesByJob, SeriesByJob]:
        """The occurrences of the counted jobs, and those of the others. They are the same objects until they change."""
        if self._view is None:
            undone = {name: found for name, found in self._found.items() if name in self.counted}
            blocked = {name: found for name, found in self._found.items() if name not in undone}
            self._view = MappingProxyType(undone), MappingProxyType(blocked)
        return self._view

    def get(self, job: str) -> ByNode:
        """Return a job's undone occurrences by node."""
        return self._found.get(job, {})

    def list_own(self, job: str) -> Sequence[Series]:
        """Return the undone occurrences of a job. If each node runs the job for itself, return those of this node."""
        found = self.get(job)
        return found.get(None) or found.get(self._current.node, ())

    def is_counted(self, job: str) -> bool:
        return job in self.counted

    def is_tracked(self, job: str) -> bool:
        return job in self.counted or job in self._blocking

    def may_have_undone(self, job: str) -> bool:
        return job in self._with_undone

    def list_kept_names(self) -> list[str]:
        index = self._versions.index
        return [each.stored_name for job in self._with_undone for each in index.list_former(job)]

    def list_for_alert(self, job: str) -> tuple[Series, ...]:
        found = list(self.list_own(job)) if job in self.counted else []
        for child in (children := dict.fromkeys(self._list_blocked(job))):
            skips = (each for each in self.list_own(child) if is_blocked_from_outside(each, children))
            found += (each for each in skips if each.count > 1 or not self._is_repeated(each))
        return tuple(sorted(found, key=lambda each: each.first))

    def _is_repeated(self, skip: Series) -> bool:
        rerun = self._accepted.get(skip.job)
        if rerun and skip.row and rerun.scheduled_at == skip.first and rerun.attempt > skip.row.key.attempt:
            return True
        return skip.first in self._in_progress.get(skip.job, ())

    async def read_for_alert(self, job: str, since: EpochSeconds) -> tuple[Series, ...]:
        await self.read([job, *self._list_blocked(job)], since)
        return self.list_for_alert(job)

    def _list_blocked(self, job: str) -> list[str]:
        blocked = self._current.config.rules.list_blocked(job) if job in self._blocking else ()
        return [name for name in blocked if name in self.counted]

    # -- requests -----------------------------------------------------------------------------------------------------

    def on_recorded(self, record: RunRecord) -> None:
        """Request a read if a row of any node can change what is undone. An ordinary success cannot."""
        job, at = self._current.renames.get_present(record.key.job), record.key.nominal_time
        is_blocked = job not in self.counted and (job in self._found or job == self._reading)
        if record.kind is RowKind.DISMISSAL or (is_blocked and record.kind in CLOSING):
            self.request(job, at or int(record.finished_at))
        if at is None:
            return
        if job in self.watched and self._is_trouble(record):
            self.request(job, at)
        elif record.skip_reason == Reason.PAUSED:  # The pause may be over, as after a downtime.
            self.review_pause(job, at)
        for name in (job, *self._current.config.rules.list_blocked(job)) if self._found or self._reading else ():
            if name == self._reading or any(at <= series[-1].last for series in self.get(name).values()):
                self.request(name, at)

    def note_accepted(self, reruns: Sequence[Rerun]) -> None:
        """Note attempts that the leader has added. Its next update may come later than this node's alert."""
        self._accepted |= {each.job: each for each in reruns}

    def on_shared_row(self, row: RunRecord) -> None:
        self.on_recorded(row)

    def _is_trouble(self, row: RunRecord) -> bool:
        if row.skip_reason == Reason.NOT_ADMITTED:
            return any(scope.required for scope in self._current.config.rules.scopes.get(row.key.job, ()))
        return (row.key.job in self.counted or row.key.job in self._current.renames.by_former) and may_leave_undone(row)

    def review_pause(self, job: str, since: EpochSeconds) -> None:
        """Request a read of the jobs for which a pause of ``job`` can leave work to repair."""
        for name in self.list_owing_pause(job):
            self.request(name, since)

    def list_owing_pause(self, job: str) -> list[str]:
        """Return a job and its descendants, if one of them has ``onPaused: repair``."""
        names = [name for name in (job, *self._list_blocked(job)) if name in self.counted]
        jobs = filter(None, map(self._current.jobs.get, names))
        return names if any(each.options.repairs_paused for each in jobs) else []

    def request(self, job: str, since: EpochSeconds) -> None:
        """Have a job's rows read back to ``since``. Its history is not trimmed meanwhile."""
        self._requests[job] = min(since, self._requests.get(job, since))
        if job in self.counted:
            self._with_undone.add(job)
        self.requested.set()

    async def read(self, jobs: Sequence[str], since: EpochSeconds) -> None:
        """Have those ``jobs`` read first that are counted or blocked, and wait for that."""
        wanted = [name for name in jobs if name in self.counted or name in self._found]
        for name in wanted:
            self.request(name, since)
        self._awaited += wanted
        await self._wait_for(wanted, READ_TIMEOUT)

    async def wait_until_current(self) -> None:
        """Wait briefly until the rows that have just arrived are judged."""
        if len(self._requests) <= MAX_AWAITED_JOBS:
            await self._wait_for([*filter(None, [self._reading]), *self._requests], REFRESH_TIMEOUT)

    async def _wait_for(self, jobs: Sequence[str], timeout: Seconds) -> None:
        with anyio.move_on_after(timeout):
            while any(job in self._requests or job == self._reading for job in jobs):
                await self._has_read.wait()

    # -- for the watch ------------------------------------------------------------------------------------------------

    @property
    def is_awaited(self) -> bool:
        """True if an alert or a command waits for a read."""
        return bool(self._awaited)

    def begin_read(self) -> tuple[str, EpochSeconds] | None:
        """Return the next job to read and how far back, or None. Call ``end_read`` after it."""
        self._awaited = [name for name in self._awaited if name in self._requests]
        self._reading = next(iter(self._awaited or self._requests), None)
        return None if self._reading is None else (self._reading, self._requests.pop(self._reading))

    def replace(self, job: str, found: ByNode, in_progress: frozenset[EpochSeconds]) -> None:
        """Replace a job's undone occurrences. ``in_progress`` has the times that wait or run."""
        found = {node: series for node, series in found.items() if series and job in self.watched}
        if found != self.get(job):
            self._view = None
        self._found.pop(job, None)
        self._in_progress.pop(job, None)
        if found:
            self._found[job], self._in_progress[job] = found, in_progress
        elif job not in self.unread and job not in self._requests:
            self._with_undone.discard(job)

    def end_read(self) -> None:
        """Wake those who wait for a read."""
        has_read, self._has_read, self._reading = self._has_read, anyio.Event(), None
        has_read.set()
