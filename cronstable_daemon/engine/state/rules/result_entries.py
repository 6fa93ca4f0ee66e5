"""The keys and values of outbox entries. An entry holds an unstored row, or a failure's undelivered reports."""

import hashlib
from collections.abc import Collection, Mapping
from typing import Final

from msgspec import to_builtins

from cronstable.model.hooks import JobEvent, Lateness
from cronstable.model.job import Json
from cronstable.model.runs import RunRecord, rank_certainty
from cronstable_daemon.engine.state.rules.records import decode_run, encode_run
from cronstable_daemon.model.decoding import decode_as

ROW: Final = "row/"
REPORT: Final = "report/"
MAX_TEXT: Final = 300
"""The most characters of a failure's reason that an entry keeps."""

type Recipient = tuple[JobEvent, str]
"""An event, and the name of one of its reporters or ``ALERT``."""
ALERT: Final = ""
"""Stands for the job's ``alert`` section, which has to count the failure."""

_COLUMNS: Final[Mapping[str, Json]] = {
    "scheduledAt": None,
    "node": None,
    "finishedAt": None,
    "startedAt": None,
    "duration": None,
    "exitCode": 0,
    "outcome": "success",
    "failReason": None,
    "attempt": 0,
    "trigger": "schedule",
}
"""The fields of a stored row that an entry lists without their names. Usual values at the end are left out."""
_EVENTS: Final[Mapping[str, JobEvent]] = {"f": "onFailure", "p": "onPermanentFailure", "l": "onLate"}
"""An entry lists each recipient as the letter of its event, followed by the reporter's name."""
_LETTERS: Final = {event: letter for letter, event in _EVENTS.items()}
_SUFFIXES: Final = ("~0", "~1", "")
"""What follows the run's id in the name of a row, by ``rank_certainty``."""


def identify(record: RunRecord) -> str:
    """Return a row's name in the keys of entries. An interruption and the run's late result have different names."""
    key = record.key
    if not key.run_id:
        return "~" + _hash((key.job, key.scheduled_at, record.skip_reason, record.finished_at), 8)
    return key.run_id + _SUFFIXES[rank_certainty(record)]


def list_row_keys(run_id: str) -> tuple[str, ...]:
    """Return the keys under which the outbox may hold a row of the run."""
    return tuple(f"{ROW}{run_id}{suffix}" for suffix in ("", "~0", "~1"))


def make_report_key(name: str, recipients: Collection[Recipient]) -> str:
    """Return the key for the reports of the row ``name``. Entries are immutable, so each delivery changes it."""
    return f"{REPORT}{name}/{_hash(sorted(recipients), 3)}"


def pack(
    record: RunRecord, node: str, recipients: Collection[Recipient] = (), breach: Lateness | None = None
) -> dict[str, Json]:
    """Return the value of an entry. It has no output. ``node`` is used if the record names none."""
    # The outbox has little room. The entry's key has the run's id, and the job's versions give its date.
    row = {name: value for name, value in encode_run(record, node).items() if name not in ("runId", "date", "zone")}
    if record.started_at is not None and record.duration is not None:
        row |= {"startedAt": round(record.started_at, 6), "duration": round(record.duration, 6)}
    if record.fail_reason is not None:
        row["failReason"] = record.fail_reason[:MAX_TEXT]
    columns = [row.pop(name, None) for name in _COLUMNS]
    usual = list(_COLUMNS.values())
    while columns and columns[-1] == usual[len(columns) - 1]:
        columns.pop()
    value: dict[str, Json] = {"r": [record.key.job, *columns], **row}
    if recipients:
        value["to"] = [*sorted(_LETTERS[event] + name for event, name in recipients)]
    if breach is not None:
        value["breach"] = to_builtins(breach)
    return value


def unpack_breach(value: Mapping[str, Json]) -> Lateness | None:
    """Return the broken limit that an entry of ``onLate`` is about."""
    return decode_as(Lateness, value.get("breach"))


def is_row_of(job: str, key: str, value: Mapping[str, Json]) -> bool:
    """Return True if an entry holds a row of ``job``. This is much faster than ``unpack``."""
    if not key.startswith(ROW):
        return False
    listed = value.get("r")
    return isinstance(listed, list) and listed[:1] == [job]


def unpack(key: str, value: Mapping[str, Json]) -> tuple[RunRecord, set[Recipient]] | None:
    """Return the row and the recipients of an entry, or None if it is damaged."""
    listed = value.get("r")
    to = decode_as(list[str], value.get("to", []))
    if not isinstance(listed, list) or not listed or not isinstance(listed[0], str) or to is None:
        return None
    row = {**value, **_COLUMNS, **dict(zip(_COLUMNS, listed[1:], strict=False))}
    run_id = key.split("/")[1].partition("~")[0]
    record = decode_run(listed[0], row | {"runId": run_id})
    if record is None:
        return None
    recipients = {(_EVENTS[text[0]], text[1:]) for text in to if text[:1] in _EVENTS}
    return record, recipients


def _hash(value: object, size: int) -> str:
    return hashlib.blake2b(ascii(value).encode(), digest_size=size).hexdigest()
