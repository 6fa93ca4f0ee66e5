"""The pauses and resumes of a cluster, in a form that nodes can merge in any order."""

import json
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final

from msgspec import Struct, to_builtins

from cronstable.model.clock import Seconds
from cronstable_daemon.engine.gate.rules.pauses import PauseChange, get_command_hash, sort_changes

PAUSE_SET_BYTES: Final = 20 * 1024
CHANGE_BYTES: Final = 7 * 1024
KEPT_FOR: Final[Seconds] = 2_592_000.0
"""How long a change is kept at least, unless the set is full. This is the longest pause of the API."""
KEPT_AFTER_END: Final[Seconds] = 604_800.0


class PauseSet(Struct, frozen=True, array_like=True):
    """Changes in their order. Any change up to the order ``floor`` that is absent was removed to save space."""

    changes: tuple[PauseChange, ...] = ()
    floor: float = 0.0

    def has(self, change: PauseChange) -> bool:
        """Return True if the set holds ``change``."""
        return any(each.id == change.id for each in self.changes)


def measure(change: PauseChange) -> int:
    """Return about how many bytes a change adds to a record of the claim log."""
    text = json.dumps(to_builtins(change), separators=(",", ":"))
    return len(text) + text.count('"') + text.count("\\") + len(change.id) + 12


def has_capacity(pause_set: PauseSet, change: PauseChange) -> bool:
    """Return True if ``pause_set``, which holds ``change``, is within its limits."""
    return measure(change) <= CHANGE_BYTES and sum(map(measure, pause_set.changes)) <= PAUSE_SET_BYTES


def merge(one: PauseSet, other: PauseSet, now: float) -> PauseSet:
    """Return the union of two sets. A change that either has removed to save space stays removed."""
    mine = {change.id: change for change in one.changes}
    theirs = {change.id: change for change in other.changes}
    kept = {key: change for key, change in theirs.items() if change.order > one.floor}
    for key, change in mine.items():
        if change.order > other.floor or key in theirs:
            kept[key] = change
    return _shrink_to_fit(drop_old(kept.values(), now), max(one.floor, other.floor), now)


def drop_old(changes: Iterable[PauseChange], now: float) -> list[PauseChange]:
    """Return the changes in their order, without those that have not mattered for a long time."""
    kept: list[PauseChange] = []
    for change in sort_changes(changes):
        is_recent = now < change.at + KEPT_FOR
        was_recently_in_force = change.pause is not None and now < change.pause.until + KEPT_AFTER_END
        if is_recent or was_recently_in_force or _ends_any(change, kept):
            kept.append(change)
    return kept


def _shrink_to_fit(changes: list[PauseChange], floor: float, now: float) -> PauseSet:
    """Remove the oldest changes that no longer have an effect, until the rest fits."""
    excess = sum(map(measure, changes)) - PAUSE_SET_BYTES
    kept: list[PauseChange] = []
    for index, change in enumerate(changes):
        if excess > 0 and _is_replaced(change, kept, changes[index + 1 :]):
            excess -= measure(change)
        elif excess > 0 and not (change.is_in_force(now) or _ends_any(change, kept) or change is changes[-1]):
            # A node that missed this change may still offer the pause that it ended. The floor keeps that out.
            excess = excess - measure(change)
            floor = max(floor, change.order)
        else:
            kept.append(change)
    return PauseSet(tuple(kept), floor)


def may_have_effect(
    change: PauseChange, earlier: Sequence[PauseChange], later: Sequence[PauseChange], now: float
) -> bool:
    """Return True if dropping ``change`` could pause or resume a job."""
    if _is_replaced(change, earlier, later):
        return False
    return change.is_in_force(now) or _ends_any(change, earlier)


def _ends_any(change: PauseChange, earlier: Sequence[PauseChange]) -> bool:
    """Return True if ``change`` may have ended one of the ``earlier`` pauses."""
    return any(each.is_in_force(change.at) and may_overlap(each, change) for each in earlier)


def _is_replaced(change: PauseChange, earlier: Sequence[PauseChange], later: Sequence[PauseChange]) -> bool:
    """Return True if the jobs have the same pauses and the same protection without ``change``."""
    protected = (each for each in earlier if each.is_protected)
    lifted = (each for each in protected if change.shortens(each.pause))
    if change.is_protected or any(may_overlap(each, change) for each in lifted):
        later = [each for each in later if _resets_protection(each)]
    return any(_replaces(each, change) for each in later)


def _resets_protection(change: PauseChange) -> bool:
    """Return True if ``change`` sets or removes the protection. Any other change keeps the protection that it finds."""
    is_unlimited_resume = change.pause is None and not change.limited
    return change.is_protected or is_unlimited_resume


def _replaces(later: PauseChange, change: PauseChange) -> bool:
    """Return True if ``later`` applies to every job that ``change`` can apply to, and to each of its layers."""
    if later.layer and later.layer != change.layer:
        return False
    has_patterns = "*" in later.patterns or all(pattern in later.patterns for pattern in change.patterns)
    has_lines = "*" in later.patterns or set(change.lines) <= {"", *later.lines}
    return has_patterns and has_lines and all(applies_to(later, name) for name in change.names)


def may_overlap(one: PauseChange, other: PauseChange) -> bool:
    """Return True unless it is certain that no job has both changes."""
    if one.patterns and other.patterns:
        return True
    if not _list_commands(one).isdisjoint(_list_commands(other)):
        return True
    if any(applies_to(one, name) for name in other.names):
        return True
    return any(applies_to(other, name) for name in one.names)


def _list_commands(change: PauseChange) -> set[str]:
    return {get_command_hash(key) for key in change.lines if key}


def applies_to(change: PauseChange, job: str) -> bool:
    """Return True if ``change`` names or matches the job."""
    return job in change.names or any(fnmatchcase(job, pattern) for pattern in change.patterns)


def is_overtaken(pause_set: PauseSet, change: PauseChange) -> bool:
    """Return True if the set has lost ``change``, or has a later one that may undo it."""
    index = next((at for at, each in enumerate(pause_set.changes) if each.id == change.id), None)
    return index is None or any(may_overlap(change, later) for later in pause_set.changes[index + 1 :])
