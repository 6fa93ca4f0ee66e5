"""A priority queue of each job's next occurrence. See docs/design/schedules.md."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Mapping
from itertools import zip_longest
from operator import attrgetter

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import Job

REPLAY_LIMIT: Seconds = 10.0
"""Seconds by which an occurrence may be late and still run."""
BACKWARD_LIMIT: Seconds = 86_400.0
"""If the wall clock jumps back by more seconds than this, scheduling restarts from the new time."""


class Due(Struct, frozen=True):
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

    rounds: tuple[tuple[Due, ...], ...] = ()
    missed: tuple[Missed, ...] = ()


class _Entry(Struct):
    job: Job
    order: int
    next_at: EpochSeconds | None
    fired_at: EpochSeconds | None = None


class DueQueue:
    """Tracks the next occurrence of each job.

    A new job starts with its first future occurrence. A job is advanced before its occurrence is returned, so a clock
    jump cannot return it twice. A reload keeps the next occurrence of a job whose schedule is unchanged.
    """

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._heap: list[tuple[EpochSeconds, int, str]] = []

    def load(self, jobs: Iterable[Job], wall: float) -> None:
        """Replace the job set at wall time ``wall``."""
        old, self._entries = self._entries, {}
        for order, job in enumerate(jobs):
            if job.schedule.reboot or not job.options.enabled:
                continue
            entry = old.get(job.name)
            if entry is not None and entry.job.schedule == job.schedule:
                self._entries[job.name] = _Entry(job, order, entry.next_at, entry.fired_at)
                continue
            fired = entry.fired_at if entry is not None else None
            start = int(wall) if fired is None or fired > wall + BACKWARD_LIMIT else max(int(wall), fired)
            self._entries[job.name] = _Entry(job, order, job.schedule.next_after(start), fired)
        self._rebuild()

    def reseed(self, wall: float) -> None:
        """Recompute every next occurrence from ``wall``, after a large clock correction."""
        for entry in self._entries.values():
            entry.next_at = entry.job.schedule.next_after(int(wall))
            entry.fired_at = None
        self._rebuild()

    def _rebuild(self) -> None:
        self._heap = [(e.next_at, e.order, name) for name, e in self._entries.items() if e.next_at is not None]
        heapq.heapify(self._heap)

    @property
    def next_at(self) -> EpochSeconds | None:
        """The earliest next occurrence of any job, or None."""
        return self._heap[0][0] if self._heap else None

    def get_next_occurrences(self) -> Mapping[str, EpochSeconds | None]:
        """Return the next occurrence of each scheduled job, in configuration order."""
        return {name: e.next_at for name, e in self._entries.items()}

    def take(self, wall: float) -> Batch:
        """Remove and return the occurrences that are due at ``wall``.

        A job that is at most ``REPLAY_LIMIT`` behind gets all its occurrences. A job that is further behind gets only
        the newest, if that is within the limit. The others are reported as missed.
        """
        queues: list[list[Due]] = []
        missed: list[Missed] = []
        while self._heap and self._heap[0][0] <= wall:
            _, order, name = heapq.heappop(self._heap)
            entry = self._entries[name]
            times, lost = self._advance(entry, wall)
            if lost is not None:
                missed.append(lost)
            if times:
                queues.append([Due(t, order, entry.job) for t in times])
                entry.fired_at = times[-1]
            elif lost is not None:
                entry.fired_at = lost.last
            if entry.next_at is not None:
                heapq.heappush(self._heap, (entry.next_at, order, name))
        return Batch(_split_into_rounds(queues), tuple(missed))

    @staticmethod
    def _advance(entry: _Entry, wall: float) -> tuple[list[EpochSeconds], Missed | None]:
        first = entry.next_at
        if first is None:
            return [], None
        schedule = entry.job.schedule
        if wall - first <= REPLAY_LIMIT:
            times: list[EpochSeconds] = []
            at: EpochSeconds | None = first
            while at is not None and at <= wall:
                times.append(at)
                at = schedule.next_after(at)
            entry.next_at = at
            return times, None
        last = schedule.prev_before(int(wall) + 1) or first
        entry.next_at = schedule.next_after(int(wall))
        if wall - last <= REPLAY_LIMIT and last > first:
            return [last], Missed(entry.job, first, schedule.prev_before(last) or first)
        return [], Missed(entry.job, first, last)


def _split_into_rounds(queues: list[list[Due]]) -> tuple[tuple[Due, ...], ...]:
    """Put the k-th occurrence of each job into round k, so that a job's occurrences are launched in order."""
    by_time = attrgetter("scheduled_at", "order")
    return tuple(tuple(sorted(filter(None, due), key=by_time)) for due in zip_longest(*queues))
