"""Estimates how far back a page of GET /runs reaches, from the newest rows that the node has in memory."""

import heapq
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from cronstable.api import RunRecord

ROWS_IN_MEMORY: Final = 20
"""If a job has fewer rows in memory than this, they are its whole history."""


def estimate_reach(
    recent: Iterable[Sequence[RunRecord]], is_wanted: Callable[[RunRecord], bool], until: float, count: int, kept: float
) -> float:
    """Return the time from which ``count`` wanted rows have ended before ``until``, or -inf if there are too few.

    ``recent`` has the newest rows of each job, and ``kept`` is the length of a full history.
    """
    newest = [-math.inf] * count  # a heap of the latest times so far
    for rows in sorted(filter(None, recent), key=_get_last_end, reverse=True):
        if _get_last_end(rows) <= newest[0]:
            break
        for at in _iter_times(rows, is_wanted, until, kept):
            if at <= newest[0]:
                break
            heapq.heapreplace(newest, at)
    return newest[0]


def _get_last_end(rows: Sequence[RunRecord]) -> float:
    return rows[-1].finished_at


def _iter_times(
    rows: Sequence[RunRecord], is_wanted: Callable[[RunRecord], bool], until: float, kept: float
) -> Iterator[float]:
    """Yield the end times of a job's wanted rows, newest first.

    Rows that are not in memory get estimated times, at the same rate as the rows that are.
    """
    times = sorted((row.finished_at for row in rows if is_wanted(row)), reverse=True)
    yield from (at for at in times if at < until)
    if not times or len(rows) < ROWS_IN_MEMORY:
        return
    seconds_in_memory = rows[-1].order - rows[0].order
    if seconds_in_memory <= 0:
        return
    row_interval = seconds_in_memory / (len(rows) - 1)
    wanted_interval = row_interval * len(rows) / len(times)
    oldest_kept = rows[-1].order - row_interval * kept
    at = _step_back(min(rows[0].order, until), wanted_interval)
    while at > oldest_kept:
        yield at
        at = _step_back(at, wanted_interval)


def _step_back(at: float, seconds: float) -> float:
    """Return an earlier time, even if ``seconds`` is so small that rounding would swallow it."""
    return min(at - seconds, math.nextafter(at, -math.inf))
