"""Orders history rows whose times come from a wrong clock.

Rows sort by their finish time, because a row may reach the store late. Two facts overrule that time:

- A row cannot have finished in the future. It sorts before the present, and before the rows that were stored after it.
- If a node knows a row that is dated later than its own clock shows, it marks the rows that it stores. A marked row
  sorts after all rows that were stored before it. The mark still works when the false time has passed, or if the
  writer's clock was behind.
"""

import math
from collections.abc import Container, Iterable, Sequence
from dataclasses import replace
from typing import Final

from cronstable.model.clock import Seconds
from cronstable.model.runs import RunRecord

TOLERANCE: Final[Seconds] = 60.0
"""How far from the present a row may be dated and still count as just finished."""


def is_fresh(row: RunRecord, now: float) -> bool:
    """Return True if the row has just finished, by the clock that shows ``now``."""
    return abs(now - row.order) <= TOLERANCE


def order_stored(rows: Sequence[RunRecord], now: float, marked: Container[int] = ()) -> list[RunRecord]:
    """Return ``rows``, which are in stored order, with their ``order`` corrected. ``marked`` holds indexes."""
    ordered = list(rows)
    if not marked and all(row.order <= now for row in rows):
        return ordered
    _lower_future_rows(ordered, now)
    _raise_marked_rows(ordered, marked)
    return ordered


def _lower_future_rows(ordered: list[RunRecord], now: float) -> None:
    """Make each row from the future sort before the rows that were stored after it. A fresh row sorts at ``now``."""
    following = now
    for index in reversed(range(len(ordered))):
        row = ordered[index]
        if row.order > now:
            at = now if is_fresh(row, now) else math.nextafter(following, -math.inf)
            row = ordered[index] = replace(row, sorts_at=at)
        following = min(following, row.order)


def _raise_marked_rows(ordered: list[RunRecord], marked: Container[int]) -> None:
    """Make each marked row sort after all rows that were stored before it."""
    latest = -math.inf
    raised_from = math.inf
    for index, row in enumerate(ordered):
        # A row that finished after a raised one stays after it.
        if row.order <= latest and (index in marked or row.order >= raised_from):
            raised_from = row.order
            ordered[index] = replace(row, sorts_at=math.nextafter(latest, math.inf))
        latest = max(latest, ordered[index].order)


def set_back(known: Iterable[RunRecord], new: Iterable[RunRecord], now: float) -> dict[int, RunRecord]:
    """Return replacements for the ``known`` rows that lie in the future because this node's clock was set back.

    The keys are the ``id`` of each replaced row. The rows keep their order, and sort before the fresh ``new`` rows.
    """
    distinct = {id(row): row for row in known if row.order > now}
    future = sorted(distinct.values(), key=lambda row: row.order)
    if not future:
        return {}
    at = min([now, *(row.order for row in new if is_fresh(row, now))])
    moved = {}
    for row in reversed(future):
        at = math.nextafter(at, -math.inf)
        moved[id(row)] = replace(row, sorts_at=at)
    return moved
