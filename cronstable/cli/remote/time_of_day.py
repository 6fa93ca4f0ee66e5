"""Interprets a time of day, such as 23:00, in a job's time zone."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo

import click
from msgspec import Struct

from cronstable.cli.remote.client import NodeError
from cronstable.cli.remote.why_not_due import is_in_dst_gap
from cronstable.model.job import Json


class TimeArgument(Struct, frozen=True):
    """The argument T: an instant, a whole ``day``, or a time of day that covers ``length`` seconds."""

    text: str
    instant: datetime | None = None
    hour: int = 0
    minute: int = 0
    second: int = 0
    length: int = 1
    day: date | None = None

    def get_spans(self, now: float, zone: tzinfo | None) -> list[tuple[int, int]]:
        """Return the (start, end) ranges that T covers, in Unix time.

        A time of day means today in ``zone`` (None for local time). It occurs twice when clocks are set back.
        """
        if self.instant is not None:
            at = int((self.instant - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(seconds=1))
            return [(at, at + 1)]
        if self.day is not None:
            start, end = (
                int(datetime.combine(self.day + timedelta(days), time(), zone).timestamp()) for days in (0, 1)
            )
            return [(start, end)]
        wall = self._resolve_today(now, zone)
        starts = sorted({int(wall.replace(fold=fold).timestamp()) for fold in (0, 1)})
        return [(start, start + self.length) for start in starts]

    def is_in_dst_gap(self, now: float, zone: tzinfo | None) -> bool:
        """Return True if T does not exist in ``zone`` because clocks are set forward."""
        if self.instant is None:
            return self.day is None and is_in_dst_gap(self._resolve_today(now, zone))
        wall = self.instant.replace(tzinfo=zone)
        return zone is not None and is_in_dst_gap(wall) and wall.utcoffset() == self.instant.utcoffset()

    def _resolve_today(self, now: float, zone: tzinfo | None) -> datetime:
        today = datetime.fromtimestamp(now, UTC).astimezone(zone)
        return datetime(today.year, today.month, today.day, self.hour, self.minute, self.second, tzinfo=zone)


def parse_moment(text: str) -> TimeArgument:
    """Parse a time with an offset, or a time of day. Raise ``click.UsageError`` for any other text."""
    parts = text.split(":")
    if len(parts) in (2, 3) and all(len(part) == 2 and part.isascii() and part.isdigit() for part in parts):
        hour, minute, second = (*map(int, parts), 0)[:3]
        if hour > 23 or minute > 59 or second > 59:
            raise click.UsageError(f"{text!r} is not a time of day (hint: 02:30)")
        return TimeArgument(text, None, hour, minute, second, 60 if len(parts) == 2 else 1)
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise click.UsageError(f"{text!r} is not a time (hint: 2026-01-01T02:30:00Z, or 02:30 for today)") from None
    if moment.tzinfo is None:
        raise click.UsageError(f"{text!r} has no offset (hint: {text}Z is UTC)")
    return TimeArgument(text, moment)


def parse_day_or_moment(text: str) -> TimeArgument:
    """Parse a date, or what ``parse_moment`` accepts."""
    if not re.fullmatch(r"\d{4}-\d\d-\d\d", text):
        return parse_moment(text)
    with suppress(ValueError):
        if date.min < (day := date.fromisoformat(text)) < date.max - timedelta(2):
            return TimeArgument(text, day=day)
    raise click.UsageError(f"{text!r} is not a date (hint: 2026-01-31)")


def get_job_zone(entry: Mapping[str, Json]) -> tzinfo | None:
    """Return the job's time zone, or None for local time."""
    name = entry.get("timezone")
    try:
        return ZoneInfo(name) if isinstance(name, str) else None
    except (KeyError, ValueError, OSError):
        raise NodeError(f"the job's time zone {name!r} is not known here; give T with an offset") from None


def parse_time_of_day(text: str) -> time | None:
    """Parse a time such as 6:30, 23:00:15 or 23:00+01:00. Return None for any other text."""
    found = re.fullmatch(r"(\d\d?)(:.+)", text)
    try:
        return time.fromisoformat(found[1].zfill(2) + found[2]) if found else None
    except ValueError:
        return None


def find_next(wanted: time, now: float, zone: tzinfo | None) -> datetime:
    """Return the first moment after ``now`` at which clocks in ``zone`` (None for local time) show ``wanted``.

    A time that a clock change skips moves forward by the length of the gap.
    """
    today, candidates = datetime.fromtimestamp(now, zone).date(), []
    for day in (today, today + timedelta(days=1)):
        first, second = (datetime.combine(day, wanted.replace(fold=fold), zone).timestamp() for fold in (0, 1))
        candidates += [first, max(first, second)]
    return datetime.fromtimestamp(min(t for t in candidates if t > now), UTC).astimezone(zone)
