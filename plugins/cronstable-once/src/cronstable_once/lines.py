"""Tells the several lines of one job from servers that disagree about its one line."""

import math
import os
from datetime import datetime, timedelta
from typing import Final

from cronstable.api import Schedule, find_local_zone, find_zone
from cronstable_once.times import Occurrence, read_schedule

COMPARED_DAYS: Final = range(-7, 7)
"""The days around a call on which two lines are compared."""


def restore_schedule(text: str, zone: str | None) -> Schedule:
    """Return a stored schedule. A host's zone can lack a name, and this server then probably has the same one."""
    return read_schedule(text, "", find_zone(zone or "") or find_local_zone(os.environ))


def are_separate_lines(first: Schedule, second: Schedule, at: int) -> bool:
    """Return True if the lines divide the days around ``at`` between them, as weekdays and weekends do.

    One of them must have several days a week. Two weekly or monthly lines look like one line that was moved.
    """
    if len({datetime.fromtimestamp(at, each.zone).utcoffset() for each in (first, second)}) > 1:
        return False
    days, other_days = _list_days(first, at), _list_days(second, at)
    return days.isdisjoint(other_days) and max(len(days), len(other_days)) > len(COMPARED_DAYS) / 7


def is_repetition(latest: Occurrence, new: Occurrence) -> bool:
    """Return True if ``new`` may be ``latest`` again, as a server with another schedule or zone sees it.

    That is so if it is at most half an interval from ``latest``, unless it is of a separate line. Two times of one
    schedule are a whole interval apart. The shorter of the two intervals counts, so that an edit from daily to hourly
    takes effect at once.
    """
    interval = _measure_gap(latest, new.at)
    if new.schedule != latest.schedule:
        interval = min(interval, _measure_gap(new, latest.at))
    if latest.schedule is None or new.schedule is None or not 0 < abs(new.at - latest.at) <= interval / 2 < math.inf:
        return False
    lines = restore_schedule(latest.schedule, latest.zone), restore_schedule(new.schedule, new.zone)
    return not are_separate_lines(*lines, new.at)


def explain_repetition(latest: Occurrence, new: Occurrence, node: str | None) -> str:
    """Return the refusal of ``new``, with what to write instead."""
    if latest.schedule == new.schedule:
        remedy = "give all servers the same time zone"
    else:
        both = "; ".join(dict.fromkeys(f"{latest.schedule}; {new.schedule}".split("; ")))
        zone = "" if latest.zone == new.zone else " and one time zone"
        remedy = (
            f"if the job has both lines, write the schedule {both!r}{zone} in each, or give each its own name; "
            "otherwise give all servers the same schedule"
        )
    return (
        f"{new.describe()} may repeat {latest.describe()}, which {node} has called for; {remedy}; "
        "to run this time too, name it as the scheduled time"
    )


def _measure_gap(occurrence: Occurrence, toward: int) -> float:
    """Return the seconds to the neighbouring scheduled time on the side of ``toward``."""
    neighbour = occurrence.after if toward > occurrence.at else occurrence.before
    return math.inf if neighbour is None else abs(neighbour - occurrence.at)


def _list_days(schedule: Schedule, at: int) -> set[int]:
    """Return the local days on which a schedule has a time, counted from the day of ``at``."""
    today = datetime.fromtimestamp(at, schedule.zone).replace(hour=0, minute=0, second=0)
    midnights = {day: int((today + timedelta(days=day)).timestamp()) for day in (*COMPARED_DAYS, COMPARED_DAYS.stop)}
    return {day for day in COMPARED_DAYS if schedule.fires(midnights[day] - 1, midnights[day + 1] - 1, 1)}
