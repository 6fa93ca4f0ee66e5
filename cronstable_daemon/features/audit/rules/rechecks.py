"""Decides which histories must be read again before the list is shown.

No event announces that a due time has got no row. So the plan follows the rows in memory, and names the jobs that lack
one. It has no timer, and a job whose rows all arrive is never read.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.model.account import JobHistory, Series
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable.model.runs import RowKind, RunRecord

SETTLING_TIME: Final[Seconds] = 60.0
"""For so long an occurrence without a run or a row may still start, as after a failover."""


class _Expected(Struct):
    """What a job's last read has left open.

    ``times``: the first time that has no row yet, by ``JobHistory.node``.
    ``rowless``: the listed times without a row, which have been the same since ``changed_at``.
    """

    job: Job
    times: dict[str | None, float]
    read_at: EpochSeconds
    rowless: Sequence[Series]
    changed_at: EpochSeconds

    def expect_after(self, node: str | None, at: float) -> None:
        self.times[node] = self.job.schedule.next_after(int(at)) or math.inf

    def add_row(self, node: str | None, row: RunRecord) -> None:
        first = row.key.scheduled_at
        if first is None or row.kind is RowKind.NOT_HERE:
            return
        last = row.skipped_until or first
        if first <= self.times.get(node, first) <= last:
            self.expect_after(node, last)

    def is_due(self, now: float) -> bool:
        waited = abs(now - self.read_at)
        # A catch-up may be about to start such times, so a new finding is checked more often than an old one.
        if self.rowless and waited > self.read_at - self.changed_at:
            return True
        for at in self.times.values():
            settled_at = at + SETTLING_TIME + self.job.options.catch_up_jitter
            if self.read_at < settled_at <= now:
                return True
            if settled_at <= now and waited >= SETTLING_TIME:  # At the last read, it was still waiting or running.
                return True
        return False


class RecheckPlan:
    """Knows the next row to expect of each job that needs each occurrence."""

    def __init__(self) -> None:
        self._expected: dict[str, _Expected] = {}

    def load(self, jobs: Mapping[str, Job], now: EpochSeconds) -> None:
        """Keep only these jobs. A new schedule may be due before the old one."""
        self._expected = {name: each for name, each in self._expected.items() if name in jobs}
        for name, each in self._expected.items():
            each.job = jobs[name]
            following = each.job.schedule.next_after(now) or math.inf
            each.times = {node: min(at, following) for node, at in each.times.items()}

    def note_read(
        self, job: Job, histories: Sequence[JobHistory], rowless: Sequence[Series], now: EpochSeconds
    ) -> None:
        """Begin anew after a complete read. ``rowless`` has the times without a row that it has listed."""
        before = self._expected.get(job.name)
        changed_at = before.changed_at if before and before.rowless == rowless else now
        expected = self._expected[job.name] = _Expected(job, {}, now, rowless, changed_at)
        for history in histories:
            judged_until = min(now, history.settled_until, *(at - 1 for at in history.active))
            if history.due_after < math.inf:  # Earlier times of the schedule were not due, and get no row.
                judged_until = max(judged_until, history.due_after)
            if judged_until < history.due_until:
                expected.expect_after(history.node, judged_until)
                for row in history.rows:
                    expected.add_row(history.node, row)

    def note_row(self, job: str, node: str, row: RunRecord) -> None:
        """Expect the next time, if this is the row that was expected."""
        if expected := self._expected.get(job):
            expected.add_row(None if None in expected.times else node, row)

    def get_first_open(self, job: str) -> float:
        """Return the time back to which the job's next read must reach, or infinity."""
        if job not in self._expected:
            return math.inf
        return min(self._expected[job].times.values(), default=math.inf)

    def list_due(self, now: float) -> list[str]:
        """Return the jobs whose list may have changed without a row."""
        return [name for name, each in self._expected.items() if each.is_due(now)]
