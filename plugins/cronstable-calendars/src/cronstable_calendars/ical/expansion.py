"""Turns events into exclusions. It decides which events count, and how far endless ones are repeated."""

import math
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, timedelta
from typing import Final

from msgspec import Struct

from cronstable.api import Exclusion
from cronstable_calendars.ical.components import Damaged
from cronstable_calendars.ical.events import Event, to_series_limit
from cronstable_calendars.ical.rules import Rule, sample_rule
lazy from cronstable_calendars.ical.repetitions import list_repetitions

MAX_REPETITIONS: Final = 200_000
"""Maximum repetitions of all events, from their first one to the horizon."""
MAX_RULES: Final = 5_000
YEARS_AHEAD: Final = 10
_LAST_HORIZON: Final = 2100
_FEW_REPETITIONS: Final = 2_000
"""A file with at most this many repetitions before ``_LAST_HORIZON`` is expanded that far."""
_HORIZON_STEP: Final = 5
"""The horizon moves once in this many years, so that nodes that start at different times rarely differ."""
_YEAR: Final = timedelta(days=366)
_SECOND: Final = timedelta(seconds=1)
_LONGEST_GAP: Final = timedelta(hours=2)


class _Series(Struct, frozen=True):
    """A repeating event, and the events that change single repetitions."""

    event: Event
    changes: list[Event]


class _Pace(Struct, frozen=True):
    """The cost of expanding a recurrence rule. ``last`` is the estimated year of its end, with a fraction."""

    per_year: float
    first: float
    last: float

    def estimate(self, horizon: int) -> float:
        """Return the number of repetitions before a year."""
        return self.per_year * max(0, min(self.last, horizon) - self.first)


def expand(events: Iterable[Event], year: int) -> tuple[list[Exclusion], date | None]:
    """Return the exclusions, and the horizon if an event repeats beyond it. ``year`` is the current year."""
    singles, all_series = _group(events)
    exclusions = [_to_exclusion(event, event.start, event.end) for event in singles if not event.cancelled]
    if not all_series:
        return exclusions, None
    # The library takes longer to import than a small file takes to read.

    horizon = datetime(_choose_horizon(all_series, year), 1, 1)
    is_cut = False
    for series in all_series:
        repetitions, continues = list_repetitions(series.event, series.changes, horizon)
        exclusions += (_to_exclusion(event, start, end) for event, start, end in repetitions if not event.cancelled)
        is_cut = is_cut or continues
    return exclusions, horizon.date() if is_cut else None


def _group(events: Iterable[Event]) -> tuple[list[Event], list[_Series]]:
    """Return the single events and the series. Of several versions of an event, the highest SEQUENCE counts."""
    by_uid: dict[str | int, list[Event]] = {}
    for event in events:
        by_uid.setdefault(event.uid or event.line, []).append(event)
    singles, all_series = list[Event](), list[_Series]()
    for group in by_uid.values():
        changes = list({one.replaces: one for one in sorted(group, key=_rank) if one.replaces}.values())
        originals = [one for one in group if one.replaces is None]
        if not originals:
            singles += changes
        for event in _keep_latest(originals):
            if event.rules or event.added or event.removed or changes:
                all_series.append(_Series(event, changes))
                changes = []
            else:
                singles.append(event)
    return singles, all_series


def _rank(event: Event) -> tuple[int, bool]:
    return event.sequence, event.cancelled


def _keep_latest(versions: list[Event]) -> Iterator[Event]:
    """Yield the latest versions that are not cancelled. In a file written by hand, several events may share a UID."""
    latest = max((event.sequence for event in versions), default=0)
    current = [event for event in versions if event.sequence == latest]
    cancelled = {event.start for event in current if event.cancelled}
    return (event for event in current if event.start not in cancelled)


def _choose_horizon(all_series: list[_Series], year: int) -> int:
    """Return the first year that is not expanded. Raise ``Damaged`` before an expansion that would take too long."""
    near = math.ceil((year + 1 + YEARS_AHEAD) / _HORIZON_STEP) * _HORIZON_STEP
    near_total = far_total = 0.0
    rules = [(rule, series.event) for series in all_series for rule in series.event.rules]
    if len(rules) > MAX_RULES:
        raise Damaged(
            rules[MAX_RULES][0].line, f"the file has more than {MAX_RULES:,} RRULE lines", "remove old events"
        )
    for rule, event in rules:
        pace = _measure(rule, event)
        near_total += max(pace.estimate(near), pace.per_year)
        far_total += pace.estimate(_LAST_HORIZON)
        if near_total > MAX_REPETITIONS:
            message = f"with this rule, the events repeat more than {MAX_REPETITIONS:,} times before {near}"
            raise Damaged(rule.line, message, "remove old events, or end their rules with UNTIL")
    return max(near, _LAST_HORIZON) if far_total <= _FEW_REPETITIONS else near


def _measure(rule: Rule, event: Event) -> _Pace:
    until = to_series_limit(rule.until, event) if rule.until else None
    sample, first = sample_rule(rule, event.start, until), _to_years(event.start)
    if len(sample) == rule.count or (until and until - event.start <= _YEAR):
        return _Pace(max(len(sample), rule.steps_per_year * (sample[-1] / _YEAR)), first, first + 1)
    last = _to_years(until) if until else first + rule.count / len(sample) if rule.count else math.inf
    return _Pace(max(len(sample), rule.steps_per_year), first, last)


def _to_years(moment: datetime) -> float:
    return 1 + moment.toordinal() / 365.2425


def _to_exclusion(event: Event, start: datetime, end: datetime) -> Exclusion:
    """Return the exclusion between two wall-clock times. An event without a length excludes its first second."""
    if event.all_day and not (end.hour or end.minute or end.second):
        return Exclusion(start.date(), max(end.date(), start.date() + timedelta(days=1)), event.title)
    if event.zone is None:
        return Exclusion(start, max(end, start + _SECOND), event.title)
    start, end = start.replace(tzinfo=event.zone), end.replace(tzinfo=event.zone)
    # Across a clock change, the order of two close wall-clock times may differ from that of their instants.
    if end - start <= _LONGEST_GAP and (end <= start or start.utcoffset() != end.utcoffset()):
        start = start.astimezone(UTC)
        end = max(end.astimezone(UTC), start + _SECOND)
    return Exclusion(start, end, event.title)
