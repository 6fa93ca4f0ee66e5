"""The names of ``claims.rules`` that other packages may use. An import contract keeps all others private."""

from cronstable.engine.claims.rules.gaps import Gap, GapKind
from cronstable.engine.claims.rules.handover import NOTE_POLL_INTERVAL
from cronstable.engine.claims.rules.metadata import Loss
from cronstable.engine.claims.rules.pending import should_start_unclaimed
from cronstable.engine.claims.rules.results import OccurrenceResult, ResultTracker
from cronstable.engine.claims.rules.sweep import SHORTEST_WINDOW, CatchUpMode, is_exclusive
from cronstable.engine.claims.rules.types import Skip, Start
from cronstable.engine.claims.rules.waits import Wait
from cronstable.engine.claims.rules.withdrawn import Leftover

__all__ = [
    "NOTE_POLL_INTERVAL",
    "SHORTEST_WINDOW",
    "CatchUpMode",
    "Gap",
    "GapKind",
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
