"""A priority queue of each job's next occurrence."""

import heapq
from collections.abc import Collection, Mapping, Sequence
from itertools import zip_longest
from operator import attrgetter
from types import MappingProxyType

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import Job, is_every_node
from cronstable_daemon.engine.occurrences.ranges import TimeRange, subtract

REPLAY_LIMIT: Seconds = 10.0
"""Seconds by which an occurrence may be late and still run."""
BACKWARD_LIMIT: Seconds = 10.0
"""If the wall clock jumps back by more seconds than this, scheduling restarts from the new time."""
HANDLED_RANGES_KEPT = 32


class DueOccurrence(Struct, frozen=True):
    """A due occurrence. ``order`` is the job's position in the configuration."""

    scheduled_at: EpochSeconds
    order: int
    job: Job


class Missed(Struct, frozen=True):
    """The occurrences of a job from ``first`` to ``last``, which are too late to run."""

    job: Job
    first: EpochSeconds
    last: EpochSeconds


class Batch(Struct, frozen=True):
    """The result of one poll of the queue. Rounds are launched in order, and the runs of a round together."""

    rounds: tuple[tuple[DueOccurrence, ...], ...] = ()
    missed: tuple[Missed, ...] = ()


class _QueuedJob(Struct):
    job: Job
    order: int
    next_at: EpochSeconds | None
    loaded_at: EpochSeconds
    is_original: bool  # in force since the first load that could read it
    handled: tuple[TimeRange, ...] = ()  # in order
    set_back_to: EpochSeconds | None = None  # stands in for `loaded_at` while the clock is before it

    def find_next(self, after: EpochSeconds) -> EpochSeconds | None:
        """Return the first occurrence after ``after`` that is not handled."""
        at = self.job.schedule.next_after(after)
        if self.handled and at is not None and at <= self.handled[-1].until:
            for each in self.handled:
                if at is not None and each.after < at <= each.until:
                    at = self.job.schedule.next_after(each.until)
        return at

    def mark(self, new: TimeRange) -> None:
        """Add a handled range. Ranges that no occurrence separates are joined."""
        is_last = not self.handled or self.handled[-1].until <= new.after
        if is_last:
            joined = list(self.handled)
            rest = [new]
        else:
            joined = []
            rest = sorted([*self.handled, new])
        for each in rest:
            if joined and (self.job.schedule.next_after(joined[-1].until) or 0) > each.after:
                joined[-1] = TimeRange(joined[-1].after, max(joined[-1].until, each.until))
            else:
                joined.append(each)
        self.handled = tuple(joined[-HANDLED_RANGES_KEPT:])


class DueQueue:
    """Tracks the next occurrence of each job, and the occurrences that have been handled.

    A new job starts with its first future occurrence. A handled occurrence is never returned, whatever the clock does.
    A reload keeps the next occurrence of a job whose schedule is unchanged.
    """

    def __init__(self) -> None:
        self._entries: dict[str, _QueuedJob] = {}
        self._heap: list[tuple[EpochSeconds, int, str]] = []  # may hold times that `mark` has outdated
        self._view: Mapping[str, EpochSeconds | None] | None = None
        self._is_loaded = False
        self._late_loads: dict[str, EpochSeconds] = {}  # of the jobs that the start may have left out
        self.known_names: set[str] | None = None
        """The names of all jobs so far, as long as the jobs that the start has left out are missing. Otherwise None."""
        self.since: EpochSeconds = 0
        """When the first job set was loaded. Occurrences up to this time belong to the downtime."""
        self.running_since: EpochSeconds = 0
        """The time of the first load or of the last clock jump."""
        self.through: EpochSeconds | None = None
        """The time up to which the scheduler has passed on all occurrences."""

    def load(self, jobs: Collection[Job], wall: float, *, lacks_jobs: bool = False) -> list[str]:
        """Replace the job set at wall time ``wall``. ``lacks_jobs``: some jobs are left out because of an error.

        Return the names of the added jobs that the start may have left out. Their downtime ends only now.
        """
        old = self._entries
        self._entries = {}
        now = int(wall)
        is_first = not self._is_loaded
        self._is_loaded = True
        if is_first:
            self.since = self.running_since = now
        returned = self._find_returned(jobs, is_first=is_first, lacks_jobs=lacks_jobs)
        self._late_loads |= dict.fromkeys(returned, now)
        for order, job in enumerate(jobs):
            if not job.schedule.timed or not job.options.enabled:
                continue
            before = old.get(job.name)
            handled = before.handled if before else ()
            is_original = is_first or job.name in returned
            entry = _QueuedJob(job, order, next_at=None, loaded_at=now, is_original=is_original, handled=handled)
            self._entries[job.name] = entry
            if before is None or not before.job.schedule.is_written_like(job.schedule):
                # An occurrence that is due and not yet taken stays, if the new schedule has it too.
                at = before.next_at if before else None
                if at and at <= now and entry.find_next(at - 1) == at:
                    entry.next_at = at
                else:
                    entry.next_at = entry.find_next(now)
                continue
            entry.next_at = before.next_at
            if before.job.schedule.calendars != job.schedule.calendars:
                # New dates apply from now on, and to an occurrence that is due and not yet taken.
                entry.next_at = entry.find_next(now if before.next_at is None else min(now, before.next_at - 1))
            if is_every_node(job) == is_every_node(before.job):
                entry.loaded_at = before.loaded_at
                entry.is_original = before.is_original
                entry.set_back_to = before.set_back_to
        self._rebuild()
        return sorted(returned)

    def _find_returned(self, jobs: Collection[Job], *, is_first: bool, lacks_jobs: bool) -> set[str]:
        """Return the new names if jobs were missing until this load, and update ``known_names``."""
        known = self.known_names
        if known is None:
            if is_first and lacks_jobs:
                self.known_names = {job.name for job in jobs}
            return set()
        returned = {job.name for job in jobs} - known
        self.known_names = known | returned if lacks_jobs else None
        return returned

    def get_downtime_end(self, name: str) -> EpochSeconds:
        """Return the time up to which the job's occurrences belong to the downtime."""
        return self._late_loads.get(name, self.since)

    def reseed(self, wall: float) -> None:
        """Recompute every next occurrence from ``wall``, after the clock was set back."""
        self.since = min(self.since, int(wall))
        self.through = int(wall)
        for entry in self._entries.values():
            if entry.loaded_at > wall:
                entry.set_back_to = min(int(wall), entry.set_back_to or int(wall))
            entry.next_at = entry.find_next(int(wall))
        self._rebuild()

    def backdate(self, name: str, loaded_at: EpochSeconds) -> None:
        """Use an earlier load time for a job, until the clock jumps past the recorded one."""
        self._entries[name].set_back_to = loaded_at

    def follow_step_forward(self, wall: float) -> None:
        """Use each job's recorded load time again, if the clock has jumped past it."""
        for entry in self._entries.values():
            if entry.loaded_at <= wall:
                entry.set_back_to = None

    def _rebuild(self) -> None:
        self._heap = [(e.next_at, e.order, name) for name, e in self._entries.items() if e.next_at is not None]
        heapq.heapify(self._heap)
        self._view = None

    def __contains__(self, name: str) -> bool:
        return name in self._entries

    def get_loaded_at(self, name: str) -> EpochSeconds:
        """Return since when this process has had the job with its present schedule."""
        entry = self._entries.get(name)
        if entry is None:
            return self.since
        return entry.set_back_to or entry.loaded_at

    def is_original(self, name: str) -> bool:
        """Return True if the job has had its present schedule since the first load that could read it."""
        return name in self._entries and self._entries[name].is_original

    def list_handled(self, name: str) -> Sequence[TimeRange]:
        """Return the last ranges of times whose occurrences have been handled, in order."""
        return entry.handled if (entry := self._entries.get(name)) else ()

    def mark(self, name: str, times: TimeRange) -> bool:
        """Count ``times`` as handled. Return False if they already were, or the job is not scheduled."""
        entry = self._entries.get(name)
        if entry is None or times.until <= times.after:
            return False
        if any(each.after <= times.after and times.until <= each.until for each in reversed(entry.handled)):
            return False
        entry.mark(times)
        if entry.next_at is not None and times.after < entry.next_at <= times.until:
            entry.next_at = entry.find_next(times.until)
            self._view = None
            if entry.next_at is not None:
                heapq.heappush(self._heap, (entry.next_at, entry.order, name))
        return True

    def unmark(self, name: str, at: EpochSeconds) -> None:
        """Stop counting an occurrence from ``take`` as handled, because its run or skip is decided elsewhere."""
        entry = self._entries.get(name)
        if entry is None:
            return
        kept = []
        for part in subtract(entry.handled, [TimeRange.of(at)]):
            # The cut may leave a part just before `at` that holds no occurrence.
            is_empty = part.until == at - 1 and entry.job.schedule.next_after(part.after) == at
            if not is_empty:
                kept.append(part)
        entry.handled = tuple(kept)

    @property
    def next_at(self) -> EpochSeconds | None:
        """The earliest time at which an occurrence may be due, or None."""
        return self._heap[0][0] if self._heap else None

    def list_next_jobs(self) -> list[Job]:
        """Return the jobs that are due at ``next_at``, in the order of their starts."""
        first = self.next_at
        found = []
        # The earliest times are at the top of the heap, so the search ends at any later one.
        places = [0]
        while places:
            place = places.pop()
            if place < len(self._heap) and self._heap[place][0] == first:
                found.append(self._heap[place])
                places += (2 * place + 1, 2 * place + 2)
        return [self._entries[name].job for _, _, name in sorted(found)]

    def get_next_occurrences(self) -> Mapping[str, EpochSeconds | None]:
        """Return each scheduled job's next occurrence. The same object is returned until a time changes."""
        if self._view is None:
            self._view = MappingProxyType({name: e.next_at for name, e in self._entries.items()})
        return self._view

    def take(self, wall: float, busy: Seconds = 0.0) -> Batch:
        """Remove and return the occurrences that are due at ``wall``, and count them as handled.

        A job that is at most ``REPLAY_LIMIT`` behind gets all its occurrences. A job that is further behind gets only
        the newest, if that is within the limit. The others are reported as missed. ``busy`` is how long the last batch
        took to start. It extends the limit for the newest, so that frequent jobs cannot crowd out a rare one.
        """
        queues: list[list[DueOccurrence]] = []
        missed: list[Missed] = []
        while self._heap and self._heap[0][0] <= wall:
            first, order, name = heapq.heappop(self._heap)
            entry = self._entries[name]
            self._view = None
            if first != entry.next_at:
                continue
            times, lost = self._advance(entry, first, wall, busy)
            if lost is not None:
                missed.append(lost)
            if times:
                queues.append([DueOccurrence(t, order, entry.job) for t in times])
                entry.mark(TimeRange(times[0] - 1, times[-1]))
            if entry.next_at is not None:
                heapq.heappush(self._heap, (entry.next_at, order, name))
        return Batch(_split_into_rounds(queues), tuple(missed))

    @staticmethod
    def _advance(
        entry: _QueuedJob, first: EpochSeconds, wall: float, busy: Seconds
    ) -> tuple[list[EpochSeconds], Missed | None]:
        """Move the job's next occurrence past ``wall``. Return the times to run, and the times that are too late."""
        schedule = entry.job.schedule
        if wall - first <= REPLAY_LIMIT:
            times: list[EpochSeconds] = []
            at: EpochSeconds | None = first
            while at is not None and at <= wall:
                times.append(at)
                at = entry.find_next(at)
            entry.next_at = at
            return times, None
        last = schedule.prev_before(int(wall) + 1) or first
        entry.next_at = entry.find_next(int(wall))
        if wall - last <= REPLAY_LIMIT + busy and entry.find_next(last - 1) == last:
            if last == first:
                return [last], None
            return [last], Missed(entry.job, first, schedule.prev_before(last) or first)
        return [], Missed(entry.job, first, last)


def _split_into_rounds(queues: list[list[DueOccurrence]]) -> tuple[tuple[DueOccurrence, ...], ...]:
    """Put the k-th occurrence of each job into round k, so that a job's occurrences are launched in order."""
    by_time = attrgetter("scheduled_at", "order")
    return tuple(tuple(sorted(filter(None, due), key=by_time)) for due in zip_longest(*queues))
