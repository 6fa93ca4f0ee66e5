"""Reads, prints and follows the answer to a rerun."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from datetime import UTC, tzinfo
from http import HTTPStatus
from typing import Final

import click

from cronstable.cli.terminal import format_time, sanitize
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

MIN_POLL: Final[Seconds] = 0.2
MAX_POLL: Final[Seconds] = 5.0
MAX_FAILURES: Final = 20
"""How many polls in a row may fail, as they do during a failover."""


def list_undone(rows: Sequence[Mapping[str, Json]]) -> list[Mapping[str, Json]]:
    """Return the occurrences that have not succeeded. A descendant that the audit counts as left out needs nothing."""
    needed = (row for index, row in enumerate(rows) if not index or row.get("standing") != "left_out")
    return [row for row in needed if row.get("status") != "success"]


def wait_for_ends(node: NodeClient, response: Mapping[str, Json], zone: tzinfo | None) -> dict[str, Json]:
    """Return the statuses of the repeated occurrences once none is pending. Only the leader is sure to know them."""
    path, body = build_job_path(str(response.get("job")), "/rerun"), select_again(response) | {"dryRun": True}
    names, pause, failures = [name_row(row) for row in _list_rows(response)], MIN_POLL, 0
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
        found = {name_row(row): row for row in (*_list_rows(plan), *to_rows(plan.get("spared")))}
        failures, rows = 0, [found[name] for name in names if name in found]
        if all(row.get("status") != "pending" for row in rows):
            ends: list[Json] = [{key: value for key, value in row.items() if key != "attempt"} for row in rows]
            return {"job": plan.get("job"), **_get_node(plan), "occurrences": ends}
        first = next(row for row in rows if row.get("status") == "pending")
        if said != (said := f"waiting for {name_row(first, zone)}: {sanitize(first.get('detail') or 'it is running')}"):
            click.echo(said, err=True)


def _list_rows(document: Mapping[str, Json]) -> list[dict[str, Json]]:
    if not (rows := to_rows(document.get("occurrences"))):
        raise NodeError("the node's answer lists no occurrence")
    return rows


def select_again(plan: Mapping[str, Json]) -> dict[str, Json]:
    """Return the keys of a request for a plan's occurrence. A newer one may have become due since."""
    return {"scheduledAt": _list_rows(plan)[0].get("scheduled_at"), **_get_node(plan)}


def _get_node(plan: Mapping[str, Json]) -> dict[str, Json]:
    return {"node": plan["node"]} if plan.get("node") else {}


def name_row(row: Mapping[str, Json], zone: tzinfo | None = UTC) -> str:
    place = f" on {sanitize(row['node'])}" if row.get("node") else ""
    return f"{sanitize(row.get('job'))} for {format_time(row.get('scheduled_at'), zone)}{place}"


def describe_status(row: Mapping[str, Json]) -> str:
    if row.get("text") and row.get("status") != "success":
        return sanitize(row["text"])
    return sanitize(f"{row.get('status')}: {row['detail']}" if row.get("detail") else row.get("status"))


def list_distinct(plans: Sequence[Mapping[str, Json]], key: str = "occurrences") -> list[dict[str, Json]]:
    """Return the rows of several plans, each with its plan's node. A shared descendant keeps its last place."""
    rows = [row | _get_node(plan) for plan in plans for row in to_rows(plan.get(key))]
    return list({name_row(row): row for row in reversed(rows)}.values())[::-1]


def format_plans(plans: Sequence[Mapping[str, Json]], heading: str, zone: tzinfo | None) -> str:
    """Return the list of what the plans repeat and spare."""
    rows = list_distinct(plans)
    lines = [f"  {name_row(row, zone)} ({describe_status(row)})" for row in rows]
    repeated = {name_row(row) for row in rows}
    spared = (row for row in list_distinct(plans, "spared") if name_row(row) not in repeated)
    lines += (f"not rerun: {name_row(row, zone)} ({describe_status(row)})" for row in spared)
    return "\n".join([f"{heading} {format_count(len(rows), 'occurrence')}:", *lines])
