"""The two cases in which a later change does not win.

A protected pause holds against the changes of callers that are limited to some jobs. And a change for all jobs may ask
to keep longer pauses.

Each node applies these rules to a job's changes. So they also hold if the node that took a change had not heard of the
earlier pause.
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
    """Return those of a job's sorted changes that take effect. A longer pause does not end the protection."""
    valid: list[PauseChange] = []
    protected = None
    for change in changes:
        if is_forbidden(change, protected):
            continue
        present = valid[-1].pause if valid else None
        if not change.keeps(present):
            valid.append(change)
        elif change.keeps(protected):
            continue
        # A protected pause for all jobs also protects a longer pause that it keeps, until its own end.
        if change.is_protected or change.pause is None:
            protected = change.pause
        elif protected is not None:
            protected = replace(protected, until=min(protected.until, change.pause.until))
    return ValidChanges(valid, protected)
