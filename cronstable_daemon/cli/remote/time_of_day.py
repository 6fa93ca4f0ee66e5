"""Interprets a time of day, such as 23:00, in a job's time zone."""

import re
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo

import click
from msgspec import Struct
from msgspec.structs import replace

from cronstable.cron.clock_changes import UTC_NAMES
from cronstable_daemon.cli.remote.client import NodeError
from cronstable_daemon.cli.remote.why_not_due import is_in_dst_gap
from cronstable_daemon.cli.schedule_tools import read_iso
from cronstable_daemon.cli.terminal import format_iso_time, format_time, is_terminal
from cronstable_daemon.http_api.common import ZonedJson


class TimeArgument(Struct, frozen=True):
    """The argument T: an instant, a whole ``day``, or a time of day that covers ``length`` seconds.

    The time of day is ``on`` a date, or else today. ``zone_name`` is the abbreviation that followed it, such as CET.
    """

    text: str
    instant: datetime | None = None
    hour: int = 0
    minute: int = 0
    second: int = 0
    length: int = 1
    day: date | None = None
    on: date | None = None
    zone_name: str = ""

    def get_spans(self, now: float, zone: tzinfo | None) -> list[tuple[int, int]]:
        """Return the (start, end) ranges that T covers, in Unix time.

        A time of day is in ``zone`` (None for local time). It occurs twice when clocks are set back.
        """
        if self.instant is not None:
            at = int((self.instant - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(seconds=1))
            return [(at, at + 1)]
        if self.day is not None:
            start, end = (
                int(datetime.combine(self.day + timedelta(days), time(), zone).timestamp()) for days in (0, 1)
            )
            return [(start, end)]
        wall = self._to_wall_time(now, zone)
        starts = sorted({int(wall.replace(fold=fold).timestamp()) for fold in (0, 1)})
        if self.zone_name:
            starts = [start for start in starts if format_time(start, zone).endswith(f" {self.zone_name}")]
            if not starts:
                hint = format_iso_time(wall.timestamp(), zone)
                raise click.UsageError(f"{self.text!r} is not in the job's time zone; give an offset (hint: {hint})")
        return [(start, start + self.length) for start in starts]

    def get_first_second(self, now: float, zone: tzinfo | None) -> int:
        """Return the first Unix time that T covers."""
        start, _ = self.get_spans(now, zone)[0]
        return start

    def get_last_second(self, now: float, zone: tzinfo | None) -> int:
        """Return the last Unix time that T covers."""
        _, end = self.get_spans(now, zone)[-1]
        return end - 1

    def is_in_dst_gap(self, now: float, zone: tzinfo | None) -> bool:
        """Return True if T does not exist in ``zone`` because clocks are set forward."""
        if self.instant is None:
            return self.day is None and is_in_dst_gap(self._to_wall_time(now, zone))
        wall = self.instant.replace(tzinfo=zone)
        return zone is not None and is_in_dst_gap(wall) and wall.utcoffset() == self.instant.utcoffset()

    def _to_wall_time(self, now: float, zone: tzinfo | None) -> datetime:
        day = self.on or datetime.fromtimestamp(now, UTC).astimezone(zone)
        return datetime(day.year, day.month, day.day, self.hour, self.minute, self.second, tzinfo=zone)


def parse_moment(text: str) -> TimeArgument:
    """Parse a date, a time of day, or both with an optional offset or zone. Raise ``click.UsageError`` otherwise."""
    if found := re.fullmatch(r"(\d\d?):(\d\d)(?::(\d\d))?", text, re.ASCII):
        hour, minute, second = map(int, found.groups("0"))
        if hour > 23 or minute > 59 or second > 59:
            raise click.UsageError(f"{text!r} is not a time of day (hint: 02:30)")
        return TimeArgument(text, hour=hour, minute=minute, second=second, length=1 if found[3] else 60)
    if found := re.fullmatch(r"(\S+ [\d:]+) (?!UTC)([A-Z]{3,5})", text):
        return replace(parse_moment(found[1]), text=text, zone_name=found[2])
    moment = read_iso(text)
    is_date = bool(re.fullmatch(r"\d{4}-\d\d-\d\d", text))
    if moment is not None and moment.tzinfo is not None:
        return TimeArgument(text, moment)
    if moment is None or not date.min < moment.date() < date.max - timedelta(2):
        if is_date:
            raise click.UsageError(f"{text!r} is not a date (hint: 2026-01-31)")
        raise click.UsageError(f"{text!r} is not a time (hint: 2026-01-01T02:30, or 02:30 for today)")
    if is_date:
        return TimeArgument(text, day=moment.date())
    length = 60 if text.count(":") == 1 else 1
    return TimeArgument(
        text, hour=moment.hour, minute=moment.minute, second=moment.second, length=length, on=moment.date()
    )


def parse_range(first: str, last: str, now: float, zone: tzinfo | None) -> tuple[int, int]:
    """Return the first and the last second that the values of ``--from`` and ``--to`` cover."""
    begin = parse_moment(first).get_first_second(now, zone)
    end = parse_moment(last).get_last_second(now, zone)
    if end < begin:
        raise click.UsageError("--to is before --from")
    return begin, end


def get_job_zone(entry: ZonedJson) -> tzinfo | None:
    """Return the job's time zone, or None for local time."""
    name = entry.get("timezone")
    if str(name) in UTC_NAMES:
        return UTC
    try:
        return ZoneInfo(name) if isinstance(name, str) else None
    except KeyError, ValueError, OSError:
        raise NodeError(f"the job's time zone {name!r} is not known here; give T with an offset") from None


def find_zone(entry: ZonedJson) -> tzinfo | None:
    """Return the job's time zone for output: None for local time, and UTC if the zone is not known here."""
    try:
        return get_job_zone({"timezone": entry.get("timezone", "UTC")})
    except NodeError:
        return UTC


def choose_shown_zone(entry: ZonedJson) -> tzinfo | None:
    """Return the job's time zone on a terminal, because times are typed in it. Scripts get UTC."""
    return find_zone(entry) if is_terminal() else UTC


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
    today = datetime.fromtimestamp(now, zone).date()
    candidates = []
    for day in (today, today + timedelta(days=1)):
        first, second = (datetime.combine(day, wanted.replace(fold=fold), zone).timestamp() for fold in (0, 1))
        candidates += [first, max(first, second)]
    return datetime.fromtimestamp(min(t for t in candidates if t > now), UTC).astimezone(zone)
