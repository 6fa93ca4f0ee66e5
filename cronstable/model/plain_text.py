"""Turns what a program has printed for a terminal into the text that people read. ``ansi.js`` has the same rules."""

from __future__ import annotations

import re
from typing import Final

ESCAPE: Final = re.compile(
    r"\x1b\[[0-?]*[ -/]*[@-~]"  # colours and cursor movements
    r"|\x1b[\]PX^_][^\x07\x1b\n]*(?:\x07|\x1b\\)"  # titles and links
    r"|\x1b[ -/]*[0-~]"  # other escape sequences
)
_CONTROL: Final = re.compile(rf"{ESCAPE.pattern}|[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")


def redraw(line: str) -> str:
    """Return the last state of a line in which each carriage return begins a new one. A blank state erases nothing."""
    if "\r" not in line:
        return line
    states = [state for state in reversed(line.split("\r")) if state]
    return next((state for state in states if _CONTROL.sub("", state).strip()), states[0] if states else "")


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
