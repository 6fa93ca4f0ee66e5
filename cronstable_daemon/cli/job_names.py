"""Suggests the job that a mistyped name stands for."""

import re
from collections.abc import Iterable

lazy from cronstable.config.validation.messages import find_close_match  # It loads jsonschema, which is slow.


def suggest_job(name: str, known: Iterable[str]) -> str:
    """Return the end of a message about the unknown job ``name``, or "" if no name in ``known`` is near it."""
    if not name:
        return ""
    names = list(known)
    meant = find_close_match(name, names)
    if meant is None:
        # A rename often adds a word, as from `stats` to `daily-stats`.
        word = re.compile(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])", re.IGNORECASE)
        meant = min(filter(word.search, names), key=len, default=None)
    return "" if meant is None else f"; did you mean {meant!r}?"
