"""Slots, which let only one node at a time run a job with ``concurrencyScope: cluster``.

A slot is the lease ``slots/<job>`` in the state store. A node holds it as long as the job has a run there. Acquiring it
is a generator that yields requests and receives a ``SlotAnswer`` for each.

A record alone does not show that its holder is alive, because many stores keep it for ever and without a date.
"""

from collections.abc import Generator, Mapping
from collections.abc import Set as AbstractSet
from enum import Enum
from typing import Final, Literal, assert_never

from msgspec import Struct
from msgspec.structs import replace

from cronstable.election.rules.lease import clamp_ttl, compute_dead_time
from cronstable.election.rules.lease_state import ObservedRecord
from cronstable.model.clock import Instant, Seconds
from cronstable.model.job import Json
from cronstable.model.lease import Grant, Held, Holder, LeaseRecord, Observation, Seen, Unreadable, Vacant
from cronstable_daemon.model.decoding import decode_as

MIN_SLOT_TTL: Final[Seconds] = 5.0
"""The minimum of ``state.slotTtlSeconds``."""
SLOT_POLL_INTERVAL: Final[Seconds] = 1.0
"""Seconds between tries to acquire an occupied slot."""
WATCH_INTERVAL: Final[Seconds] = 0.5
"""Seconds between two looks for a sign of life."""
RENEWALS_PER_TTL: Final = 3
"""The number of renewals per ttl."""


class AcquireSlot(Struct, frozen=True):
    """A request to acquire the lease. ``over`` is the record to replace, if its holder is presumed dead."""

    over: Seen | None = None


class Adopt(Struct, frozen=True):
    """A request to renew a lease that this process acquired without receiving the answer."""

    grant: Grant


class ObserveSlot(Struct, frozen=True):
    """A request to read the lease, and the run list of the node ``holder``."""

    holder: str


class RequestCancel(Struct, frozen=True):
    """A request to append a record that asks the holder of ``fence`` to cancel its runs."""

    fence: int


class SleepRequest(Struct, frozen=True):
    """A request to sleep."""

    seconds: Seconds


type SlotRequest = AcquireSlot | Adopt | ObserveSlot | RequestCancel | SleepRequest


class SlotAnswer(Struct, frozen=True):
    """The result of a request ``sent`` at that boot time. ``observation`` is None if the store did not answer.

    ``listed`` answers ``ObserveSlot``. It is the version of the holder's run list, if that has a run of the job.
    """

    observation: Observation | None
    sent: float
    now: Instant
    listed: str | None = None


class Acquired(Struct, frozen=True):
    """The slot is taken at least ``until`` that boot time. ``dead`` is the previous holder, if it never released it."""

    grant: Grant
    until: float
    dead: Holder | None = None


class Occupied(Struct, frozen=True):
    """The node named ``holder`` has the slot, and is alive."""

    holder: str


class HolderUnknown(Struct, frozen=True):
    """The node named ``holder`` has the slot. The store could not show whether that node is alive."""

    holder: str


class SlotUnknown(Struct, frozen=True):
    """The store gave no usable answer. The slot is not acquired, and not known to be occupied."""


type AcquireResult = Acquired | Occupied | HolderUnknown | SlotUnknown


class WhenOccupied(Enum):
    """The strategy for a slot whose holder is alive."""

    GIVE_UP = "none"
    """Give up at its first sign of life. Used for ``Forbid``."""
    CANCEL_HOLDER = "end it"
    """Ask the holder to cancel its runs, then wait. Used for ``Replace``."""
    WAIT = "wait"
    """Wait. Used for a run that outlived its daemon, whose lease is about to expire."""


def acquire_slot(
    when_occupied: WhenOccupied,
    ttl: Seconds,
    observed: ObservedRecord | None,
    own_nonces: AbstractSet[str],
    started_at: Instant,
) -> Generator[SlotRequest, SlotAnswer, tuple[AcquireResult, ObservedRecord | None]]:
    """Acquire a slot. Return the result and the new ``observed``: the record last seen, and since when.

    Only a nonce in ``own_nonces`` proves that this process wrote a record. A live holder is awaited for at most twice
    the ttl. A record is replaced only after it has stayed unchanged for long enough, as a lease is.
    """
    over: Seen | None = None
    cancelled_fence: int | None = None
    while True:
        answer = yield AcquireSlot(over)
        match answer.observation:
            case Held(grant):
                dead = over.record.holder if over is not None else None
                return Acquired(grant, answer.sent + min(grant.ttl, ttl), dead), None
            case Vacant():
                observed = None
                patience = 2 * ttl
                outcome: AcquireResult = SlotUnknown()
            case Seen(record) if record.nonce in own_nonces:
                return (yield from _adopt(record, ttl)), None
            case Seen(record):
                is_refused = over is not None and _is_unchanged(over.record, record)
                observed = note_record(observed, record, answer.now.boot)
                if is_dead(observed, ttl, answer.now) and not is_refused:
                    over = Seen(record)
                    continue
                if when_occupied is WhenOccupied.GIVE_UP and not is_refused:
                    watched = yield from _watch_holder(observed, ttl)
                    if isinstance(watched, Occupied | HolderUnknown):
                        return watched, None
                    observed = watched
                    over = None
                    continue
                if when_occupied is WhenOccupied.CANCEL_HOLDER and cancelled_fence != record.fence:
                    cancelled_fence = record.fence
                    yield RequestCancel(record.fence)
                patience = 2 * max(ttl, clamp_ttl(record, ttl, MIN_SLOT_TTL))
                outcome = HolderUnknown(record.holder.name) if is_refused else Occupied(record.holder.name)
            case Unreadable() | None:
                return SlotUnknown(), observed
            case _:
                assert_never(answer.observation)
        if answer.now.boot >= started_at.boot + patience:
            return outcome, observed
        over = None
        yield SleepRequest(SLOT_POLL_INTERVAL)


def _adopt(record: LeaseRecord, ttl: Seconds) -> Generator[SlotRequest, SlotAnswer, Acquired | SlotUnknown]:
    answer = yield Adopt(make_grant(record))
    if isinstance(answer.observation, Held):
        grant = answer.observation.grant
        return Acquired(grant, answer.sent + min(grant.ttl, ttl))
    return SlotUnknown()


def _watch_holder(
    observed: ObservedRecord, ttl: Seconds
) -> Generator[SlotRequest, SlotAnswer, Occupied | HolderUnknown | ObservedRecord | None]:
    """Wait for a sign that the holder of a record runs the job, and return ``Occupied``.

    The signs are a renewal, a new version of a run list that has the job, and a release that names a run.
    Without a sign, return the record once its holder counts as dead, or None once the slot is vacant.
    """
    record = observed.record
    holder = observed.record.holder.name
    first: SlotAnswer | None = None
    silent_since: float | None = None
    while True:
        answer = yield ObserveSlot(holder)
        match answer.observation:
            case Vacant() as vacant:
                return Occupied(holder) if vacant.returned else None
            case Seen(found) if not _is_unchanged(found, record):
                return Occupied(found.holder.name)
            case Seen():
                first = first or answer
                if answer.listed not in (None, first.listed):
                    return Occupied(holder)
                if silent_since is not None:
                    # The holder may have lost the store too, so its time to renew begins again.
                    observed = ObservedRecord(record, answer.now.boot)
                    silent_since = None
                if is_dead(observed, ttl, answer.now):
                    return observed
            case _:
                silent_since = answer.sent if silent_since is None else silent_since
                if answer.now.boot >= silent_since + 2 * ttl:
                    return HolderUnknown(holder)
        yield SleepRequest(WATCH_INTERVAL)


def note_record(observed: ObservedRecord | None, record: LeaseRecord, boot: float) -> ObservedRecord:
    """Return ``observed`` if ``record`` is unchanged, or else a new observation that begins at ``boot``."""
    return observed if observed is not None and _is_unchanged(observed.record, record) else ObservedRecord(record, boot)


def is_dead(observed: ObservedRecord, ttl: Seconds, now: Instant) -> bool:
    """Return True if a record has stayed unchanged for so long that it may be replaced."""
    return now.boot >= compute_dead_time(observed, clamp_ttl(observed.record, ttl, MIN_SLOT_TTL), now)


def make_grant(record: LeaseRecord) -> Grant:
    """Return the grant for a record that this process has written."""
    return Grant(record.holder, record.fence, record.nonce, record.ttl, record.expires_at)


def _is_unchanged(a: LeaseRecord, b: LeaseRecord) -> bool:
    return (a.holder, a.fence, a.nonce, a.mark) == (b.holder, b.fence, b.nonce, b.mark)


class Slot(Struct, frozen=True):
    """This node's state for one slot. ``refs`` counts the local runs that use it.

    ``grant``: the lease, if held. It is valid at least ``until`` that boot time.
    ``lost``: runs are active here, but another node may have the slot. ``holder`` is that node's name, if known.
    """

    refs: int = 0
    grant: Grant | None = None
    until: float = float("-inf")
    lost: bool = False
    holder: str | None = None


class SlotLost(Struct, frozen=True):
    """The slot was just lost. Local runs continue and may overlap with those of another node."""

    holder: str | None


class Regained(Struct, frozen=True):
    """A slot that seemed lost was renewed, so no other node took it in between."""


type Renewal = SlotLost | Regained | None


def add_run(slot: Slot, entered: Acquired | None) -> Slot:
    """Add a local run to the slot. Pass ``entered`` if this run acquired the lease."""
    if entered is None:
        return replace(slot, refs=slot.refs + 1)
    return Slot(slot.refs + 1, entered.grant, entered.until)


def remove_run(slot: Slot) -> tuple[Slot, Grant | None]:
    """Remove a local run from the slot. After the last run, also return the grant to release."""
    if slot.refs > 1:
        return replace(slot, refs=slot.refs - 1), None
    return Slot(holder=slot.holder if slot.lost else None), slot.grant


def apply_renewal(
    slot: Slot, observation: Observation | None, ttl: Seconds, sent: float, boot: float
) -> tuple[Slot, Renewal]:
    """Apply the result of a renewal. ``sent`` and ``boot`` are the boot times of its request and answer."""
    grant = slot.grant
    match observation:
        case Held(new):
            kept = replace(slot, grant=new, until=sent + min(new.ttl, ttl), lost=False, holder=None)
            return kept, Regained() if slot.lost else None
        case Seen(record) if grant is not None and not grant.owns(record):
            gone = replace(slot, grant=None, lost=True, holder=record.holder.name)
            is_known = slot.lost and slot.holder == gone.holder
            return gone, None if is_known else SlotLost(gone.holder)
        case Vacant():
            return replace(slot, grant=None, lost=True), None if slot.lost else SlotLost(None)
        case Seen() | Unreadable() | None:
            if slot.lost or boot < slot.until:
                return slot, None
            # Another node may hold the slot by now. Keep the grant, because a later renewal may still succeed.
            return replace(slot, lost=True), SlotLost(None)


class _CancelRecord(Struct):
    kind: Literal["cancel"]
    fence: int
    by: object = "another node"


def encode_cancel(fence: int, by: str, at: float) -> Mapping[str, Json]:
    """Return the record for ``slots/<job>`` in which node ``by`` asks the holder of ``fence`` to cancel its runs."""
    return {"kind": "cancel", "fence": fence, "by": by, "at": at}


def find_canceller(record: Mapping[str, Json] | None, fence: int) -> str | None:
    """Return the name of the requesting node if ``record`` cancels the runs under ``fence``, otherwise None."""
    cancel = decode_as(_CancelRecord, record)
    return str(cancel.by) if cancel is not None and cancel.fence == fence else None
