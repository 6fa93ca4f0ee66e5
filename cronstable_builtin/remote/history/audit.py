"""``cronstable audit``, which says whether the work of a period is done."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, TypeAlias

import click

from cronstable.cli.registry import FAILED, OK
from cronstable.cli.terminal import format_time, is_terminal, sanitize, show_json
from cronstable.model.job import Json
from cronstable_builtin.remote.client import NodeClient, NodeError, to_rows
from cronstable_builtin.remote.history.period import (
    Bound,
    build_period_query,
    fetch_period,
    find_common_zone,
    period_options,
)
from cronstable_builtin.remote.node_options import EPILOG, JOB, node_options
from cronstable_builtin.remote.time_of_day import find_zone

Row: TypeAlias = Mapping[str, Json]

INCOMPLETE: Final = 3
"""The exit code if nothing is known to be undone, but the account has holes."""
MAX_NAMES: Final = 5
_COUNTS: Final = {"due": "due", "done": "done", "left_out": "left out on purpose", "not_done": "not done"}
_RARE_COUNTS: Final = {"open": "still open", "unknown": "unknown"}
_REMEDIES: Final = {"trimmed": "raise `state.maxRunsPerJob`", "restart": "add a `state` section"}
"""The ends of a history that may hide undone work."""


@click.command("audit", epilog=EPILOG)
@click.argument("patterns", metavar="[PATTERN]...", nargs=-1, type=JOB)
@node_options
@period_options
@click.option("--allow-short-history", is_flag=True, help="Exit with 0 even if a job's older rows are gone.")
@click.option("--json", "as_json", is_flag=True, help="Print the response of GET /audit as JSON.")
@click.pass_context
def audit_command(
    context: click.Context,
    patterns: tuple[str, ...],
    node: NodeClient,
    first: Bound | None,
    last: Bound | None,
    allow_short_history: bool,
    as_json: bool,
) -> int:
    """Say which occurrences of a period are done, and how to repair the others.

    The default is the last 24 hours of all jobs. Each PATTERN selects jobs by name and may contain * and ?. T is a
    date, a time of day, or both. Without an offset, it is in the time zone that most of these jobs have.

    \b
    cronstable audit --since 7d
    cronstable audit 'billing-*' --from 2026-11-01 --to 2026-11-30 --json

    Exit code: 0 if nothing is left to do, 1 if something is not done or the request fails, 2 for wrong usage, 3 if
    some occurrences are unknown because rows are gone or cannot be read.
    """
    query = build_period_query(node, patterns, first, last)
    if (caller := os.environ.get("CRONSTABLE_JOB_NAME")) and caller not in patterns:
        # A job that fails by this command's exit code would otherwise fail each later audit too.
        query.append(("without", caller))
    account = fetch_period(node, "/audit", query)
    if not all(isinstance(account.get(key), int) for key in (*_COUNTS, *_RARE_COUNTS)):
        raise NodeError(f"{node.label} has sent no account: is this the API of a cronstable 2?")
    if as_json:
        show_json(account)
    else:
        for line in format_account(account, _list_node_options(context.params, node), is_until_now=last is None):
            click.echo(line)
    if account["not_done"]:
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


def format_account(account: Row, options: Mapping[str, str], *, is_until_now: bool) -> Iterator[str]:
    """Yield the totals, a line for each undone series, and what the account lacks. Repairs get the ``options``."""
    zone = find_common_zone(to_rows(account.get("jobs")))
    end = "now" if is_until_now else format_time(account.get("to"), zone)
    words = _COUNTS | {key: text for key, text in _RARE_COUNTS.items() if account[key]}
    totals = ", ".join(f"{account[key]:,} {text}" for key, text in words.items())
    yield click.style(f"{format_time(account.get('from'), zone)} to {end}: {totals}", bold=True)
    yield from _format_undone(to_rows(account.get("undone")), options)
    if account.get("truncated"):
        yield "only the newest series of each job are listed; an earlier --to shows the others"
    for (reason, begins, text), names in _group_beginnings(account).items():
        more = f" and {len(names) - MAX_NAMES:,} more" if len(names) > MAX_NAMES else ""
        start = "" if begins is None else f"the history begins at {format_time(begins, zone)}: "
        remedy = f"; {_REMEDIES[reason]}" if reason in _REMEDIES else ""
        yield sanitize(f"{', '.join(names[:MAX_NAMES])}{more}: {start}{text}{remedy}")
    for problem in problems if isinstance(problems := account.get("problems"), list) else ():
        yield click.style(f"the account is incomplete: {sanitize(problem)}", fg="red")


def _group_beginnings(account: Row) -> dict[tuple[str, str | None, str], list[str]]:
    """Return the jobs whose history does not cover the period, by the reason, its time and its text."""
    groups: dict[tuple[str, str | None, str], list[str]] = {}
    for entry in to_rows(account.get("jobs")):
        for history in to_rows([entry.get("history")]):
            begins = at if isinstance(at := history.get("begins"), str) else None
            key = (str(history.get("reason")), begins, str(history.get("text")))
            groups.setdefault(key, []).append(_name(entry.get("name"), entry.get("node")))
    return groups


def _name(job: Json, node: Json) -> str:
    return sanitize(job if node is None else f"{job} on {node}")


def _format_undone(undone: Sequence[Row], options: Mapping[str, str]) -> Iterator[str]:
    """Yield each series with its cause and repair. A terminal gets the repair on a line of its own."""
    names = [_name(row.get("job"), row.get("node")) for row in undone]
    width, printed = min(40, max(map(len, names), default=0)), set[str]()
    for name, row in zip(names, undone, strict=True):
        repair = next(iter(to_rows([row.get("repair")])), {})
        command = _format_command(repair, options)
        is_shown, facts = command in printed, [row.get("text")]
        printed.add(command)
        if isinstance(blocks := row.get("blocks"), list) and blocks:
            facts.append(f"blocks {', '.join(map(str, blocks))}")
        facts.append(f"the repair of {repair.get('job')} also repairs it" if is_shown else repair.get("note"))
        cause = sanitize("; ".join(str(each) for each in facts if each))
        line = f"{click.style(name.ljust(width), fg='red', bold=True)}  {_format_times(row)}  {cause}"
        yield line if is_shown else f"{line}\n    {command}" if is_terminal() else f"{line}   {command}"


def _format_times(row: Row) -> str:
    first, last = (format_time(row.get(key), find_zone(row)) for key in ("first", "last"))
    return first if row.get("count") == 1 else f"{first} to {last} ({row.get('count'):,} occurrences)"


def _format_command(repair: Row, options: Mapping[str, str]) -> str:
    """Return the repair with the options that reach the right node."""
    words = shlex.split(str(repair.get("command")))
    if not repair.get("here"):
        address = {} if repair.get("address") else {"--url": f"URL-OF-{repair['node']}"}
        options = address | {name: value for name, value in options.items() if name == "--token-file"}
    end = words.index("--") if "--" in words else len(words)
    text = shlex.join([*words[:end], *(word for pair in options.items() for word in pair), *words[end:]])
    return text if text.isprintable() else sanitize(text)
