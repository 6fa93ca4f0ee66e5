"""Parses the HTTP header ``Retry-After``."""

import re
from collections.abc import Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Final

from cronstable.model.clock import Seconds

_LONGEST: Final[Seconds] = 365 * 86400.0
_SECONDS: Final = re.compile(r"([0-9]+(?:\.[0-9]+)?)\s*(?:,|$)")
"""A repeated header arrives as a list with commas. Its first value counts."""


def parse_retry_after(headers: Mapping[str, str], now: float) -> Seconds | None:
    """Return the delay that an answer asks for, at most a year, or None if it has no valid ``Retry-After``.

    A date is compared with the answer's ``Date``, so the two clocks need not agree. Without that, ``now`` is used.
    """
    text = headers.get("retry-after", "").strip()
    if seconds := _SECONDS.match(text):
        return min(float(seconds[1]), _LONGEST)
    if (until := _parse_date(text)) is None:
        return None
    sent_at = _parse_date(headers.get("date", "")) or now
    return min(max(0.0, until - sent_at), _LONGEST)


def _parse_date(text: str) -> float | None:
    try:
        date = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
