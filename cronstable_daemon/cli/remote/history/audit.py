"""``cronstable audit``, which says whether the work of a period is done."""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, cast

import click

from cronstable.messages.report_text import CHAT_LINES
from cronstable_daemon.cli.registry import FAILED, OK
from cronstable_daemon.cli.remote.client import NodeClient, NodeError, to_object, to_rows
from cronstable_daemon.cli.remote.error_hints import fetch_suggestion
from cronstable_daemon.cli.remote.history.audit_text import (
    REMEDIES,
    Reach,
    format_account,
    format_repairs,
    format_summary,
)
from cronstable_daemon.cli.remote.history.digest import format_digest
from cronstable_daemon.cli.remote.history.period import Bound, build_period_query, fetch_period, period_options
from cronstable_daemon.cli.remote.history.summing import has_outgrown_history
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, node_options, tag_option
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.terminal import show_json
from cronstable_daemon.http_api.audit import AuditJobJson, AuditJson, JobBeginningJson, ToRepairJson

INCOMPLETE: Final = 3
"""The exit code if nothing is known to be undone, but the account has holes."""
COUNTS: Final = ("due", "done", "left_out", "not_done", "open", "unknown")
SCREEN_LINES: Final = 24


@click.command("audit", epilog=EPILOG)
@click.argument("patterns", metavar="[PATTERN]...", nargs=-1, type=JOB)
@node_options
@tag_option
@period_options
@click.option("--to-repair", is_flag=True, help="List only what needs a person now, however old it is.")
@click.option("--digest", is_flag=True, help="With --to-repair: print a message for a chat, and exit with 0.")
@click.option(
    "--without",
    metavar="JOB",
    multiple=True,
    type=JOB,
    help="Leave out this job. Not a pattern; give it once for each job.",
)
@click.option("--allow-short-history", is_flag=True, help="Exit with 0 even if a job's older rows are gone.")
@click.option(
    "--json", "as_json", is_flag=True, help="Print the response of GET /audit or GET /audit/to-repair as JSON."
)
@click.pass_context
def audit_command(
    context: click.Context,
    patterns: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    first: Bound | None,
    last: Bound | None,
    to_repair: bool,
    digest: bool,
    without: tuple[str, ...],
    allow_short_history: bool,
    as_json: bool,
) -> int:
    """Say which occurrences of a period are done, and how to repair the others.

    The default is the last 24 hours of all jobs. Each PATTERN selects jobs by name and may contain * and ?. T is a
    date, a time of day, or both. Without an offset, it is in the time zone that most of these jobs have.

    \b
    cronstable audit --to-repair
    cronstable audit --since 7d
    cronstable audit 'billing-*' --from 2026-11-01 --to 2026-11-30 --json

    \f
    Without --until, the older occurrences of jobs with `onMissed: run-all` count too. What a later run has made up for
    is only summed up, unless you name its job. It still counts for the exit code.

    --to-repair lists each occurrence of such a job that is not done, and each other job that has not recovered. --since
    then only says how far back the history of such a job is read again, and must reach.

    --digest begins with a title such as "3 to repair". It prints nothing if the list is empty and complete. Causes
    come before the jobs that they block. A list of more than 20 lines is cut, and says what is not shown.

    Exit code: 0 if nothing is left to do, 1 if something is not done or the request fails, 2 for wrong usage, 3 if
    some occurrences cannot be checked because rows are gone or cannot be read. The older rows of a job that runs more
    often than hourly do not count, unless it has `onMissed: run-all`.
    """
    if to_repair and last is not None:
        raise click.UsageError("--to-repair lists what needs a person now, so it takes no --until or --to")
    if digest and (as_json or not to_repair):
        raise click.UsageError("--digest needs --to-repair, and takes no --json")
    query = build_period_query(node, Selection(patterns, tags), first, last)
    if (caller := os.environ.get("CRONSTABLE_JOB_NAME")) and caller not in patterns:
        # A job that fails by this command's exit code would otherwise fail each later audit too.
        query.append(("without", caller))
    query += [("without", name) for name in without]
    options = list_node_options(context.params, node)
    account: AuditJson | ToRepairJson
    if to_repair:
        account = fetch_period(node, ToRepairJson, "/audit/to-repair", query)
        counts = [account.get("to_repair")]
        lines = format_repairs(account, options, is_complete=_is_complete(account))
    else:
        account = fetch_period(node, AuditJson, "/audit", query)
        counts = [account.get(key) for key in COUNTS]
        selection = [*(f"--without={name}" for name in without), *Selection(patterns, tags).to_arguments()]
        is_complete = _is_complete(account)
        lines = format_account(account, selection, options, is_until_now=last is None, is_complete=is_complete)
        # A job's report in a chat has only the last lines, and stderr may take half of them.
        lines = _add_summary(lines, account, room=CHAT_LINES // 2 if caller else SCREEN_LINES)
    if not all(isinstance(count, int) for count in counts):
        raise NodeError(f"{node.label} has sent no account: is this the API of cronstable 3?")
    _warn_of_unmatched(node, account, without)
    code = _choose_exit_code(account, allow_short_history=allow_short_history)
    if digest:
        if code != OK:
            selection = Selection(patterns, tags).to_arguments()
            is_complete = not account.get("problems") if allow_short_history else _is_complete(account)
            click.echo(format_digest(cast(ToRepairJson, account), options, selection, is_complete=is_complete))
        return OK
    if as_json:
        show_json(account)
    else:
        click.echo("\n".join(lines))
    return code


def _add_summary(lines: Iterable[str], account: AuditJson, room: int) -> Iterator[str]:
    """Repeat the verdict after more than ``room`` lines, because the first line is then out of sight."""
    shown = [*lines]
    yield from shown
    if len(shown) > room:
        yield from format_summary(account)


def _warn_of_unmatched(node: NodeClient, account: AuditJson | ToRepairJson, without: Sequence[str]) -> None:
    for name in account.get("unmatched") or ():
        if name in without:
            cause = f"no job has the exact name {name!r}{fetch_suggestion(node, [name])}"
            click.echo(f"cronstable: --without leaves nothing out, because {cause}", err=True)


def _choose_exit_code(account: AuditJson | ToRepairJson, *, allow_short_history: bool) -> int:
    if any(account.get(key) for key in ("to_repair", "not_done", "older")):
        return FAILED
    if account.get("problems"):
        return INCOMPLETE
    return OK if allow_short_history or _is_complete(account) else INCOMPLETE


def _is_complete(account: AuditJson | ToRepairJson) -> bool:
    return not account.get("problems") and not any(map(_lacks_rows, to_rows(account.get("jobs"))))


def _lacks_rows(entry: AuditJobJson | JobBeginningJson) -> bool:
    """Return True if rows of the period are gone. The unknown first seconds of a new cluster have theirs."""
    if has_outgrown_history(entry):
        return False
    reason = to_object(entry.get("history")).get("reason")
    return reason in REMEDIES or bool(entry.get("unknown") and reason != "new-cluster")


def list_node_options(given: Mapping[str, object], node: NodeClient) -> Reach:
    """Return the options with which another command reaches the same node. A proxy's password is left out."""
    paths = {"--socket": given.get("socket"), "-c": given.get("config"), "--token-file": given.get("token_file")}
    options = {name: os.path.abspath(path) for name, path in paths.items() if isinstance(path, str)}
    if isinstance(url := given.get("url"), str):
        options = {"--url": node.label + node.prefix if node.proxy_login else url, **options}
    # With --url, a command does not read the token that the configuration names.
    token = {"--token-file": os.path.abspath(node.token_source)} if os.path.isfile(node.token_source) else {}
    if "-c" in options:
        options |= token
    return Reach(here=options, elsewhere=token)
