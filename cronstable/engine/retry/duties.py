"""Keeps a waiting attempt in the claim log while the next leader could not find it in a state store."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct

from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.rules.metadata import DONE, DUTY
from cronstable.engine.claims.rules.sweep import is_claimable
from cronstable.engine.claims.rules.types import OccurrenceState, OpenClaim
from cronstable.engine.retry.rules.records import FailedRun, Handoff, OpenRecord, PlannedAttempt, get_writer
from cronstable.model.clock import EpochSeconds
from cronstable.model.decoding import decode_as
from cronstable.model.job import Job, Json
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


def is_claimed(name: str, place: PlannedAttempt, claims: Iterable[OpenClaim]) -> bool:
    """Return True if one of ``claims`` is for this attempt of the job ``name``, or for a later one."""
    return any((each.job, each.at) == (name, place.scheduled_at) and each.attempt >= place.attempt for each in claims)


class RetryDuties:
    """Adds and ends the duties of waiting attempts, and says what the claim log knows of them."""

    def __init__(self, claims: LocalClaims) -> None:
        self._claims = claims

    def covers(self, job: Job) -> bool:
        """Return True if there is a claim log, and the next leader answers for the retries of ``job``."""
        # The session outlasts the election of a stopping daemon.
        return self._claims.needs_claim(job) or (self._claims.session is not None and is_claimable(job))

    def add(self, name: str, record: OpenRecord) -> None:
        """Take on the duty of an attempt of the job ``name``."""
        place = record.place
        # The last few revoked launches are enough, because the stored records list the earlier ones.
        value: list[Json] = [name, get_writer(record), [*record.voids[-4:]], place.attempt, place.first_run_id]
        value += [place.scheduled_at, place.job_digest, place.not_before, place.armed_at, place.requested_for]
        value.append(None if place.failed is None else place.failed.encode())
        if place.params or place.started_by is not None:
            value += [[[*pair] for pair in place.params], place.started_by]
        self._claims.add_duty(make_duty_key(record), {"v": value})

    def release(self, name: str, record: OpenRecord) -> None:
        """Pass an attempt to the leader."""
        self.add(name, record)
        self._claims.release_duty(make_duty_key(record))

    def finish(self, key: str) -> None:
        """End the duty with this key, if this process has it."""
        self._claims.finish_duty(key)

    def is_offered(self, name: str, at: EpochSeconds) -> bool:
        """Return True if the claim log or a handover note has a retry of the occurrence, or will."""
        if (session := self._claims.session) is None:
            return False
        duties = session.runs.duties.list_open(session.state.ledger, session.handover, PREFIX)
        found = (decode_duty(duty) for duty in duties if isinstance(duty, dict))
        return any((job, offer.place.scheduled_at) == (name, at) for job, offer in filter(None, found))

    def find_fence(self, record: OpenRecord) -> int | None:
        """Return the log's fence if it had the attempt's duty when this node last led, or else None."""
        session = self._claims.session
        memo = None if session is None else session.state.ledger.memos.get(DUTY + make_duty_key(record))
        return None if session is None or memo is None or memo.value is DONE else session.state.ledger.fence

    @property
    def fence(self) -> int | None:
        """The log's fence while this node leads and has read the log, or else None."""
        session = self._claims.open_session
        return None if session is None else session.state.ledger.fence

    def is_unclaimed(self, name: str, place: PlannedAttempt) -> bool:
        """Return True if this node leads, and the log has no start and no open claim of the attempt."""
        session = self._claims.open_session
        if session is None or place.scheduled_at is None or self.has_started(name, place):
            return False
        return not is_claimed(name, place, session.state.ledger.open.values())

    def has_started(self, name: str, place: PlannedAttempt) -> bool:
        """Return True if the log shows that the attempt, or a later one, has started."""
        session, at = self._claims.session, place.scheduled_at
        found = None if session is None or at is None else session.state.ledger.get_decision(name, at)
        return found is not None and found.state is OccurrenceState.STARTED and found.attempt >= place.attempt
