"""Interprets a time of day, such as 23:00, in a job's time zone."""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo

from cronstable.cli.remote.client import NodeError
from cronstable.model.job import Json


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
