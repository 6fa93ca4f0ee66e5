"""Keeps the part of a maintenance window that has passed, if a reload removes or moves the window.

Without a store or a leader, the times in that part have not reached the backlog yet. They would count as missed.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from typing import Final

from msgspec import structs

from cronstable.cron.forms import parse_schedule
from cronstable.cron.lengths import DAY
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.maintenance import Window, WindowSet

KEPT_SECONDS: Final = 7 * DAY
"""How long after its end such a part is kept. The store may stay away for a while."""


def keep_past_windows(old: Iterable[Job], new: Iterable[Job], now: EpochSeconds) -> tuple[Job, ...]:
    """Return the new jobs, each with the past parts of its old windows that its new ones do not cover."""

    @cache  # Jobs with the same windows must go on sharing one set.
    def join(before: WindowSet, after: WindowSet) -> WindowSet:
        lost = [*_list_lost(before.pausing, after.pausing, now)]
        return WindowSet((*after.members, *lost)) if lost else after

    old_windows = {job.name: job.windows for job in old if job.windows}
    jobs = []
    for job in new:
        windows = join(old_windows[job.name], job.windows) if job.name in old_windows else job.windows
        jobs.append(job if windows is job.windows else replace(job, windows=windows))
    return tuple(jobs)


def _list_lost(before: WindowSet, after: WindowSet, now: EpochSeconds) -> Iterator[Window]:
    """Yield the latest time of each old window as a single window that ends by ``now``, unless ``after`` covers it."""
    for window in before.members:
        if (start := window.schedule.prev_before(now)) is None:
            continue
        end = min(start + window.length, now)
        covering = after.find_span(start)
        is_covered = covering is not None and covering.end >= end
        if is_covered or end < now - KEPT_SECONDS:
            continue
        once = {"at": datetime.fromtimestamp(start, UTC).isoformat()}
        schedule = parse_schedule(once, job_name=window.name, zone=UTC)
        yield structs.replace(window, schedule=schedule, length=end - start, is_removed=True)
