"""Reads what is known of each job in a gap of the claim log."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from attrs import define

from cronstable.config.zones import find_zone
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.values import Gap, GapKind, Leftover
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.beginning import HistoryBeginning
from cronstable_daemon.engine.missed.checkpoints import has_checkpoint
from cronstable_daemon.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots, Presence
from cronstable_daemon.engine.missed.log_gaps.added_jobs import AddedJobFinder
from cronstable_daemon.engine.missed.log_gaps.decider import JobGap, LogGapDecider
from cronstable_daemon.engine.missed.log_gaps.term import GapProgress, Term, is_gap_open
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.term_checkpoints import TermCheckpoints
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence, span
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.system.concurrency import for_each

BACKLOG_TIMEOUT: Final[Seconds] = 900.0
"""How long a gap waits for a full backlog that does not shrink. What does not fit is then missed."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogGapVisitor:
    """Reads the history and the former schedule of each claimed job, and passes them to ``LogGapDecider``."""

    _state: StateClient
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _gate: Gate
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _term_checkpoints: TermCheckpoints
    _added_jobs: AddedJobFinder
    _decider: LogGapDecider
    _beginning: HistoryBeginning
    _history_reader: HistoryReader
    _missed: MissedRuns
    _clock: Clock

    async def visit_leftovers(self, leftovers: Sequence[Leftover]) -> None:
        """Read the runs once, and have each leftover decided."""
        runs = await self._history_reader.read_runs()
        await for_each(leftovers, partial(self._decider.decide_leftover, runs))

    async def visit_jobs(self, term: Term, work: GapProgress) -> None:
        """Visit the jobs in ``work.left``. A job stays there if it has to wait for the next round."""
        if (lacked := work.gap.lacked) is not None:
            work.starts = await self._added_jobs.find_starts(term.log, lacked, work.left)
            work.left = list(work.starts)
        names, work.left = work.left, []
        try:
            await for_each(names, partial(self._visit, term, work, await self._history_reader.read_runs()))
        except BaseException:
            work.left = names
            raise

    async def _visit(self, term: Term, work: GapProgress, runs: RunsSnapshot, name: str) -> None:
        """Decide one job's part of a gap, or leave the job in ``work`` for the next round."""
        job = self._gate.jobs.get(name)
        if job is None or not self._claims.needs_claim(job):
            return
        ranges = self._list_ranges(work.gap, job)
        if not ranges:
            return
        if (found := await self._read_job_gap(term, work, runs, job, span(ranges))) is None:
            work.left.append(name)
        elif not self._decider.decide(found):
            work.is_full = True
            if self._gate.find_window(job) is not None:
                work.shrunk_at = self._clock.now().boot  # The backlog cannot shrink before the window's end.
            work.left.append(name)

    async def _read_job_gap(
        self, term: Term, work: GapProgress, runs: RunsSnapshot, job: Job, times: TimeRange
    ) -> JobGap | None:
        """Read what is known of the job's ``times``. Return None if the job has to wait for the next round."""
        gap = work.gap
        boot = self._clock.now().boot
        may_wait = boot < work.store_deadline
        if has_checkpoint(job):
            awaits_checkpoint = may_wait and self._lacks_checkpoint(job)
            if work.is_full or awaits_checkpoint:
                return None
        await self._missed.wait_for_capacity()
        stored = await self._history_reader.read(job, runs, times, is_tail_enough=gap.kind is GapKind.UNKNOWN)
        if stored is None and may_wait:
            return None
        if self._gate.jobs.get(job.name) is not job or not is_gap_open(term, gap, self._claims, self._open_gaps):
            return None
        has_shared_history = self._state.shared and stored is not None
        through = self._term_checkpoints.get_through(job.name) if has_shared_history else None
        presence = self._find_presence(term, work, job, through)
        return JobGap(
            log=term.log,
            gap=gap,
            job=job,
            ranges=presence.keep_due(job, self._list_ranges(gap, job)),
            past=stored or self._history_reader.recall(job, runs),
            has_shared_history=has_shared_history,
            through=through,
            presence=presence,
            history_after=0 if gap.after else self._beginning.at,
            must_give_up=boot >= work.shrunk_at + BACKLOG_TIMEOUT,
        )

    def _lacks_checkpoint(self, job: Job) -> bool:
        """Return True if the store is shared, and this term has not read the job's checkpoint from it yet."""
        return self._state.shared and not self._term_checkpoints.is_read(job.name)

    def _find_presence(self, term: Term, work: GapProgress, job: Job, through: EpochSeconds | None) -> Presence:
        """Return since when the job has been in force, and under which schedule.

        The state store may lack the schedule before an edit, so the last leader's record in the log comes first.
        """
        if (start := work.starts.get(job.name)) is not None:
            return Presence(start, absent_until=start)
        is_new = work.gap.kind is GapKind.UNLISTED and term.log.is_new_job(job.name)
        names = self._snapshots.list_former_names(job)
        if not is_new or (former := term.schedules.find_former(job, find_zone, names)) is None:
            return self._snapshots.find(job, through)
        loaded_at = self._due.get_loaded_at(job.name)
        # Another daemon may have had the present schedule before this one.
        return Presence(0, former=former, edited_at=self._snapshots.find_edit_time(job) or loaded_at)

    def _list_ranges(self, gap: Gap, job: Job) -> list[TimeRange]:
        """Return the job's undecided times in the gap, without the ranges that hold no occurrence."""
        return [each for each in self._open_gaps.list_ranges(gap, job.name) if has_occurrence(job.schedule, each)]
