"""The stored records that let a retry survive a restart or move to another node.

Each job has one stream, and its newest record determines the state. Times are wall seconds in memory and ISO 8601 in
the store. The field names of the records, in camel case, are the stored keys.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from enum import StrEnum
from typing import Annotated, Final, TypeAlias, assert_never

from msgspec import Meta, Struct
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decoding import decode_as
from cronstable.model.job import Json
from cronstable.retry.rules.policy import MIN_DEFERRAL, RetryPolicy

TAKEOVER_GRACE: Final[Seconds] = 30.0
"""Seconds by which another node's attempt must be overdue for a takeover, if that node could still start it."""


class SettleReason(StrEnum):
    """The reason why an attempt is no longer pending. The values are part of the stored format."""

    LAUNCHED = "launched"
    SUCCEEDED = "succeeded"
    SUPERSEDED = "superseded"
    CANCELLED = "cancelled"
    EXHAUSTED = "exhausted"
    OWNER_MOVED = "owner-moved"
    SUPERSEDED_BY_RUN = "superseded-by-run"
    JOB_REMOVED = "job-removed"
    CONFIG_CHANGED = "config-changed"
    DISABLED = "disabled"
    STARTING_DEADLINE = "starting-deadline"
    REBOOTED = "rebooted"


class PlannedAttempt(Struct, frozen=True, rename="camel"):
    """A planned ``attempt`` (1 is the first retry) of the occurrence whose first run was ``first_run_id``.

    ``scheduled_at``: None for a manual or @reboot run. ``job_digest``: the job definition that failed.
    ``not_before``: when the attempt is due. ``armed_at``: when the previous one failed; a later run supersedes it.
    """

    attempt: Annotated[int, Meta(ge=1)]
    first_run_id: str
    scheduled_at: EpochSeconds | None
    job_digest: str
    not_before: float
    armed_at: float
    requested_for: EpochSeconds | None = None


class Pending(Struct, frozen=True, rename="camel"):
    """A record that ``host`` is waiting to launch an attempt. ``token`` is unique to the record.

    ``claimed_from``: the previous owner. ``boot_id``: the host's operating system boot, if known.
    ``voids``: tokens of "launched" records that this record revokes, because the attempt did not start after all.
    """

    place: PlannedAttempt
    host: str
    token: str
    at: float
    claimed_from: str | None = None
    boot_id: str | None = None
    voids: tuple[str, ...] = ()


class Settled(Struct, frozen=True, rename="camel"):
    """A record that an attempt is no longer pending. If ``attempt`` is None, it applies to all earlier attempts."""

    reason: SettleReason
    host: str
    token: str
    at: float
    attempt: int | None = None
    first_run_id: str | None = None


class Handoff(Struct, frozen=True, rename="camel"):
    """A record that ``from_host`` offers an attempt to the job's new owner. ``voids``: as in ``Pending``."""

    place: PlannedAttempt
    from_host: str
    token: str
    at: float
    voids: tuple[str, ...] = ()


RetryRecord: TypeAlias = Pending | Settled | Handoff


def encode(record: RetryRecord) -> dict[str, Json]:
    """Convert a record to its stored form."""
    common: dict[str, Json] = {"token": record.token, "at": _format_time(record.at)}
    data: dict[str, Json]
    if isinstance(record, Settled):
        data = {"kind": "settled", "reason": record.reason.value, "host": record.host, **common}
        data |= {"attempt": record.attempt, "firstRunId": record.first_run_id}
    else:
        place = record.place
        common["armedAt"] = _format_time(place.armed_at)
        data = {
            "kind": "pending" if isinstance(record, Pending) else "handoff",
            "attempt": place.attempt,
            "firstRunId": place.first_run_id,
            "scheduledAt": None if place.scheduled_at is None else _format_time(place.scheduled_at),
            "requestedFor": place.requested_for,
            "jobDigest": place.job_digest,
            "notBefore": _format_time(place.not_before),
        }
        if isinstance(record, Pending):
            data |= {"host": record.host, **common, "claimedFrom": record.claimed_from, "bootId": record.boot_id}
        else:
            data |= {"fromHost": record.from_host, **common}
        data["voids"] = [*record.voids] if record.voids else None
    return {key: value for key, value in data.items() if value is not None or key == "scheduledAt"}


def decode(data: Mapping[str, Json]) -> RetryRecord | None:
    """Parse a stored record. Return None if it is damaged or of an unknown kind."""
    kind, scheduled = data.get("kind"), data.get("scheduledAt")
    try:
        if kind == "settled":
            return decode_as(Settled, {**data, "at": _parse_time(data.get("at"))}, lenient=("attempt",))
        fields: dict[str, Json] = {
            **data,
            **{key: _parse_time(data.get(key)) for key in ("at", "notBefore", "armedAt")},
        }
        fields["scheduledAt"] = None if scheduled is None else round(_parse_time(scheduled))
    except (ValueError, OverflowError):
        return None
    # The stored form is flat, so the nested value is read from the same keys.
    nested = {**fields, "place": fields}
    if kind == "pending":
        return decode_as(Pending, nested, lenient=("voids",))
    return decode_as(Handoff, nested, lenient=("voids",)) if kind == "handoff" else None


def _format_time(wall: float) -> str:
    return datetime.fromtimestamp(wall, UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")


def _parse_time(text: Json) -> float:
    if not isinstance(text, str) or (moment := datetime.fromisoformat(text)).tzinfo is None:
        raise ValueError("expected an ISO 8601 time with a zone")
    return round_to_microseconds(moment.timestamp())  # Raises ValueError outside the years 1 to 9999.


def round_to_microseconds(wall: float) -> float:
    """Round a wall time to the stored precision, so that a record equals its copy read back from the store."""
    return datetime.fromtimestamp(wall, UTC).timestamp()


class JobFacts(Struct, frozen=True):
    """This node's knowledge of the job that a retry record belongs to.

    ``digest``: None if the job does not exist. ``deadline``: its ``startingDeadlineSeconds``.
    ``last_start``: the wall time at which its newest run started. ``last_scheduled``: its newest started occurrence.
    """

    digest: str | None
    enabled: bool
    reboot: bool
    policy: RetryPolicy
    deadline: Seconds | None = None
    last_start: float | None = None
    last_scheduled: EpochSeconds | None = None


class Leave(Struct, frozen=True):
    """Action: leave the record alone. If ``until`` is set, check it again at that wall time."""

    until: float | None = None


class Settle(Struct, frozen=True):
    """Action: record that the attempt will not run."""

    reason: SettleReason


class Rearm(Struct, frozen=True):
    """Action: resume this host's own pending attempt, which is due in ``delay`` seconds."""

    pending: Pending
    delay: Seconds


class TakeOver(Struct, frozen=True):
    """Action: try to take the attempt over from ``claimed_from``, keeping its original times."""

    place: PlannedAttempt
    claimed_from: str


def decide_at_startup(
    newest: RetryRecord | None, facts: JobFacts, *, host: str, boot_id: str | None, now: float
) -> Rearm | Settle | Leave:
    """Decide what a starting daemon does with a job's newest retry record. ``now`` is in wall seconds."""
    if not isinstance(newest, Pending) or newest.host != host:
        # The periodic scan handles handoffs and the attempts of other hosts.
        return Leave()
    if facts.reboot and None not in (newest.boot_id, boot_id) and newest.boot_id != boot_id:
        return Settle(SettleReason.REBOOTED)
    # Ignore start times: a manual run joins the sequence, and only a later occurrence supersedes it.
    reason = find_obsolete_reason(newest.place, replace(facts, last_start=None), now)
    # Cap the delay, in case the clock was ahead when the record was written.
    delay = min(newest.place.not_before - now, max(facts.policy.longest, MIN_DEFERRAL))
    return Rearm(newest, max(0.0, delay)) if reason is None else Settle(reason)


def decide_in_scan(
    newest: RetryRecord | None, facts: JobFacts, *, unsure: Pending | None, grace: Seconds, now: float
) -> TakeOver | Settle | Leave:
    """Decide what to do with a job's newest record, on a node that may run the job and has no retry sequence for it.

    ``unsure``: a record of this process whose write was not confirmed. ``grace``: how overdue another node's attempt
    must be for a takeover. ``now`` is in wall seconds.
    """
    match newest:
        case None | Settled():
            return Leave()
        case Handoff(place, owner):
            ready = now
        case Pending(place, owner):
            ready = now if newest == unsure else place.not_before + grace
        case _:
            assert_never(newest)
    if now < ready:
        return Leave(ready)
    match find_obsolete_reason(place, facts, now):
        case None:
            return TakeOver(place, owner)
        case SettleReason.JOB_REMOVED | SettleReason.CONFIG_CHANGED | SettleReason.DISABLED:
            # During a rollout, this node cannot know whose configuration is the current one.
            return Leave()
        case reason:
            return Settle(reason)


def find_obsolete_reason(place: PlannedAttempt, facts: JobFacts, now: float) -> SettleReason | None:
    """Return the reason why the attempt must not run, or None if it is still wanted."""
    if facts.digest is None:
        return SettleReason.JOB_REMOVED
    if not facts.enabled:
        return SettleReason.DISABLED
    if facts.digest != place.job_digest:
        return SettleReason.CONFIG_CHANGED
    if not facts.policy.allows(place.attempt):
        return SettleReason.EXHAUSTED
    if facts.deadline is not None and now > place.not_before + facts.deadline:
        return SettleReason.STARTING_DEADLINE
    later = facts.last_start is not None and facts.last_start > place.armed_at
    newer = facts.last_scheduled is not None and facts.last_scheduled > (place.scheduled_at or math.inf)
    return SettleReason.SUPERSEDED_BY_RUN if later or newer else None


def was_launched(tail: Sequence[RetryRecord], place: PlannedAttempt, tries: Sequence[Settled] = ()) -> bool:
    """Return True if any record shows that the attempt was launched, ignoring ``tries`` and revoked records.

    All records are checked: a "pending" record can arrive late after a hung write, and must not cause a second launch.
    """
    launch = (SettleReason.LAUNCHED, place.attempt, place.first_run_id)
    revoked = {token for record in tail if isinstance(record, Pending | Handoff) for token in record.voids}
    return any(
        (record.reason, record.attempt, record.first_run_id) == launch
        and record not in tries
        and record.token not in revoked
        for record in tail
        if isinstance(record, Settled)
    )


def is_still_owned(tail: Sequence[RetryRecord], pending: Pending, tries: Sequence[Settled]) -> bool:
    """Return True if ``tail`` contains ``pending``, followed only by ``tries``, this process's unconfirmed writes."""
    if pending not in tail:
        return False
    last = max(index for index, record in enumerate(tail) if record == pending)
    return all(record in tries for record in tail[last + 1 :])
