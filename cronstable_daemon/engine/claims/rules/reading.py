"""Reads the claim log at the beginning of a term, and finds the times that lost records may have decided."""

import math
from types import MappingProxyType
from typing import Final

from msgspec import to_builtins
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds, Instant
from cronstable.model.job import Json
from cronstable.model.lease import Span
from cronstable_daemon.engine.claims.rules import clocks, metadata
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.claims.rules.known_jobs import to_wall
from cronstable_daemon.engine.claims.rules.types import (
    Alarm,
    ClaimState,
    Command,
    EarlyRange,
    Ledger,
    Record,
    Remembered,
    RunChanges,
    Term,
    TermPhase,
)

MISSING_RECORD_TIMEOUT: Final = 3.0
"""Seconds to retry reading a record that must exist before the log counts as damaged."""
MAX_UNREADABLE_RECORDS: Final = 100
"""Number of consecutive missing or damaged records after which the reader jumps to the last record."""

type Result = tuple[ClaimState, tuple[Command, ...]]


def handle_span(state: ClaimState, span: Span, now: Instant) -> ClaimState:
    """Begin to read the log, now that the store has listed it."""
    term = state.term
    if term is None or term.phase is not TermPhase.READ_SPAN:
        return state
    ledger, remembered = state.ledger, state.remembered
    if (ledger.fence, ledger.last) > (remembered.fence, remembered.last):
        remembered = Remembered(ledger.fence, ledger.last, ledger.decided, ledger.reach, ledger.metadata)
    state = clocks.record_store_time(state, span.at, now)
    state = replace(state, ledger=Ledger(), remembered=remembered, fence=max(state.fence, ledger.fence))
    term = replace(term, hole_until=0, has_jumped=False)
    last = max(term.last, span.last)
    if last == 0:
        # The listing shows no log. Only creating record 1 can prove that.
        return replace(state, term=replace(term, phase=TermPhase.OPENING, cursor=1, raise_floor=True))
    term = replace(
        term, phase=TermPhase.READ, first=max(1, span.first), last=last, peek=last, unread=0, raise_floor=False
    )
    return replace(state, term=term)


def handle_read(state: ClaimState, number: int, data: bytes | None, now: Instant) -> Result:
    """Apply a record that was read, or its absence, and choose what to read next."""
    term = state.term
    if term is None or term.phase is not TermPhase.READ:
        return state, ()
    must_exist = number <= term.last
    is_missing = data is None and must_exist
    if is_missing and (again := _plan_reading_again(term, number, now)) is not None:
        return replace(state, term=again), ()
    record, alarms = _parse_record(number, data, expected=must_exist)
    term = replace(term, has_gap=term.has_gap or is_missing, unread=term.unread + 1 if record is None else 0)
    if term.peek is not None:
        if number == term.peek:
            term = _choose_first_record(term, number, record)
        return replace(state, term=term), alarms
    if number != term.cursor:
        return state, ()
    if data is None and not must_exist:
        # This is the end of the log.
        return replace(state, term=replace(term, phase=TermPhase.OPENING)), ()
    return _apply_next(state, term, number, record), alarms


def _plan_reading_again(term: Term, number: int, now: Instant) -> Term | None:
    """Return the term that looks for a missing record once more, or None if the record counts as lost.

    A network file system can hide a new file for a while. Only the first gap is waited for, because no job starts
    during the wait. The raised floor covers further gaps.
    """
    missing_since = now.boot
    if term.first_miss is not None:
        missed_number, missed_at = term.first_miss
        if missed_number == number:
            missing_since = missed_at
    if term.has_gap or now.boot >= missing_since + MISSING_RECORD_TIMEOUT:
        return None
    return replace(term, phase=TermPhase.READ_SPAN, peek=None, first_miss=(number, missing_since))


def _apply_next(state: ClaimState, term: Term, number: int, record: Record | None) -> ClaimState:
    """Apply the record at the cursor, which is None if it is missing or damaged, and advance the cursor."""
    if record is None:
        # The record may have closed any of the open claims, and removed any metadata item.
        kept = metadata.keep_harmless(state.ledger.metadata)
        ledger = replace(state.ledger, last=number, open=MappingProxyType({}), metadata=kept)
    else:
        if (record.head.fence, number) == (state.remembered.fence, state.remembered.last):
            # This process knows how far the log had decided, however many records before this one are lost.
            term = replace(term, has_jumped=False)
        if term.raise_floor and not term.has_jumped:
            term = replace(term, hole_until=max(term.hole_until, _bound_hole(state, number, record)))
        ledger = claim_records.apply(state.ledger, number, record)
    after = max(number + 1, term.first)
    if term.unread >= MAX_UNREADABLE_RECORDS:
        after = max(after, term.last)
        term = replace(term, has_jumped=True)
    raise_floor = record is None or term.has_jumped
    term = replace(term, cursor=after, last=max(term.last, number), raise_floor=raise_floor)
    return replace(state, term=term, ledger=ledger)


def _bound_hole(state: ClaimState, number: int, record: Record) -> EpochSeconds:
    """Return the latest time that the lost records before ``record`` can have decided on."""
    head, remembered = record.head, state.remembered
    if (head.fence, number) <= (remembered.fence, remembered.last):
        return remembered.reach
    # They were written earlier, and by the same clock if the term is the same.
    return head.at + (0 if head.term == state.ledger.term else clocks.CLOCK_TOLERANCE)


def _parse_record(number: int, data: bytes | None, *, expected: bool) -> tuple[Record | None, tuple[Alarm, ...]]:
    if data is None:
        if not expected:
            return None, ()
        return None, (Alarm("claims-damaged", f"record {number} of the claim log is missing"),)
    try:
        return claim_records.decode(data), ()
    except claim_records.DamagedRecordError as error:
        return None, (Alarm("claims-damaged", f"record {number} of the claim log: {error}"),)


def _choose_first_record(term: Term, number: int, record: Record | None) -> Term:
    """Choose the first record to read. Any readable record names it, so the search goes backwards from the end."""
    if record is not None:
        return replace(term, peek=None, cursor=min(number, max(1, record.head.low)), raise_floor=False)
    if term.unread >= MAX_UNREADABLE_RECORDS:
        return replace(term, peek=None, cursor=term.last, raise_floor=True, has_jumped=True)
    if number <= term.first:
        return replace(term, peek=None, cursor=number, raise_floor=True)
    return replace(term, peek=number - 1, raise_floor=True)


def has_gone_back(state: ClaimState) -> bool:
    """Return True if the log that was read for this term is whole, but shorter than this process has seen it."""
    ledger = state.ledger
    remembered = state.remembered
    is_whole = state.term is None or not state.term.raise_floor
    return is_whole and (ledger.fence, ledger.last) < (remembered.fence, remembered.last)


def find_unseen_loss(state: ClaimState, now: Instant) -> EpochSeconds:
    """Return the time up to which a rollback has removed records that this process has not read, or else 0."""
    until = 0 if state.forgot_until is None else to_wall(state.forgot_until, now)
    # A later record is from a leader that has worked since the rollback.
    return until if state.ledger.written_at <= until else 0


def remembers_all(state: ClaimState, now: Instant) -> bool:
    """Return True if this process had seen all records before this term, including those that are lost."""
    ledger, remembered = state.ledger, state.remembered
    if find_unseen_loss(state, now):
        return False
    return has_gone_back(state) or (ledger.fence, ledger.last) == (remembered.fence, remembered.last)


def cover_lost_records(
    state: ClaimState, term: Term, now: Instant
) -> tuple[EpochSeconds, RunChanges, tuple[Alarm, ...]]:
    """Return the floor, the changes and the alarms of the record that opens a term.

    The floor covers every time that a lost record may have claimed. The metadata keeps them until they have a row.
    """
    ledger, remembered = state.ledger, state.remembered
    # No claim can be for a time later than every clock.
    latest = math.floor(max(now.wall, clocks.estimate_store_time(state, now) or 0) + clocks.CLOCK_TOLERANCE)
    floor = latest if term.raise_floor else min(latest, term.hole_until)
    forgotten = find_unseen_loss(state, now)
    alarms = []
    if has_gone_back(state):
        text = (
            f"the store went back in time: the claim log ends at record {ledger.last}, but this node has seen "
            f"{remembered.last}"
        )
        alarms.append(Alarm("rollback", text))
        forgotten = max(forgotten, min(remembered.reach, latest + clocks.MAX_CLOCK_LEAD))
    floor = max(floor, forgotten, ledger.floor)
    changes: dict[str, Json] = {}
    if forgotten:
        changes[metadata.FORGOTTEN] = forgotten
    if floor > ledger.decided:
        after = ledger.decided
        if (unknown := metadata.read_unknown(ledger)) is not None:
            unknown_after, _ = unknown
            # A range that begins at 0 stands for a new log, which has forgotten nothing. A rollback does not extend it.
            if unknown_after != 0 or not forgotten:
                after = unknown_after
        changes[metadata.UNKNOWN] = [after, floor]
    if term.raise_floor and floor < remembered.reach <= latest + clocks.MAX_CLOCK_LEAD:
        # A fast clock has decided these times in the lost records.
        changes[metadata.EARLY] = to_builtins([*ledger.early, EarlyRange(floor, remembered.reach)])
    if not ledger.last:
        changes[metadata.IDLE] = clocks.add_idle_range((), clocks.IdleRange(0, floor))
    return floor, RunChanges(metadata=changes), tuple(alarms)
