"""``cronstable next``, which can look up jobs in a configuration or on a node."""

import os
from datetime import UTC, datetime, tzinfo
from functools import partial
from http import HTTPStatus
from typing import Final
from zoneinfo import ZoneInfo

import click

from cronstable.cron.clock_changes import UTC_NAMES
from cronstable.cron.expression import ClockMark
from cronstable_daemon.cli.fires import Fire
from cronstable_daemon.cli.next_runs import JobLookup, OccurrenceQuery, Preview, preview_from_config, show_next
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, to_object
from cronstable_daemon.cli.remote.error_hints import fetch_suggestion
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, URL_VARIABLE, build_query, open_node, select_node
from cronstable_daemon.cli.schedule_tools import format_rfc3339, parse_zone, read_clock, read_iso
from cronstable_daemon.http_api.schedules import OccurrenceJson, PreviewJson
lazy from cronstable_daemon.cli.remote import next_starts

PAGE_SIZE: Final = 1000
"""Maximum number of occurrences per request to a node."""


@click.command("next", epilog=EPILOG.replace("--url, --socket and -c", "--url and --socket"))
@click.argument("what", metavar="[EXPRESSION|JOB]", nargs=-1, type=JOB)
@click.option("-n", "count", type=click.IntRange(1, 10_000), help="Times to list (default: 10; with --until, 1000).")
@click.option("--from", "start", metavar="T", help="Start after this time, in the schedule's zone (default: now).")
@click.option("--until", metavar="LENGTH|T", help="End after this length, such as 1h, or at this time.")
@click.option("--tz", "zone", metavar="ZONE", help="The zone of the expression; for jobs, the zone to show.")
@click.option("-c", "--config", metavar="PATH", help="Read the jobs from this configuration, and not from a node.")
@click.option("--url", metavar="URL", help="The node's address: http://HOST:PORT, https://HOST:PORT or unix:///PATH.")
@click.option("--socket", metavar="PATH", help="The node's Unix socket.")
@click.option("--token-file", metavar="FILE", help="A file that holds the API token.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON list of times in UTC; for all jobs, an object.")
@click.pass_context
def next_command(
    context: click.Context,
    what: tuple[str, ...],
    count: int | None,
    start: str | None,
    until: str | None,
    zone: str | None,
    config: str | None,
    url: str | None,
    socket: str | None,
    token_file: str | None,
    as_json: bool,
) -> None:
    """List the coming starts of all jobs, or the next times that one job or an expression is due.

    An argument that is not a schedule is a job name. Jobs are looked up in the configuration given with -c,
    or else on a running node.

    The list of all jobs is in the time zone that most of them have. A note marks each start that a pause skips, or that
    waits for a parent or a maintenance window. Retries and catch-ups are not listed.

    \b
    cronstable next --until 1h
    cronstable next '30 2 * * *' --tz Europe/Berlin
    cronstable next '{every: 90m}'
    cronstable next nightly-backup -c cronstable.yaml
    cronstable next nightly-backup --url http://node-a:8080

    Exit code: 0 even if there are no occurrences, 1 if an argument is invalid or the request fails, 2 for wrong usage.
    """
    if config is not None and (url is not None or socket is not None):
        raise click.UsageError("-c reads a configuration, --url and --socket ask a node: give one of them")
    if count is None:
        count = 10 if until is None else PAGE_SIZE
    query = OccurrenceQuery(count, start, until, None if zone is None else parse_zone(zone))
    query.find_period(0, UTC)  # Report a wrong time before a node is asked.
    if not what:
        if config is not None:
            next_starts.show_starts(next_starts.read_files(config, read_clock(context)), query, as_json=as_json)
            return
        with open_node(url=url, socket=socket, config=None, token_file=token_file) as node:
            next_starts.show_starts(next_starts.ask_node(node), query, as_json=as_json)
        return

    def ask_node(name: str, query: OccurrenceQuery, parse_error: str) -> Preview:
        node = select_node(url=url, socket=socket, config=None, token_file=token_file)
        return _preview_from_node(node, name, query, parse_error, read_clock(context))

    look_up: JobLookup | None = None
    if config is not None:
        look_up = partial(preview_from_config, context, config)
    elif url or socket or os.environ.get(URL_VARIABLE) or os.path.exists(DEFAULT_CONFIG):
        look_up = ask_node
    show_next(context, what, look_up, query, as_json=as_json)


def _preview_from_node(node: NodeClient, name: str, query: OccurrenceQuery, parse_error: str, now: float) -> Preview:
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

    moments = filter(None, (read_iso(text or "") for text in (query.after, query.until)))
    needs_zone = any(moment.tzinfo is None for moment in moments)
    start, until = query.find_period(now, _find_zone(fetch(1, None).get("timezone")) if needs_zone else UTC)
    after = None if query.after is None else start  # By default, the node's clock counts.
    rows: list[OccurrenceJson] = []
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
    found = (_parse_fire(row, display_zone) for row in rows)
    return Preview(title, [fire for fire in found if until is None or fire.t <= until], str(document.get("resolved")))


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
