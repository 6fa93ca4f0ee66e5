"""The commands ``pressure``, ``duplicates``, ``suggest`` and ``calendar``, which analyse a node's schedules."""

import re
from urllib.parse import urlencode

import click

from cronstable.model.printable import format_count
from cronstable_daemon.cli.remote.client import NodeClient, build_job_path, to_rows
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, node_options
from cronstable_daemon.cli.terminal import (
    BUSY,
    DIM,
    WARNING,
    Cell,
    format_table_time,
    format_time,
    sanitize,
    show_json,
    show_table,
)
from cronstable_daemon.http_api.schedules import (
    BusyMinuteJson,
    DuplicateGroupJson,
    DuplicatesJson,
    PressureJson,
    SuggestionsJson,
)


@click.command("pressure", epilog=EPILOG)
@node_options
@click.option("-n", "count", type=click.IntRange(1, 1000), default=10, show_default=True, help="Minutes to show.")
@click.option("--json", "as_json", is_flag=True, help="Print the response of GET /schedule/pressure as JSON.")
def pressure_command(node: NodeClient, count: int, as_json: bool) -> None:
    """Show the minutes of the next day in which most jobs start.

    \b
    cronstable pressure --url http://node-a:8080
    cronstable pressure -n 3 --json

    Exit code: 0 on success, 1 if the request fails, 2 for wrong usage.
    """
    document = node.get(PressureJson, f"/schedule/pressure?count={count}")
    if as_json:
        show_json(document)
        return
    minutes = document.get("minutes") or []
    until = format_time(document.get("until"))
    busy = format_count(sum(1 for number in minutes if number), "minute")
    click.echo(f"{format_count(sum(minutes), 'start')} in {busy} until {until}")
    _warn_if_incomplete(document)
    rows = [
        [Cell(format_table_time(row.get("at"))), Cell(str(row.get("count")), BUSY), Cell(_format_names(row), DIM)]
        for row in to_rows(document.get("busiest"))
    ]
    show_table(["MINUTE", "STARTS", "JOBS"], rows)


@click.command("duplicates", epilog=EPILOG)
@node_options
@click.option("--json", "as_json", is_flag=True, help="Print the response of GET /schedule/duplicates as JSON.")
def duplicates_command(node: NodeClient, as_json: bool) -> None:
    """List the commands that more than one enabled job runs.

    \b
    cronstable duplicates --url http://node-a:8080
    cronstable duplicates --json

    Exit code: 0 even if there are duplicates, 1 if the request fails, 2 for wrong usage.
    """
    document = node.get(DuplicatesJson, "/schedule/duplicates")
    if as_json:
        show_json(document)
        return
    groups = to_rows(document.get("groups"))
    if not groups:
        click.echo("no two enabled jobs run the same command")
        return
    rows = [
        [
            Cell("the same", WARNING) if group.get("same_schedule") else Cell("different", DIM),
            Cell(_format_names(group)),
            Cell(sanitize(group.get("command")), DIM),
        ]
        for group in groups
    ]
    show_table(["SCHEDULES", "JOBS", "COMMAND"], rows)


@click.command("suggest", epilog=EPILOG)
@node_options
@click.option(
    "--every", type=click.Choice(["hour", "day"]), default="day", show_default=True, help="How often the new job runs."
)
@click.option("--tz", "zone", metavar="ZONE", default="UTC", show_default=True, help="The zone of the new job.")
@click.option("-n", "count", type=click.IntRange(1, 60), default=5, show_default=True, help="Schedules to suggest.")
@click.option("--json", "as_json", is_flag=True, help="Print the response of GET /schedule/suggest as JSON.")
def suggest_command(node: NodeClient, every: str, zone: str, count: int, as_json: bool) -> None:
    """Suggest schedules for a new job at the least busy times of the next day.

    \b
    cronstable suggest --url http://node-a:8080
    cronstable suggest --every hour -n 3

    Exit code: 0 on success, 1 if the request fails or the time zone is unknown, 2 for wrong usage.
    """
    document = node.get(
        SuggestionsJson, f"/schedule/suggest?{urlencode({'every': every, 'timezone': zone, 'count': count})}"
    )
    if as_json:
        show_json(document)
        return
    _warn_if_incomplete(document)
    rows = [
        [Cell(str(row.get("schedule")), BUSY), Cell(str(row.get("load")))]
        for row in to_rows(document.get("suggestions"))
    ]
    show_table(["SCHEDULE", "STARTS THEN"], rows)


@click.command("calendar", epilog=EPILOG)
@click.argument("job", required=False, type=JOB)
@node_options
@click.option("--days", type=click.IntRange(1, 366), default=7, show_default=True, help="Days to cover.")
@click.option(
    "--limit", type=click.IntRange(1, 5000), default=100, show_default=True, help="Maximum number of events per job."
)
def calendar_command(job: str | None, node: NodeClient, days: int, limit: int) -> None:
    """Print the next runs of JOB, or of all jobs, in iCalendar format.

    \b
    cronstable calendar --url http://node-a:8080 > jobs.ics
    cronstable calendar nightly-backup --days 31

    Exit code: 0 on success, 1 if the request fails or the job is unknown, 2 for wrong usage.
    """
    where = "/calendar.ics" if job is None else build_job_path(job, "/calendar.ics")
    calendar = node.get_bytes(f"{where}?days={days}&limit={limit}", "text/calendar")
    click.echo(calendar, nl=False)
    if notice := re.search(rb"\nX-CRONSTABLE-TRUNCATED:(.*)\r", calendar.replace(b"\r\n ", b"")):
        click.echo(f"note: {sanitize(notice[1].decode('utf-8', 'replace'))}", err=True)


def _warn_if_incomplete(document: PressureJson | SuggestionsJson) -> None:
    if document.get("whole") is False:
        click.echo("note: there are too many schedules to count them all, so the figures are too low", err=True)


def _format_names(row: BusyMinuteJson | DuplicateGroupJson) -> str:
    return ", ".join(sanitize(name) for name in row.get("jobs") or ())
