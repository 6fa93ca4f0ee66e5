"""The calendar sources ``dates``, ``holidays`` and ``ical``. Each imports its libraries only when it is configured."""

from collections.abc import Iterable
from typing import Final

from cronstable.api import CalendarSource, JsonSchema, hookimpl

_ID: Final = "https://cronstable.dev/schema/2.2/calendars.{}.json"

DATES: Final[JsonSchema] = {
    "$id": _ID.format("dates"),
    "title": "calendars.*.dates",
    "description": "Days such as 2027-01-04, and ranges such as 2027-12-24..2027-12-26, which include both ends.",
    "type": "array",
    "items": {"type": "string"},
    "examples": [["2027-01-04", "2027-12-24..2027-12-26"]],
}
HOLIDAYS: Final[JsonSchema] = {
    "$id": _ID.format("holidays"),
    "title": "calendars.*.holidays",
    "description": "The public holidays of a country, including observed days, as whole days in the job's zone.",
    "type": "object",
    "additionalProperties": False,
    "required": ["country"],
    "properties": {
        "country": {"type": "string", "description": "The country's ISO 3166-1 code, such as DE."},
        "subdivision": {
            "type": "string",
            "description": "A state or region, such as BY. With `none` or without it, only nationwide holidays count.",
        },
    },
    "examples": [{"country": "DE", "subdivision": "BY"}],
}
ICAL: Final[JsonSchema] = {
    "$id": _ID.format("ical"),
    "title": "calendars.*.ical",
    "description": "The path of an iCalendar file, relative to the configuration file. Each event is an entry.",
    "type": "string",
    "minLength": 1,
    "examples": ["change-freeze.ics"],
}


@hookimpl
def cronstable_calendar_sources() -> Iterable[CalendarSource]:
    """Register the keys below ``calendars.NAME``."""
    yield CalendarSource(name="dates", factory="cronstable_calendars.dates:read_dates", schema=DATES)
    yield CalendarSource(name="holidays", factory="cronstable_calendars.public_holidays:read_holidays", schema=HOLIDAYS)
    yield CalendarSource(name="ical", factory="cronstable_calendars.ical.source:read_ical", schema=ICAL)
