"""Divides the past of a job that each node runs for itself among those nodes."""

import math
from collections.abc import Container, Mapping, Sequence

from msgspec import Struct

from cronstable.model.job import Job
from cronstable.model.runs import RunRecord


class NodeShare(Struct):
    """A node's ``rows``. It has had the job after the time ``after``, and up to ``until``."""

    rows: list[RunRecord]
    after: float
    until: float


def divide(
    job: Job, rows: Sequence[RunRecord], starts: Mapping[str, float], left: Container[str]
) -> dict[str, NodeShare]:
    """Return the share of each node in ``starts``, which says since when it has had the job's present schedule.

    A node that has ``left`` owes nothing after its last row. If ``onNodes`` leaves the job no other node, it stays due
    until one has taken over. That one also repairs its work.
    """
    shares = {node: NodeShare([], start, math.inf) for node, start in starts.items()}
    for row in rows:
        if row.node in shares:
            shares[row.node].rows.append(row)
    for node, share in shares.items():
        by_schedule = (row.key for row in share.rows if not _is_by_operator(row))
        times = [key.scheduled_at for key in by_schedule if key.scheduled_at is not None]
        share.after = min(share.after, min(times, default=math.inf) - 1)
        share.until = max(times, default=0) if node in left else math.inf
    if job.options.on_nodes:
        ordered = sorted(shares.values(), key=lambda share: share.until)
        for index, share in enumerate(ordered):
            _hand_over(share, ordered[index + 1 :])
    return shares


def _hand_over(share: NodeShare, later: Sequence[NodeShare]) -> None:
    """Extend a share to the start of the next, and give it the rows with which the ``later`` ones have repaired it."""
    share.until = max(share.until, min((each.after for each in later), default=math.inf))
    for other in later:
        kept = []
        for row in other.rows:
            if _is_by_operator(row) and _is_before(row, other, share):
                share.rows.append(row)
            else:
                kept.append(row)
        other.rows = kept


def _is_before(row: RunRecord, own: NodeShare, earlier: NodeShare) -> bool:
    """Return True if the row is for a time of the ``earlier`` share, before its ``own`` share began."""
    return earlier.after < (row.key.nominal_time or 0) <= min(own.after, earlier.until)


def _is_by_operator(row: RunRecord) -> bool:
    """A further attempt counts too, because the skip of a rerun does not say who has asked for it."""
    return row.key.started_by is not None or row.key.scheduled_at is None or row.key.attempt > 0
