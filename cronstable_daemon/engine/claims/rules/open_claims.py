"""Tracks each claim in the log until its run has ended. See engine/recovery/README.md."""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from cronstable_daemon.engine.claims.rules.metadata import METADATA_BYTES_PER_APPEND, measure, take_fitting
from cronstable_daemon.engine.claims.rules.types import (
    CLAIMS_PER_APPEND,
    ClaimSet,
    Ledger,
    OpenClaim,
    Record,
    RunChanges,
    RunKind,
    Start,
    SweepResult,
)

MIN_METADATA_BYTES: Final = 2048


def pack(claims: Mapping[str, OpenClaim], run_ids: Iterable[str]) -> ClaimSet:
    """Return the stored form of those ``run_ids`` that are among the open ``claims``."""
    masks: dict[int, int] = {}
    for claim in (claims[run] for run in run_ids if run in claims):
        masks[claim.number] = masks.get(claim.number, 0) | (1 << claim.index)
    return tuple(sorted(masks.items()))


def unpack(claims: Mapping[str, OpenClaim], packed: ClaimSet) -> set[str]:
    """Return the run ids of the open ``claims`` that are in ``packed``."""
    masks = dict(packed)
    if not masks:
        return set()
    return {run for run, claim in claims.items() if masks.get(claim.number, 0) & (1 << claim.index)}


def compute_metadata_capacity(chunk: int) -> int:
    """Return the capacity for metadata in a record that may hold ``chunk`` claims."""
    return max(MIN_METADATA_BYTES, METADATA_BYTES_PER_APPEND * chunk // CLAIMS_PER_APPEND)


def describe_changes(
    claims: Mapping[str, OpenClaim], wants: SweepResult, starts: Iterable[Start], chunk: int
) -> RunChanges:
    """Return the changes for a record that claims ``starts``."""
    kinds = tuple(_classify(start, wants) for start in starts)
    draining = (run for run in wants.draining if run in claims and not claims[run].draining)
    confirmed = (run for run in wants.confirmed if run in claims and not claims[run].confirmed)
    metadata = take_fitting(wants.metadata, compute_metadata_capacity(chunk))
    changes = RunChanges(
        draining=pack(claims, draining),
        kinds=kinds if any(kinds) else (),
        confirmed=pack(claims, confirmed),
        metadata=metadata,
    )
    if len(metadata) < len(wants.metadata):
        # Neither a run's end nor the end of a gap may reach the log before the metadata items that follow from it.
        return changes
    return replace(changes, ended=pack(claims, wants.ended), through=wants.through or 0)


def _classify(start: Start, wants: SweepResult) -> RunKind:
    if start.job not in wants.durable:
        return RunKind.LOCAL
    return RunKind.LATE if start.late else RunKind.ON_TIME


def _apply_flags(before: Mapping[str, OpenClaim], changes: RunChanges) -> dict[str, OpenClaim]:
    claims = dict(before)
    for run in unpack(before, changes.draining):
        claims[run] = replace(claims[run], draining=True)
    for run in unpack(before, changes.confirmed):
        claims[run] = replace(claims[run], confirmed=True)
    return claims


def apply_record(before: Mapping[str, OpenClaim], number: int, record: Record) -> dict[str, OpenClaim]:
    """Return the open claims after record ``number``, by run id."""
    head, changes = record.head, record.changes
    if changes is None:
        # An older version has stored this record. It logged no ends, so a missing end proves nothing.
        return {}
    claims = _apply_flags(before, changes)
    for index, run in enumerate(sorted(changes.carried), len(record.starts)):
        claims[run] = replace(changes.carried[run], number=number, index=index)
    for run in claims.keys() & record.spawned:
        claim = claims[run]
        # A successor logs a start long after it happened. The time of the claim is closer then.
        claims[run] = replace(claim, started=True, since=head.at if head.node == claim.node else claim.since)
    for run in unpack(before, changes.ended):
        del claims[run]
    decided = {(start.job, start.at) for start in record.starts} | {(skip.job, skip.at) for skip in record.skips}
    claims = {run: claim for run, claim in claims.items() if (claim.job, claim.at) not in decided}
    kinds = dict(enumerate(changes.kinds))
    for index, start in enumerate(record.starts):
        claims[record.derive_run_id(index)] = OpenClaim(
            start.job, start.at, start.attempt, head.node, head.at, number, index, kind=kinds.get(index, RunKind.LOCAL)
        )
    return claims


def keep_readable(ledger: Ledger, record: Record, *, is_full: bool, chunk: int = CLAIMS_PER_APPEND) -> Record:
    """Return ``record`` with copies of the open claims and metadata items whose own records it allows to be trimmed.

    If the copies do not all fit, trimming waits for later records. A full log is trimmed regardless.
    """
    head = record.head
    changes = record.changes or RunChanges()
    ended = unpack(ledger.open, changes.ended)
    trimmed_claims = ((claim.number, run) for run, claim in ledger.open.items() if claim.number < head.low)
    claims_to_copy = sorted((number, run) for number, run in trimmed_claims if run not in ended)
    if len(claims_to_copy) > chunk and not is_full:
        first_uncopied, _ = claims_to_copy[chunk]
        head = replace(head, low=min(head.low, max(ledger.low, first_uncopied)))
    # A reader that starts at this record cannot resolve the old positions, so each copy must be complete.
    claims = _apply_flags(ledger.open, changes)
    carried = {run: claims[run] for _, run in claims_to_copy[:chunk]}

    trimmed_items = ((item.number, key) for key, item in ledger.metadata.items() if item.number < head.low)
    items_to_copy = sorted((number, key) for number, key in trimmed_items if key not in changes.metadata)
    capacity = compute_metadata_capacity(chunk) - sum(measure(key, value) for key, value in changes.metadata.items())
    copies = take_fitting({key: ledger.metadata[key].value for _, key in items_to_copy}, capacity)
    if len(copies) < len(items_to_copy) and not is_full:
        first_uncopied, _ = items_to_copy[len(copies)]
        head = replace(head, low=min(head.low, max(ledger.low, first_uncopied)))
    return replace(record, head=head, changes=replace(changes, carried=carried, metadata=copies | changes.metadata))
