"""Decides the occurrences that were lost among nodes that elect without a lease."""

from collections.abc import Sequence

from attrs import define
from msgspec import Struct

from cronstable.model.clock import Clock
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.rules.missed import NO_CHECKPOINT
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.engine.scope import JobScopes


class LostTimes(Struct, frozen=True, kw_only=True):
    """The occurrences of a job for which no peer has a run or a row."""

    unstarted: Sequence[TimeRange]  # ``onMissed`` applies
    only_missed: Sequence[TimeRange]  # not started either, but never caught up
    unknown: Sequence[TimeRange]  # a lost node may have started them
    detail: str | None  # why no node has started the first two kinds
    unknown_detail: str | None  # why the third kind is in doubt, unless a node was lost


@define(kw_only=True, eq=False, repr=False, slots=False)
class LostTimesDecider:
    """Catches up or skips the times that a feature has found by asking the peers."""

    _gaps: UndecidedGaps
    _scopes: JobScopes
    _advisers: Advisers
    _due: DueQueue
    _checkpoints: CheckpointStore
    _missed: MissedRuns
    _catch_up: CatchUp
    _clock: Clock

    def decide_lost(self, job: Job, lost: LostTimes) -> bool:
        """Decide the times that the peers have left. Return False, and do nothing, while other gaps come first."""
        needs_checkpoint = has_checkpoint(job) and not self._checkpoints.is_adopted(job.name)
        if not self._gaps.is_decided(job.name) or (needs_checkpoint and self._scopes.is_cluster_wide(job)):
            return False
        until = max((gap.until for gap in (*lost.unstarted, *lost.only_missed, *lost.unknown)), default=0)
        if not self._advisers.occurrences.release(job.name, until):
            return False
        if needs_checkpoint:
            # A local store's backlog is not continued, because another node may have taken it over.
            with self._checkpoints.adopt(job, NO_CHECKPOINT, self._due.get_loaded_at(job.name)):
                pass
        now = self._clock.now().wall
        self._missed.catch_up_or_skip(job, lost.unstarted, Reason.OUTSIDE_WINDOW, now, detail=lost.detail)
        self._missed.skip(job, lost.only_missed, Reason.OUTSIDE_WINDOW, lost.detail)
        self._missed.skip(job, lost.unknown, Reason.FATE_UNKNOWN, lost.unknown_detail)
        return True

    def end_lost(self) -> None:
        """Finish a series of ``decide_lost`` calls: log the remaining missed occurrences, and start the catch-up."""
        self._missed.summarise()
        self._catch_up.wake()
