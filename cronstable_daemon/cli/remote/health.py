"""``cronstable health``, a probe for containers and scripts."""

import json
import threading
from typing import Final

import click

from cronstable.model.clock import Seconds
from cronstable.system.clock import SystemClock
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, to_rows
from cronstable_daemon.cli.remote.node_options import EPILOG, node_options
from cronstable_daemon.cli.schedule_tools import Length
from cronstable_daemon.cli.terminal import sanitize
from cronstable_daemon.http_api.node import HealthJson
from cronstable_daemon.http_api.summary import SummaryJson

POLL_INTERVAL: Final[Seconds] = 0.2
_CAUSES: Final = (
    "backend",
    "peer-untrusted",
    "peer-unreachable",
    "node-unreachable",
    "conflict",
    "stdout",
    "stderr",
    "standby-overdue",
)
"""The conditions that the command shows itself."""


@click.command("health", epilog=EPILOG)
@click.option("--live", is_flag=True, help="Only check that the daemon answers, even if it is starting or stopping.")
@click.option("--strict", is_flag=True, help="Also fail for a problem that is otherwise a warning.")
@click.option("--wait", type=Length(0, 86_400), default=0, help="Keep trying for this long.")
@click.option("--json", "as_json", is_flag=True, help="Print the API's response.")
@node_options
def health_command(node: NodeClient, live: bool, strict: bool, wait: Seconds, as_json: bool) -> None:
    """Exit with 0 if the node is ready to run jobs, and with 1 if not. Followers are ready too. Needs no token.

    \b
    cronstable health --url http://127.0.0.1:8080
    cronstable health --strict --wait 60

    A ready node may still lack a store, a trusted peer, a leader, a reader of its output, or the jobs of a file with
    errors. That is a warning, and with --strict a failure.
    """
    if live and strict:
        raise click.UsageError("--live checks less and --strict checks more; use one of them")
    path, healthy = ("/healthz", "ok") if live else ("/readyz?problems=true", "ready")
    try:
        answer = _poll(node, path, wait, strict=strict)
    except ErrorResponse as error:
        if error.status == 503 and (cause := _fetch_cause(node)):
            raise NodeError(f"the node is not ready: {cause}") from error
        raise
    if answer.get("status") != healthy:
        raise NodeError(f"{node.label} does not report {healthy!r}: is this the API of cronstable 3?")
    problems = answer.get("problems")
    text = f"ready, but {sanitize('; '.join(map(str, problems)))}" if isinstance(problems, list) else ""
    if as_json:
        click.echo(json.dumps(answer))
    elif not (strict and text):
        click.echo(healthy)
    if not text:
        return
    message = f"the node is {text}; {_fetch_cause(node) or '`cronstable status` has the cause'}"
    if strict:
        raise NodeError(message)
    click.echo(f"cronstable: {message}", err=True)


def _fetch_cause(node: NodeClient) -> str:
    """Return what is wrong with the node's peers, backend or output, or nothing if the caller may not see that."""
    try:
        conditions = to_rows(node.get(SummaryJson, "/summary").get("conditions", []))
    except NodeError:
        return ""
    return sanitize("; ".join(str(row.get("message")) for row in conditions if row.get("reason") in _CAUSES))


def _poll(node: NodeClient, path: str, wait: Seconds, *, strict: bool) -> HealthJson:
    clock = SystemClock()
    deadline = clock.now().boot + wait
    while True:
        try:
            answer = node.get(HealthJson, path)
            if not (strict and answer.get("problems")) or clock.now().boot >= deadline:
                return answer
        except NodeError:
            if clock.now().boot >= deadline:
                raise
        threading.Event().wait(POLL_INTERVAL)
