"""Formats tables, times and untrusted text for output. Colours are used only on a terminal."""

import json
import re
import sys
from collections.abc import Container, Iterator, Sequence
from datetime import UTC, datetime, tzinfo
from typing import Final

import click
from msgspec import Struct
lazy from rich.console import Console
lazy from rich.text import Text

from cronstable.model.job import Json
from cronstable.model.printable import escape_line, format_moment, format_span, strip_controls
lazy from cronstable_daemon.cli.table_layout import fit_table

type Moment = Json | datetime
"""A timestamp of the API, a Unix time, or a datetime."""

_COMMAND_OR_TIME: Final = re.compile(
    r"""
    `[^`\n]*`  # a quoted command
    | (?:^[ ]*|:[ ])cronstable[ ].*  # a command that ends its line
    | --(?:scheduled-at|from|to|until|since)[ =]\S+  # an option with its value
    | \b(?P<time>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)\b
    """,
    re.MULTILINE | re.VERBOSE,
)

GOOD: Final = "green"
BAD: Final = "bold red"
BUSY: Final = "cyan"
WARNING: Final = "yellow"
DIM: Final = "dim"


class Cell(Struct, frozen=True):
    """A table cell with its text and its colour on a terminal."""

    text: str
    style: str = ""


def is_terminal() -> bool:
    """Return True if stdout is a terminal."""
    return sys.stdout.isatty()


def show_json(value: object) -> None:
    """Print a value as indented JSON."""
    click.echo(json.dumps(value, indent=2))


def show_table(
    headings: Sequence[str],
    rows: Sequence[Sequence[Cell]],
    stack: Sequence[str] = (),
    flexible: str = "JOB",
    optional: Container[str] = (),
) -> None:
    """Print a table that fits the terminal (see ``fit_table``). Without a terminal, print one plain line per row."""
    if is_terminal():
        console = Console(highlight=False)
        for text in render_table(console, headings, rows, stack, flexible, optional):
            # The terminal wraps a name that is wider than itself, so the name can still be copied in one piece.
            console.print(text, soft_wrap=True)
        return
    lines = [list(headings), *([cell.text for cell in row] for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(headings))]
    for line in lines:
        click.echo("  ".join(text.ljust(width) for text, width in zip(line, widths, strict=True)).rstrip())


def render_table(
    console: Console,
    headings: Sequence[str],
    rows: Sequence[Sequence[Cell]],
    stack: Sequence[str] = (),
    flexible: str = "JOB",
    optional: Container[str] = (),
) -> Iterator[Text]:
    """Yield the headings and each row as text for rich, which handles NO_COLOR itself."""
    table = [[Cell(heading, "bold") for heading in headings], *rows]
    return fit_table(
        console, [[Text(cell.text, cell.style) for cell in row] for row in table], stack, flexible, optional
    )


def insert_column(headings: list[str], rows: list[list[Cell]], heading: str, cells: Sequence[Cell]) -> None:
    """Add a column before the last one, which holds free text."""
    headings.insert(-1, heading)
    for row, cell in zip(rows, cells, strict=True):
        row.insert(-1, cell)


def sanitize(text: object) -> str:
    """Return any value as one line that is safe to print. See ``escape_line``."""
    return escape_line(str(text))


def sanitize_output(text: str) -> str:
    """Remove control sequences from a line of job output. Keep its colours if stdout is a terminal."""
    return text if text.isprintable() else strip_controls(text, keep_colours=is_terminal())


def format_duration(seconds: Json) -> str:
    """Format the duration of a run, such as "57 ms", "3.2 s" or "4 min 10 s"."""
    if not isinstance(seconds, int | float):
        return ""
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    return f"{seconds:.1f} s" if seconds < 60 else format_span(seconds)


def format_time(time: Moment, zone: tzinfo | None = UTC) -> str:
    """Format a time for a sentence, such as 2026-11-30 19:50 UTC. Seconds show only if they are not 0.

    The ``zone`` None stands for local time. A missing or invalid time gives "".
    """
    moment = _to_datetime(time, zone)
    return "" if moment is None else format_moment(moment)


def format_iso_time(time: Moment, zone: tzinfo | None = UTC) -> str:
    """Format a time for a command to paste or for a script: 2026-11-30T19:50:00Z or 2026-11-30T20:50:00+01:00."""
    moment = _to_datetime(time, zone)
    return "" if moment is None else moment.isoformat(timespec="seconds").replace("+00:00", "Z")


def format_table_time(time: Moment, zone: tzinfo | None = UTC) -> str:
    """Format a time for a column: short on a terminal, and in ISO 8601 for a pipe, where it must be one word."""
    return format_time(time, zone) if is_terminal() else format_iso_time(time, zone)


def convert_times(text: str, zone: tzinfo | None) -> str:
    """Return a message with its times, such as 2026-11-30T19:50:00Z, in the short form and in ``zone``.

    A time inside a command to paste stays as it is.
    """

    def shorten(match: re.Match[str]) -> str:
        return format_time(match["time"], zone) or match[0]

    return _COMMAND_OR_TIME.sub(shorten, text)


def _to_datetime(time: Moment, zone: tzinfo | None) -> datetime | None:
    if isinstance(time, int | float):
        return datetime.fromtimestamp(time, UTC).astimezone(zone)
    moment = time if isinstance(time, datetime) else parse_time(time)
    return None if moment is None else moment.astimezone(zone)


def parse_time(iso: Json) -> datetime | None:
    """Parse an API timestamp into UTC. Return None if it is missing or invalid."""
    try:
        return datetime.fromisoformat(iso).astimezone(UTC) if isinstance(iso, str) else None
    except ValueError:
        return None


def format_age(iso: Json, now: float) -> str:
    """Format the age of an API timestamp at the Unix time ``now``, such as "3 min ago"."""
    moment = parse_time(iso)
    if moment is None:
        return ""
    passed = now - moment.timestamp()
    return "just now" if passed < 1 else f"{format_span(passed)} ago"
