"""``cronstable rerun``, which repeats an occurrence together with its descendants."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from datetime import UTC, tzinfo
from http import HTTPStatus
from typing import Final

import click

from cronstable.cli.registry import FAILED, OK
from cronstable.cli.schedule_tools import format_rfc3339
from cronstable.cli.terminal import convert_times, format_time, is_terminal, sanitize, show_json
from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_builtin.remote.client import (
    ConnectionLost,
    ErrorResponse,
    NodeClient,
    NodeError,
    build_job_path,
    to_rows,
)
from cronstable_builtin.remote.node_options import EPILOG, JOB, node_options
from cronstable_builtin.remote.overlap import can_ask
from cronstable_builtin.remote.start_options import read_node_time, resolve_moment
from cronstable_builtin.remote.time_of_day import choose_shown_zone, parse_moment

MIN_POLL: Final[Seconds] = 0.2
MAX_POLL: Final[Seconds] = 5.0
MAX_FAILURES: Final = 20
"""How many polls in a row may fail, as they do during a failover."""


@click.command("rerun", epilog=EPILOG)
@click.argument("job", type=JOB)
@node_options
@click.option("--scheduled-at", "when", metavar="T", help="Rerun the occurrence of this time, not the newest.")
@click.option("--dry-run", is_flag=True, help="List the occurrences, and rerun nothing.")
@click.option("--force", is_flag=True, help="Also rerun what was dismissed, or has or may have succeeded.")
@click.option("--wait", is_flag=True, help="Wait until all have ended, and print how.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask first.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as JSON, or with --wait the last statuses.")
def rerun_command(
    job: str, node: NodeClient, when: str | None, dry_run: bool, force: bool, wait: bool, yes: bool, as_json: bool
) -> int:
    """Rerun the newest occurrence of JOB, and then the jobs that come after it.

    The leader starts each as a further attempt of its occurrence, in order and within its pool. If the occurrence has a
    pending retry, that retry starts now. Otherwise the command is refused while one of them is in progress. A
    descendant that was dismissed or has succeeded is not rerun. A terminal lists the occurrences and asks first.

    T is a time such as 2026-11-30T02:30:00Z, or 02:30 for today in the job's time zone.

    \b
    cronstable rerun orders --wait
    cronstable rerun orders --scheduled-at 2026-11-30T02:00:00Z --dry-run

    Exit code: 0 on success, 1 if the request fails or would be refused, 2 for wrong usage. With --wait, it is also 1 if
    one of the jobs has still not succeeded, unless a parent's success rules it out.
    """
    path, body = build_job_path(job, "/rerun"), dict[str, Json](force=force)
    moment = None if when is None else parse_moment(when)
    entry = node.get(build_job_path(job)) if moment is not None or is_terminal() else {}
    zone = choose_shown_zone(entry)
    if moment is not None:
        at, _ = resolve_moment(node, job, entry, moment, read_node_time(node))
        body["scheduledAt"] = format_rfc3339(at)
    if is_asked := dry_run or (not yes and can_ask()):
        plan = node.post(path, body | {"dryRun": True})
        _show(plan, "would rerun", zone, as_json=as_json and dry_run, err=not dry_run)
        if refusal := plan.get("refusal"):
            raise NodeError(f"{node.label}: {convert_times(sanitize(refusal), zone)}")
        if warning := plan.get("warning"):
            click.echo(f"cronstable: warning: {sanitize(warning)}", err=True)
        if dry_run:
            return OK
        if not click.confirm("Rerun?", err=True):
            raise click.ClickException("nothing was rerun")
        # A newer occurrence may have become due during the question.
        body["scheduledAt"] = _get_time(plan)
    response = node.post(path, body)
    if not (wait and as_json):
        _show(response, "rerunning", zone, as_json=as_json, err=wait)
    if (warning := response.get("warning")) and not is_asked:
        click.echo(f"cronstable: warning: {sanitize(warning)}", err=True)
    if not wait:
        return OK
    ended = _wait_for_ends(node, path, response, zone)
    if as_json:
        show_json(ended)
    else:
        click.echo("\n".join(f"{_name(row, zone)}: {_describe_status(row)}" for row in _list_rows(ended)))
    if left := _list_undone(_list_rows(ended)):
        click.echo(f"cronstable: not done: {', '.join(_name(row, zone) for row in left)}", err=True)
    return FAILED if left else OK


def _list_undone(rows: Sequence[Mapping[str, Json]]) -> list[Mapping[str, Json]]:
    """Return the occurrences that have not succeeded. A descendant that the audit counts as left out needs nothing."""
    needed = (row for index, row in enumerate(rows) if not index or row.get("standing") != "left_out")
    return [row for row in needed if row.get("status") != "success"]


def _wait_for_ends(node: NodeClient, path: str, response: Mapping[str, Json], zone: tzinfo | None) -> dict[str, Json]:
    """Return the statuses of the repeated occurrences once none is pending. Only the leader is sure to know them."""
    body: dict[str, Json] = {"scheduledAt": _get_time(response), "dryRun": True}
    names, pause, failures = [_name(row) for row in _list_rows(response)], MIN_POLL, 0
    said = None
    while True:
        threading.Event().wait(pause)
        pause = min(MAX_POLL, pause * 1.5)
        try:
            plan = node.post(path, body)
        except (ErrorResponse, ConnectionLost) as error:
            failures += 1
            is_final = isinstance(error, ErrorResponse) and error.status < HTTPStatus.INTERNAL_SERVER_ERROR
            if is_final or failures > MAX_FAILURES:
                raise NodeError(f"{error.message}; the reruns go on") from None
            continue
        found = {_name(row): row for row in (*_list_rows(plan), *to_rows(plan.get("spared")))}
        failures, rows = 0, [found[name] for name in names if name in found]
        if all(row.get("status") != "pending" for row in rows):
            ends: list[Json] = [{key: value for key, value in row.items() if key != "attempt"} for row in rows]
            return {"job": plan.get("job"), "occurrences": ends}
        first = next(row for row in rows if row.get("status") == "pending")
        if said != (said := f"waiting for {_name(first, zone)}: {sanitize(first.get('detail') or 'it is running')}"):
            click.echo(said, err=True)


def _list_rows(document: Mapping[str, Json]) -> list[dict[str, Json]]:
    if not (rows := to_rows(document.get("occurrences"))):
        raise NodeError("the node's answer lists no occurrence")
    return rows


def _get_time(document: Mapping[str, Json]) -> Json:
    return _list_rows(document)[0].get("scheduled_at")


def _name(row: Mapping[str, Json], zone: tzinfo | None = UTC) -> str:
    return f"{sanitize(row.get('job'))} for {format_time(row.get('scheduled_at'), zone)}"


def _describe_status(row: Mapping[str, Json]) -> str:
    if row.get("text") and row.get("status") != "success":
        return sanitize(row["text"])
    return sanitize(f"{row.get('status')}: {row['detail']}" if row.get("detail") else row.get("status"))


def _show(document: dict[str, Json], action: str, zone: tzinfo | None, *, as_json: bool, err: bool) -> None:
    if as_json:
        show_json(document)
        return
    rows = _list_rows(document)
    heading = "the rerun covers" if document.get("refusal") else action
    lines = [f"  {_name(row, zone)} ({_describe_status(row)})" for row in rows]
    lines += (f"not rerun: {_name(row, zone)} ({_describe_status(row)})" for row in to_rows(document.get("spared")))
    click.echo("\n".join([f"{heading} {format_count(len(rows), 'occurrence')}:", *lines]), err=err)
