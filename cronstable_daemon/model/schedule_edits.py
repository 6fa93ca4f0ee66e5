"""Compares a job's schedule with the one that it had before an edit."""

from collections.abc import Iterator
from datetime import tzinfo
from typing import Final

from cronstable.cron.clock_changes import EARLIEST, LATEST, get_offset
from cronstable.cron.exclusions import NamedCalendar
from cronstable.cron.expression import Schedule

MAX_STEPS: Final = 1000
"""The most occurrences of a schedule that one comparison looks at."""
MAX_EXCLUDED_RANGES: Final = 32
SWITCH_MARGIN: Final = 2
"""Seconds that may pass between the decision for new zone rules and their use."""
MAX_SWITCH_STEPS: Final = 24


def find_common(old: Schedule, new: Schedule, after: int, until: int) -> Iterator[tuple[int, int]]:
    """Yield ranges (after, until] in which the two schedules have the same occurrences, newest first.

    The ranges hold the occurrences that both have in the given range. Of a long range, only the end is searched.
    """
    if not old.calendars and old.is_written_like(new.without_calendars):
        yield after, until
        return
    found: tuple[int, int] | None = None
    for _ in range(MAX_STEPS):
        old_time = old.prev_before(until + 1) or 0
        new_time = new.prev_before(until + 1) or 0
        at = min(old_time, new_time)
        if at <= after:
            break
        if old_time == new_time:
            end = at if found is None else found[1]
            found = (at - 1, end)
            until = at - 1
            continue
        if found is not None:
            yield found
        found = None
        until = at
    if found is not None:
        yield found


def has_new_rules(old: Schedule, new: Schedule) -> bool:
    """Return True if the schedules are written alike, but the rules of their time zone have been replaced."""
    if old.zone is new.zone:
        return False
    return (old.text, old.day_match, str(old.zone)) == (new.text, new.day_match, str(new.zone))


def find_switch_time(old: Schedule, zone: tzinfo, now: int) -> int:
    """Return the first time from ``now`` on at which a schedule can take the new rules ``zone``.

    At that time, no occurrence is past by one set of rules and still to come by the other. Return ``now`` if the
    schedule is too frequent to have such a time, or if it is not ``fixed``.
    """
    if not old.fixed:
        return now
    at = now
    for _ in range(MAX_SWITCH_STEPS):
        shift = get_offset(at, zone) - get_offset(at, old.zone)
        last = old.prev_before(at + max(shift, 0) + SWITCH_MARGIN + 1)
        if not shift or last is None:
            return at
        free = last + max(-shift, 0) + SWITCH_MARGIN + 1
        if free <= at:
            return at
        at = free
    return now


def list_excluded(calendar: NamedCalendar, zone: tzinfo, since: int) -> list[list[int]]:
    """Return the next ranges (after, until] that a calendar excludes. All times before and after them are added."""
    found, at = [[EARLIEST, since - 1]], since
    while (start := calendar.find_free_end(at, zone)) is not None and start < LATEST:
        excluded = calendar.find_range(start, zone) if len(found) <= MAX_EXCLUDED_RANGES else (start, LATEST)
        at = start + 1 if excluded is None else excluded[1]
        found.append([start - 1, at - 1])
    return found
