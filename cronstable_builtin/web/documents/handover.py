"""GET /handover: the occurrences that any node started late or skipped around a change of leader."""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from typing import Final

from cronstable.api import HostSnapshot, Reason, RunKey, Trigger, is_missed
from cronstable_builtin.answers.cluster import HandoverItemJson, HandoverJson
from cronstable_builtin.web.documents.cluster_runs import get_job_runs
from cronstable_builtin.web.documents.encoding import format_time
from cronstable_builtin.web.documents.runs import describe_miss

MAX_OCCURRENCES: Final = 100
SKIP_REASONS: Final = frozenset(
    {
        Reason.CATCH_UP_OFF,
        Reason.CLAIM_TAKEN,
        Reason.CLAIMED_NOT_STARTED,
        Reason.COALESCED,
        Reason.DUE_BEFORE_TERM,
        Reason.FATE_UNKNOWN,
        Reason.FENCED,
        Reason.JOB_NOT_REMEMBERED,
        Reason.LOG_FULL,
        Reason.OUTSIDE_WINDOW,
        Reason.STARTING_DEADLINE,
        Reason.STORE_UNAVAILABLE,
    }
)


def describe_handover(snapshot: HostSnapshot) -> HandoverJson:
    """Return the late starts and the skips among each job's active and latest runs, newest first."""
    found = heapq.nlargest(MAX_OCCURRENCES + 1, _iter_occurrences(snapshot))
    rows: list[HandoverItemJson] = [
        {
            "job": job,
            "node": node,
            "scheduled_at": format_time(at),
            "reason": reason,
            "count": count,
            **describe_miss(missed=is_missed(reason)),
        }
        for at, job, node, reason, count in found[:MAX_OCCURRENCES]
    ]
    return {"occurrences": rows, "truncated": True} if len(found) > MAX_OCCURRENCES else {"occurrences": rows}


def _iter_occurrences(snapshot: HostSnapshot) -> Iterator[tuple[int, str, str, str, int]]:
    for name, job in snapshot.jobs.items():
        runs = get_job_runs(snapshot, job)
        for node, run in runs.running:
            if _is_late(run.key):
                yield run.key.scheduled_at or 0, name, node, Reason.CATCH_UP.value, 1
        for row in runs.history:
            reason = row.skip_reason or Reason.CATCH_UP.value
            if row.key.scheduled_at is not None and (reason in SKIP_REASONS if row.skip_reason else _is_late(row.key)):
                yield row.key.scheduled_at, name, row.node or snapshot.node_name, reason, row.occurrences


def _is_late(key: RunKey) -> bool:
    """Return True for a first attempt that started late. A rerun has the same trigger, and a higher attempt."""
    return key.trigger is Trigger.CATCHUP and key.scheduled_at is not None and key.attempt == 0
