"""Handover notes. Each process keeps one in the store to announce runs that continue after its term has ended."""

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from msgspec import Struct, ValidationError, convert, field, to_builtins

from cronstable.model.clock import Seconds
from cronstable.model.runs import Outcome, RowKind, RunKey, RunRecord, classify_row, name_skip_reason

VERSION: Final = 1
MAX_REASON_LENGTH: Final = 200


class RunResult(Struct, frozen=True, array_like=True):
    """How a run ended, without its output."""

    outcome: Outcome
    exit_code: int | None = None
    started_at: float | None = None
    finished_at: float = 0.0
    duration: Seconds | None = None
    fail_reason: str | None = None

    @classmethod
    def from_record(cls, record: RunRecord) -> RunResult:
        """Extract the result from a history row."""
        reason = record.fail_reason and record.fail_reason[:MAX_REASON_LENGTH]
        return cls(record.outcome, record.exit_code, record.started_at, record.finished_at, record.duration, reason)

    @property
    def is_interrupted(self) -> bool:
        """True if the run's node has ended it unasked."""
        return classify_row(self.outcome, self.fail_reason) is RowKind.INTERRUPTED

    def make_record(self, key: RunKey) -> RunRecord:
        """Return the history row of the run ``key``."""
        return RunRecord(
            key,
            self.outcome,
            self.exit_code,
            self.started_at,
            self.finished_at,
            self.duration,
            self.fail_reason,
            skip_reason=name_skip_reason(self.outcome),
        )


class HandoverNote(Struct, frozen=True, omit_defaults=True):
    """The handover note of one process."""

    token: str = field(name="t")
    nonce: str = field(name="n")  # changes with each refresh, which shows that the process is alive
    runs: dict[str, str] = field(name="r")  # run id to job, for runs still active in this process
    cancel: tuple[str, ...] = field(name="c")  # run ids that other processes are asked to end
    spawned: tuple[str, ...] = field(name="b", default=())  # run ids started in a past term but not logged
    active: tuple[str, ...] = field(name="a", default=())  # ids of the active claimed runs, and keys of outbox entries
    results: dict[str, RunResult] = field(name="e", default={})  # ends that this process could not log, by run id
    outbox: dict[str, Any] = field(name="m", default={})  # by key; None if finished
    pools: dict[str, tuple[str, ...]] = field(name="p", default={})  # of the `runs`, by run id
    returned: tuple[str, ...] = field(name="u", default=())  # run ids of claims that this process will never start


def encode(note: HandoverNote) -> bytes:
    """Return the stored form of a handover note."""
    return json.dumps({"v": VERSION, **to_builtins(note)}, sort_keys=True, separators=(",", ":")).encode()


def decode(data: bytes) -> HandoverNote | None:
    """Parse a handover note, ignoring unknown keys. Return None if it is damaged or has another version."""
    try:
        document = json.loads(data)  # Job names may contain lone surrogates, which msgspec.json rejects.
        note = convert(document, HandoverNote)
    except ValueError, ValidationError, RecursionError:
        return None
    return note if document.get("v") == VERSION else None


class ObservedNote(Struct, frozen=True):
    """Another process's handover note, and the boot time since which this process has seen it unchanged."""

    note: HandoverNote
    since: float


type NotesByToken = Mapping[str, ObservedNote]


def observe(previous: NotesByToken, stored: Iterable[bytes], own_tokens: Collection[str], boot: float) -> NotesByToken:
    """Parse the stored notes of other processes. A note that equals its ``previous`` version keeps its age."""
    notes: dict[str, ObservedNote] = {}
    for note in map(decode, stored):
        if note is not None and note.token not in own_tokens:
            before = previous.get(note.token)
            notes[note.token] = before if before is not None and before.note == note else ObservedNote(note, boot)
    return notes
