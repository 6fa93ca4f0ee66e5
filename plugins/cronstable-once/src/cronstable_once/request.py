"""Checks the arguments of a call, which are the same for the command and for Python."""

from __future__ import annotations

import math
import os
import unicodedata
from datetime import datetime, tzinfo
from typing import Final

from msgspec import Struct

from cronstable.api import Schedule, Seconds, find_local_zone, find_zone, is_printable
from cronstable_once.times import Occurrence, check_time, choose_time, locate, read_schedule

MAX_NAME: Final = 128


class Request(Struct, frozen=True):
    """The arguments of a call. It has a ``schedule``, a ``scheduled_at``, or both."""

    name: str
    schedule: Schedule | None
    scheduled_at: int | None
    tolerance: Seconds
    no_overlap: bool
    run_anyway: bool

    def find_occurrence(self, now: float) -> Occurrence:
        """Return the occurrence that a call at ``now`` stands for, or raise ``CallRefused``."""
        if self.scheduled_at is not None:
            return locate(self.schedule, check_time(self.schedule, self.scheduled_at, now, self.tolerance))
        assert self.schedule is not None
        return locate(self.schedule, choose_time(self.schedule, now, self.tolerance))


def build_request(
    name: str,
    *,
    schedule: str | None,
    scheduled_at: datetime | None,
    timezone: str | None,
    tolerance: Seconds,
    no_overlap: bool,
    run_anyway: bool,
) -> Request:
    """Check the arguments, or raise ``ValueError``."""
    name = normalize_name(name)
    if schedule is None and scheduled_at is None:
        raise ValueError("give the schedule on which this is called, or the scheduled time")
    if not 0 < tolerance < math.inf:
        raise ValueError(f"the tolerance must be a positive number of seconds, not {tolerance:g}")
    zone = _choose_zone(timezone)
    parsed = None if schedule is None else read_schedule(schedule, name, zone)
    at = None if scheduled_at is None else _to_unix_time(scheduled_at, zone)
    return Request(name, parsed, at, tolerance, no_overlap, run_anyway)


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


def _to_unix_time(moment: datetime, zone: tzinfo) -> int:
    if moment.microsecond or not 1970 <= moment.year < 9000:
        raise ValueError(f"the scheduled time {moment.isoformat()} must be a whole second in the years 1970 to 8999")
    return int((moment if moment.tzinfo else moment.replace(tzinfo=zone)).timestamp())
