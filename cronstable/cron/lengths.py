"""Parses a length of time, such as ``90s`` or ``1h30m``, for the configuration and the command line."""

import re
from typing import Final

DAY: Final = 86_400
UNIT_SECONDS: Final = {"w": 7 * DAY, "d": DAY, "h": 3600, "m": 60, "s": 1}
SECONDS_FORMAT: Final = "seconds"
"""The ``format`` of a number in a JSON Schema that may also be written as a length."""
LENGTH_PATTERN: Final = "".join(rf"(?:([0-9]{{1,20}}(?:\.[0-9]{{1,9}})?){unit} ?)?" for unit in UNIT_SECONDS)
LENGTH_HINT: Final = "write a length such as `90s`, `30m`, `1h30m` or `2d`"


def split_length(text: str) -> dict[str, str] | None:
    """Return the number that is written before each unit, or None if ``text`` is not a length."""
    found = re.fullmatch(LENGTH_PATTERN, text) if text else None
    if found is None:
        return None
    return {unit: count for unit, count in zip(UNIT_SECONDS, found.groups(), strict=True) if count}


def parse_length(text: str) -> float | None:
    """Return the seconds of a length, as an ``int`` if they are whole, or None if ``text`` is not a length."""
    if (counts := split_length(text.strip())) is None:
        return None
    seconds = round(sum(float(count) * UNIT_SECONDS[unit] for unit, count in counts.items()), 9)
    return int(seconds) if seconds.is_integer() else seconds


def parse_seconds(text: str) -> float | None:
    """Return the seconds of a length or of a bare number, or None if ``text`` is neither."""
    try:
        return float(text)
    except ValueError:
        return parse_length(text)
