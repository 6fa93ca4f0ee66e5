"""``cronstable actions``, which says who has done what, when and why."""

from datetime import UTC
from typing import Final

import click

from cronstable.model.printable import format_names
from cronstable_daemon.cli.remote.client import NodeClient, to_rows
from cronstable_daemon.cli.remote.error_hints import warn_of_typos
from cronstable_daemon.cli.remote.history.audit import INCOMPLETE
from cronstable_daemon.cli.remote.history.period import Bound, build_period_query, fetch_period, period_options
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, node_options, tag_option
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.terminal import (
    WARNING,
    Cell,
    convert_times,
    format_table_time,
    is_terminal,
    sanitize,
    show_json,
    show_table,
)
from cronstable_daemon.http_api.actions import ActionJson, ActionsJson

DEFAULT_COUNT: Final = 20
COUNT_IN_PERIOD: Final = 1000
NAMES_SHOWN: Final = 5
_HEADINGS: Final = ("TIME", "WHO", "ACTION", "JOBS", "NODE", "REASON", "RESULT")


@click.command("actions", epilog=EPILOG)
@click.argument("patterns", metavar="[JOB]...", nargs=-1, type=JOB)
@node_options
@tag_option
@period_options
@click.option("-n", "count", type=click.IntRange(1, 10_000), help="Actions to show: 20, or 1,000 with --since.")
@click.option("--json", "as_json", is_flag=True, help="Print the response of GET /actions as JSON.")
def actions_command(
    patterns: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    first: Bound | None,
    last: Bound | None,
    count: int | None,
    as_json: bool,
) -> None:
    """List who has started, rerun, cancelled, dismissed, paused or muted jobs, or drained a node, newest first.

    The list covers all nodes. It includes each reload that has changed a job or a token. JOB is a name, or a pattern
    with * and ?. WHO is the label of the caller's token. A name after "as" comes from the caller, and is not verified.

    \b
    cronstable actions charge-cards
    cronstable actions --since 7d --json

    Exit code: 0 on success, 1 if the request fails, 2 for wrong usage, 3 if some actions may be missing.
    """
    query = build_period_query(node, Selection(patterns, tags), first, last)
    query.append(("limit", count or (DEFAULT_COUNT if first is None else COUNT_IN_PERIOD)))
    document = fetch_period(node, ActionsJson, "/actions", query)
    if as_json:
        show_json(document)
    elif actions := to_rows(document.get("actions")):
        show_table(_HEADINGS, [*map(_format_action, actions)], stack=("REASON", "RESULT", "NODE"), optional=("REASON",))
    else:
        click.echo("no actions")
    # A removed job still has its actions, and a pause of all jobs is listed under any name.
    named = {job for action in to_rows(document.get("actions")) for job in action.get("jobs", ())}
    if without_actions := [each for each in patterns if each not in named]:
        warn_of_typos(node, without_actions)
    if document.get("truncated") and not as_json:
        click.echo("cronstable: there are older actions; -n shows more", err=True)
    for problem in document.get("problems") or ():
        click.echo(f"cronstable: the list is incomplete: {sanitize(problem)}", err=True)
    if document.get("problems"):
        click.get_current_context().exit(INCOMPLETE)


def _format_action(row: ActionJson) -> list[Cell]:
    caller, alias, outcome = row.get("caller") or "-", row.get("by"), row.get("outcome")
    names = [*row.get("jobs", ()), *row.get("patterns", ()), *(f"token {label}" for label in row.get("tokens", ()))]
    what = " ".join(filter(None, ("forced" if row.get("forced") else "", row.get("action"), row.get("detail"))))
    result = ": ".join(filter(None, (outcome, row.get("result"))))
    if is_terminal():
        what, result = convert_times(what, UTC), convert_times(result, UTC)
    return [
        Cell(format_table_time(row.get("at"))),
        Cell(sanitize(f"{caller} (as {alias})" if alias else caller), "bold"),
        Cell(sanitize(what)),
        Cell(sanitize(format_names(names, NAMES_SHOWN))),
        Cell(sanitize(row.get("node"))),
        Cell(sanitize(row.get("reason"))),
        Cell(sanitize(result), "" if outcome == "done" else WARNING),
    ]
