"""Lists the stored occurrences of jobs, together with the scheduled times that no server has called for."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice, takewhile
from typing import Final

from msgspec import Struct

from cronstable.api import Seconds, find_local_zone, find_zone
from cronstable_once.documents import Documents
from cronstable_once.records import PREFIX, SHARDS, Outcome, Record, Shard, locate_job, parse_shard_name
from cronstable_once.times import format_time, read_schedule

MISSED_AFTER: Final[Seconds] = 60.0
"""A scheduled time without a record is listed once it is this old."""


class Row(Struct, frozen=True):
    """One listed occurrence. The fields are the keys of the JSON output."""

    job: str
    scheduled_at: str
    outcome: str
    node: str | None = None
    pid: int | None = None
    run_id: str | None = None
    started_at: str | None = None
    duration: Seconds | None = None
    exit_code: int | None = None
    fence: int | None = None
    lease_lost: bool = False
    detail: str | None = None


async def read_rows(documents: Documents, name: str | None, now: float, limit: int) -> list[Row]:
    """Return the newest ``limit`` occurrences of the job ``name``, or of each job."""
    jobs: dict[str, dict[int, Shard]] = {}
    for document in await documents.list_names(PREFIX if name is None else locate_job(name)):
        if (parsed := parse_shard_name(document)) is not None:
            jobs.setdefault(parsed[0], {})[parsed[1]] = await documents.read(document, Shard)
    return [row for job, shards in sorted(jobs.items()) for row in islice(_iterate_rows(job, shards, now), limit)]


def _iterate_rows(job: str, shards: Mapping[int, Shard], now: float) -> Iterator[Row]:
    records = [record for shard in shards.values() for record in shard.records]
    later = None
    for record in sorted(records, key=lambda record: record.scheduled_at, reverse=True):
        gap = _iterate_gap(job, record, later, now)
        for at in takewhile(lambda at: not shards.get(at % SHARDS, Shard()).has_dropped(at), gap):
            yield Row(job, format_time(at), Outcome.MISSED, detail="no server has called for it")
        yield _to_row(job, record, now)
        later = record


def _iterate_gap(job: str, record: Record, later: Record | None, now: float) -> Iterator[int]:
    """Yield the times of the record's schedule between it and the ``later`` record, newest first."""
    if record.schedule is None:
        return
    # A host's zone can lack a name. This server then probably has the same one.
    zone = find_zone(record.zone or "") or find_local_zone(os.environ)
    schedule = read_schedule(record.schedule, job, zone)
    at = schedule.prev_before(int(now - MISSED_AFTER) if later is None else later.scheduled_at)
    if at is not None and later is not None and schedule.next_after(at) != later.scheduled_at:
        # The schedule has changed, and the later record takes the place of this time.
        at = schedule.prev_before(at)
    while at is not None and at > record.scheduled_at:
        yield at
        at = schedule.prev_before(at)


def _to_row(job: str, record: Record, now: float) -> Row:
    outcome, detail = record.outcome, record.detail
    # The second ttl allows for a difference between the clocks.
    if outcome == Outcome.LOST or (outcome == Outcome.RUNNING and now - record.renewed_at > 2 * record.ttl):
        outcome, detail = Outcome.LOST, f"no result; last renewed at {format_time(record.renewed_at)}"
    elif record.lease_lost:
        detail = "; ".join(filter(None, (detail, "lost its lease, so a later run may have overlapped it")))
    return Row(
        job=job,
        scheduled_at=format_time(record.scheduled_at),
        outcome=outcome,
        node=record.node,
        pid=record.pid,
        run_id=record.run_id,
        started_at=None if record.never_started else format_time(record.started_at),
        duration=record.duration,
        exit_code=record.exit_code,
        fence=record.fence,
        lease_lost=record.lease_lost,
        detail=detail,
    )


def format_table(rows: Sequence[Row]) -> str:
    """Format the rows as aligned columns with a header."""
    lines = [("JOB", "SCHEDULED", "OUTCOME", "NODE", "DURATION", "DETAIL")]
    for row in rows:
        duration = "-" if row.duration is None else f"{row.duration:.1f}s"
        lines.append((row.job, row.scheduled_at, row.outcome, row.node or "-", duration, row.detail or ""))
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join("  ".join(map(str.ljust, line, widths)).rstrip() for line in lines)
