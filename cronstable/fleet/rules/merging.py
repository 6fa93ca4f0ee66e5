"""Merges the runs of several nodes. The result does not depend on the order of arrival or on duplicates."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.cluster_runs import JobRuns
from cronstable.model.last_run import update_last_run
from cronstable.model.runs import LiveRun, Outcome, RunRecord, merge_rows

ROWS_KEPT: Final = 20
MIN_SUCCESSES: Final = 3
"""The number of successful runs from which a job has a usual duration."""
MAX_STREAK: Final = 1000
CLOCK_TOLERANCE: Final[Seconds] = 5.0
"""How far in the future a run may end before its node's clock counts as wrong."""


class NodeRuns(Struct, frozen=True):
    """The runs of one job on one node, oldest first.

    ``versions``: the table version at which each row arrived. ``failures``: the end times of the failures since this
    node's last success. Unlike a count, times can be merged twice and cut off by another node's success.
    """

    rows: tuple[RunRecord, ...] = ()
    versions: tuple[int, ...] = ()
    failures: tuple[float, ...] = ()


def add_rows(
    before: NodeRuns, rows: Sequence[RunRecord], failures: Iterable[float], version: int, now: float
) -> NodeRuns:
    """Return ``before`` with ``rows`` and earlier ``failures`` added.

    The latest row of each outcome is always kept. So are enough successes for the usual duration, because the skips
    during a slow run would push them out.
    """
    # After a clock was set back, runs from the future would hide all new ones.
    horizon = now + CLOCK_TOLERANCE if any(abs(row.finished_at - now) < CLOCK_TOLERANCE for row in rows) else math.inf
    old = [row for row in before.rows if row.finished_at < horizon]
    merged = merge_rows(len(old) + len(rows), old, rows)
    latest = {row.outcome: row for row in merged}
    successes = [row for row in merged if row.outcome is Outcome.SUCCESS][-MIN_SUCCESSES:]
    pinned = {*map(id, latest.values()), *map(id, successes)}
    kept = (*(row for row in merged[:-ROWS_KEPT] if id(row) in pinned), *merged[-ROWS_KEPT:])
    success = latest[Outcome.SUCCESS].finished_at if Outcome.SUCCESS in latest else -math.inf
    times = {*before.failures, *failures, *(row.finished_at for row in rows if row.outcome is Outcome.FAILURE)}
    arrived = dict(zip(map(id, before.rows), before.versions, strict=True))
    return NodeRuns(
        kept,
        tuple(arrived.get(id(row), version) for row in kept),
        tuple(sorted(at for at in times if success < at < horizon)[-MAX_STREAK:]),
    )


def combine(parts: Mapping[str, NodeRuns], running: Mapping[str, Sequence[LiveRun]]) -> JobRuns:
    """Return the runs of the given nodes as one history."""
    found = [row for node in sorted(parts) for row in parts[node].rows]
    rows = merge_rows(len(found), found)
    success = max((row.finished_at for row in rows if row.outcome is Outcome.SUCCESS), default=None)
    failures = sorted(at for part in parts.values() for at in part.failures if success is None or at > success)
    failures = failures[-MAX_STREAK:]
    ended = {row.key.run_id for row in rows}
    # After a takeover, the lost node's last update still lists the run. ``running`` has the latest update last.
    by_id = {run.key.run_id: (node, run) for node, runs in running.items() for run in runs}
    active = [pair for run_id, pair in by_id.items() if run_id not in ended]
    return JobRuns(
        history=_drop_covered_skips(rows)[-ROWS_KEPT:],
        last=update_last_run(None, rows),
        running=tuple(sorted(active, key=lambda pair: pair[1].started_at)),
        streak=len(failures),
        failing_since=failures[0] if failures else None,
        last_success=success,
        usual_duration=_compute_usual_duration(rows),
    )


def _compute_usual_duration(rows: Sequence[RunRecord]) -> float | None:
    """Return the median duration of the latest successes. Importing ``statistics`` would enlarge every daemon."""
    found = [row.duration for row in rows if row.outcome is Outcome.SUCCESS and row.duration is not None]
    durations = sorted(found[-ROWS_KEPT:])
    count = len(durations)
    return (durations[(count - 1) // 2] + durations[count // 2]) / 2 if count >= MIN_SUCCESSES else None


def select_node(parts: Mapping[str, NodeRuns], running: Mapping[str, Sequence[LiveRun]], node: str) -> JobRuns:
    """Return the runs of one node."""
    return combine({node: parts.get(node, NodeRuns())}, {node: running.get(node, ())})


def combine_per_node(
    parts: Mapping[str, NodeRuns], running: Mapping[str, Sequence[LiveRun]], nodes: Collection[str]
) -> JobRuns:
    """Return the runs of a job that each of ``nodes`` runs. The node that has failed longest sets the job's state."""
    whole = combine(parts, running)
    by_node = {node: select_node(parts, running, node) for node in sorted(nodes)}
    failing = [runs for runs in by_node.values() if runs.last is not None and runs.last.failing]
    worst = min(failing, key=lambda runs: runs.failing_since or math.inf, default=whole)
    return replace(
        worst, history=whole.history, running=whole.running, nodes=by_node, usual_duration=whole.usual_duration
    )


def _drop_covered_skips(rows: Sequence[RunRecord]) -> tuple[RunRecord, ...]:
    """Remove the skips of occurrences that another node ran."""
    ran = {row.key.scheduled_at: row.node for row in rows if row.key.run_id and row.key.scheduled_at is not None}
    return tuple(row for row in rows if row.key.run_id or ran.get(row.key.scheduled_at or 0, row.node) == row.node)
