"""Reads, prints and follows the answer to a rerun."""

from collections.abc import Sequence
from datetime import UTC, tzinfo
from typing import Final, Literal

import click

from cronstable.model.clock import Seconds
from cronstable.model.decision import Reason
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable.model.state_words import State
from cronstable_daemon.cli.remote.client import NodeClient, NodeError, to_rows
from cronstable_daemon.cli.remote.polling import poll
from cronstable_daemon.cli.remote.refusals import word_refusal
from cronstable_daemon.cli.remote.repair.step_client import StepClient
from cronstable_daemon.cli.terminal import format_time, sanitize
from cronstable_daemon.http_api.actions import (
    RefusedRerunJson,
    RerunBatchJson,
    RerunItemJson,
    RerunProgressJson,
    RerunRowJson,
    RerunsJson,
    RerunTargetJson,
)
from cronstable_daemon.http_api.requests import RerunStepJson
from cronstable_daemon.http_api.rerun_steps import follow

MAX_POLL: Final[Seconds] = 5.0
"""The longest pause between two dry runs, which cost the leader more than other polls."""
_STATES: Final = {
    "success": State.OK,
    "failure": State.FAILED,
    "pending": State.WAITING,
    "unknown": State.MAY_HAVE_RUN,
}
"""The values of an occurrence's ``status`` that are not shown as they are."""


class RerunEnds(RerunTargetJson):
    """The last statuses of a plan's occurrences."""

    occurrences: list[RerunRowJson]


def list_undone(rows: Sequence[RerunRowJson]) -> list[RerunRowJson]:
    """Return the occurrences that have not succeeded. A descendant that the audit counts as left out needs nothing."""
    requested, descendants = rows[:1], rows[1:]
    needed = [row for row in descendants if row.get("standing") != "left_out"]
    with_work = (row for row in (*requested, *needed) if row.get("cause") != Reason.NOTHING_TO_DO)
    return [row for row in with_work if row.get("status") != "success"]


def post_batch(node: NodeClient, occurrences: list[Json], *, dry_run: bool = False) -> RerunBatchJson:
    """Send POST /rerun."""
    return node.post(RerunBatchJson, "/rerun", {"occurrences": occurrences, "dryRun": dry_run})


def wait_for_ends(node: NodeClient, response: RerunsJson, zone: tzinfo | None) -> RerunEnds:
    """Return the statuses of the repeated occurrences once none is pending."""
    watch = RerunWatch(node, zone)
    step = follow({**response, "occurrences": _list_rows(response)}, paused={})

    def look() -> list[RerunRowJson] | None:
        progress = watch.send(step)
        return None if progress["next"] else progress["ended"]

    ends = RerunEnds(job=response["job"], occurrences=poll(look, MAX_POLL))
    if place := response.get("node"):
        ends["node"] = place
        for row in ends["occurrences"]:
            row.pop("node", None)  # `--json` names the node once.
    return ends


class RerunWatch:
    """Sends the requests of a step, and prints what the node leaves out or waits for."""

    def __init__(self, node: NodeClient, zone: tzinfo | None) -> None:
        self._client = StepClient(node)
        self._zone = zone
        self._said: str | None = None

    def send(self, step: RerunStepJson) -> RerunProgressJson:
        """Return the node's answer."""
        progress = self._client.send(step)
        for refused in progress["left_out"]:
            click.echo(_format_refusal(refused, self._zone), err=True)
        if row := progress.get("waiting"):
            text = f"waiting for {name_row(row, self._zone)}: {sanitize(row.get('detail') or 'it is running')}"
            if text != self._said:
                click.echo(text, err=True)
            self._said = text
        return progress


def _list_rows(document: RerunsJson) -> list[RerunItemJson]:
    if not (rows := to_rows(document.get("occurrences"))):
        raise NodeError("the node's answer lists no occurrence")
    return rows


def select_again(plan: RerunsJson) -> dict[str, Json]:
    """Return the keys of a request for a plan's occurrence. A newer one may have become due since."""
    keys: dict[str, Json] = {"scheduledAt": _list_rows(plan)[0].get("scheduled_at")}
    return keys | {"node": plan["node"]} if plan.get("node") else keys


def name_row(row: RerunRowJson | RerunItemJson, zone: tzinfo | None = UTC) -> str:
    place = f" on {sanitize(node)}" if (node := row.get("node")) else ""
    return f"{sanitize(row.get('job'))} for {format_time(row.get('scheduled_at'), zone)}{place}"


def describe_status(row: RerunRowJson) -> str:
    """Return the state of an occurrence, with its cause if the node has sent one."""
    status, detail = str(row.get("status")), row.get("detail")
    if row.get("text") and status != "success":
        return sanitize(row["text"])
    if status == "pending" and not detail:
        return State.RUNNING  # An attempt that waits says for what.
    word = _STATES.get(status, status)
    return sanitize(f"{word}: {detail}" if detail else word)


def list_distinct(
    plans: Sequence[RerunsJson | RerunEnds], key: Literal["occurrences", "spared"] = "occurrences"
) -> list[RerunRowJson]:
    """Return the rows of several plans, each with its plan's node. A shared descendant keeps its last place."""
    rows: list[RerunRowJson] = []
    for plan in plans:
        for row in plan.get(key) or ():
            rows.append({**row, "node": plan.get("node", "")})
    last_first = {name_row(row): row for row in reversed(rows)}
    return list(reversed(last_first.values()))


def format_batch(answer: RerunBatchJson, heading: str, zone: tzinfo | None) -> str:
    """Return the list of what a batch repeats, spares and leaves out."""
    plans = to_rows(answer.get("reruns"))
    lines = [format_plans(plans, heading, zone)] if plans else []
    lines += (_format_refusal(row, zone) for row in to_rows(answer.get("left_out")))
    return "\n".join(lines)


def _format_refusal(row: RefusedRerunJson, zone: tzinfo | None) -> str:
    place = f" on {row['node']}" if row.get("node") else ""
    return sanitize(f"not rerun: {row.get('job')}{place} ({word_refusal(str(row.get('reason')), row, zone=zone)})")


def format_plans(plans: Sequence[RerunsJson], heading: str, zone: tzinfo | None) -> str:
    """Return the list of what the plans repeat and spare."""
    rows = list_distinct(plans)
    lines = [f"  {name_row(row, zone)} ({describe_status(row)})" for row in rows]
    repeated = {name_row(row) for row in rows}
    spared = (row for row in list_distinct(plans, "spared") if name_row(row) not in repeated)
    lines += (f"not rerun: {name_row(row, zone)} ({describe_status(row)})" for row in spared)
    return "\n".join([f"{heading} {format_count(len(rows), 'occurrence')}:", *lines])
