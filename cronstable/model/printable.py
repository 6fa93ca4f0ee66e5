"""Finds and removes text that would disturb a log line or a terminal, and formats times, counts and lists."""

import json
import re
from collections.abc import Sequence
from datetime import datetime
from typing import Final

_UNPRINTABLE: Final = "[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufeff\ufffe\uffff]"
# The dashboard's ansi.js has the same rules for output.
ESCAPE: Final = re.compile(
    r"\x1b\[[0-?]*[ -/]*[@-~]"  # colours and cursor movements
    r"|\x1b[\]PX^_][^\x07\x1b\n]*(?:\x07|\x1b\\)"  # titles and links
    r"|\x1b[ -/]*[0-~]"  # other escape sequences
)
_CONTROL: Final = re.compile(rf"{ESCAPE.pattern}|[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


def is_printable(text: str) -> bool:
    """Return True if ``text`` has no control character, line break or direction override. Job names pass this test.

    Unlike ``str.isprintable``, this accepts the spaces and joiners of all scripts, and emoji newer than Python.
    """
    return text.isprintable() or re.search(_UNPRINTABLE, text) is None


def escape_line(text: str) -> str:
    """Return ``text`` as one line, with escape sequences removed and control characters escaped."""
    words = ESCAPE.sub("", text)
    if is_printable(words):
        return words
    # JSON escapes only the ASCII controls.
    escaped = json.dumps(words, ensure_ascii=False)[1:-1]
    return "".join(char if is_printable(char) else f"\\u{ord(char):04x}" for char in escaped)


def redraw(line: str) -> str:
    """Return the last state of a line in which each carriage return begins a new one. A blank state erases nothing."""
    if "\r" not in line:
        return line
    states = [state for state in reversed(line.split("\r")) if state]
    for state in states:  # newest first
        if _CONTROL.sub("", state).strip():
            return state
    return states[0] if states else ""


def strip_controls(text: str, *, keep_colours: bool = False) -> str:
    """Return text without terminal controls. Of a line that carriage returns redraw, only the last state is left.

    Line feeds, tabs, and the spaces, joiners and direction marks of all scripts stay.
    """
    if text.isprintable():
        return text
    if "\r" in text:
        text = "\n".join(map(redraw, text.split("\n")))
    if keep_colours:
        return _CONTROL.sub(lambda match: match[0] if _COLOUR.fullmatch(match[0]) else "", text)
    return _CONTROL.sub("", text)


def cut_middle(line: str, length: int) -> str:
    """Return about ``length`` characters from both ends of a line."""
    return line if len(line) <= length else f"{line[: length // 2]} [...] {line[-length // 2 :]}"


def format_moment(moment: datetime) -> str:
    """Return a time in its short form, such as 2026-11-30 19:50 UTC. Seconds show only if they are not 0."""
    wall = moment.replace(tzinfo=None).isoformat(" ", "seconds").removesuffix(":00")
    name = moment.tzname() or ""
    # Many zones have no abbreviation, and UTC may be named "Etc/UTC".
    if not (name.isalpha() and name.isupper()):
        name = f"{moment:%z}" if moment.utcoffset() else "UTC"
    return f"{wall} {name}"


def format_span(seconds: float) -> str:
    """Format seconds in their two largest units, such as "45 s", "3 min 20 s" or "3 d 4 h"."""
    whole = max(0, int(seconds))
    for index, (size, unit) in enumerate(_UNITS):
        if whole >= size:
            words = f"{whole // size} {unit}"
            if index + 1 < len(_UNITS):
                smaller, smaller_unit = _UNITS[index + 1]
                rest = whole % size // smaller
                words += f" {rest} {smaller_unit}" if rest else ""
            return words
    return "0 s"


def format_count(count: object, noun: str) -> str:
    """Return text such as "1 job" or "2 jobs". The noun must form its plural with an s."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def format_names(names: Sequence[str], limit: int) -> str:
    """Return the first ``limit`` names and the number of the others, such as "a, b and 3 more"."""
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")
