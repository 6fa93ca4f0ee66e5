"""Finds the occurrences that fell due while a whole cluster was down. See leaseless/README.md."""

import math
from dataclasses import replace

from cronstable.model.account import DUE, FIRST_MINUTE, NO_RECORD, JobHistory
from cronstable_daemon.engine.occurrences.ranges import TimeRange


def find_unrecorded(history: JobHistory, period: TimeRange, rows_kept: int) -> list[TimeRange] | None:
    """Return the times in ``period`` that no node has a row for, or None if that is not certain yet.

    The period ends when the cluster was formed again. A node with fewer than ``rows_kept`` rows has lost none.
    """
    if history.problems:
        return None
    found = replace(history, complete_after=_find_trim(history, rows_kept)).judge(period.after + 1, period.until)
    if any(each.cause == DUE for each in found):
        return None
    # Only the last outage counts. The nodes that came back first may have run the job in the period's last minute.
    recorded = (each.first for each in found if each.row is not None)
    before_outage = [at for at in recorded if at < period.until - FIRST_MINUTE]
    # A time before the job's first run was due while the cluster or the job was still being set up.
    run_times = (row.key.scheduled_at for row in history.rows if row.key.run_id)
    first_run = min(filter(None, run_times), default=0)
    after = max([first_run, *before_outage])
    unrecorded = (each for each in found if each.cause == NO_RECORD)
    return [TimeRange(each.first - 1, each.last) for each in unrecorded if each.first > after]


def _find_trim(history: JobHistory, rows_kept: int) -> float:
    """Return the time up to which a node may have had more rows than it has shown."""
    by_node: dict[str | None, list[float]] = {}
    for row in history.rows:
        by_node.setdefault(row.node, []).append(row.order)
    full = (sorted(orders)[-rows_kept] for orders in by_node.values() if len(orders) >= rows_kept)
    return max(full, default=-math.inf)
