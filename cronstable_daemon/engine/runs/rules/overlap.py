"""Applies ``concurrencyPolicy`` when a job is due while it is still running."""

from collections.abc import Sequence

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import LiveRun

REPLACE_GRACE: Seconds = 5.0
"""How much longer than ``killTimeout`` a new run waits for the runs that it replaces."""


class StartAlongside(Struct, frozen=True):
    """Start the run, alongside any active runs."""


class SkipOverlap(Struct, frozen=True):
    """Skip the run. ``reason`` names the active run that blocks it."""

    reason: str


class Replace(Struct, frozen=True):
    """Cancel the active runs, and start the run when they have ended."""


class Enqueue(Struct, frozen=True):
    """Start the run when the active runs have ended."""

    behind: LiveRun


class QueueFull(Struct, frozen=True):
    """Skip the run, because another is already queued and the queue holds only one."""

    waiting: LiveRun


type Overlap = StartAlongside | SkipOverlap | Replace | Enqueue | QueueFull


def decide_overlap(policy: ConcurrencyPolicy, live: Sequence[LiveRun], *, waiting: LiveRun | None = None) -> Overlap:
    """Decide how to handle a new run. ``live`` lists the job's active runs, oldest first, including ``waiting``.

    The caller must decide and register the new run atomically per job, or two simultaneous starts could both pass.
    """
    if not live:
        return StartAlongside()
    match policy:
        case ConcurrencyPolicy.ALLOW:
            return StartAlongside()
        case ConcurrencyPolicy.FORBID:
            return SkipOverlap(f"concurrencyPolicy=Forbid and run {live[0].key.run_id} is still running")
        case ConcurrencyPolicy.REPLACE:
            return Replace()
        case ConcurrencyPolicy.QUEUE:
            return Enqueue(live[-1]) if waiting is None else QueueFull(waiting)
