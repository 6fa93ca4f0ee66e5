"""Decides whether a waiting occurrence is still worth starting after a time in which no node could start it."""

from __future__ import annotations

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job, OnMissed


def is_overtaken(job: Job, at: EpochSeconds, since: float, until: float) -> bool:
    """Return True if the break from ``since`` to ``until`` has made a newer occurrence of the job miss its start.

    The waiting one is then missed too, unless ``onMissed`` runs all.
    """
    newer = job.schedule.next_after(max(at, int(since)))
    return newer is not None and newer <= until and job.options.on_missed is not OnMissed.RUN_ALL
