"""Keeps in memory which occurrences are undone, and which jobs have new rows."""

import math
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import Series
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_facts import SeriesByJob
from cronstable.model.decision import Reason
from cronstable.model.job_state import CLOSING
from cronstable.model.runs import RowKind, RunRecord
from cronstable.plugin.contract.commands import Rerun
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.advisers import UndoneAdviser
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.features.audit.rules.rechecks import RecheckPlan
from cronstable_daemon.features.audit.rules.undone import is_blocked_from_outside, may_leave_undone
from cronstable_daemon.features.cluster_view.runs.replica import ReplicaObserver

READ_TIMEOUT: Final[Seconds] = 30.0
REFRESH_TIMEOUT: Final[Seconds] = 1.0
AUDIT_TIMEOUT: Final[Seconds] = 10.0
"""An audit waits so long for its reads. It waits again if some of them have succeeded meanwhile."""
MAX_AUDIT_WAITS: Final = 12
RETRY_INTERVAL: Final[Seconds] = 5.0
"""How often the readers of the list have an incomplete read repeated."""
LONG_LIST: Final = 30
MAX_POSTPONEMENT: Final[Seconds] = 10.0
"""If a job has ``LONG_LIST`` undone occurrences, a success is judged this much later, or at the next ``refresh``."""
MAX_AWAITED_JOBS: Final = 20
"""A reader of all jobs does not wait while more than these have new rows."""

type ByNode = Mapping[str | None, Sequence[Series]]


@define(kw_only=True, eq=False, repr=False, slots=False)
class UndoneList(RunObserver, ReplicaObserver, UndoneAdviser):
    """The undone occurrences of the ``counted`` jobs, and the blocked occurrence of each other child.

    ``UndoneWatch`` takes the requests, and reads the histories.
    """

    _loaded: LoadedConfig
    _versions: JobVersions
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self.counted: Mapping[str, None] = {}
        self.watched: Mapping[str, None] = {}
        """The counted jobs, and the others that a parent can block."""
        self.blockable: set[str] = set()
        """The watched jobs whose newest blocked occurrence is kept."""
        self.unread: set[str] = set()
        """The watched jobs whose whole history has not been read yet."""
        self.counted_until: Mapping[str, float] = {}
        """As in ``JobVersions``. Each of these jobs is watched for the times before."""
        self.incomplete_read_at: dict[str, float] = {}
        """The boot time of each job's last read, if a store or a peer did not answer."""
        self.rechecks = RecheckPlan()
        self._overdue: set[str] = set()  # the jobs that are being read because they lack a row
        self.requested = EventWakeup()
        self._blocking: set[str] = set()  # the ancestors that a counted job requires
        self._with_undone: set[str] = set()  # the jobs that have or may have an undone occurrence
        self._found: dict[str, ByNode] = {}
        self._view: tuple[SeriesByJob, SeriesByJob] | None = None
        self._in_progress: dict[str, frozenset[EpochSeconds]] = {}
        self._accepted: dict[str, Rerun] = {}  # by job: the latest rerun that a confirmation here has caused
        self._requests: dict[str, EpochSeconds] = {}  # by job: how far back to read
        self._postponed: dict[str, EpochSeconds] = {}  # requests that wait for a reader or for ``_postponed_until``
        self._postponed_until = 0.0
        self._awaited: dict[str, None] = {}
        self._reading: str | None = None
        self._has_read = anyio.Event()

    def load(self) -> None:
        """Follow a new configuration."""
        rules = self._loaded.config.rules
        jobs = self._loaded.jobs
        counted = self._versions.counted
        children = filter(self._has_required_parent, rules.scopes)
        others = [job.name for job in filter(None, map(jobs.get, children)) if job.options.enabled]
        before = {name: self.get_owed_until(name) for name in self.watched}
        self.counted = counted
        self.counted_until = self._versions.counted_until
        self.watched = dict.fromkeys([*counted, *self.counted_until, *others])
        self.blockable = set(others) - counted.keys()
        # What is known of a job stays valid only if the job owes its occurrences for the same period as before.
        kept = {name for name in self.watched if before.get(name) == self.get_owed_until(name)}
        self.unread = self.watched.keys() - (kept - self.unread)
        self.incomplete_read_at = {name: at for name, at in self.incomplete_read_at.items() if name in kept}
        self.rechecks.load({name: job for name, job in jobs.items() if name in kept}, int(self._clock.now().wall))
        self._blocking = set(rules.list_required(counted))
        self._found = {name: found for name, found in self._found.items() if name in kept}
        for name in sorted(self._found):  # The edit may have renamed or removed a parent.
            self.request(name, self.find_oldest(name))
        self._in_progress = {name: times for name, times in self._in_progress.items() if name in self._found}
        self._accepted = {name: rerun for name, rerun in self._accepted.items() if name in kept}
        self._with_undone = {*self.unread, *self._found, *self._requests} & counted.keys()
        self._view = None

    def _has_required_parent(self, job: str) -> bool:
        return any(scope.required for scope in self._loaded.config.rules.scopes.get(job, ()))

    # -- queries ------------------------------------------------------------------------------------------------------

    @property
    def views(self) -> tuple[SeriesByJob, SeriesByJob]:
        """The undone occurrences, and the blocked ones. They are the same objects until they change."""
        if self._view is None:
            undone: dict[str, dict[str | None, list[Series]]] = {}
            blocked: dict[str, dict[str | None, list[Series]]] = {}
            for name, by_node in self._found.items():
                for node, series in by_node.items():
                    for each in series:
                        view = undone if each.last <= self.get_owed_until(name) else blocked
                        view.setdefault(name, {}).setdefault(node, []).append(each)
            self._view = MappingProxyType(undone), MappingProxyType(blocked)
        return self._view

    def list_uncertain(self) -> frozenset[str]:
        """Return the value of ``HostSnapshot.unread_jobs``."""
        if not self._versions.is_read:
            return frozenset(self._loaded.jobs)
        return frozenset().union(self.unread, self.incomplete_read_at, self._overdue)

    def get_owed_until(self, job: str) -> float:
        """Return the last time up to which the job needs each occurrence, or 0."""
        return math.inf if job in self.counted else self.counted_until.get(job, 0)

    def get(self, job: str) -> ByNode:
        """Return a job's undone occurrences by node."""
        return self._found.get(job, {})

    def list_own(self, job: str) -> Sequence[Series]:
        """Return the undone occurrences of a job. If each node runs the job for itself, return those of this node."""
        found = self.get(job)
        return found.get(None) or found.get(self._loaded.node, ())

    def is_counted(self, job: str) -> bool:
        return job in self.counted

    def is_tracked(self, job: str) -> bool:
        return job in self.counted or job in self._blocking

    def may_have_undone(self, job: str) -> bool:
        return job in self._with_undone

    def list_kept_names(self) -> list[str]:
        return [*self._with_undone, *self.unread, *self._found]

    def list_for_alert(self, job: str) -> tuple[Series, ...]:
        found = list(self.list_own(job)) if job in self.counted else []
        children = dict.fromkeys(self._list_blocked(job))
        for child in children:
            skips = (each for each in self.list_own(child) if is_blocked_from_outside(each, children))
            found += (each for each in skips if not self._is_repeated(each))
        return tuple(sorted(found, key=lambda each: each.first))

    def _is_repeated(self, skip: Series) -> bool:
        """Return True if a rerun of a single skipped occurrence was accepted, waits or runs."""
        if skip.count > 1:
            return False
        rerun = self._accepted.get(skip.job)
        if rerun and skip.row and rerun.scheduled_at == skip.first and rerun.attempt > skip.row.key.attempt:
            return True
        return skip.first in self._in_progress.get(skip.job, ())

    async def read_for_alert(self, job: str, since: EpochSeconds) -> tuple[Series, ...]:
        await self.read([job, *self._list_blocked(job)], since)
        return self.list_for_alert(job)

    def _list_blocked(self, job: str) -> list[str]:
        blocked = self._loaded.config.rules.list_blocked(job) if job in self._blocking else ()
        return [name for name in blocked if name in self.counted]

    # -- requests -----------------------------------------------------------------------------------------------------

    def on_recorded(self, record: RunRecord) -> None:
        """Request a read if a row of any node can change what is undone. An ordinary success cannot."""
        job = self._loaded.names.get_present(record.key.job)
        at = record.key.nominal_time
        is_blocked = job not in self.counted and (job in self._found or job == self._reading)
        if record.kind is RowKind.DISMISSAL or (is_blocked and record.kind in CLOSING):
            self.request(job, at or int(record.finished_at))
        if at is None:
            return
        self.rechecks.note_row(job, record.node or self._loaded.node, record)
        was_counted = at <= self.counted_until.get(job, 0)
        if was_counted or (job in self.watched and self._is_trouble(job, record)):
            self.request(job, at)
        elif record.skip_reason == Reason.PAUSED:  # The pause may be over, as after a downtime.
            self.review_pause(job, at)
        if not (self._found or self._reading):
            return
        for name in (job, *self._loaded.config.rules.list_blocked(job)):
            if name == self._reading or any(at <= series[-1].last for series in self.get(name).values()):
                self._request_for_row(name, at, record)

    def _request_for_row(self, job: str, at: EpochSeconds, row: RunRecord) -> None:
        """A read judges all later times too. So the successes of a long repair share one read."""
        listed = sum(each.count for series in self.get(job).values() for each in series)
        if row.kind is not RowKind.SUCCESS or listed < LONG_LIST:
            self.request(job, at)
            return
        if not self._postponed:
            self._postponed_until = self._clock.now().boot + MAX_POSTPONEMENT
            self.requested.set()  # The watch must shorten its wait.
        self._postponed[job] = min(at, self._postponed.get(job, at))

    def _request_postponed(self) -> None:
        for job, since in [*self._postponed.items()]:
            self.request(job, since)

    def note_accepted(self, reruns: Sequence[Rerun]) -> None:
        """Note attempts that the leader has added. Its next update may come later than this node's alert."""
        self._accepted |= {each.job: each for each in reruns}

    def on_shared_row(self, row: RunRecord) -> None:
        self.on_recorded(row)

    def _is_trouble(self, job: str, row: RunRecord) -> bool:
        if row.skip_reason == Reason.NOT_ADMITTED:
            return self._has_required_parent(job)
        return job in self.counted and may_leave_undone(row)

    def review_pause(self, job: str, since: EpochSeconds) -> None:
        """Request a read of the jobs for which a pause of ``job`` can leave work to repair."""
        for name in self.list_owing_pause(job):
            self.request(name, since)

    def list_owing_pause(self, job: str) -> list[str]:
        """Return a job and its descendants, if one of them has ``onPaused: repair``."""
        names = [name for name in (job, *self._list_blocked(job)) if name in self.counted]
        starts = map(self._versions.index.get_repairs_paused_after, names)
        return names if any(map(math.isfinite, starts)) else []

    def request(self, job: str, since: EpochSeconds) -> None:
        """Have a job's rows read back to ``since``. Its history is not trimmed meanwhile."""
        self._requests[job] = min(since, self._requests.get(job, since), self._postponed.pop(job, since))
        if job in self.counted:
            self._with_undone.add(job)
        self.requested.set()

    def request_all(self) -> None:
        """Have the whole history of each watched job read again."""
        for job in self.watched:
            self.request(job, 0)

    async def read(self, jobs: Sequence[str], since: EpochSeconds) -> None:
        """Have those ``jobs`` read first that are counted or blocked, and wait for that."""
        wanted = [*filter(self._may_be_listed, jobs)]
        for name in wanted:
            self._request_first(name, since)
        await self._wait_for(wanted, READ_TIMEOUT)

    def _may_be_listed(self, job: str) -> bool:
        return job in self.counted or job in self._found

    def _request_first(self, job: str, since: EpochSeconds) -> None:
        self.request(job, since)
        self._awaited[job] = None

    def find_oldest(self, job: str) -> EpochSeconds:
        """Return the job's oldest listed time, or the present."""
        return min((series[0].first for series in self.get(job).values()), default=int(self._clock.now().wall))

    async def refresh(self, jobs: Sequence[str], since: EpochSeconds) -> None:
        """Implements ``Histories.refresh``. A store may have gained or lost a row without this node's knowledge."""
        self._request_postponed()
        if not jobs:
            await self.wait_until_current()
            return
        self._request_rechecks()
        doubtful = {*self._found, *self._requests, *self.unread, *self.incomplete_read_at}
        for name in jobs:
            if self.get_owed_until(name):
                self._request_first(name, min(since, self.find_oldest(name)))
            elif name in doubtful:
                self._request_first(name, self.find_oldest(name))
        for _ in range(MAX_AUDIT_WAITS):
            before = self._count_lacking(jobs)
            await self._wait_for(jobs, AUDIT_TIMEOUT)
            if self._count_lacking(jobs) >= before:
                return

    def _count_lacking(self, jobs: Sequence[str]) -> int:
        """Return how many of the jobs wait for a read, or have got an incomplete one."""
        return len({*self._requests, self._reading, *self.incomplete_read_at}.intersection(jobs))

    async def wait_until_current(self) -> None:
        """Wait briefly until the rows that have just arrived are judged, and the due times that lack one."""
        self._request_rechecks()
        if self._overdue or len(self._requests) <= MAX_AWAITED_JOBS:
            await self._wait_for([*filter(None, [self._reading]), *self._requests], REFRESH_TIMEOUT)

    def _request_rechecks(self) -> None:
        """Request the reads that only a reader of the list needs."""
        now = self._clock.now()
        for name in self.rechecks.list_due(int(now.wall)):
            if name not in self.incomplete_read_at and name not in self._overdue:
                self._overdue.add(name)
                self._request_first(name, int(now.wall))
        if len(self.incomplete_read_at) <= MAX_AWAITED_JOBS:
            for name, read_at in self.incomplete_read_at.items():
                if name != self._reading and now.boot >= read_at + RETRY_INTERVAL:
                    self.request(name, int(now.wall))

    async def _wait_for(self, jobs: Sequence[str], timeout: Seconds) -> None:
        with anyio.move_on_after(timeout):
            while any(job in self._requests or job == self._reading for job in jobs):
                await self._has_read.wait()

    # -- for the watch ------------------------------------------------------------------------------------------------

    @property
    def is_awaited(self) -> bool:
        """True if an alert or a command waits for a read."""
        return bool(self._awaited)

    async def wait_for_request(self) -> None:
        """Wait until ``requested`` is set, or the postponed requests are due."""
        if not self._postponed:
            await self.requested.wait()
            return
        with anyio.move_on_after(self._postponed_until - self._clock.now().boot) as timer:
            await self.requested.wait()
        if timer.cancel_called:
            self._request_postponed()

    def begin_read(self) -> tuple[str, EpochSeconds] | None:
        """Return the next job to read and how far back, or None. Call ``end_read`` after it."""
        self._awaited = {name: None for name in self._awaited if name in self._requests}
        self._reading = next(iter(self._awaited or self._requests), None)
        return None if self._reading is None else (self._reading, self._requests.pop(self._reading))

    def replace(self, job: str, found: ByNode, in_progress: frozenset[EpochSeconds]) -> None:
        """Replace a job's undone occurrences. ``in_progress`` has the times that wait or run."""
        found = {node: series for node, series in found.items() if series}
        if job not in self.watched:
            found = {}
        if found != self.get(job):
            self._view = None
        self._found.pop(job, None)
        self._in_progress.pop(job, None)
        if found:
            self._found[job] = found
            self._in_progress[job] = in_progress
        elif job not in self.unread and job not in self._requests:
            self._with_undone.discard(job)

    def end_read(self) -> None:
        """Wake those who wait for a read."""
        if self._reading is not None and self._reading not in self._requests:
            self._overdue.discard(self._reading)
        self._reading = None
        self._has_read.set()
        self._has_read = anyio.Event()  # An event cannot be cleared.
