"""Prepares the trim of a retry stream, so that it drops no waiting attempt.

A store trims by count alone. The records that must stay are therefore appended again before they come near the limit.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from cronstable_daemon.engine.retry.rules.records import RetryRecord, Settled, drop_settled, find_latest, list_open

KEPT_PER_WAITING: Final = 8
"""The extra records that are kept for each waiting attempt, so that the copies do not push each other out."""
SAFE_SHARE: Final = 4
"""Only the newest quarter of the kept records is safe. Other nodes append and trim while this one prepares."""


class TrimPlan(Struct, frozen=True):
    """The records to append again, and the number of records to ``keep`` afterwards."""

    copies: Sequence[RetryRecord]
    keep: int


def plan_trim(records: Sequence[RetryRecord], retention: int) -> TrimPlan:
    """Plan a trim that neither ends nor reopens an attempt. ``retention`` is for a stream in which none waits."""
    waiting = list_open(records)
    keep = retention + KEPT_PER_WAITING * len(waiting)
    safe = records[-(keep // SAFE_SHARE) :]
    needed = (*reversed(waiting), *_list_overtaken_ends(records))
    return TrimPlan([record for record in needed if record not in safe], keep)


def _list_overtaken_ends(records: Sequence[RetryRecord]) -> list[Settled]:
    """Return the ends that a late record of their sequence follows. Without the end, that record would be open."""
    last = {each.first_run_id if isinstance(each, Settled) else each.planned.first_run_id: each for each in records}
    ends = []
    for record in drop_settled(last.values()):
        latest = find_latest(records, record.planned.first_run_id)
        if isinstance(latest, Settled) and latest.first_run_id is not None:
            ends.append(latest)
    return ends
