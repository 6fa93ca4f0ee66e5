"""Keeps the cluster's pause set in the claim log, as one metadata item for each change."""

from typing import Final

from msgspec import to_builtins

from cronstable.model.job import Json
from cronstable_daemon.engine.claims.rules.metadata import METADATA_BYTES_PER_NOTE, read_metadata, take_fitting
from cronstable_daemon.engine.claims.rules.types import ClaimState, Ledger
from cronstable_daemon.engine.gate.rules.pause_set import PauseSet, applies_to
from cronstable_daemon.engine.gate.rules.pauses import PauseChange

PAUSE: Final = "pause/"
"""The key prefix of a pause or a resume."""
FLOOR: Final = "pause-floor"


def read_pause_set(ledger: Ledger) -> PauseSet:
    """Return the pause set that the log holds."""
    changes = []
    for key in _list_keys(ledger):
        change = read_metadata(ledger, key, PauseChange)
        if change is not None and change.id:
            changes.append(change)
    return PauseSet(tuple(changes), floor=read_metadata(ledger, FLOOR, float) or 0.0)


def _list_keys(ledger: Ledger) -> list[str]:
    return [key for key in ledger.metadata if key.startswith(PAUSE)]


def plan_changes(ledger: Ledger, pause_set: PauseSet) -> dict[str, Json]:
    """Return the next metadata changes. Removals come last, so that the log never lacks a change in force."""
    wanted = {PAUSE + change.id: change for change in pause_set.changes}
    changes: dict[str, Json] = {
        key: to_builtins(change) for key, change in wanted.items() if key not in ledger.metadata
    }
    if pause_set.floor > (read_metadata(ledger, FLOOR, float) or 0.0):
        changes[FLOOR] = pause_set.floor
    changes |= {key: None for key in _list_keys(ledger) if key not in wanted}
    return take_fitting(changes, METADATA_BYTES_PER_NOTE)


def is_confirmed(state: ClaimState, change: PauseChange) -> bool:
    """Return True if the log holds ``change``, and no run that it forbids is about to start."""
    if PAUSE + change.id not in state.ledger.metadata:
        return False
    starting = (state.ledger.open[run].job for run in state.spawning if run in state.ledger.open)
    claimed = (claim.start.job for claim in state.pending if not claim.queued)
    return change.pause is None or not any(applies_to(change, job) for job in (*starting, *claimed))
