"""Encodes a waiting retry as an outbox entry, for a next leader that could not find it in a state store."""

from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from cronstable.model.job import Json
from cronstable.model.runs import Params
from cronstable_daemon.engine.retry.rules.records import FailedRun, Handoff, OpenRecord, PlannedAttempt, get_writer
from cronstable_daemon.model.decoding import decode_as

PREFIX: Final = "retry/"


class _RetryEntry(Struct, array_like=True):
    """The form of an attempt in the claim log, which must stay small."""

    job: str
    node: str
    revoked_tokens: tuple[str, ...]
    attempt: int
    first_run_id: str
    scheduled_at: int | None
    job_digest: str
    not_before: float
    armed_at: float
    requested_for: int | None
    failed: FailedRun | None
    params: Params = ()
    started_by: str | None = None
    round_start: int = 0
    line_key: str | None = None
    is_pinned: bool = False


def make_entry_key(record: OpenRecord) -> str:
    """Return the key of a record's entry. It changes when a launch is revoked, because an entry's value cannot."""
    return PREFIX + "/".join((record.planned.first_run_id, str(record.planned.attempt), *record.revoked_tokens[-1:]))


def decode_entry(entry: Mapping[str, Json]) -> tuple[str, Handoff] | None:
    """Return the job's name and the attempt that an outbox entry offers, or None if it is damaged."""
    found = decode_as(_RetryEntry, entry.get("v"))
    if found is None or found.attempt < 1:
        return None
    planned = PlannedAttempt(**{name: getattr(found, name) for name in PlannedAttempt.__struct_fields__})
    return found.job, Handoff(planned, found.node, "", found.armed_at, found.revoked_tokens)


def encode_entry(name: str, record: OpenRecord) -> dict[str, Json]:
    """Return the value of the outbox entry for an attempt of the job ``name``."""
    planned = record.planned
    # The last few revoked launches are enough, because the stored records list the earlier ones.
    value: list[Json] = [name, get_writer(record), [*record.revoked_tokens[-4:]], planned.attempt, planned.first_run_id]
    value += [planned.scheduled_at, planned.job_digest, planned.not_before, planned.armed_at, planned.requested_for]
    value.append(None if planned.failed is None else planned.failed.encode())
    for_edits: list[Json] = [planned.round_start, planned.line_key, planned.is_pinned]
    if planned.params or planned.started_by is not None or any(for_edits):
        value += [[[*pair] for pair in planned.params], planned.started_by]
    if any(for_edits):
        value += for_edits
    return {"v": value}
