"""``cronstable dismiss``, which gives up occurrences that are not done, or confirms that they have succeeded."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, tzinfo
from http import HTTPStatus
from typing import Final

import click

from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_daemon.cli.registry import OK
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, build_job_path, to_rows
from cronstable_daemon.cli.remote.date_check import check_period, resolve_moment
from cronstable_daemon.cli.remote.history.period import DAY, Query, fetch_period
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, is_pattern, node_options, tag_option
from cronstable_daemon.cli.remote.overlap import Declined, can_ask
from cronstable_daemon.cli.remote.repair.confirm_list import confirm_listed
from cronstable_daemon.cli.remote.repair.listed_plans import omit_shown
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.start_options import read_node_time
from cronstable_daemon.cli.remote.time_of_day import get_job_zone, parse_moment, parse_range
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.cli.terminal import format_time, sanitize, show_json
from cronstable_daemon.http_api.actions import DismissedJson
from cronstable_daemon.http_api.audit import AuditJobJson, AuditJson
from cronstable_daemon.http_api.common import ZonedJson
from cronstable_daemon.http_api.jobs import JobJson

YEAR: Final = 365 * DAY


class _RemovedJob(ZonedJson):
    removed: bool


@click.command("dismiss", epilog=EPILOG)
@click.argument("jobs", metavar="[JOB]...", nargs=-1, type=JOB)
@node_options
@tag_option
@click.option("--scheduled-at", "when", metavar="T", help="Dismiss the occurrence of this time.")
@click.option("--from", "first", metavar="T", help="The start of a range.")
@click.option("--to", "last", metavar="T", help="The end of the range, which is included.")
@click.option("--reason", metavar="TEXT", default="", help="Why the work is given up. The history keeps it.")
@click.option("--succeeded", is_flag=True, help="Confirm that the work is done, by the run or by hand.")
@click.option("--node", "place", metavar="NAME", help="For an EveryNode job, the node whose runs are meant.")
@click.option("--dry-run", is_flag=True, help="List the occurrences, and dismiss nothing.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask first.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as JSON.")
def dismiss_command(
    jobs: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    when: str | None,
    first: str | None,
    last: str | None,
    reason: str,
    succeeded: bool,
    place: str | None,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> int:
    """Give up occurrences of JOB that are not done, so that they are no longer to repair.

    With --succeeded, an occurrence counts as ok instead, and its children start. Use it after you have checked an
    interrupted run, or have finished a failed one by hand. A terminal lists the occurrences and asks first.

    T is a time such as 2026-11-30T02:30:00Z, a date, or 02:30 for today. The last two are in the job's time zone.

    \f
    The history records who has dismissed the occurrences, and why. Children that they block are dismissed too. Nothing
    is started, and only --force of another command can still start them.

    --succeeded also takes several jobs, patterns, --tag and a range, as after a restore. It then confirms only what may
    have run, oldest first and parents first. It starts no child that may have run. The same command goes on after a
    refusal or Ctrl-C.

    Without a time, it closes the job's failure and gives no occurrence up, as after a manual run that has failed.
    That also releases a job that onlyIfLastSucceeded holds.

    \b
    cronstable dismiss invoice --scheduled-at 2026-11-27 --reason "billed by hand"
    cronstable dismiss export --from 2026-11-01 --to 2026-11-30 --reason lost
    cronstable dismiss charge --scheduled-at 2026-11-27 --succeeded
    cronstable dismiss '*' --from 2026-11-27 --to 2026-11-28 --succeeded
    cronstable dismiss invoice --reason "started by mistake"

    Exit code: 0 on success, 1 if the request fails or finds nothing that is not done, 2 for wrong usage. When it
    confirms several, it is 1 if anything of these jobs and times is still to repair, 3 if the list is incomplete or the
    node warns, and otherwise 0.
    """
    period = _read_period(when, first, last)
    if not (jobs or tags):
        raise click.UsageError("Missing argument 'JOB...'.")
    asks = not (dry_run or yes) and can_ask()
    if succeeded:
        if period is None:
            raise click.UsageError("--succeeded needs --scheduled-at, or --from and --to")
        if when is None or tags or _are_several(node, jobs):
            if place is not None:
                raise click.UsageError("--node takes a single job and --scheduled-at; a plan covers all nodes")
            query = _build_query(node, Selection(jobs, tags), period)
            return confirm_listed(node, query, reason, dry_run=dry_run, asks=asks, as_json=as_json)
    elif len(jobs) > 1 or tags:
        raise click.UsageError("only --succeeded takes several jobs")
    elif not (reason.strip() or dry_run):
        raise click.UsageError("say with --reason why the work is given up")
    job = jobs[0]
    body: dict[str, Json] = {"reason": reason}
    if place is not None:
        body["node"] = place
    if period is None:
        response = _close_incident(node, job, body | {"incident": True, "dryRun": dry_run}, asks=asks)
        _show(response, _format_incident(response), as_json=as_json)
        return OK
    entry = _fetch_job(node, job)
    begin, end = _resolve_period(node, job, entry, period, is_single=when is not None)
    body |= {"from": format_rfc3339(begin), "to": format_rfc3339(end), "dryRun": dry_run}
    if succeeded:
        body["succeeded"] = True
    zone = get_job_zone(entry)
    response, shown = _close_occurrences(node, job, body, zone, asks=asks)
    _show(response, omit_shown(_format(response, zone), shown), as_json=as_json)
    return OK


def _read_period(when: str | None, first: str | None, last: str | None) -> tuple[str, str] | None:
    """Return the first and the last time that the options give, if any."""
    match when, first, last:
        case None, None, None:
            return None
        case str(at), None, None:
            return at, at
        case None, str(begin), str(end):
            return begin, end
    raise click.UsageError("give either --scheduled-at, or --from and --to")


def _resolve_period(
    node: NodeClient, job: str, entry: JobJson | AuditJobJson | _RemovedJob, period: tuple[str, str], *, is_single: bool
) -> tuple[int, int]:
    """Return the first and the last Unix time to dismiss. With ``is_single``, ``period`` names one occurrence."""
    now = read_node_time(node)
    zone = get_job_zone(entry)
    if is_single and not entry.get("removed"):  # The node has no schedule for a removed job.
        at, _ = resolve_moment(node, job, entry, parse_moment(period[0]), now)
        return at, at
    begin, end = parse_range(*period, now, zone)
    check_period(node, job, zone, period, now)
    return begin, end


def _are_several(node: NodeClient, jobs: Sequence[str]) -> bool:
    return len(jobs) > 1 or is_pattern(node, jobs[0])


def _build_query(node: NodeClient, selection: Selection, period: tuple[str, str]) -> Query:
    """Return the parameters of a plan. A date must mean the same for all jobs, or it could confirm another night."""
    now = read_node_time(node)
    zones: set[tzinfo | None] = set()
    if any(parse_moment(each).instant is None for each in period):
        for entry in selection.filter(node.get_rows(JobJson, "/jobs")):
            zone = get_job_zone(entry)
            zones.add(zone)
            if entry.get("to_repair"):  # The plan has no other job, and each check is a request.
                check_period(node, entry["name"], zone, period, now)
    ranges = {parse_range(*period, now, zone) for zone in zones or [UTC]}
    if len(ranges) > 1:
        raise click.UsageError("these jobs have different time zones; give an offset, as in 2026-11-30T02:30:00Z")
    begin, end = ranges.pop()
    return [*selection.to_query(), ("from", max(0, begin)), ("to", max(0, end))]


def _close_occurrences(
    node: NodeClient, job: str, body: dict[str, Json], zone: tzinfo | None, *, asks: bool
) -> tuple[DismissedJson, str]:
    """Return the answer, and the plan that the user has seen."""
    path = build_job_path(job, "/dismiss")
    shown = ""
    if asks:
        plan = node.post(DismissedJson, path, body | {"dryRun": True})
        shown = _format(plan, zone)
        click.echo(shown, err=True)
        question, done = ("Confirm?", "confirmed") if "succeeded" in body else ("Dismiss?", "dismissed")
        if not click.confirm(question, err=True):
            raise Declined(f"nothing was {done}")
        # A newer occurrence may have failed during the question.
        body = body | {"to": to_rows(plan.get("dismissed"))[-1].get("last")}
    return node.post(DismissedJson, path, body), shown


def _close_incident(node: NodeClient, job: str, body: dict[str, Json], *, asks: bool) -> DismissedJson:
    path = build_job_path(job, "/dismiss")
    if asks:
        click.echo(_format_incident(node.post(DismissedJson, path, body | {"dryRun": True})), err=True)
        if not click.confirm("Dismiss?", err=True):
            raise Declined("nothing was dismissed")
    return node.post(DismissedJson, path, body)


def _format_incident(document: DismissedJson) -> str:
    verb = "would close" if document.get("dry_run") else "closed"
    job = document.get("job")
    if text := document.get("incident"):
        return sanitize(f"{verb} the failure of {job} ({text})")
    return sanitize(f"{job} has no open failure; {verb} any alert that is left from one")


def _show(response: DismissedJson, text: str, *, as_json: bool) -> None:
    if as_json:
        show_json(response)
    else:
        click.echo(text)
    if warning := response.get("warning"):
        click.echo(f"cronstable: warning: {sanitize(warning)}", err=True)


def _fetch_job(node: NodeClient, job: str) -> JobJson | AuditJobJson | _RemovedJob:
    """Return the job's entry. For a removed job, only the audit has one."""
    try:
        return node.get(JobJson, build_job_path(job))
    except ErrorResponse as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        with suppress(ErrorResponse):
            entries = to_rows(fetch_period(node, AuditJson, "/audit", [("job", job), ("since", YEAR)]).get("jobs"))
            return next((each for each in entries if each.get("name") == job), _RemovedJob(timezone=None, removed=True))
        raise


def _format(document: DismissedJson, zone: tzinfo | None) -> str:
    count, is_plan = document.get("count"), document.get("dry_run")
    total = format_count(count or 0, "occurrence")
    is_confirmation = document.get("started") is not None
    if is_confirmation:
        verb = "would confirm" if is_plan else "confirmed"
    else:
        verb = "would dismiss" if is_plan else "dismissed"
    lines = [f"{verb} {total} of {document.get('job')}:"]
    for row in to_rows(document.get("dismissed")):
        first, last = (format_time(row.get(key), zone) for key in ("first", "last"))
        times = first if first == last else f"{first} to {last}"
        lines.append(f"  {times} ({row.get('text')})")
    blocks = ", ".join(document.get("blocks") or ())
    if started := ", ".join(dict.fromkeys(str(row.get("job")) for row in to_rows(document.get("started")))):
        lines.append(f"starting {started}")
    elif blocks and (is_plan or not is_confirmation):
        effect = "then start" if is_confirmation else "are dismissed too"
        lines.append(f"its blocked children {effect}: {blocks}")
    return "\n".join(map(sanitize, lines))
