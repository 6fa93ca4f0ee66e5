"""Encodes upcoming runs as an iCalendar file (RFC 5545)."""

import hashlib
import heapq
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

from cronstable.api import Job, Outcome, RunRecord, describe
from cronstable_daemon.builtin.web.documents.planning import get_zone_name, is_scheduled

MAX_EVENTS: Final = 5_000
MAX_LINE_BYTES: Final = 75
MIN_EVENT_SECONDS: Final = 60
"""Minimum length of a calendar event in seconds. Calendar programs do not show shorter events."""
_CONTROL_CHARACTERS: Final = re.compile(r"[\x00-\x1f\x7f]")


def render_calendar(
    title: str, jobs: Iterable[Job], history: Mapping[str, Sequence[RunRecord]], span: tuple[int, int], limit: int
) -> bytes:
    """Return the calendar of ``span``, whose start is exclusive, with at most ``limit`` events per job."""
    scheduled = [job for job in jobs if is_scheduled(job)]
    times, notice = _select_times(scheduled, span, limit)
    now, _ = span
    events: list[list[str]] = []
    for job, due in zip(scheduled, times, strict=True):
        if due:
            events += _build_events(job, history.get(job.name, ()), now, due)
    return _encode_calendar(title, events, notice)


def _select_times(jobs: Sequence[Job], span: tuple[int, int], limit: int) -> tuple[list[list[int]], str]:
    """Return each job's occurrences, and a notice if some are left out.

    Every job gets its next occurrence, even beyond ``MAX_EVENTS``. The earliest of the others fill the calendar.
    """
    start, end = span
    times = [list(job.schedule.fires(start, end, 1)) for job in jobs]
    upcoming: list[tuple[int, int]] = []  # a heap with each job's next time and its index
    limited: set[int] = set()

    def queue_next(index: int) -> None:
        for t in jobs[index].schedule.fires(times[index][-1], end, 1):
            if len(times[index]) < limit:
                heapq.heappush(upcoming, (t, index))
            else:
                limited.add(index)

    room = MAX_EVENTS
    for index, first in enumerate(times):
        if first:
            queue_next(index)
            room -= 1
    while upcoming and room > 0:
        t, index = heapq.heappop(upcoming)
        times[index].append(t)
        queue_next(index)
        room -= 1
    notices = []
    if upcoming:
        cut = datetime.fromtimestamp(upcoming[0][0], UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
        notices.append(f"The calendar is full at {MAX_EVENTS} events. Runs from {cut} on are left out.")
        notices.append("The next run of every job is included.")
    if limited:
        notices.append(f"Runs beyond the limit of {limit} per job are left out for {len(limited)} of the jobs.")
    return times, " ".join(notices)


def _encode_calendar(title: str, events: Iterable[Sequence[str]], notice: str) -> bytes:
    """Encode a calendar. Each event is given as its lines between BEGIN and END."""
    lines = ["BEGIN:VCALENDAR", "VERSION:2.0", "PRODID:-//cronstable//calendar//EN", "CALSCALE:GREGORIAN"]
    lines += ["METHOD:PUBLISH", f"X-WR-CALNAME:{escape_text(title)}"]
    if notice:
        lines += [f"{name}:{escape_text(notice)}" for name in ("X-WR-CALDESC", "X-CRONSTABLE-TRUNCATED")]
    for event in events:
        lines += ["BEGIN:VEVENT", *event, "END:VEVENT"]
    lines.append("END:VCALENDAR")
    return b"".join(fold_line(line) for line in lines)


def _build_events(job: Job, history: Sequence[RunRecord], now: int, times: Iterable[int]) -> Iterator[list[str]]:
    """Yield an event for each of the job's ``times``.

    An event lasts as long as the average successful run, so that the calendar shows overlaps.
    """
    successes = (row for row in history if row.outcome is Outcome.SUCCESS)
    durations = [row.duration for row in successes if row.duration is not None]
    average = sum(durations) / len(durations) if durations else 0
    seconds = max(MIN_EVENT_SECONDS, round(average))
    description = f"{job.schedule.text} ({get_zone_name(job.schedule)}): {describe(job.schedule)}"
    for t in times:
        identity = hashlib.sha256(f"{job.name}\0{t}".encode("utf-8", "surrogatepass")).hexdigest()[:32]
        yield [
            f"UID:{identity}@cronstable",
            f"DTSTAMP:{_format_time(now)}",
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
    return _CONTROL_CHARACTERS.sub("", escaped)


def fold_line(line: str) -> bytes:
    """Fold a content line into pieces of at most 75 bytes without splitting a character (RFC 5545 3.1)."""
    rest = line.encode("utf-8", "replace")
    pieces = []
    room = MAX_LINE_BYTES
    while len(rest) > room:
        cut = room
        while rest[cut] & 0xC0 == 0x80:  # a byte inside a UTF-8 character
            cut -= 1
        pieces.append(rest[:cut])
        rest = rest[cut:]
        room = MAX_LINE_BYTES - 1  # a continuation line starts with a space
    return b"\r\n ".join([*pieces, rest]) + b"\r\n"
