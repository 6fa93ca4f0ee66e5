"""Parses the durations and dates in a schedule: the values of ``every``, ``at``, ``from`` and ``until``."""

import re
from datetime import datetime, tzinfo
from typing import Final

from msgspec import Struct

from cronstable.cron.clock_changes import LATEST, get_offset, to_instant, to_wall
from cronstable.cron.fields import FIRST_YEAR, FieldError, shorten
from cronstable.cron.lengths import DAY, UNIT_SECONDS, split_length
from cronstable.cron.phrases import pluralise

MAX_INTERVAL_DAYS: Final = 36_500

_UNIT_NAMES: Final = {"w": "week", "d": "day", "h": "hour", "m": "minute", "s": "second"}
_UNITS_HINT: Final = "write a whole number and one of the units s, m, h, d and w, such as `every: 90m` or `every: 2w`"
_MOMENT: Final = re.compile(
    r"(\d{4}-\d\d-\d\d)(?:[T ](\d\d?:\d\d(?::\d\d)?)(?:\.0{1,9})? ?(Z|[-+]\d\d(?::?[0-5]\d)?)?)?", re.ASCII
)


class Duration(Struct, frozen=True):
    """The value of ``every``. ``is_local``: it is in days or weeks, and so keeps the local time of day."""

    text: str
    words: str
    seconds: int
    is_local: bool


class DateOrTime(Struct, frozen=True):
    """A date or a time. ``first`` and ``last`` are its first and last instant, and ``wall`` its local beginning."""

    text: str
    wall: int
    first: int
    last: int

    def describe(self, before_time: str, before_date: str) -> str:
        """Return the text, prefixed by ``before_time`` if it is a time and by ``before_date`` if it is a date."""
        return f"{before_time if 'T' in self.text else before_date} {self.text.replace('T', ' ').replace('Z', ' UTC')}"


def parse_duration(text: str) -> Duration:
    """Parse a duration such as ``90m`` or ``1h30m``. Raise FieldError if it is invalid."""
    text = text.strip()
    shown = f"`every: {shorten(text)}`"
    if re.fullmatch(r"-[0-9.]+[a-z]*|(?:0+[wdhms]?){1,5}", text[:40]) and len(text) <= 40:
        raise FieldError("every", f"{shown} is not a positive interval", _UNITS_HINT)
    if (written := split_length(text)) is None or "." in text:
        raise _explain_duration(text, shown)
    counts = {unit: int(count) for unit, count in written.items() if int(count)}
    seconds = sum(count * UNIT_SECONDS[unit] for unit, count in counts.items())
    if not 0 < seconds <= MAX_INTERVAL_DAYS * DAY:
        raise FieldError("every", f"{shown} is not between 1s and {MAX_INTERVAL_DAYS}d", "for one run, write `at`")
    is_local = counts.keys() <= {"w", "d"}
    if not is_local and counts.keys() & {"w", "d"}:
        message = f"{shown} mixes days, which keep the time of day, with elapsed time"
        raise FieldError("every", message, f"write `every: {_format_elapsed(seconds)}`")
    words = " ".join(f"{count} {pluralise(_UNIT_NAMES[unit], count)}" for unit, count in counts.items())
    compact = "".join(f"{count}{unit}" for unit, count in counts.items())
    return Duration(compact, words.removeprefix("1 ") if len(counts) == 1 else words, seconds, is_local)


def _explain_duration(text: str, shown: str) -> FieldError:
    found = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,9})?) ?([A-Za-z]{0,9})", text)
    if found is None:
        return FieldError("every", f"{shown} is not an interval", _UNITS_HINT)
    number, word = found[1], found[2].lower()
    if not word:
        hint = f"add one of s, m, h, d and w, as in `every: {number}s` or `every: {number}m`"
        return FieldError("every", f"{shown} has no unit", hint if number.isdigit() else _UNITS_HINT)
    if word.startswith(("mo", "y")) or found[2] == "M":
        if word.startswith("y"):
            months = "1"
        elif number in ("2", "3", "4", "6"):  # the steps that divide a year evenly
            months = f"*/{number}"
        else:
            months = "*"
        hint = f'write a cron expression such as `schedule: "0 0 1 {months} *"`, or a number of days'
        minutes = f"; for minutes, write `every: {number}m`" if found[2] == "M" else ""
        return FieldError(
            "every", f"{shown} is not an interval, because months and years vary in length", hint + minutes
        )
    if word.startswith(("ms", "mil", "mic")) or word[0] not in UNIT_SECONDS:
        return FieldError("every", f"{shown} has an unknown unit", _UNITS_HINT)
    seconds = round(float(number) * UNIT_SECONDS[word[0]], 3)
    if not seconds.is_integer() or not seconds:
        return FieldError("every", f"{shown} is not a whole, positive number of seconds", _UNITS_HINT)
    better = f"{number}{word[0]}" if number.isdigit() else _format_elapsed(int(seconds))
    return FieldError("every", f"{shown} is not an interval", f"write `every: {better}`")


def _format_elapsed(seconds: int) -> str:
    unit = next(unit for unit in "hms" if seconds % UNIT_SECONDS[unit] == 0)
    return f"{seconds // UNIT_SECONDS[unit]}{unit}"


def to_iso(text: str) -> str | None:
    """Return a date or time such as ``2027-03-01 9:00`` in ISO 8601, or None if ``text`` has another form."""
    if (found := _MOMENT.fullmatch(text.strip().upper())) is None:
        return None
    day, time, offset = found.groups("")
    return f"{day}T{time.zfill(5 if len(time) < 6 else 8)}{offset}" if time else day


def parse_moment(key: str, text: str, zone: tzinfo) -> DateOrTime:
    """Parse the date or time of ``key``, which is in ``zone`` unless it has an offset. Raise FieldError if invalid."""
    shown = f"`{key}: {shorten(text)}`"
    hint = "write a date such as 2027-03-01, or a time such as 2027-03-01T10:00 or 2027-03-01T10:00:00Z"
    if (iso := to_iso(text)) is None:
        if key == "at" and (daily := re.fullmatch(r"([01]?[0-9]|2[0-3]):([0-5][0-9])", text)):
            hint += f'; for every day, write `schedule: "{int(daily[2])} {int(daily[1])} * * *"`'
        raise FieldError(key, f"{shown} is not a date", hint)
    try:
        moment = datetime.fromisoformat(iso)
    except ValueError:
        raise FieldError(key, f"{shown} is not a date or time that exists", hint) from None
    wall = to_wall(moment)
    if moment.year < FIRST_YEAR or (key != "until" and wall > LATEST):
        raise FieldError(key, f"{shown} is too far away", f"write a year from {FIRST_YEAR} to 9000")
    if moment.tzinfo is not None:
        at = min(int(moment.timestamp()), LATEST)
        return DateOrTime(iso, at + get_offset(at, zone), at, at)
    first = to_instant(wall, zone)
    return DateOrTime(iso, wall, first, first if "T" in iso else to_instant(wall + DAY, zone) - 1)
