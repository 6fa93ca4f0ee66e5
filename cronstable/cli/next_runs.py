"""``cronstable next``, which lists the next occurrences of an expression or a job."""

from __future__ import annotations

import json
import os
from datetime import UTC, datetime, tzinfo
from http import HTTPStatus
from itertools import islice
from typing import Final
from zoneinfo import ZoneInfo

import click
from msgspec import Struct

from cronstable.cli.registry import DEFAULT_CONFIG
from cronstable.cli.remote.client import ErrorResponse, NodeClient, NodeError
from cronstable.cli.remote.node_options import EPILOG, JOB, URL_VARIABLE, build_query, require_config, select_node
from cronstable.cli.schedule_tools import (
    Fire,
    check_quoting,
    describe_job_schedule,
    describe_waits,
    format_error,
    format_rfc3339,
    iterate_times,
    localize_times,
    parse_argument,
    parse_start,
    parse_zone,
    print_fires,
    read_clock,
    read_iso,
    warn_of_unnamed_hash,
)
from cronstable.cron.clock_changes import UTC_NAMES
from cronstable.cron.describe import describe
from cronstable.cron.expression import ClockMark, Schedule, ScheduleError
from cronstable.cron.lint import get_zone_name
from cronstable.model.job import Json

PAGE_SIZE: Final = 1000
"""Maximum number of occurrences per request to a node."""


class Preview(Struct, frozen=True):
    """The heading and occurrences to print. ``resolved`` is the schedule on one line."""

    title: str
    fires: list[Fire]
    resolved: str


class OccurrenceQuery(Struct, frozen=True):
    """A request for ``count`` occurrences. ``after`` defaults to now, and ``display_zone`` to the schedule's zone."""

    count: int
    after: str | None
    display_zone: tzinfo | None


@click.command("next", epilog=EPILOG.replace("--url, --socket and -c", "--url and --socket"))
@click.argument("what", metavar="EXPRESSION|JOB", nargs=-1, required=True, type=JOB)
@click.option("-n", "count", type=click.IntRange(1, 10_000), default=10, show_default=True, help="Times to list.")
@click.option("--from", "start", metavar="T", help="Start after this time, in the schedule's zone (default: now).")
@click.option("--tz", "zone", metavar="ZONE", help="The zone of the expression; for a job, the zone to show.")
@click.option("-c", "--config", metavar="PATH", help="Look up JOB in this configuration instead of on a node.")
@click.option("--url", metavar="URL", help="The node's address: http://HOST:PORT, https://HOST:PORT or unix:///PATH.")
@click.option("--socket", metavar="PATH", help="The node's Unix socket.")
@click.option("--token-file", metavar="FILE", help="A file that holds the API token.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON list of RFC 3339 times in UTC.")
@click.pass_context
def next_command(
    context: click.Context,
    what: tuple[str, ...],
    count: int,
    start: str | None,
    zone: str | None,
    config: str | None,
    url: str | None,
    socket: str | None,
    token_file: str | None,
    as_json: bool,
) -> None:
    """List the next times that an expression or a job is due.

    An argument that is not a schedule is a job name. The job is looked up in the configuration given with -c,
    or else on a running node.

    \b
    cronstable next '30 2 * * *' --tz Europe/Berlin
    cronstable next '{every: 90m}'
    cronstable next nightly-backup -c cronstable.yaml
    cronstable next nightly-backup --url http://node-a:8080

    Exit code: 0 even if there are no occurrences, 1 if an argument is invalid or the request fails, 2 for wrong usage.
    """
    if config is not None and (url is not None or socket is not None):
        raise click.UsageError("-c reads a configuration, --url and --socket ask a node: give one of them")
    check_quoting(what, "next")
    text = " ".join(what)
    if start is not None:
        parse_start(start, UTC)  # Report a wrong time before a node is asked.
    query = OccurrenceQuery(count, start, None if zone is None else parse_zone(zone))
    try:
        schedule = parse_argument(text, "", query.display_zone or UTC)
    except ScheduleError as error:
        if config is not None:
            preview = _preview_from_config(context, config, text, query, format_error(error))
        elif url or socket or os.environ.get(URL_VARIABLE) or os.path.exists(DEFAULT_CONFIG):
            node = select_node(url=url, socket=socket, config=None, token_file=token_file)
            preview = _preview_from_node(node, text, query, format_error(error))
        else:
            raise click.ClickException(format_error(error)) from None
    else:
        warn_of_unnamed_hash(schedule, "")
        preview = _preview_schedule(context, schedule, f"{schedule.text}: {describe(schedule)}", query)
    if as_json:
        click.echo(json.dumps([format_rfc3339(fire.t) for fire in preview.fires]))
        return
    click.echo(preview.title)
    print_fires(preview.fires, preview.resolved)


def _preview_schedule(context: click.Context, schedule: Schedule, title: str, query: OccurrenceQuery) -> Preview:
    after = int(read_clock(context)) if query.after is None else parse_start(query.after, schedule.zone)
    fires = localize_times(
        schedule, query.display_zone or schedule.zone, islice(iterate_times(schedule, after), query.count)
    )
    return Preview(f"{title} ({get_zone_name(schedule)})", fires, schedule.resolved)


def _preview_from_config(
    context: click.Context, path: str, name: str, query: OccurrenceQuery, parse_error: str
) -> Preview:
    config = require_config(path)
    job = next((job for job in config.jobs if job.name == name), None)
    if job is None:
        raise click.ClickException(f"{path} has no job {name!r}, and as an expression: {parse_error}")
    title = f"{name}: {job.schedule.text}: {describe_job_schedule(config, job)}"
    preview = _preview_schedule(context, job.schedule, title, query)
    waits = "".join(f", then waits for {words}" for words in describe_waits(config.rules.scopes.get(name, ())))
    return Preview(preview.title + waits, preview.fires, preview.resolved)


def _preview_from_node(node: NodeClient, name: str, query: OccurrenceQuery, parse_error: str) -> Preview:
    """Fetch the occurrences of a job from a node, page by page."""

    def fetch(count: int, after: int | None) -> dict[str, Json]:
        try:
            since = None if after is None else format_rfc3339(after)
            return node.get(f"/schedule/preview{build_query(job=name, count=count, after=since)}")
        except ErrorResponse as refused:
            if refused.status != HTTPStatus.NOT_FOUND:
                raise
            raise NodeError(f"{node.label} has no job {name!r}, and as an expression: {parse_error}") from None

    after, rows = None, list[Json]()
    if query.after is not None:
        is_local = (moment := read_iso(query.after)) is not None and moment.tzinfo is None
        after = parse_start(query.after, _find_zone(fetch(1, None).get("timezone")) if is_local else UTC)
    while True:
        count = min(PAGE_SIZE, query.count - len(rows))
        document = fetch(count, after)
        more = document.get("next")
        fires = more if isinstance(more, list) else []
        rows += fires
        if len(fires) < count or len(rows) >= query.count:
            break
        after = _parse_fire(fires[-1], None).t
    display_zone = query.display_zone or _find_zone(document.get("timezone"))
    title = f"{name}: {document.get('expression')}: {document.get('words')} ({document.get('timezone')})"
    return Preview(title, [_parse_fire(row, display_zone) for row in rows], str(document.get("resolved")))


def _parse_fire(row: Json, display_zone: tzinfo | None) -> Fire:
    """Parse an occurrence from GET /schedule/preview. Keep the node's UTC offset if ``display_zone`` is None."""
    match row:
        case {"at": str(at), "local": str(local), "mark": str(mark)}:
            local_time = datetime.fromisoformat(local)
            moment = local_time if display_zone is None else local_time.astimezone(display_zone)
            return Fire(
                int(datetime.fromisoformat(at).timestamp()), None if display_zone is UTC else moment, ClockMark(mark)
            )
    raise NodeError("unexpected response to GET /schedule/preview")


def _find_zone(name: Json) -> tzinfo | None:
    """Return the named time zone, which supplies abbreviations such as CET, or None if this host lacks it."""
    if str(name) in UTC_NAMES:
        return UTC
    try:
        return ZoneInfo(str(name))
    except (KeyError, ValueError, OSError):
        return None
