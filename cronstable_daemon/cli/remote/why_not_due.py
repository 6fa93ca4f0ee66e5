"""Explains why a job's schedule does not match a given time."""

from collections.abc import Iterator
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, to_rows
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.http_api.schedules import ExcludedJson, OccurrenceJson, WhyJson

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


def format_exclusion(job: str, excluded: ExcludedJson | None) -> Iterator[str]:
    """Yield a sentence for each calendar entry that excludes an occurrence."""
    at = _parse_time(excluded)
    if at is None or not isinstance(excluded, dict):
        return
    for row in to_rows(excluded.get("by"))[:MAX_ENTRIES]:
        if row.get("only_on"):
            yield f"{job} is not due at {format_rfc3339(at)}: `onlyOn` limits it to the calendar {row.get('calendar')}."
            continue
        entry = f"{row['label']} ({row.get('span')})" if row.get("label") else row.get("span")
        yield f"{job} is not due at {format_rfc3339(at)}: the calendar {row.get('calendar')} excludes {entry}."


def is_in_dst_gap(wall: datetime) -> bool:
    """Return True if this local time does not exist because clocks are set forward."""
    actual = datetime.fromtimestamp(wall.timestamp(), UTC).astimezone(wall.tzinfo)
    return actual.replace(tzinfo=None) != wall.replace(tzinfo=None)


def format_not_due(job: str, asked: str, response: WhyJson, *, in_gap: bool, is_day: bool = False) -> Iterator[str]:
    """Yield that the job was not due, its schedule, and the nearest occurrences. The caller shortens the times."""
    when = f"on {asked}" if is_day else f"at {asked}"
    if response.get("excluded"):
        yield from format_exclusion(job, response["excluded"])
    elif in_gap:
        yield f"{job} was not due {when}: clocks go forward on that day and skip this time."
    else:
        schedule = f"{response.get('words')}, {response.get('timezone')}"
        yield f"{job} was not due {when}, by its present schedule: {schedule}."
    yield f"  due before: {_format_occurrence(response.get('previous'))}"
    yield f"  due after: {_format_occurrence(response.get('next'))}"


def _format_occurrence(value: OccurrenceJson | None) -> str:
    at = _parse_time(value)
    if at is None or not isinstance(value, dict):
        return "never"
    mark = str(value.get("mark"))
    note = "" if mark == "none" else f" ({MARKS.get(mark, mark)})"
    return format_rfc3339(at) + note


def _parse_time(value: OccurrenceJson | ExcludedJson | None) -> int | None:
    text = value.get("at") if isinstance(value, dict) else None
    if not isinstance(text, str):
        return None
    try:
        return int(datetime.fromisoformat(text).timestamp())
    except ValueError:
        raise NodeError(f"the node sent the invalid time {text!r}") from None
