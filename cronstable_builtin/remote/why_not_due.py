"""Explains why a job's schedule does not match a given time."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from cronstable.cli.schedule_tools import format_rfc3339
from cronstable.cli.terminal import sanitize
from cronstable_builtin.answers.schedules import ExcludedJson, OccurrenceJson, WhyJson
from cronstable_builtin.remote.client import ErrorResponse, NodeClient, NodeError, to_rows

COLUMNS: Final = {"day": "day of the month or week"}
"""Display names for the schedule columns whose API names are unclear."""
MAX_ENTRIES: Final = 10
MARKS: Final = {
    "moved": "clocks go forward: moved to the end of the gap",
    "first pass": "clocks go back: the first of two",
    "second pass": "clocks go back: the second of two",
}


def fetch_not_due_reason(node: NodeClient, job: str, start: int, end: int) -> WhyJson | None:
    """Fetch the node's explanation of why ``job`` is not due at the Unix time ``start``.

    Return None if the job is due in the range [start, end), or if the node no longer has the job.
    """
    try:
        response = node.get(WhyJson, f"/schedule/why?job={quote(job, safe='')}&at={format_rfc3339(start)}")
    except ErrorResponse as refusal:
        if refusal.status == HTTPStatus.NOT_FOUND:
            return None
        raise
    if not isinstance(response.get("fires"), bool):
        return None
    following = _parse_time(response.get("next"))
    fires_later = following is not None and following < end
    is_due = start < end and (response["fires"] or fires_later)
    return None if is_due else response


def fetch_latest_exclusion(node: NodeClient, job: str, after: int, now: int) -> ExcludedJson | None:
    """Return the job's latest past time if it is excluded and later than ``after``."""
    found = node.get(WhyJson, f"/schedule/why?job={quote(job, safe='')}&at={format_rfc3339(now + 1)}").get(
        "previous_excluded"
    )
    return found if (_parse_time(found) or 0) > after else None


def format_exclusion(excluded: ExcludedJson | None) -> Iterator[str]:
    """Yield a line for each calendar entry that excludes an occurrence."""
    at = _parse_time(excluded)
    if at is None or not isinstance(excluded, dict):
        return
    for row in to_rows(excluded.get("by"))[:MAX_ENTRIES]:
        entry = f"{row['label']} ({row.get('span')})" if row.get("label") else row.get("span")
        yield sanitize(f"{format_rfc3339(at)} is excluded by the calendar {row.get('calendar')}: {entry}")


def is_in_dst_gap(wall: datetime) -> bool:
    """Return True if this local time does not exist because clocks are set forward."""
    actual = datetime.fromtimestamp(wall.timestamp(), UTC).astimezone(wall.tzinfo)
    return actual.replace(tzinfo=None) != wall.replace(tzinfo=None)


def format_not_due(
    job: str, asked: str, response: WhyJson, *, in_gap: bool, is_day: bool = False, is_future: bool = False
) -> Iterator[str]:
    """Yield lines that name the mismatching columns, calendar or clock change, and the nearest occurrences."""
    yield f"{job}, {asked}"
    schedule = f"{response.get('schedule')} ({response.get('words')})"
    yield sanitize(f"  {'will not be' if is_future else 'was not'} due, by the schedule it has now: {schedule}")
    if in_gap:
        yield "  clocks go forward on that day and skip this time"
    else:
        if not is_day:
            yield f"  that is {response.get('local')} in its time zone, {response.get('timezone')}"
        if mismatches := [*_list_mismatches(response, is_day=is_day)]:
            yield f"  does not match: {', '.join(mismatches)}"
    yield from (f"  {line}" for line in format_exclusion(response.get("excluded")))
    yield f"  due before: {_format_occurrence(response.get('previous'))}"
    yield f"  due after: {_format_occurrence(response.get('next'))}"


def _list_mismatches(response: WhyJson, *, is_day: bool) -> Iterator[str]:
    """Yield the columns of the schedule that the time does not match. For a whole day, only the date counts."""
    columns = response.get("columns")
    if not isinstance(columns, dict):
        return
    ignored = ("second", "minute", "hour") if is_day else ()
    for name, fits in columns.items():
        if fits is False and name not in ignored:
            yield COLUMNS.get(name, name)


def _format_occurrence(value: OccurrenceJson | None) -> str:
    at = _parse_time(value)
    if at is None or not isinstance(value, dict):
        return "never"
    mark = str(value.get("mark"))
    note = "" if mark == "none" else f", {MARKS.get(mark, mark)}"
    return f"{format_rfc3339(at)} ({value.get('local')}{note})"


def _parse_time(value: OccurrenceJson | ExcludedJson | None) -> int | None:
    text = value.get("at") if isinstance(value, dict) else None
    if not isinstance(text, str):
        return None
    try:
        return int(datetime.fromisoformat(text).timestamp())
    except ValueError:
        raise NodeError(f"the node sent the invalid time {text!r}") from None
