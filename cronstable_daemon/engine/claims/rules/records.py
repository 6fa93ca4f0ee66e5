"""Encodes claim records as canonical JSON, decodes them and applies them to a ledger.

Version 2.0 fixed the keys of a record, and any other key or encoding counts as damage. The later additions,
``RunChanges``, are therefore one JSON text at the end of the returned run ids. Readers ignore unknown fields in it.
"""

import json
from collections.abc import Mapping
from types import MappingProxyType
from typing import Annotated, Final

from msgspec import Meta, Struct, ValidationError, convert, field, to_builtins
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable_daemon.engine.claims.rules import metadata, open_claims
from cronstable_daemon.engine.claims.rules.clocks import MAX_CLOCK_LEAD
from cronstable_daemon.engine.claims.rules.types import (
    EarlyRange,
    Head,
    KnownSince,
    Ledger,
    LoggedDecision,
    OccurrenceState,
    Record,
    RunChanges,
    Skip,
    Start,
)

VERSION: Final = 1
type _Bounded = Annotated[int, Meta(ge=0, le=2**62)]
"""A plausible fence or floor. Lease files use the same bound."""


class DamagedRecordError(ValueError):
    """The bytes are not a claim record of the supported version."""


class _StoredRecord(Struct, omit_defaults=True):
    """The JSON layout of a claim record."""

    version: int = field(name="v")
    nonce: str = field(name="n")
    term: str = field(name="o")
    fence: _Bounded = field(name="f")
    writer: tuple[str, str] = field(name="w")
    at: int = field(name="t")
    floor: _Bounded = field(name="fl")
    low: int = field(name="lo")
    known: tuple[str, int, dict[str, int]] = field(name="k")
    starts: tuple[tuple[str, int, int], ...] = field(name="s", default=())
    skips: tuple[tuple[str, int, str], ...] = field(name="x", default=())
    spawned: tuple[str, ...] = field(name="b", default=())
    returned: tuple[str, ...] = field(name="r", default=())


def encode(record: Record) -> bytes:
    """Return the canonical JSON of ``record``. Equal records have equal bytes."""
    head = record.head
    returned = record.returned
    if record.changes is not None:
        # Older versions reject an unknown key, but ignore a returned run id that they do not know.
        returned = (*returned, _dump(record.changes))
    stored = _StoredRecord(
        version=VERSION,
        nonce=head.nonce,
        term=head.term,
        fence=head.fence,
        writer=(head.node, head.token),
        at=head.at,
        floor=head.floor,
        low=head.low,
        known=(head.known.digest, head.known.since, dict(head.known.changed)),
        starts=tuple((start.job, start.at, start.attempt) for start in record.starts),
        skips=tuple((skip.job, skip.at, skip.reason) for skip in record.skips),
        spawned=record.spawned,
        returned=returned,
    )
    return _dump(stored).encode("utf-8", "surrogatepass")


def _dump(value: Struct) -> str:
    # Names may contain lone surrogates, which msgspec.json rejects.
    return json.dumps(to_builtins(value), sort_keys=True, separators=(",", ":"), ensure_ascii=False)


def decode(data: bytes) -> Record:
    """Parse a claim record. Raise ``DamagedRecordError`` for any bytes that ``encode`` could not have produced."""
    try:
        document = json.loads(data.decode("utf-8", "surrogatepass"))
        if isinstance(document, dict) and document.get("v") != VERSION:
            raise ValueError(f"version {document.get('v')!r} is unknown")
        stored = convert(document, _StoredRecord)
        returned = stored.returned
        changes = None
        if returned and returned[-1].startswith("{"):
            changes = convert(json.loads(returned[-1]), RunChanges)
            returned = returned[:-1]
    except (ValueError, ValidationError, RecursionError) as error:
        raise DamagedRecordError(f"not a claim record: {error}") from None
    digest, since, changed = stored.known
    known = KnownSince(digest, since, MappingProxyType(changed))
    head = Head(stored.nonce, stored.term, stored.fence, *stored.writer, stored.at, stored.floor, stored.low, known)
    starts = tuple(Start(*row) for row in stored.starts)
    skips = tuple(Skip(*row) for row in stored.skips)
    if _dump(stored).encode("utf-8", "surrogatepass") != data:
        raise DamagedRecordError("not a claim record in canonical form")
    return Record(head, starts, skips, stored.spawned, returned, changes)


def apply(ledger: Ledger, number: int, record: Record) -> Ledger:
    """Return the ledger after record ``number``. Records must be applied in order."""
    head = record.head
    changes = record.changes or RunChanges()
    if changes.rewind:
        ledger = rewind(ledger, head.floor, changes.through, head.at)
    unstarted = dict(ledger.unstarted)
    updates: dict[EpochSeconds, dict[str, LoggedDecision]] = {}

    def put(job: str, at: EpochSeconds, decision: LoggedDecision) -> None:
        before = updates.get(at, {}).get(job) or ledger.get_decision(job, at)
        if before is not None:
            unstarted.pop(before.run_id, None)
        if decision.state is OccurrenceState.CLAIMED:
            unstarted[decision.run_id] = (job, at)
        updates.setdefault(at, {})[job] = decision

    for run_id in record.spawned:
        if run_id in unstarted:
            job, at = unstarted[run_id]
            decision = updates.get(at, {}).get(job) or ledger.decisions[at][job]
            put(job, at, replace(decision, state=OccurrenceState.STARTED))
    for skip in record.skips:
        waited = (wait.attempt for wait in metadata.list_waits(ledger, skip.job) if wait.at == skip.at)
        attempt = max(0, ledger.get_last_attempt(skip.job, skip.at), *waited)
        put(skip.job, skip.at, LoggedDecision(OccurrenceState.SKIPPED, number, head.at, attempt, reason=skip.reason))
    for index, start in enumerate(record.starts):
        run_id = record.derive_run_id(index)
        put(start.job, start.at, LoggedDecision(OccurrenceState.CLAIMED, number, head.at, start.attempt, run_id))
    floor = max(ledger.floor, head.floor)
    decisions, first_records = _merge(ledger, updates, number, floor)
    unstarted = {run: (job, at) for run, (job, at) in unstarted.items() if job in decisions.get(at, ())}
    decided = (*((start.job, start.at) for start in record.starts), *((skip.job, skip.at) for skip in record.skips))
    ledger = Ledger(
        last=number,
        floor=floor,
        fence=max(ledger.fence, head.fence),
        term=head.term,
        known=head.known,
        decisions=MappingProxyType(decisions),
        first_records=MappingProxyType(first_records),
        unstarted=MappingProxyType(unstarted),
        returned=ledger.returned.union(record.returned).intersection(unstarted),
        low=head.low,
        open=MappingProxyType(open_claims.apply_record(ledger.open, number, record)),
        metadata=metadata.remove_decided(metadata.apply_changes(ledger.metadata, changes.metadata, number), decided),
        through=max(ledger.through, changes.through),
        early=ledger.early,
        written_at=head.at,
    )
    if metadata.EARLY not in changes.metadata:
        return ledger
    return replace(ledger, early=metadata.read_metadata(ledger, metadata.EARLY, tuple[EarlyRange, ...]) or ())


def rewind(ledger: Ledger, floor: EpochSeconds, through: EpochSeconds, wall: int) -> Ledger:
    """Return the ledger without the times that are far ahead of ``wall``. Early ranges stand for them."""
    decisions = {}
    for at, jobs in ledger.decisions.items():
        if at <= wall + MAX_CLOCK_LEAD:
            decisions[at] = {job: replace(decision, at=min(decision.at, wall)) for job, decision in jobs.items()}
    first_records = {at: ledger.first_records[at] for at in decisions}
    unstarted = {run: (job, at) for run, (job, at) in ledger.unstarted.items() if at in decisions}
    return replace(
        ledger, floor=floor, through=through, decisions=decisions, first_records=first_records, unstarted=unstarted
    )


def _merge(
    ledger: Ledger, updates: Mapping[EpochSeconds, Mapping[str, LoggedDecision]], number: int, floor: EpochSeconds
) -> tuple[dict[EpochSeconds, Mapping[str, LoggedDecision]], dict[EpochSeconds, int]]:
    """Merge new decisions into those of the ledger and drop the decisions that the floor covers."""
    decisions = dict(ledger.decisions)
    first_records = dict(ledger.first_records)
    for at, jobs in updates.items():
        decisions[at] = MappingProxyType({**decisions.get(at, {}), **jobs})
        first_records.setdefault(at, number)
    for at in [at for at in decisions if at <= floor]:
        recent = _keep_recent(decisions[at], floor)
        if recent:
            decisions[at] = MappingProxyType(recent)
            first_records[at] = min(decision.number for decision in recent.values())
        else:
            del decisions[at], first_records[at]
    return decisions, first_records


def _keep_recent(decisions: Mapping[str, LoggedDecision], floor: EpochSeconds) -> dict[str, LoggedDecision]:
    """Return the decisions made after ``floor``, such as retries. They stay listed although it covers their time."""
    return {job: decision for job, decision in decisions.items() if decision.at > floor}


def find_lowest_needed(ledger: Ledger, number: int, floor: EpochSeconds) -> int:
    """Return the number of the oldest record that readers still need once record ``number`` sets ``floor``."""
    needed = []
    for at, first in ledger.first_records.items():
        if at > floor:
            needed.append(first)
        else:
            needed += [decision.number for decision in _keep_recent(ledger.decisions[at], floor).values()]
    return min(needed, default=number)
