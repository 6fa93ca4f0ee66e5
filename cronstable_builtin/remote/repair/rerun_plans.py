"""Reads, prints and follows the answer to a rerun."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, tzinfo
from typing import Final, Literal

import click

from cronstable.cli.terminal import convert_times, format_time, sanitize
from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_builtin.answers.actions import (
    RerunBatchJson,
    RerunItemJson,
    RerunsJson,
    RerunStatusJson,
    RerunTargetJson,
)
from cronstable_builtin.remote.client import NodeClient, NodeError, build_job_path, to_rows
from cronstable_builtin.remote.polling import may_pass, poll

MAX_POLL: Final[Seconds] = 5.0
"""The longest pause between two dry runs, which cost the leader more than other polls."""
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


def post_batch(node: NodeClient, occurrences: list[Json], *, dry_run: bool = False) -> RerunBatchJson:
    """Send POST /rerun."""
    return node.post(RerunBatchJson, "/rerun", {"occurrences": occurrences, "dryRun": dry_run})


def wait_for_ends(node: NodeClient, response: RerunsJson, zone: tzinfo | None) -> RerunEnds:
    """Return the statuses of the repeated occurrences once none is pending."""
    return poll(RerunWatch(node, response, zone).poll, MAX_POLL)


class RerunWatch:
    """Follows a rerun with dry runs, because only the leader is sure to know its statuses."""

    def __init__(self, node: NodeClient, response: RerunsJson, zone: tzinfo | None) -> None:
        self._node, self._response, self._zone = node, response, zone
        self._failures = 0
        self._said: str | None = None

    def poll(self, ignored: Collection[str] = ()) -> RerunEnds | None:
        """Return the statuses if only ``ignored`` jobs are pending. Otherwise say what the rerun waits for."""
        path = build_job_path(str(self._response.get("job")), "/rerun")
        try:
            plan = self._node.post(RerunsJson, path, select_again(self._response) | {"dryRun": True})
        except NodeError as error:
            self._failures += 1
            if not may_pass(error) or self._failures > MAX_FAILURES:
                raise NodeError(f"the started reruns go on, but cannot be followed: {error.message}") from None
            return None
        self._failures = 0
        found = {name_row(row): row for row in (*_list_rows(plan), *to_rows(plan.get("spared")))}
        rows = [found[name] for name in map(name_row, _list_rows(self._response)) if name in found]
        first = next((row for row in rows if row.get("status") == "pending" and row.get("job") not in ignored), None)
        if first is None:
            if rows and _is_unrecorded(_list_rows(self._response)[0], rows[0]):
                rows[0]["text"] = "unknown: the leader has no record of this rerun, so check whether it has run"
            return _describe_ends(plan, rows)
        text = f"waiting for {name_row(first, self._zone)}: {sanitize(first.get('detail') or 'it is running')}"
        if text != self._said:
            click.echo(text, err=True)
        self._said = text
        return None


def _is_unrecorded(added: RerunItemJson, found: RerunItemJson) -> bool:
    """Return True if the attempt that was added is still the next one. Its leader has died before it could share it."""
    is_unchanged = (found.get("attempt"), found.get("status")) == (added.get("attempt", 0), added.get("status"))
    return is_unchanged and found.get("status") not in ("pending", "success")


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


def format_batch(answer: RerunBatchJson, heading: str, zone: tzinfo | None) -> str:
    """Return the list of what a batch repeats, spares and leaves out."""
    plans = to_rows(answer.get("reruns"))
    lines = [format_plans(plans, heading, zone)] if plans else []
    for row in to_rows(answer.get("left_out")):
        place = f" on {row['node']}" if row.get("node") else ""
        lines.append(convert_times(sanitize(f"left out: {row.get('job')}{place} ({row.get('reason')})"), zone))
    return "\n".join(lines)


def format_plans(plans: Sequence[RerunsJson], heading: str, zone: tzinfo | None) -> str:
    """Return the list of what the plans repeat and spare."""
    rows = list_distinct(plans)
    lines = [f"  {name_row(row, zone)} ({describe_status(row)})" for row in rows]
    repeated = {name_row(row) for row in rows}
    spared = (row for row in list_distinct(plans, "spared") if name_row(row) not in repeated)
    lines += (f"not rerun: {name_row(row, zone)} ({describe_status(row)})" for row in spared)
    return "\n".join([f"{heading} {format_count(len(rows), 'occurrence')}:", *lines])
