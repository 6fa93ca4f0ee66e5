"""Reads a job's history from this node's store and memory. Audits on this node and on its peers use it."""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import ClassVar, Final

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.counting import count_occurrences
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Reason
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job, Json, is_every_node
from cronstable.model.results import select_period
from cronstable.model.runs import Outcome, RowKind, RunRecord
from cronstable.plugin.contract.cluster_runs import MAX_HISTORY_ROWS
from cronstable.plugin.contract.system import Threads
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.missed.beginning import HistoryBeginning
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.row_reader import RowReader
from cronstable_daemon.engine.state.rules.late_rows import LATE_ROWS, reaches_back
from cronstable_daemon.engine.state.rules.records import decode_runs, encode_run, make_stream_name
from cronstable_daemon.engine.state.rules.rollouts import ROLLOUT_TIME
from cronstable_daemon.features.audit.rules.messages import AskHistory, HistoryPage, HistoryPart
from cronstable_daemon.features.audit.rules.outcome_filter import select_records
from cronstable_daemon.features.audit.stored_order import StoredOrder
from cronstable_daemon.features.audit.undone_copier import UndoneCopier
from cronstable_daemon.features.cluster_view.rules.merging import ROWS_KEPT
from cronstable_daemon.features.cluster_view.rules.messages import PAGE_BYTES, encode, take_page
from cronstable_daemon.features.cluster_view.runs.replica import Replica

ROWS_ON_THE_LOOP: Final = 100
"""More rows are parsed in a thread, so that they do not delay the start of jobs."""
PARSE_TIMEOUT: Final[Seconds] = 20.0
ANSWER_TIME: Final[Seconds] = 1.0
"""After this time, an answer to a peer takes no further job."""


class ReachedRows(Struct, frozen=True):
    """The rows of a job that one node can reach. ``JobHistory`` explains the two times.

    ``due_after`` is None if the node does not schedule the job. With ``is_volatile``, a restart has lost older rows.
    ``edited_at`` is when the node saw the job's last edit or its removal.
    """

    rows: Sequence[RunRecord] = ()
    complete_after: float = math.inf
    due_after: EpochSeconds | None = None
    is_volatile: bool = False
    problem: str | None = None
    edited_at: EpochSeconds | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class LongRowReader(RowReader):
    """Reads whole histories without delaying the start of jobs."""

    searched_rows: ClassVar[int] = MAX_HISTORY_ROWS

    _threads: Threads

    async def read_outcomes(self, job: str, limit: int, outcomes: Collection[Outcome]) -> Sequence[RunRecord] | None:
        """Like ``read``, but may leave out the rows that ``select_records`` does not select."""
        if len(self._names.list_stored(job)) > 1:
            return await self.read(job, limit)  # A row under one name may outrank a row under another.
        if (records := await self._state.read(make_stream_name("runs", job), limit=limit)) is None:
            return None
        return self._names.select(job, job, await self._decode(job, select_records(records, outcomes)))

    async def _decode(self, name: str, records: Sequence[Mapping[str, Json]]) -> list[RunRecord]:
        parse = partial(decode_runs, name, records, self._clock.now().wall)
        if len(records) <= ROWS_ON_THE_LOOP:
            return parse()
        return await self._threads.run(parse, timeout=PARSE_TIMEOUT, lane="web")


@define(kw_only=True, eq=False, repr=False, slots=False)
class OwnHistory:
    """The rows in this node's state store and memory."""

    _loaded: LoadedConfig
    _state: StateClient
    _rows: LongRowReader
    _order: StoredOrder
    _copier: UndoneCopier
    _versions: JobVersions
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _scopes: JobScopes
    _beginning: HistoryBeginning
    _active: ActiveRuns
    _replica: Replica
    _clock: Clock

    async def read(self, job: Job, since: EpochSeconds, limit: int, outcomes: Collection[Outcome] = ()) -> ReachedRows:
        """Return the job's rows back to ``since``, but only the newest ``limit`` stored ones.

        ``outcomes`` is as in ``Histories.read``.
        """
        stored = await self._read_stored(job, since, limit, outcomes) if self._state.configured else ()
        copies = await self._copier.read_lost(job.name)
        rows = list(stored or ())
        # An older failure in memory may have outlived the row of its repair.
        first = rows[0].order if rows and self._state.shared else -math.inf
        for run in tuple(self._active.list_runs(job.name)):
            self._active.ends.flush(run.key.job)
        rows += [row for row in self._replica.table.list_newest(job.name) if row.order >= first]
        rows += copies or ()
        if self._scopes.is_elected(job):
            await self._beginning.refresh()
            rows = self._drop_early_refusals(rows)
        due_after = self._find_start(job) if job.name in self._due else None
        if stored is None or copies is None:
            return ReachedRows(rows, math.inf, due_after, problem="the state store does not answer")
        stream = [row for row in stored if row.former_name is None]  # The store trims the rows of each name apart.
        if due_after is not None and self._state.shared and len(stored) < limit:
            due_after = self._skip_rollout(due_after, stream)
        former = self._versions.index.list_former(job.name)
        edited_at = former[-1].until if former else None
        oldest = self._find_oldest(job, stream if len(stream) >= self._kept else stored)
        if oldest >= since and len(stored) + LATE_ROWS < limit:  # The whole stream has been read.
            oldest = min(oldest, self._versions.index.find_untrimmed(job.name, len(stream) + LATE_ROWS) or math.inf)
        if self._state.is_lasting:
            return ReachedRows(rows, oldest, due_after, edited_at=edited_at)
        is_volatile = self._due.is_original(job.name)
        return ReachedRows(rows, max(oldest, self._due.since), due_after, is_volatile, edited_at=edited_at)

    def get_cluster_beginning(self, job: Job) -> EpochSeconds:
        """Return the time up to which an elected job was not due because its cluster was new. Other jobs get 0."""
        return self._beginning.at if self._scopes.is_elected(job) else 0

    def _drop_early_refusals(self, rows: Sequence[RunRecord]) -> list[RunRecord]:
        """Leave out the skips of the nodes that waited for the first leader. They would make those times due."""
        beginning = self._beginning.at
        return [row for row in rows if row.kind is not RowKind.NOT_HERE or _get_last_time(row) > beginning]

    @property
    def _kept(self) -> float:
        """The number of rows that the store keeps of each job, or infinity."""
        if self._state.policy is None:
            return math.inf
        return self._state.policy.max_runs_per_job or math.inf

    def _find_oldest(self, job: Job, stored: Sequence[RunRecord]) -> float:
        """Return the time up to which rows may be gone. The store does not say that, and its limit may have changed."""
        if not stored:
            return max([self._find_memory_trim(job), *self._list_dropped_versions(job)])
        start: EpochSeconds | None
        if former := self._versions.index.list_former(job.name):
            start = former[0].since
            schedule = self._versions.make_job(former[0]).schedule
        else:
            start = self._versions.index.get_start(job.name)
            schedule = job.schedule
        first = stored[0].key
        if start and first.scheduled_at == schedule.next_after(start) and not (first.attempt or first.started_by):
            return start  # The job's very first row is still there.
        return max(row.order for row in stored[:LATE_ROWS])

    def _find_memory_trim(self, job: Job) -> float:
        """Return the time up to which a node without a store may have dropped the job's rows from its memory."""
        if self._state.configured:
            return -math.inf
        rows = self._replica.table.get_rows(job.name, self._replica.node)
        return rows[-ROWS_KEPT].order if len(rows) >= ROWS_KEPT else -math.inf

    def _list_dropped_versions(self, job: Job) -> Iterator[EpochSeconds]:
        """Yield the end of each former version whose rows may be gone.

        The memory and garbage collection drop the rows of a name that is no longer in use.
        """
        former = self._versions.index.list_former(job.name)
        policy = self._state.policy
        grace = 0.0 if policy is None else (policy.gc_grace or math.inf)
        # The name of a crontab's line passes to the next line, whose rows may have pushed the old rows out.
        is_crontab_line = any(each.line for each in former)
        for version in former:
            is_name_unused = version.former_name or job.name not in self._loaded.jobs
            until = version.until or 0
            if is_name_unused and (is_crontab_line or until + grace <= self._clock.now().wall):
                yield until

    async def _read_stored(
        self, job: Job, since: EpochSeconds, limit: int, outcomes: Collection[Outcome]
    ) -> Sequence[RunRecord] | None:
        """Read the job's rows back to ``since``. Return None if the store does not answer."""
        name = job.name
        now = self._clock.now().wall
        expected = count_occurrences(job.schedule, since - 1, int(now)) if since and job.schedule.timed else limit
        count = min(limit, expected + expected // 8 + 2 * LATE_ROWS)
        if outcomes and count >= min(limit, self._kept):
            # Only a read of the whole history can skip rows. A shorter one needs them to know how far it reaches.
            return await self._rows.read_outcomes(name, limit, outcomes)
        while (rows := await self._rows.read(name, count, since=since - ROLLOUT_TIME)) is not None:
            # A damaged row is left out, so a read that is a little short may not have reached the first.
            is_whole = len(rows) < count - LATE_ROWS
            self._order.note_read(name, rows, is_whole=is_whole)
            if is_whole or count >= limit:
                return rows
            if await self._order.is_in_doubt(name, since):
                count = limit
            elif reaches_back(rows, count, since) and not self._lacks_rows(job, rows, since):
                return rows
            else:
                count = min(limit, 4 * count)
        return None

    def _lacks_rows(self, job: Job, stored: Sequence[RunRecord], since: EpochSeconds) -> bool:
        """Return True if the first rows only look old: a slow clock has dated them, or they are late without a mark.

        The late rows that releases up to 2.7 have stored have no mark.
        """
        if self._state.shared and is_every_node(job) and self._lacks_node(job, stored, since):
            return True
        first_due = job.schedule.next_after(max(since - 1, self._versions.index.get_start(job.name) or 0))
        return _begins_too_late(stored, since, first_due) or self._lacks_times(job, stored, first_due)

    def _lacks_node(self, job: Job, stored: Sequence[RunRecord], since: EpochSeconds) -> bool:
        """Return True if a node has rows from ``since`` on, and the read has not reached an earlier row of it."""
        known = (*stored, *self._replica.table.list_newest(job.name))
        reached = {row.node for row in stored if row.order < since}
        return any(row.node not in reached for row in known if row.order >= since)

    def _lacks_times(self, job: Job, stored: Sequence[RunRecord], first_due: EpochSeconds | None) -> bool:
        """Return True if a time from ``first_due`` to the newest known one has neither a row nor an active run.

        Its row may lie behind the rows that a former leader has stored late.
        """
        if first_due is None or not self._state.shared:
            return False
        self._replica.copy_own_running()
        table = self._replica.table
        running = (run.key.scheduled_at or 0 for _, run in table.list_running(job.name))
        counts = {at: 1 for at in running if at >= first_due}  # by first time: the occurrences that are accounted for
        newest = 0
        for row in (*stored, *table.list_newest(job.name)):
            if not (at := row.key.scheduled_at):
                continue
            last = row.skipped_until or at
            if last >= first_due:
                counts[at] = max(counts.get(at, 0), row.occurrences)
                newest = max(newest, last)
        return newest > 0 and sum(counts.values()) < count_occurrences(job.schedule, first_due - 1, newest)

    def _skip_rollout(self, due_after: EpochSeconds, stored: Sequence[RunRecord]) -> EpochSeconds:
        """Let a new job begin with its first row. This node may have loaded it before the leader did."""
        first = min((row.key.scheduled_at for row in stored if row.key.scheduled_at is not None), default=due_after)
        if any(row.key.scheduled_at == first and row.skip_reason == Reason.FATE_UNKNOWN for row in stored):
            return due_after  # The account needs the real start, to tell a new cluster from a lost leader.
        is_in_rollout = due_after < first <= due_after + ROLLOUT_TIME
        is_untrimmed = len(stored) < self._kept
        return first - 1 if is_in_rollout and is_untrimmed else due_after

    def _find_start(self, job: Job) -> EpochSeconds:
        """Return since when the job has had its schedule. A crontab's line may have got its name from another."""
        changes = self._loaded.names.lines.history.get(job.name, ())[1:]
        own = max([self._snapshots.find_start(job), *(int(at) for at, _ in changes)])
        return max(self._versions.correct_start(job, own), self.get_cluster_beginning(job))

    async def answer(self, request: AskHistory) -> HistoryPage:
        """Return the rows of the first jobs that a peer asks for, as many as fit into a message."""
        await self._versions.wait_current()
        parts: list[HistoryPart] = []
        room = PAGE_BYTES
        deadline = self._clock.now().boot + ANSWER_TIME
        for name in request.jobs:
            skip = 0 if parts else request.skip  # Only the first job can continue from an earlier page.
            part, more = await self._describe(name, request, skip, room)
            parts.append(part)
            room -= len(encode(part))
            if more or room <= 0 or self._clock.now().boot > deadline:
                return HistoryPage(tuple(parts), more, beginning=self._beginning.at)
        return HistoryPage(tuple(parts), beginning=self._beginning.at)

    async def _describe(self, name: str, request: AskHistory, skip: int, room: int) -> tuple[HistoryPart, bool]:
        """Return a job's rows after the newest ``skip``, and whether older ones did not fit into ``room`` bytes."""
        if (job := self._find_asked(name, request)) is None:
            return HistoryPart(), False
        found = await self.read(job, request.since, max(1, min(request.limit, MAX_HISTORY_ROWS)))
        period = select_period(found.rows, request.since, request.until)
        wanted = (row for row in period if _is_since(row, request.since))
        newest = sorted(wanted, key=lambda row: -row.order)[skip:]
        rows, more = take_page((dict(encode_run(row, self._replica.node)) for row in newest), room)
        complete_after = None
        if found.complete_after != -math.inf:
            complete_after = min(found.complete_after, self._clock.now().wall)
        part = HistoryPart(
            rows=rows,
            complete_after=complete_after,
            due_after=found.due_after,
            schedule=identify_schedule(job),
            is_volatile=found.is_volatile,
            problem=found.problem,
            edited_at=found.edited_at,
        )
        return part, more

    def _find_asked(self, name: str, request: AskHistory) -> Job | None:
        """Return the job that a peer asks for. Either of the two nodes may lack a rename."""
        names = (self._loaded.names.get_present(name), *request.former_names.get(name, ()))
        return next(filter(None, map(self._versions.find_past_job, names)), None)


def _is_since(row: RunRecord, since: EpochSeconds) -> bool:
    """Return True if the row has ended, or was due, at ``since`` or later."""
    return row.finished_at >= since or (row.key.nominal_time or 0) >= since


def _get_last_time(row: RunRecord) -> float:
    return row.skipped_until or row.key.scheduled_at or math.inf


def _begins_too_late(rows: Sequence[RunRecord], since: EpochSeconds, first_due: EpochSeconds | None) -> bool:
    """Return True if the rows of the period begin after ``first_due``, its first occurrence."""
    times = (row.key.scheduled_at for row in rows if _get_last_time(row) >= since)
    return min(filter(None, times), default=0) > (first_due or math.inf)
