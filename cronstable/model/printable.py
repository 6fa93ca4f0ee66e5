"""Helpers for messages: finding text that would disturb a log line or a terminal, and formatting counts."""

from __future__ import annotations

import re
from typing import Final

_UNPRINTABLE: Final = "[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufeff\ufffe\uffff]"


def is_printable(text: str) -> bool:
    """Return True if ``text`` has no control character, line break or direction override. Job names pass this test.

    Unlike ``str.isprintable``, this accepts the spaces and joiners of all scripts, and emoji newer than Python.
    """
    return text.isprintable() or re.search(_UNPRINTABLE, text) is None


def format_count(count: object, noun: str) -> str:
    """Return text such as "1 job" or "2 jobs". The noun must form its plural with an s."""
    return f"{count} {noun}{'' if count == 1 else 's'}"
