"""Suggests the job that a mistyped name stands for."""

from __future__ import annotations

from collections.abc import Iterable


def suggest_job(name: str, known: Iterable[str]) -> str:
    """Return the end of a message about the unknown job ``name``, or "" if no name in ``known`` is near it."""
    from cronstable.config.validation.messages import find_close_match  # It loads jsonschema, which is slow.

    meant = find_close_match(name, list(known)) if name else None
    return "" if meant is None else f"; did you mean {meant!r}?"
