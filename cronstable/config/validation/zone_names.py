"""Finds the names of time zones that do not mean what they seem to, and the place that was probably meant."""

import re
from typing import Final

from cronstable.model.finding import Problem, Severity

_FIXED_PLACES: Final = {
    -11: "Pacific/Pago_Pago",
    -10: "Pacific/Honolulu",
    -9: "Pacific/Gambier",
    -8: "Pacific/Pitcairn",
    -7: "America/Phoenix",
    -6: "America/Costa_Rica",
    -5: "America/Panama",
    -4: "America/Puerto_Rico",
    -3: "America/Sao_Paulo",
    -2: "America/Noronha",
    -1: "Atlantic/Cape_Verde",
    1: "Africa/Lagos",
    2: "Africa/Johannesburg",
    3: "Europe/Istanbul",
    4: "Asia/Dubai",
    5: "Asia/Karachi",
    6: "Asia/Dhaka",
    7: "Asia/Bangkok",
    8: "Asia/Singapore",
    9: "Asia/Tokyo",
    10: "Australia/Brisbane",
    11: "Pacific/Noumea",
    12: "Pacific/Tarawa",
}
"""A place that keeps each offset from UTC all year."""
_PLACES: Final = {
    **dict.fromkeys(("EST", "EDT", "ET"), "America/New_York"),
    **dict.fromkeys(("CST", "CDT", "CT"), "America/Chicago"),
    **dict.fromkeys(("MST", "MDT", "MT"), "America/Denver"),
    **dict.fromkeys(("PST", "PDT", "PT"), "America/Los_Angeles"),
    "BST": "Europe/London",
    "CEST": "Europe/Berlin",
    "IST": "Asia/Kolkata",
    "JST": "Asia/Tokyo",
}
_WINTER_ONLY: Final = {"EST": -5, "MST": -7}
"""The abbreviations that the database has as zones, with their offsets. ``CET`` and the like do have summer time."""
_OFFSET: Final = re.compile(r"(?P<etc>Etc/)?(?:GMT|UTC)?(?P<hours>[-+]\d\d?)(?::?00)?", re.ASCII)
_PATH: Final = ("timezone",)


def check_known_zone(name: str) -> list[Problem]:
    """Return an advisory if a zone of the database is easily taken for another one."""
    if name in _WINTER_ONLY:
        hint = f"write `{_PLACES[name]}`; to keep its present times, write `{_FIXED_PLACES[_WINTER_ONLY[name]]}`"
        return [Problem(_PATH, f"{name} has no summer time", Severity.ADVISORY, hint=hint)]
    found = _OFFSET.fullmatch(name)
    hours = int(found["hours"]) if found and found["etc"] else 0
    if hours not in _FIXED_PLACES:
        return []
    message = f"{name} is UTC{-hours:+}, because the sign of these names is reversed"
    hint = f"for UTC{hours:+}, write a place such as `{_FIXED_PLACES[hours]}`"
    if -hours in _FIXED_PLACES:
        hint += f"; to keep its present times, write `{_FIXED_PLACES[-hours]}`"
    return [Problem(_PATH, message, Severity.ADVISORY, hint=hint)]


def explain_unknown_zone(name: str) -> Problem:
    """Return the error for a name that the database lacks."""
    place = _PLACES.get(name.upper())
    if found := _OFFSET.fullmatch(name):
        place = _FIXED_PLACES.get(int(found["hours"]))
    hint = f"write a name of the IANA database such as {place or 'Europe/Berlin'}, or UTC"
    return Problem(_PATH, f"unknown timezone `{name}`", hint=hint)
