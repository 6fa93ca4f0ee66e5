"""The calendar source ``ranges``, so that the host's tests need no calendar plugin.

Its value is a list of ``START END [LABEL]``, or the name of a file with such lines. ``END`` is not excluded.
"""

from datetime import date, datetime

from msgspec import structs

from cronstable.api import CalendarDates, CalendarSource, Exclusion, InvalidSettings, Problem
from cronstable.plugin.manager import PluginInfo, Provided

SCHEMA = {"$id": "urn:ranges", "type": ["string", "array"], "items": {"type": "string"}, "examples": [[]]}


def to_exclusion(line):
    start, end, *label = line.split()
    parse = datetime.fromisoformat if "T" in start else date.fromisoformat
    return Exclusion(parse(start), parse(end), " ".join(label))


def read(value, context):
    try:
        lines = context.read_text(value, 10_000).splitlines() if isinstance(value, str) else value
    except OSError as error:
        raise InvalidSettings([Problem((), f"cannot be read: {error.strerror}")]) from None
    return CalendarDates([to_exclusion(line) for line in lines])


def add_ranges(plugins):
    source = CalendarSource(name="ranges", factory=f"{__name__}:read", schema=SCHEMA)
    provided = Provided(source, PluginInfo("ranges", "acme-ranges", "1.0", __name__, builtin=False))
    return structs.replace(plugins, calendar_sources={**plugins.calendar_sources, "ranges": provided})
