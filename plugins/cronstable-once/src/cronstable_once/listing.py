"""Lists the stored occurrences and refusals of jobs, and the scheduled times that no server has called for."""

import heapq
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby, islice, takewhile
from typing import Final

from msgspec import Struct

from cronstable.api import Schedule, Seconds
from cronstable_once.documents import Documents
from cronstable_once.lines import are_separate_lines, is_repetition, restore_schedule
from cronstable_once.records import (
    PREFIX,
    SHARDS,
    Outcome,
    Record,
    Refusal,
    Refusals,
    Shard,
    locate_job,
    locate_refusals,
    parse_document_name,
)
from cronstable_once.times import format_time, locate

MISSED_AFTER: Final[Seconds] = 60.0
"""A scheduled time without a record is listed once it is this old."""
REMOVED_AFTER: Final = 10
"""A line counts as removed once it has missed this many times in a row, if other calls of its job have come since."""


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
    """Return the newest ``limit`` rows of the job ``name``, or of each job."""
    jobs: dict[str, dict[int, Shard]] = {}
    refusals: dict[str, Sequence[Refusal]] = {}
    for document in await documents.list_names(PREFIX if name is None else locate_job(name)):
        job, number = parse_document_name(document)
        shards = jobs.setdefault(job, {})
        if number is not None:
            shards[number] = await documents.read(document, Shard)
        elif document == locate_refusals(job):
            refusals[job] = (await documents.read(document, Refusals)).calls
    return [row for job in sorted(jobs) for row in _list_rows(job, jobs[job], refusals.get(job, ()), now, limit)]


def _list_rows(job: str, shards: Mapping[int, Shard], refusals: Sequence[Refusal], now: float, limit: int) -> list[Row]:
    """Return the newest rows. A record replaces the refusal of its time, and either replaces ``missed``."""

    def is_remembered(at: int) -> bool:
        shard = shards.get(at % SHARDS, Shard())
        return not shard.has_dropped(at)

    records = [record for shard in shards.values() for record in shard.records]
    records.sort(key=lambda record: record.scheduled_at)
    recorded = {record.scheduled_at for record in records}
    explained = recorded | {refusal.scheduled_at for refusal in refusals}
    gaps = (takewhile(is_remembered, _iterate_gap(records, index, now)) for index in range(len(records)))
    missed = (at for at, _ in groupby(heapq.merge(*gaps, reverse=True)) if at not in explained)
    rows = [_to_refused_row(job, each) for each in reversed(refusals) if each.scheduled_at not in recorded]
    rows += [_to_row(job, record, now) for record in records[-limit:]]
    for at in islice(missed, limit):
        rows.append(Row(job, format_time(at), Outcome.MISSED, detail="no server has called for it"))
    return sorted(rows, key=lambda row: row.scheduled_at, reverse=True)[:limit]


def _iterate_gap(records: Sequence[Record], index: int, now: float) -> Iterator[int]:
    """Yield the times of a record's line from there to the next record that continues the line, newest first."""
    record, later = records[index], records[index + 1 :]
    if record.schedule is None:
        return
    line = restore_schedule(record.schedule, record.zone)
    successor = next((each for each in later if _continues(line, each)), None)
    if successor is None:
        at = line.prev_before(int(now - MISSED_AFTER))
        if later and at is not None:
            at = max(line.fires(record.scheduled_at, at, REMOVED_AFTER), default=None)
    else:
        at = line.prev_before(successor.scheduled_at)
        if at is not None and at > record.scheduled_at and _takes_place(successor, line, at):
            at = line.prev_before(at)
    while at is not None and at > record.scheduled_at:
        yield at
        at = line.prev_before(at)


def _continues(line: Schedule, record: Record) -> bool:
    """Return True if the record is of this line, or of an edit of it."""
    if record.schedule is None:
        return False
    if record.schedule == line.text:
        return True
    return not are_separate_lines(line, restore_schedule(record.schedule, record.zone), record.scheduled_at)


def _takes_place(record: Record, line: Schedule, at: int) -> bool:
    """Return True if the record stands for the time ``at`` of ``line``, which an edit has moved."""
    assert record.schedule is not None
    edited = restore_schedule(record.schedule, record.zone)
    return is_repetition(locate([line], at), locate([edited], record.scheduled_at))


def _to_refused_row(job: str, refusal: Refusal) -> Row:
    at = refusal.called_at if refusal.scheduled_at is None else refusal.scheduled_at
    return Row(job, format_time(at), Outcome.REFUSED, refusal.node, refusal.pid, detail=refusal.detail)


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
    return "\n".join("  ".join(map(str.ljust, line, widths, strict=True)).rstrip() for line in lines)
