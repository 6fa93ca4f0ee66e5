"""Checks the arguments of a call, which are the same for the command and for Python."""

import math
import os
import unicodedata
from datetime import datetime, timedelta, tzinfo
from typing import Final

from msgspec import Struct

from cronstable.api import Schedule, Seconds, find_local_zone, find_zone, is_printable, parse_seconds
from cronstable_once.times import Occurrence, check_occurrence, choose_occurrence, read_schedule

MAX_NAME: Final = 128


class Request(Struct, frozen=True):
    """The arguments of a call. It has a schedule, a ``scheduled_at``, or both.

    ``schedules`` has the schedule in each zone that the caller's scheduler may use, the most likely one first. A
    call that names its time has only one zone.
    """

    name: str
    schedules: tuple[Schedule, ...]
    scheduled_at: int | None
    tolerance: Seconds
    no_overlap: bool
    run_anyway: bool

    def find_occurrence(self, now: float, known_zone: str | None = None) -> Occurrence:
        """Return the occurrence that a call at ``now`` stands for, or raise ``CallRefused``.

        ``known_zone`` is the zone of the job's latest call. It decides if several zones fit.
        """
        if self.scheduled_at is not None:
            return check_occurrence(self.schedules, self.scheduled_at, now, self.tolerance)
        return choose_occurrence(self.schedules, now, self.tolerance, known_zone)


def build_request(
    name: str,
    *,
    schedule: str | None,
    scheduled_at: datetime | None,
    timezone: str | None,
    tolerance: Seconds | str | timedelta,
    no_overlap: bool,
    run_anyway: bool,
) -> Request:
    """Check the arguments, or raise ``ValueError``."""
    name = normalize_name(name)
    if schedule is None and scheduled_at is None:
        raise ValueError("give the schedule on which this is called, or the scheduled time")
    zone = _choose_zone(timezone)
    zones = _list_possible_zones(zone) if timezone is None and scheduled_at is None else [zone]
    schedules = () if schedule is None else tuple(read_schedule(schedule, name, each) for each in zones)
    at = None if scheduled_at is None else _to_unix_time(scheduled_at, zone)
    return Request(name, schedules, at, _read_tolerance(tolerance), no_overlap, run_anyway)


def normalize_name(name: str) -> str:
    """Return a job's name in one Unicode form, so that names that look alike are equal. Raise ``ValueError``."""
    name = unicodedata.normalize("NFC", name)
    if not 0 < len(name) <= MAX_NAME or not is_printable(name) or name != name.strip():
        raise ValueError(
            f"the name {name[:MAX_NAME]!r} must have 1 to {MAX_NAME} printable characters, and no space at either end"
        )
    return name


def _choose_zone(name: str | None) -> tzinfo:
    zone = find_local_zone(os.environ) if name is None else find_zone(name)
    if zone is None:
        raise ValueError(f"the time zone {name!r} is unknown; name one such as Europe/Berlin or UTC")
    return zone


def _list_possible_zones(own: tzinfo) -> list[tzinfo]:
    """Return the zones in which a scheduler may have fired the call: ``CRON_TZ``, the process's own and the host's.

    A command cannot tell which. Most crons ignore a crontab's ``TZ`` and some its ``CRON_TZ``, but all pass both on.
    """
    zones = (find_zone(os.environ.get("CRON_TZ", "")), own, find_local_zone({}))
    return list({str(zone): zone for zone in zones if zone is not None}.values())


def _read_tolerance(tolerance: Seconds | str | timedelta) -> Seconds:
    seconds = tolerance.total_seconds() if isinstance(tolerance, timedelta) else parse_seconds(str(tolerance))
    if seconds is None or not 0 < seconds < math.inf:
        raise ValueError(
            f"the tolerance must be a positive number of seconds or a length such as 30m or 1h, not {tolerance!r}"
        )
    return seconds


def _to_unix_time(moment: datetime, zone: tzinfo) -> int:
    if moment.microsecond or not 1970 <= moment.year < 9000:
        raise ValueError(f"the scheduled time {moment.isoformat()} must be a whole second in the years 1970 to 8999")
    return int((moment if moment.tzinfo else moment.replace(tzinfo=zone)).timestamp())
