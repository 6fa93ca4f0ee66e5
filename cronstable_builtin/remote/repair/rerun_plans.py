"""Reads, prints and follows the answer to a rerun."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from datetime import UTC, tzinfo
from http import HTTPStatus
from typing import Final, Literal

import click

from cronstable.cli.terminal import format_time, sanitize
from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_builtin.answers.actions import RerunItemJson, RerunsJson, RerunStatusJson, RerunTargetJson
from cronstable_builtin.remote.client import (
    ConnectionLost,
    ErrorResponse,
    NodeClient,
    NodeError,
    build_job_path,
    to_rows,
)

MIN_POLL: Final[Seconds] = 0.2
MAX_POLL: Final[Seconds] = 5.0
MAX_FAILURES: Final = 20
"""How many polls in a row may fail, as they do during a failover."""


class RerunRow(RerunStatusJson, total=False):
    """An occurrence as the command shows it, with the ``node`` of its plan."""

    attempt: int
    node: str


class RerunEnds(RerunTargetJson):
    """The last statuses of a plan's occurrences."""

    occurrences: list[RerunRow]


def list_undone(rows: Sequence[RerunRow]) -> list[RerunRow]:
    """Return the occurrences that have not succeeded. A descendant that the audit counts as left out needs nothing."""
    needed = (row for index, row in enumerate(rows) if not index or row.get("standing") != "left_out")
    return [row for row in needed if row.get("status") != "success"]


def wait_for_ends(node: NodeClient, response: RerunsJson, zone: tzinfo | None) -> RerunEnds:
    """Return the statuses of the repeated occurrences once none is pending. Only the leader is sure to know them."""
    path, body = build_job_path(str(response.get("job")), "/rerun"), select_again(response) | {"dryRun": True}
    names, pause, failures = [name_row(row) for row in _list_rows(response)], MIN_POLL, 0
    said = None
    while True:
        threading.Event().wait(pause)
        pause = min(MAX_POLL, pause * 1.5)
        try:
            plan = node.post(RerunsJson, path, body)
        except (ErrorResponse, ConnectionLost) as error:
            failures += 1
            is_final = isinstance(error, ErrorResponse) and error.status < HTTPStatus.INTERNAL_SERVER_ERROR
            if is_final or failures > MAX_FAILURES:
                raise NodeError(f"{error.message}; the reruns go on") from None
            continue
        found = {name_row(row): row for row in (*_list_rows(plan), *to_rows(plan.get("spared")))}
        failures, rows = 0, [found[name] for name in names if name in found]
        if all(row.get("status") != "pending" for row in rows):
            return _describe_ends(plan, rows)
        first = next(row for row in rows if row.get("status") == "pending")
        if said != (said := f"waiting for {name_row(first, zone)}: {sanitize(first.get('detail') or 'it is running')}"):
            click.echo(said, err=True)


def _describe_ends(plan: RerunsJson, rows: Sequence[RerunItemJson]) -> RerunEnds:
    ends = RerunEnds(job=plan.get("job", ""), occurrences=[{**row} for row in rows])
    for row in ends["occurrences"]:
        row.pop("attempt", None)
    return ends | {"node": plan["node"]} if plan.get("node") else ends


def _list_rows(document: RerunsJson) -> list[RerunItemJson]:
    if not (rows := to_rows(document.get("occurrences"))):
        raise NodeError("the node's answer lists no occurrence")
    return rows


def select_again(plan: RerunsJson) -> dict[str, Json]:
    """Return the keys of a request for a plan's occurrence. A newer one may have become due since."""
    keys: dict[str, Json] = {"scheduledAt": _list_rows(plan)[0].get("scheduled_at")}
    return keys | {"node": plan["node"]} if plan.get("node") else keys


def name_row(row: RerunRow | RerunItemJson, zone: tzinfo | None = UTC) -> str:
    place = f" on {sanitize(node)}" if (node := row.get("node")) else ""
    return f"{sanitize(row.get('job'))} for {format_time(row.get('scheduled_at'), zone)}{place}"


def describe_status(row: RerunRow) -> str:
    if row.get("text") and row.get("status") != "success":
        return sanitize(row["text"])
    return sanitize(f"{row.get('status')}: {row['detail']}" if row.get("detail") else row.get("status"))


def list_distinct(
    plans: Sequence[RerunsJson | RerunEnds], key: Literal["occurrences", "spared"] = "occurrences"
) -> list[RerunRow]:
    """Return the rows of several plans, each with its plan's node. A shared descendant keeps its last place."""
    rows: list[RerunRow] = [{**row, "node": plan.get("node", "")} for plan in plans for row in plan.get(key) or ()]
    return list({name_row(row): row for row in reversed(rows)}.values())[::-1]


def format_plans(plans: Sequence[RerunsJson], heading: str, zone: tzinfo | None) -> str:
    """Return the list of what the plans repeat and spare."""
    rows = list_distinct(plans)
    lines = [f"  {name_row(row, zone)} ({describe_status(row)})" for row in rows]
    repeated = {name_row(row) for row in rows}
    spared = (row for row in list_distinct(plans, "spared") if name_row(row) not in repeated)
    lines += (f"not rerun: {name_row(row, zone)} ({describe_status(row)})" for row in spared)
    return "\n".join([f"{heading} {format_count(len(rows), 'occurrence')}:", *lines])
