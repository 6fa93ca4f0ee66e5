"""Merges the runs of several nodes. The result does not depend on the order of arrival or on duplicates."""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import compress
from typing import Final

from msgspec import Struct

from cronstable.model.cluster_runs import JobRuns
from cronstable.model.decision import ELECTION_SKIPS
from cronstable.model.job_state import drop_settled, judge_job, select_deciding
from cronstable.model.results import LastRun, drop_outranked, update_last_run
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, merge_rows
from cronstable_daemon.engine.memory.rules.row_order import order_stored
from cronstable_daemon.engine.occurrences.ranges import TimeRange

ROWS_KEPT: Final = 20
MIN_SUCCESSES: Final = 3
"""The number of successful runs from which a job has a usual duration."""
MAX_STREAK: Final = 1000
NOT_SHARED: Final = 0
"""The version of a row that this node does not pass on, because the other nodes get it from the state store."""


class NodeRuns(Struct, frozen=True):
    """The runs of one job on one node, oldest first.

    ``versions``: the table version at which each row arrived. ``failures``: the end times of the failures since this
    node's last success. Unlike a count, times can be merged twice and cut off by another node's success.
    """

    rows: tuple[RunRecord, ...] = ()
    versions: tuple[int, ...] = ()
    failures: tuple[float, ...] = ()


def add_rows(
    before: NodeRuns, rows: Sequence[RunRecord], failures: Sequence[float], version: int, now: float
) -> NodeRuns:
    """Return ``before`` with ``rows`` and earlier ``failures`` added.

    The latest row of each outcome, the latest missed one and those of the job's state are always kept. So are enough
    successes for the usual duration, because the skips during a slow run would push them out.
    """
    if len(rows) == 1 and not failures and _is_next_success(before, rows[0], now):
        merged, versions = (*before.rows, *rows), (*before.versions, version)
        is_kept = _choose_kept(merged, None)
        return NodeRuns(tuple(compress(merged, is_kept)), tuple(compress(versions, is_kept)))
    merged = merge_rows(len(before.rows) + len(rows), before.rows, order_stored(rows, now))
    last = update_last_run(None, merged)
    kept = tuple(compress(merged, _choose_kept(merged, last.judged if last else None)))
    times = {*before.failures, *failures, *(row.finished_at for row in rows if row.outcome is Outcome.FAILURE)}
    arrived = dict(zip(map(_name_content, before.rows), before.versions, strict=True))
    # A gossip node finds its last rows in the updates that it has stored while it stopped, before it reads its history.
    # Its peers need those rows too, so a row is shared from the first time that it arrives with a version.
    for content in map(_name_content, rows):
        if arrived.get(content) == NOT_SHARED:
            arrived[content] = version
    return NodeRuns(
        kept,
        tuple(arrived.get(_name_content(row), version) for row in kept),
        tuple(_select_streak(times, merged, _find_recovery(merged, last), now)),
    )


def _choose_kept(rows: Sequence[RunRecord], judged: RunRecord | None) -> list[bool]:
    """Return for each row whether it is kept. ``judged`` is the row that decides whether the job is failing."""
    if len(rows) <= ROWS_KEPT:
        return [True] * len(rows)
    successes = [row for row in rows if row.outcome is Outcome.SUCCESS][-MIN_SUCCESSES:]
    latest = {(row.outcome, row.missed): row for row in rows if row.outcome is not Outcome.SUCCESS}
    pinned = {*map(id, latest.values()), *map(id, successes), *map(id, select_deciding(rows)), id(judged)}
    return [id(row) in pinned for row in rows[:-ROWS_KEPT]] + [True] * ROWS_KEPT


def _is_next_success(before: NodeRuns, row: RunRecord, now: float) -> bool:
    """Return True if ``row`` can be appended without a merge: it is the newest, a success, and ends no failures."""
    latest = before.rows[-1].order if before.rows else -math.inf
    if before.failures or row.outcome is not Outcome.SUCCESS or not latest < row.order <= now or not row.key.run_id:
        return False
    return row.key.run_id not in [old.key.run_id for old in before.rows]


def _name_content(row: RunRecord) -> object:
    """Return a key that differs for two rows unless one is a copy of the other, perhaps with another ``order``."""
    return (
        row.key.run_id,
        row.key.scheduled_at,
        row.finished_at,
        row.outcome,
        row.fail_reason,
        row.skip_reason,
        row.skipped_count,
    )


def _find_recovery(rows: Sequence[RunRecord], last: LastRun | None) -> RunRecord | None:
    """Return the last success that has ended a streak of failures."""
    until = math.inf
    if last is not None and last.judged is not None and last.failing:
        until = last.judged.order
    for row in reversed(rows):
        if row.outcome is Outcome.SUCCESS and row.order <= until:
            return row
    return None


def _select_streak(
    failures: Iterable[float], rows: Sequence[RunRecord], success: RunRecord | None, now: float = math.inf
) -> list[float]:
    """Return the sorted end times of the failures after ``success``. A future time without a row is dropped."""
    orders = {row.finished_at: row.order for row in rows if row.outcome is Outcome.FAILURE}
    settled = orders.keys() - {row.finished_at for row in drop_settled(rows) if row.outcome is Outcome.FAILURE}
    unsettled = (at for at in failures if at not in settled)
    since = -math.inf if success is None else success.order
    dated = sorted((orders.get(at, at), at) for at in unsettled if at in orders or at <= now)
    return [at for order, at in dated if order > since][-MAX_STREAK:]


def combine(
    parts: Mapping[str, NodeRuns], running: Mapping[str, Sequence[LiveRun]], *, per_node: bool = False
) -> JobRuns:
    """Return the runs of the given nodes as one history. With ``per_node``, each node's skips are its own."""
    found = [row for node in sorted(parts) for row in parts[node].rows]
    rows = merge_rows(len(found), found, own_node="" if per_node else None)
    success = next((row for row in reversed(rows) if row.outcome is Outcome.SUCCESS), None)
    failure = next((row for row in reversed(rows) if row.outcome is Outcome.FAILURE), None)
    last = update_last_run(None, rows)
    failures = _select_streak((at for part in parts.values() for at in part.failures), rows, _find_recovery(rows, last))
    active = _list_active(running, rows)
    shown = drop_outranked(rows, active, per_node=per_node)
    deciding = select_deciding(shown)
    return JobRuns(
        history=tuple(shown[-ROWS_KEPT:]),
        missed=judge_job(deciding).missed,
        deciding=deciding,
        last=last,
        running=tuple(sorted(active, key=lambda pair: pair[1].started_at)),
        streak=len(failures),
        failing_since=failures[0] if failures else None,
        last_success=None if success is None else success.finished_at,
        last_failure=None if failure is None else failure.finished_at,
        usual_duration=_compute_usual_duration(rows),
    )


def _list_active(running: Mapping[str, Sequence[LiveRun]], rows: Iterable[RunRecord]) -> list[tuple[str, LiveRun]]:
    """Return each listed run once, with its node. A run that has a row is left out, unless it was taken for lost."""
    ended = {row.key.run_id for row in rows}
    # After a takeover, the lost node's last update still lists the run. ``running`` has the latest update last.
    by_id = {run.key.run_id: (node, run) for node, runs in running.items() for run in runs}
    return [(node, run) for node, run in by_id.values() if run.was_lost or run.key.run_id not in ended]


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
    whole = combine(parts, running, per_node=True)
    by_node = {node: select_node(parts, running, node) for node in sorted(nodes)}
    failing = [runs for runs in by_node.values() if runs.last is not None and runs.last.failing]
    worst = min(failing, key=lambda runs: runs.failing_since or math.inf, default=whole)
    return replace(
        worst,
        history=whole.history,
        running=whole.running,
        nodes=by_node,
        usual_duration=whole.usual_duration,
        deciding=whole.deciding,
    )


def list_known(rows: Iterable[RunRecord], keys: Iterable[RunKey] = ()) -> list[TimeRange]:
    """Return the times of ``rows`` and of the runs ``keys``. A skip that left its time to another node is ignored."""
    known = [TimeRange.of(key.scheduled_at) for key in keys if key.scheduled_at is not None]
    for row in rows:
        if (at := row.key.scheduled_at) is not None and row.skip_reason not in ELECTION_SKIPS:
            known.append(TimeRange(at - 1, row.skipped_until or at))
    return known
