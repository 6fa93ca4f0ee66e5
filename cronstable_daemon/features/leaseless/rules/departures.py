"""What a node remembers of the daemons that are gone: when they stopped, or which work they left behind."""

from collections.abc import Iterable, Sequence
from typing import Final

from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import Outcome, RunRecord
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.features.cluster_view.rules.messages import Sender, Update
from cronstable_daemon.features.leaseless.rules.messages import OrphanedRun

FOR_EVER: Final[EpochSeconds] = 2**53


class DepartureTracker:
    """What the updates of the other daemons show about their stops and losses."""

    def __init__(self) -> None:
        self.absences: dict[str, TimeRange] = {}
        """By node, the times around its last orderly stop that it has not started. They end at its next start."""
        self._stopped_at: dict[str, EpochSeconds] = {}
        self.orphans: dict[str, dict[OrphanedRun, float]] = {}
        """By job, each with the boot time at which it was found."""

    def note_sender(self, sender: Sender) -> None:
        """Note that a daemon is alive."""
        lifetime, absence = sender.lifetime, self.absences.get(sender.name)
        if lifetime is None:
            return
        if lifetime.stopped_at is None:
            if absence is not None:
                self.absences[sender.name] = TimeRange(absence.after, min(absence.until, lifetime.started_at))
        elif self._stopped_at.get(sender.name, 0) < lifetime.stopped_at:
            self._stopped_at[sender.name] = lifetime.stopped_at
            idle_after = min(lifetime.idle_after or FOR_EVER, lifetime.stopped_at)
            self.absences[sender.name] = TimeRange(idle_after, FOR_EVER)

    def is_stopped(self, node: str) -> bool:
        """Return True if a node has stopped in order, and has not returned."""
        return node in self.absences and self.absences[node].until == FOR_EVER

    def note_update(self, update: Update) -> None:
        """Note the latest update of a daemon. Its runs and retries are no longer orphans."""
        self.note_sender(update.sender)
        for job, orphans in tuple(self.orphans.items()):
            self.drop(job, [each for each in orphans if each.instance == update.sender.instance])

    def note_loss(self, last: Update, retried: Iterable[Sequence[RunRecord]], boot: float) -> None:
        """Make orphans of the runs and retries in the ``last`` update of a daemon that has fallen silent.

        ``retried`` has its rows of each job for which it listed a retry.
        """
        node, instance = last.sender.name, last.sender.instance
        for run in last.running:
            if not run.was_lost:
                orphan = OrphanedRun(
                    run.key, node, instance, last.at, run.started_at, handle=run.handle, cancelled_by=run.cancelled_by
                )
                self.add(orphan, boot)
        for rows in retried:
            failed = next((row for row in reversed(rows) if row.outcome is Outcome.FAILURE), None)
            if failed is not None:
                self.add(OrphanedRun(failed.key, node, instance, last.at, failed.started_at, has_failed=True), boot)

    def add(self, orphan: OrphanedRun, boot: float) -> None:
        """Keep an orphan that was found at the boot time ``boot``, unless it is already kept."""
        self.orphans.setdefault(orphan.key.job, {}).setdefault(orphan, boot)

    def drop(self, job: str, orphans: Iterable[OrphanedRun]) -> None:
        """Forget orphans of a job."""
        for orphan in orphans:
            self.orphans.get(job, {}).pop(orphan, None)
        if not self.orphans.get(job):
            self.orphans.pop(job, None)
