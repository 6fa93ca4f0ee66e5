"""Finds the periods whose occurrences no leader has decided, and keeps those to catch up in the backlog.

See the rules ``through``, ``added-jobs`` and ``backlog`` in claims/README.md.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from itertools import starmap
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.admission import BACKLOG_BYTES
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job, Json
from cronstable_daemon.engine.claims.rules import clocks
from cronstable_daemon.engine.claims.rules.metadata import (
    BACKLOG,
    IDLE,
    POSTPONED,
    UNKNOWN,
    list_backlog,
    list_waits,
    measure,
    read_forgotten,
    read_unknown,
)
from cronstable_daemon.engine.claims.rules.types import ClaimState, LackedJobs, Ledger, Skip
from cronstable_daemon.engine.occurrences.ranges import TimeRange, clip, has_occurrence, subtract
from cronstable_daemon.engine.state.rules.rollouts import ROLLOUT_TIME

MAX_BACKLOG_PER_JOB: Final = 300
SCHEDULES: Final = "schedules"
"""The key of the metadata item that tells the next leader when the jobs were due."""


class GapKind(Enum):
    """What the log knows about the occurrences in a gap."""

    MISSED = auto()
    """They were never claimed, and have left the catch-up window."""
    UNKNOWN = auto()
    """The log is new, damaged or rolled back, and cannot tell whether they ran."""
    UNLISTED = auto()
    """They were never claimed, but the log does not know whether their job was in force."""
    LACKED = auto()
    """A leader has passed them without their job, which another node may have had."""


class Gap(Struct, frozen=True):
    """A period whose occurrences the sweep will not decide.

    It excludes ``after`` and includes ``until``. In a new log, ``after`` is 0.
    """

    kind: GapKind
    after: EpochSeconds
    until: EpochSeconds
    lacked: LackedJobs | None = None  # only for that kind

    def is_about(self, job: str) -> bool:
        """Return False if the gap is only about other jobs."""
        return self.lacked is None or job in self.lacked.loads


def _find_rollout(lacked: LackedJobs, job: str) -> TimeRange:
    """Return the period in which some node may have had the job, while the leader lacked it."""
    return TimeRange(min(lacked.loads[job], lacked.until - ROLLOUT_TIME), lacked.until)


class GapTracker:
    """The open gaps of one term, and the changes to the backlog that are not logged yet.

    ``capacity`` is the bytes that the backlog may take in the log.
    """

    def __init__(self, capacity: int = BACKLOG_BYTES) -> None:
        self.capacity = capacity
        self._used: tuple[object, int] = (None, 0)  # the log's metadata, and its backlog's bytes with `_backlog`
        self.open: list[Gap] = []
        self.growing: Gap | None = None
        """The gap that a full log has opened. It grows for as long as the log stays full."""
        self.settled_until: EpochSeconds = 0
        """The end of the last closed gap. The log must soon say that everything up to it is decided."""
        self.swept: EpochSeconds | None = None  # the last sweep has picked up all occurrences up to this time
        self._waiting: EpochSeconds | None = None  # the oldest of those that were undecided
        self._nothing_due_until: EpochSeconds | None = 0  # nothing is due between the last sweep and this time
        self._found_at: dict[EpochSeconds, int] = {}  # by the beginning of a gap: the last record before it was found
        self._backlog: dict[str, set[EpochSeconds]] = {}
        self._skips: dict[tuple[str, EpochSeconds], Skip] = {}
        self._metadata: dict[str, Json] = {}
        self._listed: tuple[Gap, int, dict[str, list[EpochSeconds]]] | None = None

    # -- finding gaps

    def begin_sweep(self, state: ClaimState, wall: float) -> None:
        """Open a gap for the occurrences that have left the window since the last sweep."""
        ledger = state.ledger
        boundary = int(wall - state.window)
        if self.swept is None:
            self._open_inherited(state)
        elif wall < self.swept - clocks.MAX_CLOCK_LEAD:
            self._forget_future(boundary)
        after = max(self.swept or 0, ledger.decided)
        if after < boundary and self._nothing_due_until is not None and self._nothing_due_until < boundary:
            if self.growing in self.open:
                after = self.open.pop(self.open.index(self.growing)).after
            self.open.append(Gap(GapKind.MISSED, after, boundary))
            # A gap that keeps records from being trimmed must be settled at once.
            made = (decision.at for _, _, decision in ledger.list_decisions())
            self.growing = self.open[-1] if state.full and max(made, default=0) <= after else None
            self._found_at.setdefault(after, ledger.last)

    def end_sweep(self, wall: float, waiting: EpochSeconds | None, next_at: EpochSeconds | None) -> None:
        """Record the oldest occurrence that a sweep has picked up, and the first that was not due yet."""
        self.swept = int(wall)
        self._waiting = waiting
        self._nothing_due_until = None if next_at is None else next_at - 1

    def expect_any_time(self) -> None:
        """Stop relying on the next due time, because the jobs have changed."""
        self._nothing_due_until = 0

    def forget_waiting(self) -> None:
        """Let the occurrences that the last sweep picked up fall into a gap, if they leave the window."""
        self._metadata.pop(SCHEDULES, None)  # A full log needs small records.
        if self.swept is not None and self._waiting is not None:
            self.swept = min(self.swept, self._waiting - 1)
            self._waiting = None
            self._nothing_due_until = 0

    def _open_inherited(self, state: ClaimState) -> None:
        """Open the gaps that a new term finds: for lost records, and for jobs that the log may not have listed."""
        if (unknown := read_unknown(state.ledger)) is not None:
            self.open.append(Gap(GapKind.UNKNOWN, *unknown))
        known = state.known
        if known is None or not (known.unsure or known.added):
            return
        if known.latest > state.ledger.decided:
            self.open.append(Gap(GapKind.UNLISTED, state.ledger.decided, known.latest))

    def open_lacked(self, lacked: LackedJobs, jobs: Mapping[str, Job]) -> None:
        """Open a gap for the jobs that the leader has lacked, unless none of them can have been due."""
        rollouts = {name: _find_rollout(lacked, name) for name in lacked.loads}
        if any(has_occurrence(jobs[name].schedule, times) for name, times in rollouts.items()):
            after = min(times.after for times in rollouts.values())
            self.open.append(Gap(GapKind.LACKED, after, lacked.until, lacked))

    def _forget_future(self, boundary: EpochSeconds) -> None:
        """Cut the gaps that a fast clock has opened, after its correction."""
        cut = (replace(gap, until=min(gap.until, boundary)) for gap in self.open)
        self.open = [gap for gap in cut if gap.after < gap.until]
        self.settled_until = min(self.settled_until, boundary)
        self._nothing_due_until = 0

    def compute_through(self, store_time: float | None) -> EpochSeconds:
        """Return the time up to which every occurrence is decided. It is not ahead of the store's clock."""
        through = self.swept or 0
        if store_time is not None:
            through = min(through, max(int(store_time), self.settled_until))
        # `through` may reach the end of an unknown gap, because the metadata keeps that gap. It goes no further, so
        # that the log keeps listing the catch-ups in it.
        gaps = (gap for gap in self.open if gap.kind is not GapKind.LACKED)  # `through` may have passed that kind.
        limits = [gap.until if gap.kind is GapKind.UNKNOWN else gap.after for gap in gaps]
        if self._waiting is not None:
            limits.append(self._waiting - 1)
        return min([through, *limits])

    # -- settling them

    def list_ranges(self, gap: Gap, job: str, state: ClaimState, ran: Iterable[TimeRange]) -> list[TimeRange]:
        """Return the parts of ``gap`` in which ``job`` was in force and has no decision. ``ran`` is left out too."""
        known, ledger = state.known, state.ledger
        if known is None or not gap.is_about(job):
            return []
        after = gap.after
        until = gap.until
        since = known.since.get_since(job)
        if gap.lacked is not None:
            after = max(_find_rollout(gap.lacked, job).after, gap.lacked.stale_until, read_forgotten(ledger))
        elif gap.kind is GapKind.UNLISTED:
            if job not in known.unsure:
                after = max(after, known.added.get(job, until))
            until = min(until, since)
        elif gap.after and not (gap.kind is GapKind.UNKNOWN and job in known.unsure):
            after = max(after, since)
        return self.list_undecided(gap, job, TimeRange(after, until), ledger, ran) if after < until else []

    def holds(self, job: Job, state: ClaimState) -> bool:
        """Return True if an open gap has an undecided occurrence of the job, or its backlog is not logged yet."""
        if job.name in self._backlog and not self._backlog[job.name].issubset(list_backlog(state.ledger, job.name)):
            return True
        for gap in self.open:
            ranges = self.list_ranges(gap, job.name, state, ())
            if ranges and gap.lacked is not None:
                ranges = clip(ranges, gap.lacked.loads[job.name])  # No earlier time can reach the backlog.
            if any(has_occurrence(job.schedule, each) for each in ranges):
                return True
        return False

    def list_undecided(
        self, gap: Gap, job: str, part: TimeRange, ledger: Ledger, ran: Iterable[TimeRange]
    ) -> list[TimeRange]:
        """Return the times in a ``part`` of ``gap`` at which ``job`` has no decision, no backlog and has not run."""
        times = (*self._index(gap, ledger).get(job, ()), *list_backlog(ledger, job), *self._backlog.get(job, ()))
        times += tuple(wait.at for wait in list_waits(ledger, job))
        early = (TimeRange(each.after, each.until) for each in ledger.early if each.job in (None, job))
        return subtract([part], (*map(TimeRange.of, times), *early, *ran))

    def _index(self, gap: Gap, ledger: Ledger) -> Mapping[str, list[EpochSeconds]]:
        """Return the times in ``gap`` that the log lists, by job."""
        if self._listed is None or self._listed[:2] != (gap, ledger.last):
            listed: dict[str, list[EpochSeconds]] = {}
            for at, jobs in ledger.decisions.items():
                if gap.after < at <= gap.until:
                    for job in jobs:
                        listed.setdefault(job, []).append(at)
            self._listed = (gap, ledger.last, listed)
        return self._listed[2]

    def close(self, gap: Gap, ledger: Ledger) -> None:
        """Record that all occurrences in ``gap`` have a row or are in the backlog."""
        if gap not in self.open:
            return
        self.open.remove(gap)
        if gap.kind is GapKind.UNKNOWN:
            self._metadata[UNKNOWN] = None
            return
        if gap.kind is GapKind.LACKED:
            return
        self.settled_until = max(self.settled_until, gap.until)
        found_at = self._found_at.pop(gap.after, ledger.last)
        if gap.kind is GapKind.MISSED and (idle := self._describe_idle(gap, ledger, found_at)) is not None:
            self._metadata[IDLE] = clocks.add_idle_range(clocks.read_idle_ranges(ledger), idle)

    def _describe_idle(self, gap: Gap, ledger: Ledger, found_at: int) -> clocks.IdleRange | None:
        """Return the part of a gap that the floor may go back into, or None if the gap is short."""
        after = gap.after
        first: dict[str, EpochSeconds] = {}  # by job: its earliest time in the gap that is or may be caught up
        backlog = read_backlog(ledger)
        for job, times in (*self._index(gap, ledger).items(), *backlog.items(), *self._backlog.items()):
            for at in (at for at in times if gap.after < at <= gap.until):
                decision = ledger.get_decision(job, at)
                if decision is not None and decision.number <= found_at:
                    after = max(after, at)
                else:
                    first[job] = min(at, first.get(job, at))
        return clocks.IdleRange(after, gap.until, first) if gap.until - after > clocks.MAX_BEHIND_FLOOR else None

    def set_item(self, key: str, value: Json) -> None:
        """Have a metadata item logged. None removes it."""
        self._metadata[key] = value

    def get_item(self, key: str, ledger: Ledger) -> Json:
        """Return the value that a metadata item has once this term's changes are logged."""
        return self._metadata.get(key, ledger.get_value(key))

    # -- the backlog

    def add_to_backlog(self, job: str, times: Iterable[EpochSeconds], ledger: Ledger) -> bool:
        """Add occurrences to the backlog. Return False, and add nothing, if they do not fit."""
        before = self._backlog.get(job, set())
        added = before.union(times)
        used = self._count_bytes(ledger) + _measure_backlog(job, added) - _measure_backlog(job, before)
        if used > self.capacity or len(added.union(list_backlog(ledger, job))) > MAX_BACKLOG_PER_JOB:
            return False
        self._backlog[job] = added
        self._used = (ledger.metadata, used)
        return True

    def _count_bytes(self, ledger: Ledger) -> int:
        """Return the size of the backlog. It is counted once for all the jobs that a window postpones together."""
        if self._used[0] is not ledger.metadata:
            logged = sum(item.size for key, item in ledger.metadata.items() if key.startswith(BACKLOG))
            self._used = (ledger.metadata, logged + sum(starmap(_measure_backlog, self._backlog.items())))
        return self._used[1]

    def get_postponed_until(self, ledger: Ledger) -> EpochSeconds:
        """Return the time up to which the backlog counts as postponed, or 0."""
        until = self.get_item(POSTPONED, ledger)
        return until if isinstance(until, int) else 0

    def mark_postponed(self, at: EpochSeconds, ledger: Ledger) -> bool:
        """Have the backlog up to ``at`` logged as postponed. Return False if it is already."""
        if is_new := at > self.get_postponed_until(ledger):
            self.set_item(POSTPONED, at)
        return is_new

    def skip(self, job: str, at: EpochSeconds, reason: str, detail: str = "", cause: str = "") -> None:
        """Take an occurrence out of the backlog by logging a skip."""
        self._skips[job, at] = Skip(job, at, reason, detail, cause=cause)

    def is_skipping(self, job: str, at: EpochSeconds) -> bool:
        """Return True while the skip of an occurrence in the backlog is not logged."""
        return (job, at) in self._skips

    def has_skips(self, job: str) -> bool:
        """Return True while any such skip of the job is not logged."""
        return any(name == job for name, _ in self._skips)

    def covers(self, job: str, at: EpochSeconds, ledger: Ledger) -> bool:
        """Return True if an occurrence is undecided, or in the backlog."""
        return self.is_undecided(job, at, ledger) or at in self._list_all(job, ledger)

    def is_undecided(self, job: str, at: EpochSeconds, ledger: Ledger) -> bool:
        """Return True if an occurrence has no decision and lies in an open gap."""
        is_in_gap = any(gap.after < at <= gap.until and gap.is_about(job) for gap in self.open)
        return is_in_gap and ledger.get_decision(job, at) is None

    def plan_changes(self, ledger: Ledger) -> tuple[dict[str, Json], tuple[Skip, ...]]:
        """Return the metadata items and the skips that are not logged yet."""
        self._metadata = {key: value for key, value in self._metadata.items() if value != ledger.get_value(key)}
        if not (self._backlog or self._skips):
            return dict(self._metadata), ()
        unlogged = {}
        for job, times in self._backlog.items():
            missing = times.difference(list_backlog(ledger, job))
            undecided = {at for at in missing if ledger.get_decision(job, at) is None}
            if undecided:
                unlogged[job] = undecided
        self._backlog = unlogged
        self._used = (None, 0)
        self._skips = {key: skip for key, skip in self._skips.items() if skip.at in self._list_all(skip.job, ledger)}
        backlog: dict[str, Json] = {BACKLOG + job: [*sorted(self._list_all(job, ledger))] for job in self._backlog}
        # A gap counts as closed only together with the backlog that it leaves.
        changes = backlog | self._metadata
        if POSTPONED in changes:  # The mark comes first, because the backlog may need several records.
            changes = {POSTPONED: changes[POSTPONED]} | changes
        return changes, tuple(self._skips.values())

    def _list_all(self, job: str, ledger: Ledger) -> set[EpochSeconds]:
        """Return the job's backlog, including the times that are not logged yet."""
        return {*list_backlog(ledger, job), *self._backlog.get(job, ())}

    @property
    def is_idle(self) -> bool:
        """Whether there is no open gap and nothing to log."""
        return not (self.open or self._backlog or self._skips or self._metadata)


def _measure_backlog(job: str, times: set[EpochSeconds]) -> int:
    return measure(BACKLOG + job, [*times]) if times else 0


def read_backlog(ledger: Ledger) -> dict[str, tuple[EpochSeconds, ...]]:
    """Return the logged backlog: the occurrences that are still to be caught up, by job, oldest first."""
    jobs = (key.removeprefix(BACKLOG) for key in ledger.metadata if key.startswith(BACKLOG))
    return {job: list_backlog(ledger, job) for job in jobs}
