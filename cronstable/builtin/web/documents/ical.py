"""Encodes upcoming runs as an iCalendar file (RFC 5545)."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from typing import Final

from cronstable.api import Job, Outcome, RunRecord, describe
from cronstable.builtin.web.documents.planning import get_zone_name

MAX_LINE_BYTES: Final = 75
MIN_EVENT_SECONDS: Final = 60
"""Minimum length of a calendar event in seconds. Calendar programs do not show shorter events."""


def encode_calendar(title: str, events: Iterable[Sequence[str]]) -> bytes:
    """Encode a calendar. Each event is given as its lines between BEGIN and END."""
    lines = ["BEGIN:VCALENDAR", "VERSION:2.0", "PRODID:-//cronstable//calendar//EN", "CALSCALE:GREGORIAN"]
    lines += ["METHOD:PUBLISH", f"X-WR-CALNAME:{escape_text(title)}"]
    for event in events:
        lines += ["BEGIN:VEVENT", *event, "END:VEVENT"]
    lines.append("END:VCALENDAR")
    return b"".join(fold_line(line) for line in lines)


def build_events(job: Job, history: Sequence[RunRecord], span: tuple[int, int], limit: int) -> Iterator[list[str]]:
    """Yield up to ``limit`` events for the job's occurrences in ``span``, whose start is exclusive.

    An event lasts as long as the average successful run, so that the calendar shows overlaps.
    """
    if not job.options.enabled or job.schedule.reboot:
        return
    durations = [r.duration for r in history if r.outcome is Outcome.SUCCESS and r.duration is not None]
    seconds = max(MIN_EVENT_SECONDS, round(sum(durations) / len(durations)) if durations else 0)
    description = f"{job.schedule.text} ({get_zone_name(job.schedule)}): {describe(job.schedule)}"
    for t in job.schedule.fires(span[0], span[1], limit):
        identity = hashlib.sha256(f"{job.name}\0{t}".encode("utf-8", "surrogatepass")).hexdigest()[:32]
        yield [
            f"UID:{identity}@cronstable",
            f"DTSTAMP:{_format_time(span[0])}",
            f"DTSTART:{_format_time(t)}",
            f"DURATION:PT{seconds}S",
            f"SUMMARY:{escape_text(job.name)}",
            f"DESCRIPTION:{escape_text(description)}",
            "TRANSP:TRANSPARENT",
        ]


def _format_time(t: int) -> str:
    """Format a Unix time as an iCalendar time in UTC (RFC 5545 3.3.5)."""
    return datetime.fromtimestamp(t, UTC).strftime("%Y%m%dT%H%M%SZ")


def escape_text(value: str) -> str:
    """Escape an iCalendar TEXT value and remove its control characters (RFC 5545 3.3.11)."""
    escaped = value.replace("\\", "\\\\").replace(";", "\\;").replace(",", "\\,")
    escaped = escaped.replace("\r\n", "\n").replace("\r", "\n").replace("\n", "\\n")
    return "".join(char for char in escaped if char >= " " and char != "\x7f")


def fold_line(line: str) -> bytes:
    """Fold a content line into pieces of at most 75 bytes without splitting a character (RFC 5545 3.1)."""
    rest, pieces, room = line.encode("utf-8", "replace"), [], MAX_LINE_BYTES
    while len(rest) > room:
        cut = room
        while rest[cut] & 0xC0 == 0x80:
            cut -= 1
        pieces.append(rest[:cut])
        rest, room = rest[cut:], MAX_LINE_BYTES - 1  # a continuation line starts with a space
    return b"\r\n ".join([*pieces, rest]) + b"\r\n"
