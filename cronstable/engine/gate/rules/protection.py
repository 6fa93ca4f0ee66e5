"""A protected pause holds against the changes of callers that are limited to some jobs.

Each node applies this rule to a job's changes. So it also holds if the node that took a change had not heard of the
protected pause.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from cronstable.engine.gate.rules.pauses import PauseChange, PauseInterval


class ValidChanges(Struct, frozen=True):
    """The changes that take effect on a job. ``protected`` is its last protected pause, which may have expired."""

    changes: list[PauseChange]
    protected: PauseInterval | None


def is_forbidden(change: PauseChange, protected: PauseInterval | None) -> bool:
    """Return True if ``change`` may not apply to a job with the ``protected`` pause."""
    return change.limited and change.shortens(protected)


def apply_protection(changes: Iterable[PauseChange]) -> ValidChanges:
    """Leave the forbidden ones out of a job's sorted changes. A longer pause does not end the protection."""
    valid: list[PauseChange] = []
    protected = None
    for change in changes:
        if is_forbidden(change, protected):
            continue
        valid.append(change)
        if change.is_protected or change.pause is None:
            protected = change.pause
        elif protected is not None:
            protected = replace(protected, until=min(protected.until, change.pause.until))
    return ValidChanges(valid, protected)
