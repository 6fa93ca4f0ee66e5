"""Expands one repeating event with ``recurring_ical_events``.

The library gets only wall-clock times of the event's zone. With zones, it would match an EXDATE both in UTC and in
local time, and end a rule whose UNTIL is a date one day early.
"""

from collections.abc import Sequence
from datetime import date, datetime, timedelta
from typing import Any, Final

import icalendar
from recurring_ical_events import EventAdapter, Occurrence, Series

from cronstable_calendars.ical.components import Damaged
from cronstable_calendars.ical.events import Event, to_series_limit, to_series_time, to_wall_time

type Repetition = tuple[Event, datetime, datetime]
"""The event that describes a repetition, and the wall-clock times in that event's zone."""

_EARLIEST: Final = datetime(1969, 12, 30)
_LONGEST_MOVE: Final = timedelta(days=366)
_MARGIN: Final = timedelta(days=2)
"""More than the difference between any two zones. The horizon is a day in the job's zone."""


class _Adapter(EventAdapter):
    def __init__(self, event: Event, component: icalendar.Event) -> None:
        super().__init__(component)
        self.event = event


class _Occurrence(Occurrence):
    repetition: Repetition


class _Series(Series):
    def __init__(self, first: Event, adapters: Sequence[_Adapter]) -> None:
        super().__init__(adapters)
        self._zone = first.zone

    def occurrence(self, adapter: Any, start: Any = None, end: Any = None) -> Occurrence:
        """Remember the event. A changed repetition comes without times, and keeps those of its own zone."""
        event, found = adapter.event, _Occurrence(adapter, start, end)
        if start is None:
            start, end = event.start, event.end
        elif event.zone is not self._zone:
            start, end = (to_wall_time(one.replace(tzinfo=self._zone), event.zone) for one in (start, end))
        found.repetition = (event, start, end)
        return found


def list_repetitions(event: Event, changes: Sequence[Event], horizon: datetime) -> tuple[list[Repetition], bool]:
    """Return the repetitions from 1970 to ``horizon``, and whether there are later ones."""
    end = horizon + _MARGIN
    try:
        series = _Series(event, [_Adapter(event, _build_original(event)), *(_adapt(one, event) for one in changes)])
        found = [one.repetition for one in series.between(_EARLIEST, end) if isinstance(one, _Occurrence)]
        rules = series.recurrence.rrules if isinstance(series.recurrence, Series.RecurrenceRules) else ()
        continues = any(rule.after(end) for rule in rules) or any(one.start > end for one in changes)
    except (ValueError, OverflowError, IndexError) as error:
        raise Damaged(event.line, f"the event's repetitions cannot be worked out: {error}") from None
    return found, continues


def _build_original(event: Event) -> icalendar.Event:
    component = _build(event.start, event.end)
    for rule in event.rules:
        text = rule.text
        if rule.until:
            text += f";UNTIL={to_series_limit(rule.until, event):%Y%m%dT%H%M%S}"
        component.add("RRULE", icalendar.vRecur.from_ical(text))
    for moment, length in event.added:
        start = to_series_time(moment, event)
        component.add("RDATE", [start if length is None else (start, length)])
    if event.removed:
        # A date removes every repetition of that day.
        component.add("EXDATE", [one if type(one) is date else to_series_time(one, event) for one in event.removed])
    return component


def _adapt(change: Event, original: Event) -> _Adapter:
    start, end = (to_wall_time(one.replace(tzinfo=change.zone), original.zone) for one in (change.start, change.end))
    component = _build(start, end)
    replaced = to_series_time(change.replaces or change.start, original)
    if change.replaces_later and abs(start - replaced) > _LONGEST_MOVE:
        raise Damaged(change.line, "the event moves all later repetitions by more than a year", "start a new series")
    component.add("RECURRENCE-ID", replaced, parameters={"RANGE": "THISANDFUTURE"} if change.replaces_later else {})
    component.add("SEQUENCE", min(change.sequence, 2**31 - 1))
    return _Adapter(change, component)


def _build(start: datetime, end: datetime) -> icalendar.Event:
    component = icalendar.Event()
    component.add("DTSTART", start)
    component.add("DTEND", end)
    return component
