"""``cronstable audit``, which says whether the work of a period is done."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from datetime import tzinfo
from typing import Final, TypeAlias

import click

from cronstable.cli.registry import FAILED, OK
from cronstable.cli.terminal import convert_times, format_time, sanitize, show_json
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_builtin.remote.client import NodeClient, NodeError, to_rows
from cronstable_builtin.remote.history.period import (
    Bound,
    build_period_query,
    fetch_period,
    find_common_zone,
    period_options,
)
from cronstable_builtin.remote.node_options import EPILOG, JOB, node_options
from cronstable_builtin.remote.start_options import read_time
from cronstable_builtin.remote.time_of_day import find_zone

Row: TypeAlias = Mapping[str, Json]

INCOMPLETE: Final = 3
"""The exit code if nothing is known to be undone, but the account has holes."""
MAX_NAMES: Final = 5
MAX_LEFT_OUT: Final = 10
SAME_EDIT: Final = 3600
"""Histories that begin for one reason within so many seconds share a line."""
_COUNTS: Final = {"due": "due", "done": "done", "left_out": "left out on purpose", "not_done": "not done"}
_RARE_COUNTS: Final = {"open": "still open", "unknown": "unknown"}
_REMEDIES: Final = {
    "trimmed": "raise `state.maxRunsPerJob`",
    "restart": "add a `state` section",
    "edited": "check that work by hand",
}
"""The ends of a history that may hide undone work."""


@click.command("audit", epilog=EPILOG)
@click.argument("patterns", metavar="[PATTERN]...", nargs=-1, type=JOB)
@node_options
@period_options
@click.option(
    "--without",
    metavar="JOB",
    multiple=True,
    type=JOB,
    help="Leave out this job. Not a pattern; give it once for each job.",
)
@click.option("--allow-short-history", is_flag=True, help="Exit with 0 even if a job's older rows are gone.")
@click.option("--json", "as_json", is_flag=True, help="Print the response of GET /audit as JSON.")
@click.pass_context
def audit_command(
    context: click.Context,
    patterns: tuple[str, ...],
    node: NodeClient,
    first: Bound | None,
    last: Bound | None,
    without: tuple[str, ...],
    allow_short_history: bool,
    as_json: bool,
) -> int:
    """Say which occurrences of a period are done, and how to repair the others.

    The default is the last 24 hours of all jobs. Each PATTERN selects jobs by name and may contain * and ?. T is a
    date, a time of day, or both. Without an offset, it is in the time zone that most of these jobs have.

    \b
    cronstable audit --since 7d
    cronstable audit 'billing-*' --from 2026-11-01 --to 2026-11-30 --json

    Without --until, the older occurrences of jobs with `onMissed: run-all` count too.

    Exit code: 0 if nothing is left to do, 1 if something is not done or the request fails, 2 for wrong usage, 3 if
    some occurrences are unknown because rows are gone or cannot be read.
    """
    query = build_period_query(node, patterns, first, last)
    if (caller := os.environ.get("CRONSTABLE_JOB_NAME")) and caller not in patterns:
        # A job that fails by this command's exit code would otherwise fail each later audit too.
        query.append(("without", caller))
    account = fetch_period(node, "/audit", [*query, *(("without", name) for name in without)])
    if not all(isinstance(account.get(key), int) for key in (*_COUNTS, *_RARE_COUNTS)):
        raise NodeError(f"{node.label} has sent no account: is this the API of a cronstable 2?")
    if as_json:
        show_json(account)
    else:
        options = _list_node_options(context.params, node)
        selection = [*(f"--without={name}" for name in without), *(["--", *patterns] if patterns else [])]
        for line in format_account(account, selection, options, is_until_now=last is None):
            click.echo(line)
    if account["not_done"] or account.get("older"):
        return FAILED
    return INCOMPLETE if account.get("problems") or (_lacks_rows(account) and not allow_short_history) else OK


def _lacks_rows(account: Row) -> bool:
    """Return True if rows of the period are gone. The unknown first seconds of a new cluster have theirs."""
    for entry in to_rows(account.get("jobs")):
        reason = next((each.get("reason") for each in to_rows([entry.get("history")])), None)
        if str(reason) in _REMEDIES or (entry.get("unknown") and reason != "new-cluster"):
            return True
    return False


def _list_node_options(given: Mapping[str, object], node: NodeClient) -> dict[str, str]:
    """Return the options with which another command reaches the same node. A proxy's password is left out."""
    paths = {"--socket": given.get("socket"), "-c": given.get("config"), "--token-file": given.get("token_file")}
    options = {name: os.path.abspath(path) for name, path in paths.items() if isinstance(path, str)}
    if isinstance(url := given.get("url"), str):
        options = {"--url": node.label + node.prefix if node.proxy_login else url, **options}
    if "-c" in options and os.path.isfile(node.token_source):
        options["--token-file"] = os.path.abspath(node.token_source)
    return options


def format_account(
    account: Row, selection: Sequence[str], options: Mapping[str, str], *, is_until_now: bool
) -> Iterator[str]:
    """Yield the totals, what is not done or left out, and what the account lacks.

    ``options`` make each printed command reach the same node. ``selection`` holds the arguments that chose the jobs,
    for the command that lists older work.
    """
    zone = find_common_zone(to_rows(account.get("jobs")))
    end = "now" if is_until_now else format_time(account.get("to"), zone)
    words = _COUNTS | {key: text for key, text in _RARE_COUNTS.items() if account[key]}
    totals = ", ".join(f"{account[key]:,} {text}" for key, text in words.items())
    yield click.style(f"{format_time(account.get('from'), zone)} to {end}: {totals}", bold=True)
    yield from _format_undone(to_rows(account.get("undone")), options)
    if account.get("truncated"):
        yield "only the newest series of each job are listed; an earlier --to shows the others"
    for older in to_rows([account.get("older")]):
        count = f"{older['count']:,} older occurrences are" if older["count"] != 1 else "1 older occurrence is"
        yield click.style(f"{count} still not done", fg="red", bold=True)
        command = ["cronstable", "audit", "--from", str(older.get("first")), *selection]
        yield _format_command(shlex.join(command), {"here": True}, options)
    yield from _format_left_out(to_rows(account.get("omitted")))
    yield from _format_beginnings(account, zone)
    for problem in problems if isinstance(problems := account.get("problems"), list) else ():
        yield click.style(f"the account is incomplete: {sanitize(problem)}", fg="red")


def _format_beginnings(account: Row, zone: tzinfo | None) -> Iterator[str]:
    """Yield a line for each group of jobs whose history does not cover the period."""
    found = [(entry, each) for entry in to_rows(account.get("jobs")) for each in to_rows([entry.get("history")])]
    groups: list[tuple[Row, list[str]]] = []
    for entry, history in sorted(found, key=lambda pair: (str(pair[1].get("text")), str(pair[1].get("begins")))):
        if not groups or not _is_same_beginning(groups[-1][0], history):
            groups.append((history, []))
        groups[-1][1].append(_name(entry.get("name"), entry.get("node")))
    for first, names in ((first, sorted(names)) for first, names in groups):
        more = f" and {len(names) - MAX_NAMES:,} more" if len(names) > MAX_NAMES else ""
        start = (
            "" if (begins := first.get("begins")) is None else f"the history begins at {format_time(begins, zone)}: "
        )
        text, reason = str(first.get("text")), str(first.get("reason"))
        if reason == "new" and text.endswith(" then"):
            start, text = "", f"{text.removesuffix(' then')} at {format_time(begins, zone)}"
        remedy = f"; {_REMEDIES[reason]}" if reason in _REMEDIES else ""
        yield sanitize(f"{', '.join(names[:MAX_NAMES])}{more}: {start}{text}{remedy}")


def _is_same_beginning(first: Row, other: Row) -> bool:
    distance = (read_time(other.get("begins")) or 0) - (read_time(first.get("begins")) or 0)
    return first.get("text") == other.get("text") and distance <= (SAME_EDIT if first.get("reason") == "new" else 0)


def _format_left_out(rows: Sequence[Row]) -> Iterator[str]:
    """Yield which occurrences were left out on purpose, and why. Children are counted with their ancestor."""
    roots = {(row.get("job"), row.get("text")) for row in rows if row.get("with") is None}
    shown = [row for row in rows if (row.get("with"), row.get("text")) not in roots]
    for row in shown[-MAX_LEFT_OUT:]:
        children = sum((each.get("with"), each.get("text")) == (row.get("job"), row.get("text")) for each in rows)
        cause = f"{row['with']}: {row.get('text')}" if row.get("with") else row.get("text")
        end = f", with {children} {'child' if children == 1 else 'children'}" if children else ""
        yield f"left out: {_name(row.get('job'), row.get('node'))}  {_format_times(row)}  {sanitize(cause)}{end}"
    if len(shown) > MAX_LEFT_OUT:
        yield f"left out: {format_count(len(shown) - MAX_LEFT_OUT, 'earlier line')} more; --json has all"


def _name(job: Json, node: Json) -> str:
    return sanitize(job if node is None else f"{job} on {node}")


def _format_undone(undone: Sequence[Row], options: Mapping[str, str]) -> Iterator[str]:
    """Yield each series with its cause, and its repair on a line of its own."""
    names = [_name(row.get("job"), row.get("node")) for row in undone]
    width, printed = min(40, max(map(len, names), default=0)), set[str]()
    for name, row in zip(names, undone, strict=True):
        repair = next(iter(to_rows([row.get("repair")])), {})
        command = _format_command(repair.get("command"), repair, options)
        is_shown, facts = command in printed, [convert_times(str(row.get("text")), find_zone(row))]
        printed.add(command)
        if row.get("error"):
            facts[0] += f" ({row['error']})"
        if isinstance(blocks := row.get("blocks"), list) and blocks:
            facts.append(f"blocks {', '.join(map(str, blocks))}")
        facts.append(
            f"the repair of {repair.get('job')} also repairs it" if is_shown else str(repair.get("note") or "")
        )
        cause = sanitize("; ".join(filter(None, facts)))
        yield f"{click.style(name.ljust(width), fg='red', bold=True)}  {_format_times(row)}  {cause}"
        if not is_shown and repair.get("confirm"):
            yield from (
                "  if it has succeeded:",
                _format_command(repair["confirm"], repair, options),
                "  if it has not:",
            )
        if not is_shown:
            yield command


def _format_times(row: Row) -> str:
    first, last = (format_time(row.get(key), find_zone(row)) for key in ("first", "last"))
    return first if row.get("count") == 1 else f"{first} to {last} ({row.get('count'):,} occurrences)"


def _format_command(command: Json, repair: Row, options: Mapping[str, str]) -> str:
    """Return the line of a command, with the options that reach the node of the ``repair``."""
    words = shlex.split(str(command))
    is_passed_on = words[1:2] == ["rerun"] and "--node" in words and not repair.get("address")
    if not (repair.get("here") or is_passed_on):
        address = {} if repair.get("address") else {"--url": f"URL-OF-{repair['node']}"}
        options = address | {name: value for name, value in options.items() if name == "--token-file"}
    end = words.index("--") if "--" in words else len(words)
    text = shlex.join([*words[:end], *(word for pair in options.items() for word in pair), *words[end:]])
    return f"    {text if text.isprintable() else sanitize(text)}"
