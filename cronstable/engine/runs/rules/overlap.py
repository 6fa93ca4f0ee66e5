"""Applies ``concurrencyPolicy`` when a job is due while it is still running."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.job import ConcurrencyPolicy
from cronstable.model.runs import LiveRun

REPLACE_GRACE: Seconds = 5.0
"""How much longer than ``killTimeout`` a new run waits for the runs that it replaces."""


class Start(Struct, frozen=True):
    """Start the run, alongside any active runs."""


class Skip(Struct, frozen=True):
    """Skip the run. ``reason`` names the active run that blocks it."""

    reason: str


class Replace(Struct, frozen=True):
    """Cancel the active runs, and start the run when they have ended."""


class Enqueue(Struct, frozen=True):
    """Start the run when the active runs have ended."""

    behind: LiveRun


class Full(Struct, frozen=True):
    """Skip the run, because another is already queued and the queue holds only one."""

    waiting: LiveRun


Overlap: TypeAlias = Start | Skip | Replace | Enqueue | Full


def decide_overlap(policy: ConcurrencyPolicy, live: Sequence[LiveRun], *, waiting: LiveRun | None = None) -> Overlap:
    """Decide how to handle a new run. ``live`` lists the job's active runs, oldest first, including ``waiting``.

    The caller must decide and register the new run atomically per job, or two simultaneous starts could both pass.
    """
    if not live:
        return Start()
    match policy:
        case ConcurrencyPolicy.ALLOW:
            return Start()
        case ConcurrencyPolicy.FORBID:
            return Skip(f"concurrencyPolicy=Forbid and run {live[0].key.run_id} is still running")
        case ConcurrencyPolicy.REPLACE:
            return Replace()
        case ConcurrencyPolicy.QUEUE:
            return Enqueue(live[-1]) if waiting is None else Full(waiting)
