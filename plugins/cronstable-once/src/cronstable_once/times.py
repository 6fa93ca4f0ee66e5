"""Decides which scheduled time a call stands for."""

import math
from collections.abc import Sequence
from datetime import UTC, datetime, tzinfo
from typing import Final

from msgspec import Struct

from cronstable.api import Schedule, ScheduleError, Seconds, parse_schedule_text
from cronstable_once.causes import guess_cause, suggest_seven_columns

DEFAULT_TOLERANCE: Final[Seconds] = 600.0
"""This is less than the smallest difference between two time zones, which is 15 minutes."""
MAX_SKEW: Final[Seconds] = 60.0
"""How far the clocks of a scheduler and its call may differ."""
SKEW_SHARE: Final = 0.1
"""Skew explains only this share of the interval. An earlier call may be a late one for the time before."""
MAX_EARLY: Final[Seconds] = 600.0
"""How early a call may be if it cannot be a late one. A larger tolerance does not raise this."""


class CallRefused(Exception):
    """A call cannot be matched to a scheduled time that is safe to start. Nothing has run. The message says why."""


class Occurrence(Struct, frozen=True):
    """The Unix time ``at`` of a schedule, with the scheduled times ``before`` and ``after`` it, if there are any."""

    at: int
    schedule: str | None = None
    zone: str | None = None
    before: int | None = None
    after: int | None = None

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
        hint = suggest_seven_columns(text) or error.hint
        raise ValueError(f"{error}; {hint}" if hint else str(error)) from None
    if schedule.reboot or not schedule.timed or schedule.never_fires:
        raise ValueError(f"the schedule {text!r} does not name times that all servers share; write a cron expression")
    if schedule.is_hashed:
        raise ValueError(
            f"each scheduler picks its own time for H or ~ in {text!r}; "
            f"write fixed values such as {schedule.resolved!r}, here and in the scheduler"
        )
    return schedule


def choose_occurrence(
    schedules: Sequence[Schedule], now: float, tolerance: Seconds, known_zone: str | None
) -> Occurrence:
    """Return the occurrence that a call at ``now`` stands for, or raise ``CallRefused``.

    ``schedules`` is one schedule in each zone that the scheduler may use. A zone in which the call is on time comes
    first, and then the ``known_zone`` of the job's latest call.
    """
    ranked = sorted(schedules, key=lambda schedule: str(schedule.zone) != known_zone)
    matches = [(at, schedule) for schedule in ranked if (at := _match_time(schedule, now, tolerance)) is not None]
    if not matches:
        matches = [(at, schedule) for schedule in ranked if (at := _match_early(schedule, now, tolerance)) is not None]
    if not matches:
        raise CallRefused(_explain_mismatch(schedules, now, tolerance))
    chosen = next((at for at, _ in matches if now - at <= MAX_SKEW), matches[0][0])
    return locate([schedule for at, schedule in matches if at == chosen], chosen)


def check_occurrence(schedules: Sequence[Schedule], at: int, now: float, tolerance: Seconds) -> Occurrence:
    """Return the occurrence that the caller has named. Raise ``CallRefused`` if it is not scheduled or not yet due."""
    if at > now + max(MAX_SKEW, min(MAX_EARLY, tolerance)):
        raise CallRefused(
            f"{format_time(at)} is in the future, and starting it now would skip it then; call again when it is due"
        )
    if any(schedule.next_after(at - 1) != at for schedule in schedules):
        raise CallRefused(
            f"{_format_local(at, schedules[0].zone)} is not a time of {_describe_near(schedules, at)}; "
            "name one of those, or give the time zone of the schedule"
        )
    return locate(schedules, at)


def locate(schedules: Sequence[Schedule], at: int) -> Occurrence:
    """Return the occurrence at ``at``, which is a time of all ``schedules``. The next call may be for any of them."""
    if not schedules:
        return Occurrence(at)
    previous_times = [schedule.prev_before(at) for schedule in schedules]
    next_times = [schedule.next_after(at) for schedule in schedules]
    before = max((time for time in previous_times if time is not None), default=None)
    after = min((time for time in next_times if time is not None), default=None)
    return Occurrence(at, schedules[0].text, str(schedules[0].zone), before, after)


def _match_time(schedule: Schedule, now: float, tolerance: Seconds) -> int | None:
    """Return the latest time that is due, allowing for skew, or None if the call is too late for it."""
    before, after = schedule.prev_before(math.floor(now) + 1), schedule.next_after(math.floor(now))
    if after is not None:
        interval = math.inf if before is None else after - before
        if after - now <= min(MAX_SKEW, SKEW_SHARE * interval, tolerance):
            return after
    if before is not None and now - before <= tolerance + _measure_clock_change(schedule.zone, before, now):
        return before
    return None


def _match_early(schedule: Schedule, now: float, tolerance: Seconds) -> int | None:
    """Return the next time if it is near, unless a call just past the tolerance of the last time would be as near."""
    before, after = schedule.prev_before(math.floor(now) + 1), schedule.next_after(math.floor(now))
    limit = min(MAX_EARLY, tolerance)
    if after is None or after - now > limit:
        return None
    return after if before is None or after - before > tolerance + limit else None


def _explain_mismatch(schedules: Sequence[Schedule], now: float, tolerance: Seconds) -> str:
    schedule = schedules[0]
    cause = guess_cause(schedule, lambda shift: _match_time(schedule, now + shift, MAX_SKEW) is not None)
    return (
        f"it is {_format_local(now, schedule.zone)}, which is not within {tolerance:g} s after a time of "
        f"{_describe_near(schedules, math.floor(now))}; {cause}"
    )


def _describe_near(schedules: Sequence[Schedule], at: int) -> str:
    """Return the schedule with its zones, and its times around ``at`` in the first zone."""
    first, zones = schedules[0], " or ".join(str(schedule.zone) for schedule in schedules)
    nearest = (first.prev_before(at + 1), first.next_after(at))
    times = " and ".join(_format_local(each, first.zone) for each in nearest if each is not None)
    return f"{first.text!r} in {zones} (nearest: {times})"


def _measure_clock_change(zone: tzinfo, scheduled: int, now: float) -> Seconds:
    """Return how far the clocks have moved since just before ``scheduled``.

    Some schedulers start a skipped time that much later than cron does, and start a repeated time again.
    """
    first, second = (datetime.fromtimestamp(at, zone).utcoffset() for at in (scheduled - 1, now))
    return 0.0 if first is None or second is None else abs((second - first).total_seconds())


def _format_local(at: float, zone: tzinfo) -> str:
    return datetime.fromtimestamp(at, zone).isoformat(timespec="seconds")
