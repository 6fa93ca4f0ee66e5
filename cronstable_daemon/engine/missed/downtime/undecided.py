"""Remembers the gaps that are still to be decided."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from attrs import define

from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.job import Job
from cronstable_daemon.engine.occurrences.due import DueQueue, Missed
from cronstable_daemon.engine.occurrences.ranges import TimeRange, clip

LATE_GAPS_KEPT: Final = 8


@define(kw_only=True, eq=False, repr=False, slots=False)
class UndecidedGaps:
    """The undecided downtime and late gaps of each job, and the jobs that ``DowntimeDetector`` visits next."""

    _due: DueQueue
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._has_begun = False
        self._down: set[str] = set()  # the jobs whose downtime is not decided
        self._late: dict[str, list[TimeRange]] = {}  # the undecided late gaps, by job
        self._to_visit: dict[str, None] = {}  # an ordered set of job names

    def begin(self, down: Iterable[str]) -> None:
        """Name the jobs whose downtime has to be decided. Before this call, no job counts as decided."""
        self._has_begun = True
        self._down = set(down)

    def add_downtime(self, names: Iterable[str]) -> None:
        self._down.update(names)

    def is_decided(self, name: str) -> bool:
        """Return True if the job has no gap that is still to be decided."""
        return self._has_begun and name not in self._down and name not in self._late

    def list_undecided(self, jobs: Mapping[str, Job]) -> list[Job]:
        """Return the jobs among ``jobs`` that still have a gap, in any order."""
        if not self._has_begun:
            return list(jobs.values())
        return [jobs[name] for name in self._down.union(self._late) if name in jobs]

    def has_downtime(self, name: str) -> bool:
        return name in self._down

    @property
    def has_any_downtime(self) -> bool:
        return bool(self._down)

    @property
    def lacks_jobs(self) -> bool:
        """True while jobs that the start has left out are missing."""
        return self._due.known_names is not None

    def forget(self, name: str) -> None:
        """Forget the job's gaps, because they are decided, or are left to the claim log or another node."""
        self._late.pop(name, None)
        self._down.discard(name)

    def add_late(self, missed: Missed) -> None:
        """Add a late gap. It extends the job's newest late gap if no occurrence lies between the two."""
        job = missed.job
        earlier = self._late.get(job.name, [])[1 - LATE_GAPS_KEPT :]  # leaves room for the new gap
        follows = bool(earlier) and job.schedule.next_after(earlier[-1].until) == missed.first
        after = earlier.pop().after if follows else missed.first - 1
        self._late[job.name] = [*earlier, TimeRange(after, missed.last)]

    def get_late(self, name: str) -> Sequence[TimeRange]:
        return self._late.get(name, ())

    def take_late(self, job: Job, *, after: EpochSeconds) -> Sequence[TimeRange]:
        """Remove and return the job's late gaps, without the future and the times before ``after`` or its load."""
        now = int(self._clock.now().wall)
        gaps = self._late.pop(job.name, []) if job.name in self._due else []
        until_now = (TimeRange(gap.after, min(gap.until, now)) for gap in gaps)
        return clip(until_now, max(after, self._due.get_loaded_at(job.name)))

    def drop_late_of_removed(self, jobs: Mapping[str, Job]) -> None:
        """Drop the late gaps of the jobs that are no longer in ``jobs``."""
        self._late = {name: gaps for name, gaps in self._late.items() if name in jobs}

    def queue_visit(self, name: str) -> None:
        self._to_visit[name] = None

    def count_visits(self) -> int:
        return len(self._to_visit)

    def take_visits(self, jobs: Mapping[str, Job]) -> list[Job]:
        """Empty the queue of visits. Return the queued jobs that are still in ``jobs``."""
        queued = [jobs[name] for name in self._to_visit if name in jobs]
        self._to_visit = {}
        return queued
