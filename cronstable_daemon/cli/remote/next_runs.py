"""``cronstable next``, which can look up a job in a configuration or on a node."""

import os
from datetime import UTC, datetime, tzinfo
from functools import partial
from http import HTTPStatus
from typing import Final
from zoneinfo import ZoneInfo

import click

from cronstable.cron.clock_changes import UTC_NAMES
from cronstable.cron.expression import ClockMark
from cronstable_daemon.cli.next_runs import JobLookup, OccurrenceQuery, Preview, preview_from_config, show_next
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, to_object
from cronstable_daemon.cli.remote.error_hints import fetch_suggestion
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, URL_VARIABLE, build_query, select_node
from cronstable_daemon.cli.schedule_tools import Fire, format_rfc3339, parse_start, read_iso
from cronstable_daemon.http_api.schedules import OccurrenceJson, PreviewJson

PAGE_SIZE: Final = 1000
"""Maximum number of occurrences per request to a node."""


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

    def ask_node(name: str, query: OccurrenceQuery, parse_error: str) -> Preview:
        node = select_node(url=url, socket=socket, config=None, token_file=token_file)
        return _preview_from_node(node, name, query, parse_error)

    look_up: JobLookup | None = None
    if config is not None:
        look_up = partial(preview_from_config, context, config)
    elif url or socket or os.environ.get(URL_VARIABLE) or os.path.exists(DEFAULT_CONFIG):
        look_up = ask_node
    show_next(context, what, look_up, count=count, start=start, zone=zone, as_json=as_json)


def _preview_from_node(node: NodeClient, name: str, query: OccurrenceQuery, parse_error: str) -> Preview:
    """Fetch the occurrences of a job from a node, page by page."""

    def fetch(count: int, after: int | None) -> PreviewJson:
        try:
            since = None if after is None else format_rfc3339(after)
            return node.get(PreviewJson, f"/schedule/preview{build_query(job=name, count=count, after=since)}")
        except ErrorResponse as refused:
            if refused.status != HTTPStatus.NOT_FOUND:
                raise
            hint = fetch_suggestion(node, [name]) or parse_error
            raise NodeError(f"there is no job {name!r}{hint}") from None

    after = None
    rows: list[OccurrenceJson] = []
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


def _parse_fire(row: OccurrenceJson, display_zone: tzinfo | None) -> Fire:
    """Parse an occurrence from GET /schedule/preview. Keep the node's UTC offset if ``display_zone`` is None."""
    fields = to_object(row)
    match fields.get("at"), fields.get("local"), fields.get("mark"):
        case str(at), str(local), str(mark):
            unix_time = int(datetime.fromisoformat(at).timestamp())
            return Fire(unix_time, _choose_local_time(local, display_zone), ClockMark(mark), fields.get("postponed"))
    raise NodeError("unexpected response to GET /schedule/preview")


def _choose_local_time(text: str, display_zone: tzinfo | None) -> datetime | None:
    """Return the time that is printed beside the time in UTC, or None if it would be the same."""
    if display_zone is UTC:
        return None
    on_node = datetime.fromisoformat(text)
    if display_zone is None:
        return on_node
    return on_node.astimezone(display_zone)


def _find_zone(name: str | None) -> tzinfo | None:
    """Return the named time zone, which supplies abbreviations such as CET, or None if this host lacks it."""
    if str(name) in UTC_NAMES:
        return UTC
    try:
        return ZoneInfo(str(name))
    except KeyError, ValueError, OSError:
        return None
