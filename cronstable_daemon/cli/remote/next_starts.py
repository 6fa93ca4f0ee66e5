"""``cronstable next`` without a job, which lists the coming starts of all jobs."""

from collections.abc import Callable, Iterator
from datetime import tzinfo
from http import HTTPStatus

import click

from cronstable.model.printable import format_count, format_names
from cronstable_daemon.cli.next_runs import OccurrenceQuery
from cronstable_daemon.cli.postponed import format_postponement
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError
from cronstable_daemon.cli.remote.node_options import build_query
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone, get_job_zone
from cronstable_daemon.cli.required_config import list_time_gaps, refuse_gaps, require_config
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.cli.terminal import Cell, format_table_time, format_time, sanitize, show_json, show_table
from cronstable_daemon.http_api.schedules import ComingStartJson, ComingStartsJson
lazy from cronstable_daemon.builtin.web.documents.coming_starts import Timetable

type ListStarts = Callable[[int | None, int | None, int], ComingStartsJson]
"""Takes the start of the period or None for now, its end or None, and the most starts to list."""


def read_files(path: str, now: float) -> ListStarts:
    """Return the source of the starts of the configuration at ``path``."""
    config = require_config(path, offline=True)
    # The stand-in for an unknown `enabled` is true, so such a job is listed.
    refuse_gaps(path, list_time_gaps(config, (job.name for job in config.jobs if job.options.enabled)))
    timetable = Timetable({job.name: job for job in config.jobs}, config.rules.scopes, paused={})
    return lambda after, until, count: timetable.list_starts(int(now) if after is None else after, until, count)


def ask_node(node: NodeClient) -> ListStarts:
    """Return the source of the starts of the node's jobs."""

    def list_starts(after: int | None, until: int | None, count: int) -> ComingStartsJson:
        first, last = (None if at is None else format_rfc3339(at) for at in (after, until))
        try:
            return node.get(ComingStartsJson, f"/schedule/next{build_query(after=first, until=last, count=count)}")
        except ErrorResponse as refused:
            if refused.status != HTTPStatus.NOT_FOUND:
                raise
            raise NodeError("this node is too old to list all jobs; name a job, or read its files with -c") from None

    return list_starts


def show_starts(list_starts: ListStarts, query: OccurrenceQuery, *, as_json: bool) -> None:
    """Print the starts that the query selects."""
    after = until = None
    if query.after is not None or query.until is not None:
        # The options count from the node's time, and are in the zone of its jobs.
        probe = list_starts(None, None, 1)
        after, until = query.find_period(read_time(probe["from"]) or 0, query.display_zone or get_job_zone(probe))
    answer = list_starts(after, until, query.count)
    if as_json:
        show_json(answer)
        return
    zone = query.display_zone or choose_shown_zone(answer)
    rows = [_format_row(start, zone) for start in answer["starts"]]
    if rows:
        show_table(["TIME", "JOB", "NOTE"], rows)
    else:
        click.echo("no job is due" if until is None else f"no job is due until {format_time(until, zone)}")
    if answer["more"]:
        click.echo(f"more follow after {format_count(len(rows), 'start')}; -n lists more", err=True)


def _format_row(start: ComingStartJson, zone: tzinfo | None) -> list[Cell]:
    notes = "; ".join(_list_notes(start, zone))
    return [Cell(format_table_time(start["at"], zone)), Cell(sanitize(start["job"])), Cell(notes)]


def _list_notes(start: ComingStartJson, zone: tzinfo | None) -> Iterator[str]:
    if "paused_until" in start:
        yield f"skipped: paused until {format_time(start['paused_until'], zone)}"
    if "postponed" in start:
        yield format_postponement(start["postponed"], zone)
    if "parents" in start:
        yield f"after {sanitize(format_names(start['parents'], 3))}"
    if "onNodes" in start:
        yield f"on {sanitize(format_names(start['onNodes'], 3))}"
