"""What ``run``, ``rerun`` and ``backfill`` share: the node's time, and a job's occurrences."""

from collections.abc import Callable, Sequence
from datetime import tzinfo
from typing import Final

import click

from cronstable_daemon.cli.remote.client import NodeClient, NodeError, to_rows
from cronstable_daemon.cli.remote.node_options import build_query
from cronstable_daemon.cli.remote.time_of_day import TimeArgument
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.cli.terminal import format_iso_time, parse_time
from cronstable_daemon.http_api.schedules import PreviewJson
from cronstable_daemon.http_api.summary import SummaryJson

PAGE: Final = 1000
"""The most occurrences that a node lists in one answer."""
LAST_TIME: Final = 4_102_444_799
"""The end of 2099. The API takes times from 1970 to then."""


def read_time(text: str | None) -> float | None:
    """Convert a timestamp of the API to Unix time. Return None if it is missing or invalid."""
    moment = parse_time(text)
    return None if moment is None else moment.timestamp()


def read_node_time(node: NodeClient) -> float:
    """Return the Unix time on the node. Its clock, and not this machine's, says which occurrences are past."""
    if (now := read_time(node.get(SummaryJson, "/summary").get("generated_at"))) is None:
        raise NodeError(f"{node.label} does not tell its time")
    return now


def check_range(first: int, last: int) -> None:
    """Refuse Unix times that no run can have."""
    if not (0 < first <= LAST_TIME and last <= LAST_TIME):
        raise click.UsageError("a time must be after 1970-01-01T00:00:00Z and before 2100")


def list_occurrences(node: NodeClient, job: str, first: int, last: int, limit: int) -> list[int]:
    """Return up to ``limit`` occurrences of ``job`` from the Unix time ``first`` to ``last``, both included."""
    check_range(first, last)
    times: list[int] = []
    while len(times) < limit:
        count = min(PAGE, limit - len(times))
        after = times[-1] if times else first - 1
        page = node.get(
            PreviewJson, f"/schedule/preview{build_query(job=job, after=format_rfc3339(after), count=count)}"
        )
        found = (read_time(row.get("at")) for row in to_rows(page.get("next")))
        inside = [int(at) for at in found if at is not None and at <= last]
        times += inside
        if len(inside) < count:
            break
    return times


def choose_occurrence(
    job: str, zone: tzinfo | None, moment: TimeArgument, now: float, list_due: Callable[[int, int, int], Sequence[int]]
) -> tuple[int, bool]:
    """Return the Unix time that ``moment`` stands for, and whether the job is due then.

    A time of day, such as 02:30, selects the latest past occurrence at that time. A date selects the occurrence of
    that day, and is refused if there are several. ``list_due`` takes the first time, the last time and a limit.
    """
    if moment.instant is None and moment.is_in_dst_gap(now, zone):
        raise click.ClickException(f"clocks go forward and skip {moment.text}; give a time with its offset")
    spans = moment.get_spans(now, zone)
    due = [at for start, end in spans for at in list_due(start, end - 1, min(end - start, 60))]
    if moment.day is not None and len(due) > 1:
        first = format_iso_time(due[0], zone)
        raise click.ClickException(f"{job} is due more than once on {moment.day}; give a time (hint: {first})")
    if not due:
        return moment.get_first_second(now, zone), False
    return max((at for at in due if at <= now), default=due[0]), True
