"""The names of ``claims.rules`` that other packages may use. An import contract keeps all others private."""

from cronstable_daemon.engine.claims.rules.gaps import Gap, GapKind
from cronstable_daemon.engine.claims.rules.handover import NOTE_POLL_INTERVAL
from cronstable_daemon.engine.claims.rules.metadata import Loss
from cronstable_daemon.engine.claims.rules.pending import should_start_unclaimed
from cronstable_daemon.engine.claims.rules.results import OccurrenceResult, ResultTracker
from cronstable_daemon.engine.claims.rules.sweep import SHORTEST_WINDOW, CatchUpMode, is_exclusive
from cronstable_daemon.engine.claims.rules.types import LackedJobs, Skip, Start
from cronstable_daemon.engine.claims.rules.waits import Wait
from cronstable_daemon.engine.claims.rules.withdrawn import Leftover

__all__ = [
    "NOTE_POLL_INTERVAL",
    "SHORTEST_WINDOW",
    "CatchUpMode",
    "Gap",
    "GapKind",
    "LackedJobs",
    "Leftover",
    "Loss",
    "OccurrenceResult",
    "ResultTracker",
    "Skip",
    "Start",
    "Wait",
    "is_exclusive",
    "should_start_unclaimed",
]
