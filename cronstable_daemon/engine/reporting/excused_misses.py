"""Tells of the excused misses that the job's next run has not made up for."""

from collections.abc import Sequence
from typing import Final

from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import EXCUSES, Verdict
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence
from cronstable_daemon.engine.reporting.alerts import AlertSender

CHECK_INTERVAL: Final[Seconds] = 15.0
GRACE: Final[Seconds] = 3600.0
"""How long the next run has to succeed, from when it is due."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class ExcusedMissWatch(RunObserver):
    """Ends the wait for a next run that is paused, hangs or never comes. A run that fails takes the misses along.

    The rows are all that is stored, so the next daemon goes on with the wait. The incident knows what it has counted.
    """

    _gate: Gate
    _pauses: PauseTracker
    _alerts: AlertSender
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._jobs: dict[str, None] = {}  # an ordered set of names
        self._woken = EventWakeup()

    def on_missed(self, job: Job, record: RunRecord) -> None:
        self.on_restored(job.name, [record])

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        if any(row.skip_cause in EXCUSES for row in rows):
            self._jobs[job] = None
            self._woken.set()

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            await self._woken.wait()
            while self._jobs:
                await self._clock.sleep(CHECK_INTERVAL)
                self._jobs = dict.fromkeys(filter(self._check, tuple(self._jobs)))
            self._woken.clear()

    def _check(self, name: str) -> bool:
        """Tell of the job's excused misses if their time is up. Return True if they go on waiting."""
        job = self._gate.jobs.get(name)
        if job is None or not job.options.enabled or not (rows := self._alerts.list_excused(job)):
            return False
        if self._pauses.find(name) is None and not self._is_overdue(job, rows[0]):
            return True
        if self._gate.check_leadership(job).verdict is not Verdict.RUN:
            return True  # The job's owner tells, and this node may become that.
        for row in rows:
            self._alerts.count_missed(job, row, row.occurrences)
        return False

    def _is_overdue(self, job: Job, row: RunRecord) -> bool:
        last = row.skipped_until or row.key.scheduled_at or 0
        recorded_at = int(row.finished_at)
        if not has_occurrence(job.schedule, TimeRange(last, recorded_at + int(GRACE))):
            return True
        due_at = max(recorded_at, job.schedule.next_after(last) or 0)
        return self._clock.now().wall >= due_at + GRACE
