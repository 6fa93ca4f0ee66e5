"""``cronstable runs``, which lists the runs and skips of one job or of many."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from datetime import tzinfo
from http import HTTPStatus
from statistics import median
from typing import Final

import click

from cronstable.cli.schedule_tools import read_clock
from cronstable.cli.terminal import (
    BUSY,
    DIM,
    OUTCOMES,
    WARNING,
    Cell,
    format_duration,
    format_table_time,
    format_time,
    insert_column,
    is_terminal,
    sanitize,
    show_json,
    show_table,
)
from cronstable.model.decision import NEW_CLUSTER, is_missed
from cronstable.model.printable import format_count
from cronstable_builtin.answers.job_state import name_outcome
from cronstable_builtin.answers.jobs import JobJson
from cronstable_builtin.answers.runs import (
    ActiveRunJson,
    ListedActiveRunJson,
    ListedRunJson,
    RunListJson,
    RunRowJson,
    RunsJson,
    StatsJson,
)
from cronstable_builtin.remote.client import ErrorResponse, NodeClient, build_job_path, to_object, to_rows
from cronstable_builtin.remote.history.period import Bound, Query, build_period_query, fetch_period, period_options
from cronstable_builtin.remote.node_options import EPILOG, JOB, build_query, node_options, ran_on_option, tag_option
from cronstable_builtin.remote.selection import Selection
from cronstable_builtin.remote.start_options import read_time
from cronstable_builtin.remote.time_of_day import choose_shown_zone, find_zone
from cronstable_builtin.remote.waiting import (
    HistoryRow,
    RunningRow,
    explain_end,
    explain_skip,
    name_attempt,
    name_run,
)

DEFAULT_COUNT: Final = 20
COUNT_IN_PERIOD: Final = 1000
_OUTCOMES: Final = ("success", "failure", "cancelled", "interrupted", "skipped", "missed", "running")
_STYLES: Final = {**OUTCOMES, "interrupted": WARNING, "missed": WARNING, "running": BUSY}
_STACK: Final = ("REASON", "PARAMS", "HANDLE", "BY", "FOR", "NODE", "TOOK", "EXIT")


def _parse_outcomes(context: click.Context, option: click.Parameter, texts: Sequence[str]) -> list[str]:
    words = [word for text in texts for word in text.split(",")]
    words = [{"failed": "failure", "ok": "success"}.get(word, word) for word in words]  # as `status` says
    return [str(click.Choice(_OUTCOMES).convert(word, option, context)) for word in words]


@click.command("runs", epilog=EPILOG)
@click.argument("patterns", metavar="[PATTERN]...", nargs=-1, type=JOB)
@node_options
@tag_option
@ran_on_option
@period_options
@click.option(
    "--outcome",
    "outcomes",
    metavar="WORD",
    multiple=True,
    callback=_parse_outcomes,
    help=f"Only these, separated by commas: {', '.join(_OUTCOMES)}.",
)
@click.option("-n", "count", type=click.IntRange(1, 100_000), help="Finished runs to show: 20, or 1,000 with --since.")
@click.option("--json", "as_json", is_flag=True, help="Print the response of GET /runs or /jobs/JOB/runs as JSON.")
@click.pass_context
def runs_command(
    context: click.Context,
    patterns: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    ran_on: str | None,
    first: Bound | None,
    last: Bound | None,
    outcomes: list[str],
    count: int | None,
    as_json: bool,
) -> None:
    """List the active runs, and the last runs and skips, newest first.

    Each PATTERN selects jobs by name and may contain * and ?. The default is all jobs. T is a date, a time of day, or
    both. Without an offset, it is in the time zone that most of these jobs have.

    \b
    cronstable runs nightly-backup -n 3 --json
    cronstable runs --since 22:00 --outcome failure,missed

    Exit code: 0 on success, 1 if the request fails or the job is unknown, 2 for wrong usage.
    """
    count = count or (DEFAULT_COUNT if first is None else COUNT_IN_PERIOD)
    is_plain = len(patterns) == 1 and first is None and last is None and not (outcomes or tags)
    if is_plain and (history := _fetch_job(node, patterns[0], ran_on, count)) is not None:
        if as_json:
            show_json(history)
        else:
            entry = node.get(JobJson, build_job_path(patterns[0], "?removed=true"))
            _show_job(history, entry, ran_on, read_clock(context))
        return
    query = build_period_query(node, Selection(patterns, tags), first, last)
    query += [(name, value) for name, value in (("outcome", ",".join(outcomes)), ("node", ran_on)) if value]
    document = _fetch_all(node, query, count)
    if as_json:
        show_json(document)
    else:
        _show_all(document, read_time(document.get("generated_at")) or read_clock(context))
    for problem in document.get("problems") or ():
        click.echo(f"cronstable: the list is incomplete: {sanitize(problem)}", err=True)


def _fetch_job(node: NodeClient, job: str, ran_on: str | None, count: int) -> RunsJson | None:
    """Return the history of one job, or None if ``job`` is a pattern."""
    try:
        return node.get(RunsJson, build_job_path(job, f"/runs{build_query(limit=count, node=ran_on)}"))
    except ErrorResponse as error:
        if error.status == HTTPStatus.NOT_FOUND and not set(job).isdisjoint("*?["):
            return None
        raise


def _fetch_all(node: NodeClient, query: Query, count: int) -> RunListJson:
    """Return the pages of GET /runs as one document with at most ``count`` finished runs."""
    document = fetch_period(node, RunListJson, "/runs", [*query, ("limit", count)])
    runs = to_rows(document.get("runs"))
    page = document
    while len(runs) < count and isinstance(before := page.get("next"), str) and page.get("runs"):
        page = fetch_period(node, RunListJson, "/runs", [*query, ("limit", count - len(runs)), ("before", before)])
        runs += to_rows(page.get("runs"))
        document["problems"] = document.get("problems") or page.get("problems", [])
    return {**document, "runs": [*runs], "next": page.get("next")}


def _show_job(document: RunsJson, entry: JobJson, ran_on: str | None, now: float) -> None:
    runs = to_rows(document.get("runs"))
    if summary := _summarise(runs, document.get("stats")):
        click.echo(summary)
    ended = {row.get("run_id") for row in runs}
    rows: list[HistoryRow] = []
    for run in reversed(to_rows(entry.get("running_on"))):
        if run.get("run_id") not in ended and ran_on in (None, run.get("node")):
            rows.append(_mark_running(run, entry.get("usual_duration"), now))
    rows += runs
    zone = choose_shown_zone(entry)
    show_table(*_build_table(rows, [zone] * len(rows), keeps_unknown=not is_terminal()), stack=_STACK)


def _show_all(document: RunListJson, now: float) -> None:
    active, ended = to_rows(document.get("running")), to_rows(document.get("runs"))
    runs: list[ListedActiveRunJson | ListedRunJson] = [*active, *ended]
    marked = [_mark_running(run, run.get("usual_duration"), now) for run in active]
    headings, rows = _build_table([*marked, *ended], [find_zone(run) for run in runs], keeps_unknown=False)
    headings.insert(1, "JOB")
    for row, run in zip(rows, runs, strict=True):
        row.insert(1, Cell(sanitize(run.get("job")), "bold"))
    show_table(headings, rows, stack=_STACK, optional=("TOOK", "EXIT", "BY"))
    if document.get("next"):
        click.echo("cronstable: there are older runs; -n shows more", err=True)


def _mark_running(run: ActiveRunJson, usual: float | None, now: float) -> RunningRow:
    """Return the row of an active run. Its duration is its age."""
    age = max(0.0, now - (read_time(run.get("started_at")) or now))
    return {**run, "outcome": "running", "duration": age, "fail_reason": None, "usual_duration": usual}


def _summarise(runs: Sequence[RunRowJson], stats: StatsJson | None) -> str:
    """Return the line above a job's table. Scripts read the piped line, which therefore also has the average."""
    if not isinstance(stats, dict) or not stats.get("total"):
        return ""
    parts = [format_count(stats["total"], "run")]
    rate = stats.get("success_rate")
    if isinstance(rate, int | float):
        parts.append(f"{rate:.0%} successful")
    if not is_terminal():
        parts.append(f"average {format_duration(stats.get('avg_duration')) or '-'}")
    durations = (row.get("duration") for row in runs if row["outcome"] == "success")
    seconds = [each for each in durations if isinstance(each, int | float)]
    if seconds:
        parts.append(f"usually {format_duration(median(seconds))}")
    # A refused manual start has no time, and is no occurrence.
    counts = (row.get("skipped_count") for row in runs if _is_skipped_occurrence(row))
    skips = sum(count if isinstance(count, int) else 1 for count in counts)
    return ", ".join(parts) + (f"; {format_count(skips, 'occurrence')} below did not run" if skips else "")


def _is_skipped_occurrence(row: HistoryRow) -> bool:
    return bool(row.get("scheduled_at")) and row.get("skip_reason") not in (None, "dismissed")


def _build_table(
    runs: Sequence[HistoryRow], zones: Sequence[tzinfo | None], *, keeps_unknown: bool
) -> tuple[list[str], list[list[Cell]]]:
    """With ``keeps_unknown``, the words that scripts look for stay: ``unknown``, and ``rerun`` for a repeat."""
    headings = ["STARTED", "OUTCOME", "EXIT", "TOOK", "BY", "RUN", "REASON"]
    rows = [format_run(run, zone, keeps_unknown=keeps_unknown) for run, zone in zip(runs, zones, strict=True)]
    if len({str(row.get("node")) for row in runs}) > 1:
        insert_column(headings, rows, "NODE", [Cell(sanitize(row.get("node"))) for row in runs])
    if any(row.get("handle") is not None for row in runs):
        insert_column(headings, rows, "HANDLE", [Cell(sanitize(row.get("handle", "")), DIM) for row in runs])
    for heading, texts in _list_request_columns(runs, zones):
        if any(texts):
            insert_column(headings, rows, heading, [Cell(sanitize(text)) for text in texts])
    return headings, rows


def _list_request_columns(
    runs: Sequence[HistoryRow], zones: Sequence[tzinfo | None]
) -> Iterator[tuple[str, list[str]]]:
    """Yield the columns that say which time each run was for, and which parameters it had."""
    yield "FOR", [format_table_time(row.get("scheduled_at"), zone) for row, zone in zip(runs, zones, strict=True)]
    given = (to_object(row.get("params")) for row in runs)
    yield "PARAMS", [" ".join(f"{name}={shlex.quote(str(value))}" for name, value in each.items()) for each in given]


def _format_caller(label: str | None) -> str:
    """Return the label of a run's caller, or "" if the caller had no token."""
    return "" if label in (None, "anonymous") else sanitize(label)


def format_run(row: HistoryRow, zone: tzinfo | None, *, keeps_unknown: bool = False) -> list[Cell]:
    """Return the cells that every list of runs has."""
    outcome = str(row.get("outcome")) if keeps_unknown else name_outcome(row)
    if is_missed(str(row.get("skip_reason"))) and row.get("skip_detail") != NEW_CLUSTER:
        outcome = "missed"
    attempt = name_attempt(row) if keeps_unknown else name_run(row)
    by = attempt or str(row.get("trigger") or "")
    if starter := _format_caller(row.get("started_by")):
        by = f"{by} ({starter})" if by else starter
    when = format_table_time(row.get("started_at") or row.get("finished_at"), zone)  # A skip has no start.
    code = row.get("exit_code")
    return [
        Cell(when),
        Cell(outcome, _STYLES.get(outcome, "")),
        Cell("" if code is None else str(code)),
        Cell(format_duration(row.get("duration"))),
        Cell(by),
        Cell(str(row.get("run_id") or ""), DIM),
        Cell(sanitize(_explain(row, outcome, zone))),
    ]


def _explain(row: HistoryRow, outcome: str, zone: tzinfo | None) -> str:
    if outcome == "running":
        usual = format_duration(row.get("usual_duration"))
        age = format_duration(row.get("duration"))
        return f"for {age}, usually {usual}" if usual else f"for {age}"
    if skipped := row.get("skip_reason"):
        reason = explain_skip(skipped, row.get("skip_detail"))
    else:
        reason = "" if explain_end(row) == outcome else explain_end(row).removeprefix(f"{outcome}: ")
    if canceller := _format_caller(row.get("cancelled_by")):
        reason = f"by {canceller}: {reason}" if reason else f"by {canceller}"
    if isinstance(count := row.get("skipped_count"), int) and count > 1:
        first, last = format_time(row.get("scheduled_at"), zone), format_time(row.get("skipped_until"), zone)
        reason = f"{count} occurrences from {first} to {last}: {reason}"
    return reason
