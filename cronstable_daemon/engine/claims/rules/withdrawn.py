"""Finds the occurrences that a reload left undecided. See the rule ``withdrawn`` in claims/README.md."""

from collections.abc import Mapping

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Instant
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.rules.gaps import Gap, GapKind, GapTracker
from cronstable_daemon.engine.claims.rules.known_jobs import to_wall
from cronstable_daemon.engine.claims.rules.types import JobSet, Ledger
from cronstable_daemon.engine.occurrences.ranges import TimeRange


class Leftover(Struct, frozen=True):
    """The ``ranges`` in which the old definition of a job has no decision. It was in force ``until`` that time.

    ``term`` is the nonce of the term that has found them.
    """

    job: Job
    ranges: list[TimeRange]
    until: EpochSeconds
    term: str = ""


class WithdrawnJobTracker:
    """The jobs that reloads have removed, disabled or rescheduled, until a leader has looked at them."""

    def __init__(self) -> None:
        self._reloads: list[tuple[float, list[tuple[Job, float]]]] = []  # boot times of the reload and of each load
        self.leftovers: list[Leftover] = []
        """The undecided times that this node has to record. ``OpenGaps.take_leftovers`` empties the list."""

    def add(self, jobs: Mapping[str, Job], before: JobSet, after: JobSet, now: Instant) -> None:
        """Remember those ``jobs`` of the set ``before`` that have been due, and that ``after`` lacks."""
        due = []
        for name, job in jobs.items():
            if after.definitions.get(name) == before.definitions[name]:
                continue
            loaded_at = before.loaded[job.name]
            last_due = job.schedule.prev_before(int(now.wall) + 1) or 0
            if last_due > to_wall(loaded_at, now):
                due.append((job, loaded_at))
        if due:
            self._reloads.append((now.boot, due))

    def forget(self, led_until: float) -> None:
        """Forget the reloads before a boot time at which another node has led."""
        self._reloads = [(boot, jobs) for boot, jobs in self._reloads if boot > led_until]

    def resolve(self, ledger: Ledger, gaps: GapTracker, now: Instant) -> None:
        """Find the leftovers. The ledger must be that of an open term without an unanswered append."""
        while self._reloads:
            boot, jobs = self._reloads.pop(0)
            gap = Gap(GapKind.MISSED, ledger.decided, to_wall(boot, now))
            for job, loaded in jobs:
                after = max(gap.after, to_wall(loaded, now))
                if after < (job.schedule.prev_before(gap.until + 1) or 0):
                    ranges = gaps.list_undecided(gap, job.name, TimeRange(after, gap.until), ledger, ())
                    self.leftovers.append(Leftover(job, ranges, gap.until, ledger.term))
