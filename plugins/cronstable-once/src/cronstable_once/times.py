"""Decides which scheduled time a call stands for, and whether two servers disagree about the schedule."""

from __future__ import annotations

import math
from datetime import UTC, datetime, tzinfo
from typing import Final

from msgspec import Struct

from cronstable.api import Schedule, ScheduleError, Seconds, parse_schedule_text

DEFAULT_TOLERANCE: Final[Seconds] = 600.0
"""This is less than the smallest difference between two time zones, which is 15 minutes."""


class CallRefused(Exception):
    """A call cannot be matched to a scheduled time that is safe to start. Nothing has run. The message says why."""


class Occurrence(Struct, frozen=True):
    """The Unix time ``at`` of a schedule, with the scheduled times ``before`` and ``after`` it, if there are any."""

    at: int
    schedule: str | None = None
    zone: str | None = None
    before: int | None = None
    after: int | None = None

    def measure_gap(self, toward: int) -> float:
        """Return the seconds to the neighbouring scheduled time on the side of ``toward``."""
        neighbour = self.after if toward > self.at else self.before
        return math.inf if neighbour is None else abs(neighbour - self.at)

    def describe(self) -> str:
        """Return the time with its schedule and zone, for a message."""
        return f"{format_time(self.at)} of {self.schedule!r} in {self.zone}"


def format_time(at: float) -> str:
    """Format a Unix time as ``2026-01-01T00:00:00Z``."""
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


def read_schedule(text: str, name: str, zone: tzinfo) -> Schedule:
    """Parse the schedule of the job ``name``. Raise ``ValueError`` unless another scheduler can follow it."""
    try:
        schedule = parse_schedule_text(text, job_name=name, zone=zone)
    except ScheduleError as error:
        raise ValueError(f"{error}; {error.hint}" if error.hint else str(error)) from None
    if schedule.reboot or not schedule.timed or schedule.never_fires:
        raise ValueError(f"the schedule {text!r} does not name times that all servers share; write a cron expression")
    if schedule.is_hashed:
        raise ValueError(
            f"each scheduler picks its own time for H or ~ in {text!r}; "
            f"write fixed values such as {schedule.resolved!r}, here and in the scheduler"
        )
    return schedule


def choose_time(schedule: Schedule, now: float, tolerance: Seconds) -> int:
    """Return the scheduled time that is nearest to a call at ``now``, or raise ``CallRefused``."""
    before, after = schedule.prev_before(math.floor(now) + 1), schedule.next_after(math.floor(now))
    late = math.inf if before is None else now - before
    early = math.inf if after is None else after - now
    is_late = before is not None and late <= tolerance + _measure_clock_change(schedule.zone, before, now)
    if after is not None and early <= tolerance and (early < late or not is_late):
        return after
    if before is not None and is_late:
        return before
    times = " and ".join(_format_local(at, schedule.zone) for at in (before, after) if at is not None)
    raise CallRefused(
        f"it is {_format_local(now, schedule.zone)}, which is more than {tolerance:g} s from any time of "
        f"{schedule.text!r} in {schedule.zone} (nearest: {times}); "
        "correct the schedule or the time zone, or name the scheduled time"
    )


def check_time(schedule: Schedule | None, at: int, now: float, tolerance: Seconds) -> int:
    """Return ``at``, which the caller has named. Raise ``CallRefused`` if it is not scheduled or not yet due."""
    if at > now + tolerance:
        raise CallRefused(f"{format_time(at)} is in the future, and starting it now would skip it then")
    if schedule is not None and schedule.next_after(at - 1) != at:
        nearest = (schedule.prev_before(at), schedule.next_after(at))
        times = " and ".join(_format_local(each, schedule.zone) for each in nearest if each is not None)
        raise CallRefused(
            f"{_format_local(at, schedule.zone)} is not a time of {schedule.text!r} in {schedule.zone} "
            f"(nearest: {times})"
        )
    return at


def locate(schedule: Schedule | None, at: int) -> Occurrence:
    """Return the occurrence of ``schedule`` at the time ``at``."""
    if schedule is None:
        return Occurrence(at)
    return Occurrence(at, schedule.text, str(schedule.zone), schedule.prev_before(at), schedule.next_after(at))


def is_repetition(latest: Occurrence, new: Occurrence) -> bool:
    """Return True if ``new`` is probably ``latest`` again, as a server with another schedule or zone sees it.

    That is so if it is at most half an interval from ``latest``. Two times of one schedule are a whole interval apart.
    The shorter of the two intervals counts, so that an edit from daily to hourly takes effect at once.
    """
    interval = latest.measure_gap(new.at)
    if new.schedule != latest.schedule:
        interval = min(interval, new.measure_gap(latest.at))
    return 0 < abs(new.at - latest.at) <= interval / 2 < math.inf


def _measure_clock_change(zone: tzinfo, scheduled: int, now: float) -> Seconds:
    """Return how far the clocks have moved since just before ``scheduled``.

    Some schedulers start a skipped time that much later than cron does, and start a repeated time again.
    """
    first, second = (datetime.fromtimestamp(at, zone).utcoffset() for at in (scheduled - 1, now))
    return 0.0 if first is None or second is None else abs((second - first).total_seconds())


def _format_local(at: float, zone: tzinfo) -> str:
    return datetime.fromtimestamp(at, zone).isoformat(timespec="seconds")
