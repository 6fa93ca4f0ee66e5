"""GET /handover: the occurrences that any node started late or skipped around a change of leader."""

import heapq
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from cronstable.api import HostSnapshot, Reason, RowKind, RunKey, Trigger, is_missed, name_skip
from cronstable_daemon.builtin.web.documents.cluster_runs import get_job_runs
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.runs import describe_miss
from cronstable_daemon.http_api.cluster import HandoverItemJson, HandoverJson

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


class _Occurrence(Struct, frozen=True, order=True):
    """A late start, or ``count`` skipped occurrences. They sort by time."""

    scheduled_at: int
    job: str
    node: str
    reason: str
    count: int


def describe_handover(snapshot: HostSnapshot) -> HandoverJson:
    """Return the late starts and the skips among each job's active and latest runs, newest first.

    If they are too many, the missed ones stay. The late starts after an outage are newer, and would replace them.
    """
    occurrences = _iter_occurrences(snapshot)
    found = heapq.nlargest(MAX_OCCURRENCES + 1, occurrences, key=lambda each: (is_missed(each.reason), each))
    listed = sorted(found[:MAX_OCCURRENCES], reverse=True)
    document: HandoverJson = {"occurrences": [_describe(each) for each in listed]}
    if len(found) > MAX_OCCURRENCES:
        document["truncated"] = True
    return document


def _describe(occurrence: _Occurrence) -> HandoverItemJson:
    item: HandoverItemJson = {
        "job": occurrence.job,
        "node": occurrence.node,
        "scheduled_at": format_time(occurrence.scheduled_at),
        "reason": occurrence.reason,
        "count": occurrence.count,
        **describe_miss(missed=is_missed(occurrence.reason)),
    }
    if occurrence.reason in SKIP_REASONS:
        item["word"] = name_skip(occurrence.reason)
    return item


def _iter_occurrences(snapshot: HostSnapshot) -> Iterator[_Occurrence]:
    for name, job in snapshot.jobs.items():
        runs = get_job_runs(snapshot, job)
        for node, run in runs.running:
            if _is_late(run.key):
                yield _Occurrence(run.key.scheduled_at or 0, name, node, Reason.CATCH_UP.value, count=1)
        for row in runs.history:
            if row.skip_reason and row.kind is not RowKind.NOTHING_TO_DO:
                reason = row.skip_reason
                is_listed = reason in SKIP_REASONS
            else:
                reason = Reason.CATCH_UP.value
                is_listed = _is_late(row.key)
            if is_listed and row.key.scheduled_at is not None:
                yield _Occurrence(row.key.scheduled_at, name, row.node or snapshot.node_name, reason, row.occurrences)


def _is_late(key: RunKey) -> bool:
    """Return True for a first attempt that started late. A rerun has the same trigger, and a higher attempt."""
    return key.trigger is Trigger.CATCHUP and key.scheduled_at is not None and key.attempt == 0
