"""``cronstable health``, a probe for containers and scripts."""

from __future__ import annotations

import json
import threading
from typing import Final

import click

from cronstable.cli.remote.client import NodeClient, NodeError
from cronstable.cli.remote.node_options import EPILOG, node_options
from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.system.clock import SystemClock

POLL_INTERVAL: Final[Seconds] = 0.2


@click.command("health", epilog=EPILOG)
@click.option("--live", is_flag=True, help="Only check that the daemon answers, even if it is starting or stopping.")
@click.option("--wait", type=click.IntRange(0, 86_400), default=0, metavar="SECONDS", help="Keep trying for this long.")
@click.option("--json", "as_json", is_flag=True, help="Print the API's response.")
@node_options
def health_command(node: NodeClient, live: bool, wait: int, as_json: bool) -> None:
    """Exit with 0 if the node is ready to run jobs, and with 1 if not. Followers are ready too. Needs no token."""
    path, healthy = ("/healthz", "ok") if live else ("/readyz", "ready")
    answer = _poll(node, path, wait)
    if answer.get("status") != healthy:
        raise NodeError(f"{node.label} does not report {healthy!r}: is this the API of a cronstable 2?")
    click.echo(json.dumps(answer) if as_json else healthy)


def _poll(node: NodeClient, path: str, wait: Seconds) -> dict[str, Json]:
    clock = SystemClock()
    deadline = clock.now().boot + wait
    while True:
        try:
            return node.get(path)
        except NodeError:
            if clock.now().boot >= deadline:
                raise
        threading.Event().wait(POLL_INTERVAL)
