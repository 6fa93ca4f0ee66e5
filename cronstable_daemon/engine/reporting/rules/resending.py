"""Decides when to resend a failure report that its receiver did not take. ``delivery.py`` sends it."""

import math
from collections import deque
from collections.abc import Collection, Iterator
from typing import Final

from cronstable.model.clock import Seconds

FIRST_DELAY: Final[Seconds] = 5.0
MAX_DELAY: Final[Seconds] = 30.0
KEEP_TRYING: Final[Seconds] = 86_400.0
"""How long a failure report is tried."""
KEEP_TRYING_ALERT: Final[Seconds] = 240.0
"""How long an alert is tried. After 5 minutes its incident sends it anew, perhaps on another node.

If another node sends the job's recovery within this time, the alert can arrive after the recovery.
"""
LIMIT: Final = 1000
"""The most reports that wait for one receiver."""


class Backlog[T]:
    """The reports that wait for one receiver. Only the oldest of each job is tried. Times are boot times."""

    def __init__(self) -> None:
        self._waiting: dict[str, deque[T]] = {}
        self._next: dict[str, tuple[float, Seconds]] = {}  # by job: the time of the next try, and the delay before it

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def __iter__(self) -> Iterator[T]:
        return (report for reports in self._waiting.values() for report in reports)

    def add(self, job: str, report: T, now: float) -> T | None:
        """Add a report. Beyond ``LIMIT``, remove and return the oldest report of the job that has the most."""
        self._waiting.setdefault(job, deque()).append(report)
        self._next.setdefault(job, (now + FIRST_DELAY, FIRST_DELAY))
        if sum(map(len, self._waiting.values())) <= LIMIT:
            return None
        return self._pop(max(self._waiting, key=lambda name: len(self._waiting[name])))

    def get_oldest(self, job: str) -> T | None:
        """Return the job's report that is tried next."""
        return self._waiting[job][0] if job in self._waiting else None

    def list_waiting(self, job: str) -> Collection[T]:
        """Return the job's reports, oldest first."""
        return self._waiting.get(job, ())

    def find_next(self) -> tuple[float, T | None]:
        """Return the time of the next try, and its report."""
        job = min(self._next, key=self._next.__getitem__, default=None)
        return (math.inf, None) if job is None else (self._next[job][0], self.get_oldest(job))

    def postpone(self, job: str, now: float) -> None:
        """Record that the job's oldest report has failed again."""
        delay = min(2 * self._next[job][1], MAX_DELAY)
        self._next[job] = (now + delay, delay)

    def remove_oldest(self, job: str, now: float) -> None:
        """Remove the job's oldest report. Its next one is due at once."""
        self._next[job] = (now, FIRST_DELAY)
        self._pop(job)

    def hurry(self, now: float) -> None:
        """Make the oldest report of each job due."""
        self._next = {job: (now, delay) for job, (_, delay) in self._next.items()}

    def _pop(self, job: str) -> T:
        report = self._waiting[job].popleft()
        if not self._waiting[job]:
            del self._waiting[job], self._next[job]
        return report
