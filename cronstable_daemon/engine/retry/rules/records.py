"""The stored records that let a retry survive a restart or move to another node.

Each job has one stream, in which the records of several sequences can alternate. Times are wall seconds in memory and
ISO 8601 in the store. The field names of the records, in camel case, are the stored keys.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from enum import StrEnum
from typing import Annotated, Final

from msgspec import Meta, Struct, field
from msgspec.structs import astuple

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import Json
from cronstable.model.runs import Outcome, Params, RunKey, RunRecord, Trigger
from cronstable_daemon.model.decoding import decode_as

REASON_LENGTH: Final = 120
"""The number of characters that are kept of the reason why a run failed."""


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


class FailedRun(Struct, frozen=True, array_like=True):
    """A summary of the run that an attempt follows. It is enough for a report, in case the history row is lost."""

    run_id: str
    scheduled_at: EpochSeconds | None
    attempt: int
    trigger: Trigger
    node: str
    exit_code: int | None
    finished_at: float
    duration: Seconds | None
    reason: str

    @classmethod
    def from_record(cls, run: RunRecord, node: str) -> FailedRun:
        """Summarise ``run``. ``node`` is used if it names no node."""
        key = run.key
        reason = (run.fail_reason or "")[:REASON_LENGTH]
        ended = round(run.finished_at, 6)
        duration = None if run.duration is None else round(run.duration, 6)
        node = run.node or node
        return cls(key.run_id, key.scheduled_at, key.attempt, key.trigger, node, run.exit_code, ended, duration, reason)

    def to_record(self, first: RunKey) -> RunRecord:
        """Return the run's record, without output. ``first`` is the first run of its sequence."""
        key = replace(
            first, run_id=self.run_id, scheduled_at=self.scheduled_at, attempt=self.attempt, trigger=self.trigger
        )
        ended, duration = self.finished_at, self.duration
        started = None if duration is None else ended - duration
        return RunRecord(key, Outcome.FAILURE, self.exit_code, started, ended, duration, self.reason, node=self.node)

    def encode(self) -> list[Json]:
        """Return the stored form."""
        return [field.value if isinstance(field, Trigger) else field for field in astuple(self)]


class PlannedAttempt(Struct, frozen=True, rename="camel"):
    """A planned ``attempt`` (1 is the first retry) of the occurrence whose first run was ``first_run_id``.

    ``scheduled_at``: None for a manual or @reboot run. ``job_digest``: the job definition that failed.
    ``not_before``: when the attempt is due. ``armed_at``: when the previous one failed; a later run supersedes it.
    ``failed``: None in the records of version 2.1 and older.
    ``round_start``: the number of the rerun that the attempt retries, or 0. ``line_key``: that of a crontab's job.
    ``is_pinned``: it was planned for one node, which launches it without the lock.
    """

    attempt: Annotated[int, Meta(ge=1)]
    first_run_id: str
    scheduled_at: EpochSeconds | None
    job_digest: str
    not_before: float
    armed_at: float
    requested_for: EpochSeconds | None = None
    failed: FailedRun | None = None
    params: Params = ()
    started_by: str | None = None
    round_start: int = 0
    line_key: str | None = None
    is_pinned: bool = False

    def make_first_key(self, job: str) -> RunKey:
        """Return the key of the sequence's first run."""
        trigger = Trigger.MANUAL if self.scheduled_at is None else Trigger.SCHEDULE
        request = self.requested_for, self.params, self.started_by
        return RunKey(self.first_run_id, job, self.scheduled_at, 0, trigger, *request)

    def is_reached_by(self, key: RunKey) -> bool:
        """Return True if ``key`` is this attempt or a later one, for the same time and with the same parameters."""
        is_same_time = key.scheduled_at == self.scheduled_at and key.requested_for == self.requested_for
        return is_same_time and key.params == self.params and key.attempt >= self.attempt

    @property
    def identity(self) -> tuple[str, int]:
        """A value that is the same in all records of this attempt."""
        return self.first_run_id, self.attempt


class Pending(Struct, frozen=True, rename="camel"):
    """A record that ``host`` is waiting to launch an attempt. ``token`` is unique to the record.

    ``claimed_from``: the previous owner. ``boot_id``: the host's operating system boot, if known.
    ``revoked_tokens``: tokens of "launched" records that this record revokes, because the attempt did not start.
    ``logged_in``: the fence of a term in which the claim log had the outbox entry. Only a local store has it.
    """

    planned: PlannedAttempt
    host: str
    token: str
    at: float
    claimed_from: str | None = None
    boot_id: str | None = None
    revoked_tokens: tuple[str, ...] = field(default=(), name="voids")
    logged_in: int | None = None


class Settled(Struct, frozen=True, rename="camel"):
    """A record that an attempt is no longer pending. If ``attempt`` is None, it applies to all earlier attempts."""

    reason: SettleReason
    host: str
    token: str
    at: float
    attempt: int | None = None
    first_run_id: str | None = None


class Handoff(Struct, frozen=True, rename="camel"):
    """A record that ``from_host`` offers an attempt to the job's new owner. ``revoked_tokens``: as in ``Pending``."""

    planned: PlannedAttempt
    from_host: str
    token: str
    at: float
    revoked_tokens: tuple[str, ...] = field(default=(), name="voids")


type OpenRecord = Pending | Handoff
type RetryRecord = Pending | Settled | Handoff


def encode(record: RetryRecord) -> dict[str, Json]:
    """Convert a record to its stored form."""
    common: dict[str, Json] = {"token": record.token, "at": _format_time(record.at)}
    data: dict[str, Json]
    if isinstance(record, Settled):
        data = {"kind": "settled", "reason": record.reason.value, "host": record.host, **common}
        data |= {"attempt": record.attempt, "firstRunId": record.first_run_id}
    else:
        planned = record.planned
        common["armedAt"] = _format_time(planned.armed_at)
        data = {
            "kind": "pending" if isinstance(record, Pending) else "handoff",
            "attempt": planned.attempt,
            "firstRunId": planned.first_run_id,
            "scheduledAt": None if planned.scheduled_at is None else _format_time(planned.scheduled_at),
            "requestedFor": planned.requested_for,
            "params": [[*pair] for pair in planned.params] or None,
            "startedBy": planned.started_by,
            "jobDigest": planned.job_digest,
            "notBefore": _format_time(planned.not_before),
            "failed": None if planned.failed is None else planned.failed.encode(),
            "roundStart": planned.round_start or None,
            "lineKey": planned.line_key,
            "isPinned": planned.is_pinned or None,
        }
        if isinstance(record, Pending):
            data |= {"host": record.host, **common, "claimedFrom": record.claimed_from, "bootId": record.boot_id}
            data["loggedIn"] = record.logged_in
        else:
            data |= {"fromHost": record.from_host, **common}
        data["voids"] = [*record.revoked_tokens] if record.revoked_tokens else None
    return {key: value for key, value in data.items() if value is not None or key == "scheduledAt"}


def decode(data: Mapping[str, Json]) -> RetryRecord | None:
    """Parse a stored record. Return None if it is damaged or of an unknown kind."""
    kind = data.get("kind")
    scheduled = data.get("scheduledAt")
    try:
        if kind == "settled":
            return decode_as(Settled, {**data, "at": _parse_time(data.get("at"))}, lenient=("attempt",))
        fields: dict[str, Json] = {
            **data,
            **{key: _parse_time(data.get(key)) for key in ("at", "notBefore", "armedAt")},
        }
        fields["scheduledAt"] = None if scheduled is None else round(_parse_time(scheduled))
    except ValueError, OverflowError:
        return None
    if decode_as(FailedRun, fields.get("failed")) is None:
        fields["failed"] = None
    # The stored form is flat, so the nested value is read from the same keys.
    nested = {**fields, "planned": fields}
    if kind == "pending":
        return decode_as(Pending, nested, lenient=("voids", "loggedIn"))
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


def get_writer(record: RetryRecord) -> str:
    """Return the node that wrote a record."""
    return record.from_host if isinstance(record, Handoff) else record.host


def drop_settled(records: Iterable[RetryRecord]) -> list[OpenRecord]:
    """Return the "pending" and "handoff" records, also of attempts that a later record has closed."""
    return [record for record in records if not isinstance(record, Settled)]


def find_latest(tail: Sequence[RetryRecord], first_run_id: str, tries: Sequence[Settled] = ()) -> RetryRecord | None:
    """Return the record that determines the state of one sequence, ignoring ``tries`` and revoked records.

    It is not always the sequence's last record, because a write that hung can arrive after later ones.
    """
    revoked = {token for record in drop_settled(tail) for token in record.revoked_tokens}
    latest: RetryRecord | None = None
    for record in tail:
        if isinstance(record, Settled):
            counts = record.first_run_id in (None, first_run_id) and record not in tries and record.token not in revoked
        else:
            counts = record.planned.first_run_id == first_run_id
        if counts and (latest is None or _replaces(record, latest)):
            latest = record
    return latest


def _replaces(record: RetryRecord, earlier: RetryRecord) -> bool:
    """Return True if ``record`` becomes the state of its sequence in place of ``earlier``."""
    number, before = (each.attempt if isinstance(each, Settled) else each.planned.attempt for each in (record, earlier))
    if number is None or before is None:
        return True
    if number != before:
        return number > before
    if isinstance(record, Settled) or isinstance(earlier, Settled):
        return isinstance(record, Settled)
    # The record that planned an attempt does not undo its takeover.
    is_plan = isinstance(record, Pending) and record.claimed_from is None and not record.revoked_tokens
    return not (is_plan and isinstance(earlier, Pending) and earlier.claimed_from is not None)


def is_closed(tail: Sequence[RetryRecord], planned: PlannedAttempt, tries: Sequence[Settled] = ()) -> bool:
    """Return True if the attempt was launched or has ended. ``tries`` are this daemon's unconfirmed launches."""
    latest = find_latest(tail, planned.first_run_id, tries)
    if isinstance(latest, Settled):
        return latest.attempt is None or latest.attempt >= planned.attempt
    return latest is not None and latest.planned.attempt > planned.attempt


def find_last_launch(tail: Sequence[RetryRecord]) -> tuple[PlannedAttempt, Settled] | None:
    """Return the stream's last attempt and its "launched" record, if that record is the last of its sequence."""
    planned = next((record.planned for record in reversed(tail) if not isinstance(record, Settled)), None)
    latest = None if planned is None else find_latest(tail, planned.first_run_id)
    if planned is None or not isinstance(latest, Settled):
        return None
    is_launched = latest.reason is SettleReason.LAUNCHED and latest.attempt == planned.attempt
    return (planned, latest) if is_launched else None


def list_open(tail: Sequence[RetryRecord]) -> list[OpenRecord]:
    """Return the waiting attempt of each sequence, the newest occurrence first.

    Version 2.1 ends an attempt by appending any other record. Its records are therefore open only at the stream's end.
    """
    sequences = dict.fromkeys(record.planned.first_run_id for record in drop_settled(reversed(tail)))
    found = []
    for first_run_id in sequences:
        latest = find_latest(tail, first_run_id)
        if isinstance(latest, Pending | Handoff):
            is_from_2_1 = latest.planned.failed is None
            if not is_from_2_1 or latest == tail[-1]:
                found.append(latest)
    return sorted(found, key=lambda record: (record.planned.scheduled_at or 0, record.planned.attempt), reverse=True)
