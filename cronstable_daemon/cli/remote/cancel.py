"""``cronstable cancel``, which ends a job's runs on whichever node has them."""

import click

from cronstable.model.printable import format_count
from cronstable_daemon.cli.remote.client import NodeClient, build_job_path, to_rows
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, node_options, reason_option
from cronstable_daemon.cli.terminal import sanitize, show_json
from cronstable_daemon.http_api.actions import CancelledJson, CancelledOnNodeJson


@click.command("cancel", epilog=EPILOG)
@click.argument("job", type=JOB)
@node_options
@reason_option
@click.option("--all-nodes", is_flag=True, help="Cancel an EveryNode job on all nodes, not only on the given one.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as JSON.")
def cancel_command(job: str, node: NodeClient, all_nodes: bool, as_json: bool) -> None:
    """Cancel the active runs, the waiting retry and the waiting attempts of JOB, on whichever node has them.

    A command gets SIGTERM, and SIGKILL after killTimeout. A runner is asked to end its run. Cancelled runs are neither
    reported nor retried. An attempt that waits for a pool or a parent is skipped.

    \b
    cronstable cancel charge-cards --url http://node-a:8080
    cronstable cancel rotate-logs --all-nodes

    Exit code: 0 on success, 1 if the job is not running, the end of a run or a retry is unconfirmed or the request
    fails, 2 for wrong usage.
    """
    response = node.post(CancelledJson, build_job_path(job, "/cancel?allNodes=true" if all_nodes else "/cancel"))
    if as_json:
        show_json(response)
    else:
        parts = [*map(_describe, to_rows(response.get("nodes")))] or [_describe(response)]
        click.echo(f"cancelled {job}: {', '.join(parts)}")
    if note := response.get("note"):
        click.echo(f"cronstable: {sanitize(note)}", err=True)
    if response.get("unconfirmed"):
        click.get_current_context().exit(1)


def _describe(part: CancelledJson | CancelledOnNodeJson) -> str:
    """Say what was cancelled, such as ``1 run and the waiting retry on node-a``."""
    cancelled = []
    if count := part.get("instances"):
        cancelled.append(format_count(count, "run"))
    if part.get("retry"):
        cancelled.append("the waiting retry")
    if attempts := part.get("waiting"):
        cancelled.append(format_count(attempts, "waiting attempt"))
    text = " and ".join(cancelled) or format_count(count, "run")
    if node := part.get("node"):
        text += f" on {sanitize(node)}"
    return text
