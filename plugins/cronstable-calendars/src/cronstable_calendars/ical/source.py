"""The source ``ical``: the events of an iCalendar file."""

import errno
import re
from typing import Final

from cronstable.api import CalendarContext, CalendarDates, InvalidSettings, Problem
from cronstable_calendars.expiry import check_expiry, find_last_day, get_today
from cronstable_calendars.ical.components import Damaged, split_calendars
from cronstable_calendars.ical.events import read_events
from cronstable_calendars.ical.expansion import expand

MAX_BYTES: Final = 16 << 20
_REMEDIES: Final[dict[int | None, str]] = {
    errno.ENOENT: "correct the path; a relative one starts at the configuration file",
    errno.EFBIG: "export a shorter period, without attachments",
}


def read_ical(path: str, context: CalendarContext) -> CalendarDates:
    """Return the times of a file's events, or raise ``InvalidSettings``."""
    if re.match(r"(?i)(https?|webcals?)://", path):
        # The address is not repeated, because that of a private calendar is a secret.
        hint = "download the calendar to a file, for example with a job; the daemon reloads a file that changes"
        raise InvalidSettings([Problem((), "`ical` takes the path of a file, not a URL", hint=hint)])
    file = context.resolve_path(path)
    try:
        text = context.read_text(path, MAX_BYTES)
    except OSError as error:
        hint = _REMEDIES.get(error.errno, "check the file and its permissions")
        raise InvalidSettings([Problem((), f"{file} cannot be read: {error.strerror}", hint=hint)]) from None
    if text.startswith("PK\x03\x04"):
        raise InvalidSettings([Problem((), f"{file} is a ZIP archive", hint="unpack it, and name the .ics file in it")])
    try:
        exclusions, horizon = expand(read_events(split_calendars(text)), get_today(context).year)
    except Damaged as error:
        raise InvalidSettings([Problem((), f"{file}:{error.line}: {error}", hint=error.hint)]) from None
    remedy = f"add the next events to {file}"
    return CalendarDates(
        exclusions, horizon, () if horizon else check_expiry(find_last_day(exclusions), context, remedy)
    )
