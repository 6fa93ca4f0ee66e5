"""Warns about a calendar whose dates run out."""

from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from typing import Final

from cronstable.api import CalendarContext, Exclusion, Problem, Severity

NOTICE: Final = timedelta(days=60)


def get_today(context: CalendarContext) -> date:
    """Return the day of the load, in UTC."""
    return datetime.fromtimestamp(context.now, UTC).date()


def find_last_day(exclusions: Sequence[Exclusion]) -> date | None:
    """Return the last day that an exclusion touches."""
    ends = (one.end for one in exclusions)
    days = (
        (end - timedelta(seconds=1)).date() if isinstance(end, datetime) else end - timedelta(days=1) for end in ends
    )
    return max(days, default=None)


def check_expiry(last: date | None, context: CalendarContext, remedy: str) -> tuple[Problem, ...]:
    """Return an advisory if ``last`` is missing, past, or at most ``NOTICE`` away."""
    today = get_today(context)
    if last is None:
        state = "has no dates"
    elif last < today:
        state = f"has run out: its last date is {last}"
    elif last - today <= NOTICE:
        state = f"is about to run out: its last date is {last}"
    else:
        return ()
    return (Problem((), f"calendar {context.name!r} {state}", Severity.ADVISORY, hint=remedy),)
