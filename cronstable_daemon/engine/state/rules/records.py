"""State store records: their envelope, stream names, retention counts and the run history format."""

import hashlib
import json
import math
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Annotated, Final

import msgspec.json
from msgspec import Meta, Struct

from cronstable.model.job import Json
from cronstable.model.runs import Outcome, Resources, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.memory.rules.row_order import order_stored
from cronstable_daemon.model.decoding import decode_as

SCHEMA_VERSION: Final = "v1"
MAX_RECORD_BYTES: Final = 1 << 20
"""The largest record that the state store contract allows, in bytes."""
MAX_STREAM_NAME: Final = 512
"""The longest stream name that the state store contract allows, in characters."""
IN_ORDER: Final = "inOrder"
"""The key that marks a stored run as later than all rows before it, whatever their times."""


class WriteKind(StrEnum):
    """The kind of a state write. Metrics count dropped writes by kind."""

    RUN_RECORD = "run-record"
    CHECKPOINT = "checkpoint"
    RETRY = "retry"
    REBOOT_MARKER = "reboot-marker"
    INFLIGHT = "inflight"
    COUNTERS = "counters"
    MANIFEST = "manifest"
    PAUSE = "pause"
    SLOT = "slot"
    LOG = "log"
    FLEET = "fleet"
    ACTION = "action"


RECORDS_KEPT: Final[Mapping[WriteKind, int]] = {
    WriteKind.CHECKPOINT: 8,
    WriteKind.RETRY: 8,
    WriteKind.REBOOT_MARKER: 32,
    WriteKind.INFLIGHT: 8,
    WriteKind.COUNTERS: 4,
    WriteKind.MANIFEST: 32,
    WriteKind.PAUSE: 64,
    WriteKind.SLOT: 8,
    WriteKind.FLEET: 256,
}
"""The number of records kept per stream, by kind. For runs and archived output, ``maxRunsPerJob`` applies."""


_ENCODER: Final = json.JSONEncoder(separators=(",", ":"), ensure_ascii=True, allow_nan=False)


def encode(data: Mapping[str, Json]) -> bytes:
    """Wrap ``data`` in a versioned envelope and serialise it."""
    document = {"schemaVersion": SCHEMA_VERSION, "data": data}
    return _ENCODER.encode(document).encode("ascii")


def _parse_finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text} is not a finite number")
    return number


_DECODER: Final = json.JSONDecoder(parse_float=_parse_finite, parse_constant=_parse_finite)


def _parse(raw: bytes) -> object:
    try:
        return msgspec.json.decode(raw)
    except msgspec.DecodeError, UnicodeError:
        # msgspec is several times faster, but rejects lone surrogates, which ``encode`` can write.
        return _DECODER.decode(raw.decode("utf-8-sig", "surrogatepass"))


def decode(raw: bytes) -> Mapping[str, Json] | None:
    """Return the data of a record, or None if it is corrupt or has an unknown version."""
    try:
        document = _parse(raw)
    except ValueError, RecursionError:
        return None
    if not isinstance(document, dict) or document.get("schemaVersion") != SCHEMA_VERSION:
        return None
    data = document.get("data")
    return data if isinstance(data, dict) else None


def make_stream_name(prefix: str, *names: str) -> str:
    """Return the stream name ``prefix/name``. A name that is too long or has an empty part is replaced by its hash."""
    text = "/".join((prefix, *names))
    if all(text.split("/")) and len(text) <= MAX_STREAM_NAME:
        return text
    return f"{prefix}/~{hashlib.sha256('/'.join(names).encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def encode_run(record: RunRecord, node: str) -> Mapping[str, Json]:
    """Return the record for the stream ``runs/<job>``, without output. ``node`` is used if the run names no node."""
    used = record.resources
    row: dict[str, Json] = {
        "runId": record.key.run_id,
        "scheduledAt": record.key.scheduled_at,
        "requestedFor": record.key.requested_for,
        "date": record.key.scheduled_date,
        "zone": record.key.timezone,
        "attempt": record.key.attempt,
        "trigger": record.key.trigger.value,
        "node": record.node or node,
        "outcome": record.outcome.value,
        "exitCode": record.exit_code,
        "startedAt": record.started_at,
        "finishedAt": record.finished_at,
        "duration": record.duration,
        "failReason": record.fail_reason,
        "skipReason": record.skip_reason,
        "skipDetail": record.skip_detail,
        "skipCause": record.skip_cause,
        "skippedUntil": record.skipped_until,
        "skippedCount": record.skipped_count,
        "handle": record.handle,
        "params": dict(record.key.params) or None,
        "paramValues": dict(record.param_values) or None,
        "startedBy": record.key.started_by,
        "cancelledBy": record.cancelled_by,
        "lineKey": record.line_key,
        "silent": record.is_silent or None,
        "formerName": record.former_name,
        "errorLine": record.error_line,
    }
    if used is not None:
        row["resources"] = {
            "cpuUser": used.cpu_user,
            "cpuSystem": used.cpu_system,
            "maxRss": used.max_rss,
            "samples": used.taken,
        }
    return {key: value for key, value in row.items() if value is not None}


type _Whole = Annotated[float, Meta(gt=-1e30, lt=1e30)]
"""A stored integer. Finite floats are accepted too, and truncated."""


class _StoredResources(Struct, rename="camel"):
    cpu_user: float = 0.0
    cpu_system: float = 0.0
    max_rss: _Whole = 0
    samples: _Whole = 0


class _StoredRun(Struct, rename="camel"):
    outcome: Outcome
    finished_at: float
    run_id: str = ""
    scheduled_at: _Whole | None = None
    requested_for: int | None = None
    date: str | None = None
    zone: str | None = None
    attempt: _Whole = 0
    trigger: Trigger = Trigger.SCHEDULE
    exit_code: _Whole | None = None
    started_at: float | None = None
    duration: float | None = None
    fail_reason: str | None = None
    skip_reason: str | None = None
    resources: _StoredResources | None = None
    node: str | None = None
    handle: str | None = None
    skipped_until: int | None = None
    skipped_count: int | None = None
    params: dict[str, str] | None = None
    started_by: str | None = None
    cancelled_by: str | None = None
    skip_detail: str | None = None
    skip_cause: str | None = None
    param_values: dict[str, str] | None = None
    line_key: str | None = None
    silent: bool | None = None
    former_name: str | None = None
    error_line: str | None = None


_LENIENT: Final = (
    "runId", "failReason", "skipReason", "skipDetail", "resources", "node", "handle", "startedBy", "cancelledBy",
    "paramValues", "lineKey", "silent", "formerName", "date", "zone", "errorLine",
)  # fmt: skip


def decode_run(job: str, row: Mapping[str, Json]) -> RunRecord | None:
    """Parse a record of the stream ``runs/<job>``. Return None if it is damaged."""
    run = decode_as(_StoredRun, row, lenient=_LENIENT)
    if run is None:
        return None
    used = run.resources
    resources = Resources(used.cpu_user, used.cpu_system, int(used.max_rss), taken=int(used.samples)) if used else None
    key = RunKey(
        run.run_id,
        job,
        None if run.scheduled_at is None else int(run.scheduled_at),
        int(run.attempt),
        run.trigger,
        run.requested_for,
        tuple(sorted(run.params.items())) if run.params else (),
        run.started_by,
        scheduled_date=run.date,
        timezone=run.zone,
    )
    return RunRecord(
        key,
        run.outcome,
        None if run.exit_code is None else int(run.exit_code),
        run.started_at,
        run.finished_at,
        run.duration,
        run.fail_reason,
        run.skip_reason,
        resources=resources,
        node=run.node,
        handle=run.handle,
        skipped_until=run.skipped_until,
        skipped_count=run.skipped_count,
        cancelled_by=run.cancelled_by,
        skip_detail=run.skip_detail,
        skip_cause=run.skip_cause,
        param_values=tuple(sorted(run.param_values.items())) if run.param_values else (),
        line_key=run.line_key,
        is_silent=bool(run.silent),
        former_name=run.former_name,
        error_line=run.error_line,
    )


class CachedRow(dict[str, Json]):
    """A record that stays in memory. ``decode_runs`` parses it only once."""

    run: RunRecord | None = None


def _decode_once(job: str, row: Mapping[str, Json]) -> RunRecord | None:
    if not isinstance(row, CachedRow):
        return decode_run(job, row)
    if row.run is None or row.run.key.job != job:
        row.run = decode_run(job, row)
    return row.run


def decode_runs(job: str, rows: Iterable[Mapping[str, Json]], now: float) -> list[RunRecord]:
    """Parse the intact records of the stream ``runs/<job>``, given in stored order, and correct their ``order``."""
    runs: list[RunRecord] = []
    marked = set()
    for row in rows:
        run = _decode_once(job, row)
        if run is None:
            continue
        if row.get(IN_ORDER) is True:
            marked.add(len(runs))
        runs.append(run)
    return order_stored(runs, now, marked)
