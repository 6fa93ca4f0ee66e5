"""Tracks each claim in the log until its run has ended. See docs/design/interrupted-runs.md."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from cronstable.claims.rules.types import CLAIMS_PER_APPEND, Ledger, OpenClaim, Record, RunChanges


def apply_record(before: Mapping[str, OpenClaim], number: int, record: Record) -> dict[str, OpenClaim]:
    """Return the open claims after record ``number``, by run id."""
    head, changes = record.head, record.changes
    if changes is None:
        # The writer is an older version. It logs no ends, so a missing end proves nothing.
        return {}
    claims = {**before, **{run: replace(claim, number=number) for run, claim in changes.carried.items()}}
    for run in claims.keys() & record.begun:
        claim = claims[run]
        # A successor logs a start long after it happened. The time of the claim is closer then.
        claims[run] = replace(claim, started=True, since=head.at if head.node == claim.node else claim.since)
    for run in claims.keys() & changes.draining:
        claims[run] = replace(claims[run], draining=True)
    for run in changes.ended:
        claims.pop(run, None)
    decided = {(start.job, start.at) for start in record.starts} | {(skip.job, skip.at) for skip in record.skips}
    claims = {run: claim for run, claim in claims.items() if (claim.job, claim.at) not in decided}
    for index, start in enumerate(record.starts):
        claims[record.derive_run_id(index)] = OpenClaim(start.job, start.at, start.attempt, head.node, head.at, number)
    return claims


def keep_readable(ledger: Ledger, record: Record, *, is_full: bool) -> Record:
    """Return ``record`` with copies of the open claims whose own records it allows to be trimmed.

    If the copies do not all fit, trimming waits for later records. A full log is trimmed regardless.
    """
    head, changes = record.head, record.changes or RunChanges()
    ended = set(changes.ended)
    old = sorted((c.number, run) for run, c in ledger.open.items() if c.number < head.low and run not in ended)
    if len(old) > CLAIMS_PER_APPEND and not is_full:
        head = replace(head, low=min(head.low, max(ledger.low, old[CLAIMS_PER_APPEND][0])))
    carried = {run: ledger.open[run] for _, run in old[:CLAIMS_PER_APPEND]}
    return replace(record, head=head, changes=replace(changes, carried=carried))
