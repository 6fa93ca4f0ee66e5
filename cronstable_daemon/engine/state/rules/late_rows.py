"""Finds the newest rows of a history although older rows were stored after them.

A store returns the rows that were stored last. After an outage, those can all be old rows from one node's queue. So a
late row says when it was stored. Each row before it had ended by that time.
"""

import heapq
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final

from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.state.rules.records import decode, encode

STORED_AT: Final = "storedAt"
ON_TIME: Final[Seconds] = 1.0
"""A row that is sent to the store so soon after its end gets no ``STORED_AT``."""
MARGIN: Final[Seconds] = ON_TIME + 1.0
"""How late a row without ``STORED_AT`` can be. The further second is for the call, and for clocks that differ."""
LATE_ROWS: Final = 3
"""So many of the first rows say how far back a read reaches. A row whose own call has hung is late without a mark."""


def add_stored_at_if_late(stream: str, raw: bytes, now: float) -> bytes:
    """Return the record to append at ``now``. Only a late row of a history changes."""
    record = decode(raw) if stream.startswith("runs/") else None
    if record is None or not 0 < _get_end(record) < now - ON_TIME:
        return raw
    return encode({**record, STORED_AT: now})


def has_newest(records: Sequence[Mapping[str, Json]], count: int) -> bool:
    """Return True if the last ``records`` of a stream include the ``count`` rows that have ended last."""
    if not _list_backlog_times(records):
        return True
    complete_from = max([_get_end(records[0]), *_list_backlog_times(records[: LATE_ROWS + 1])])
    return sum(_get_end(record) >= complete_from for record in records) >= count


def cut_to_newest(rows: Sequence[RunRecord], count: int) -> Sequence[RunRecord]:
    """Return the ``count`` rows that have ended last, and the late rows that were stored among or after them."""
    if len(rows) <= count:
        return rows
    newest = heapq.nlargest(count, range(len(rows)), key=lambda index: (rows[index].order, index))
    return rows[min(newest, default=0) :]


def reaches_back(rows: Sequence[RunRecord], count: int, since: float) -> bool:
    """Return True if a read of the newest ``count`` rows has found all that have ended from ``since`` on."""
    are_new = [row.order >= since - MARGIN for row in rows]
    return not any(are_new[:LATE_ROWS]) and are_new.count(True) <= count - LATE_ROWS


def _list_backlog_times(records: Sequence[Mapping[str, Json]]) -> list[float]:
    """Return when those rows were stored that still waited at the end of the next row.

    A busy node stores each row a few seconds late. That alone must not make each read longer.
    """
    times = []
    for record, following in pairwise(records):
        if STORED_AT not in record:
            continue
        stored_at = _get_time(record, STORED_AT)
        if stored_at > _get_end(following):
            times.append(stored_at)
    return times


def _get_end(record: Mapping[str, Json]) -> float:
    return _get_time(record, "finishedAt")


def _get_time(record: Mapping[str, Json], key: str) -> float:
    value = record.get(key)
    return value if isinstance(value, int | float) else 0.0
