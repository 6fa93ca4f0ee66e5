"""Turns a timer's random delay into ``H`` in the columns of its time."""

from collections.abc import Collection
from itertools import pairwise


def spread_column(values: Collection[int], delay: int, size: int) -> str | None:
    """Return a column in which each value moves forward by less than ``delay``, or None if there is no room.

    The column has ``size`` values, from 0. No value reaches the next one or the column's end, so a job keeps its day
    and its number of runs. All ranges have one width, so ``H`` moves all values alike.
    """
    starts = sorted(values)
    width = min(delay, *(later - earlier for earlier, later in pairwise([*starts, size])))
    if width < 2:
        return None
    if width == size:
        return "H"
    if width * len(starts) == size:
        return f"H/{width}"
    return ",".join(f"H({start}-{start + width - 1})" for start in starts)
