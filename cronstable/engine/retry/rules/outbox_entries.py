"""Encodes a waiting retry as an outbox entry, for a next leader that could not find it in a state store."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from cronstable.engine.retry.rules.records import FailedRun, Handoff, OpenRecord, PlannedAttempt, get_writer
from cronstable.model.decoding import decode_as
from cronstable.model.job import Json
from cronstable.model.runs import Params

PREFIX: Final = "retry/"


class _Duty(Struct, array_like=True):
    """The form of an attempt in the claim log, which has little room."""

    job: str
    node: str
    voids: tuple[str, ...]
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


def make_duty_key(record: OpenRecord) -> str:
    """Return the key of a record's duty. It changes when a launch is revoked, because a duty's value cannot."""
    return PREFIX + "/".join((record.place.first_run_id, str(record.place.attempt), *record.voids[-1:]))


def decode_duty(duty: Mapping[str, Json]) -> tuple[str, Handoff] | None:
    """Return the job's name and the attempt that a duty offers, or None if it is damaged."""
    found = decode_as(_Duty, duty.get("v"))
    if found is None or found.attempt < 1:
        return None
    times = found.not_before, found.armed_at, found.requested_for
    rest = found.failed, found.params, found.started_by
    place = PlannedAttempt(found.attempt, found.first_run_id, found.scheduled_at, found.job_digest, *times, *rest)
    return found.job, Handoff(place, found.node, "", found.armed_at, found.voids)


def encode_duty(name: str, record: OpenRecord) -> dict[str, Json]:
    """Return the value of the outbox entry for an attempt of the job ``name``."""
    place = record.place
    # The last few revoked launches are enough, because the stored records list the earlier ones.
    value: list[Json] = [name, get_writer(record), [*record.voids[-4:]], place.attempt, place.first_run_id]
    value += [place.scheduled_at, place.job_digest, place.not_before, place.armed_at, place.requested_for]
    value.append(None if place.failed is None else place.failed.encode())
    if place.params or place.started_by is not None:
        value += [[[*pair] for pair in place.params], place.started_by]
    return {"v": value}
