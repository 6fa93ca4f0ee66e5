"""``cronstable runs``, which lists the runs and skips of one job or of many."""

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import tzinfo
from http import HTTPStatus
from statistics import median
from typing import Final

import click

from cronstable.model.printable import format_count
from cronstable.model.state_words import State, name_json_row
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.error_lines import fetch_error_lines
from cronstable_daemon.cli.remote.history.period import Bound, Query, build_period_query, fetch_period, period_options
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, build_query, node_options, ran_on_option, tag_option
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.remote.state_table import format_state, format_sums, show_with_verdict
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone, find_zone
from cronstable_daemon.cli.remote.waiting import (
    HistoryRow,
    RunningRow,
    explain_run,
    explain_skip,
    is_on_time,
    name_caller,
    name_run,
)
from cronstable_daemon.cli.schedule_tools import read_clock
from cronstable_daemon.cli.terminal import (
    DIM,
    Cell,
    convert_times,
    format_duration,
    format_table_time,
    format_time,
    insert_column,
    is_terminal,
    sanitize,
    show_json,
)
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.runs import (
    ActiveRunJson,
    ListedActiveRunJson,
    ListedRunJson,
    RunListJson,
    RunRowJson,
    RunsJson,
    StatsJson,
)

DEFAULT_COUNT: Final = 20
COUNT_IN_PERIOD: Final = 1000
MAX_ERROR_LINES: Final = 50
"""Each takes a request."""
_OUTCOMES: Final[dict[str, tuple[str, ...]]] = {
    State.OK: ("success",),
    State.FAILED: ("failure",),
    State.INTERRUPTED: ("interrupted",),
    State.CANCELLED: ("cancelled",),
    State.MISSED: ("missed",),
    State.MAY_HAVE_RUN: ("missed", "skipped"),
    State.BLOCKED: ("skipped",),
    State.DISMISSED: ("skipped",),
    State.SKIPPED: ("skipped",),
    State.RUNNING: ("running",),
}
"""The words of ``--outcome``, and the outcomes of GET /runs that include their rows."""
_NARROW_WORDS: Final = frozenset({State.MAY_HAVE_RUN, State.BLOCKED, State.DISMISSED})
"""The words that the API cannot filter by. ``missed`` and ``skipped`` keep their meaning, and include these rows."""
_OLD_WORDS: Final = {"success": State.OK, "failure": State.FAILED}
_CHOICES: Final = [word.replace(" ", "-") for word in _OUTCOMES]
_STACK: Final = ("REASON", "PARAMS", "HANDLE", "BY", "FOR", "NODE", "TOOK", "EXIT")


def _parse_outcomes(context: click.Context, option: click.Parameter, texts: Sequence[str]) -> list[str]:
    words = [_OLD_WORDS.get(word, word).replace(" ", "-") for text in texts for word in text.split(",")]
    return [str(click.Choice(_CHOICES).convert(word, option, context)).replace("-", " ") for word in words]


def _is_wanted(row: RunRowJson, words: Sequence[str]) -> bool:
    """Return False for a skip that the node has sent only because it cannot filter by one of ``_NARROW_WORDS``."""
    if row["outcome"] != "skipped" or _NARROW_WORDS.isdisjoint(words):
        return True
    return name_json_row(row) in words or (State.MISSED if row.get("missed") else State.SKIPPED) in words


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
    help=f"Only these, separated by commas: {', '.join(_CHOICES)}.",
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
    cronstable runs --since 22:00 --outcome failed,missed

    Exit code: 0 on success, 1 if the request fails or the job is unknown, 2 for wrong usage.
    """
    count = count or (DEFAULT_COUNT if first is None else COUNT_IN_PERIOD)
    is_plain = len(patterns) == 1 and first is None and last is None and not (outcomes or tags)
    if is_plain and (history := _fetch_job(node, patterns[0], ran_on, count)) is not None:
        if as_json:
            show_json(history)
        else:
            entry = node.get(JobJson, build_job_path(patterns[0], "?removed=true"))
            errors = _fetch_errors(node, ((patterns[0], row) for row in to_rows(history.get("runs"))))
            _show_job(history, entry, ran_on, errors, read_clock(context))
        return
    query = build_period_query(node, Selection(patterns, tags), first, last)
    sent = ",".join(dict.fromkeys(outcome for word in outcomes for outcome in _OUTCOMES[word]))
    query += [(name, value) for name, value in (("outcome", sent), ("node", ran_on)) if value]
    document = _fetch_all(node, query, count, outcomes)
    if as_json:
        show_json(document)
    else:
        errors = _fetch_errors(node, ((row["job"], row) for row in to_rows(document.get("runs"))))
        _show_all(document, errors, read_time(document.get("generated_at")) or read_clock(context))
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


def _fetch_all(node: NodeClient, query: Query, count: int, words: Sequence[str]) -> RunListJson:
    """Return the pages of GET /runs as one document with at most ``count`` finished runs."""
    least = 1 if _NARROW_WORDS.isdisjoint(words) else COUNT_IN_PERIOD  # Most rows of a page may be dropped.
    document = fetch_period(node, RunListJson, "/runs", [*query, ("limit", max(least, count))])
    runs = [row for row in to_rows(document.get("runs")) if _is_wanted(row, words)]
    page = document
    while len(runs) < count and isinstance(before := page.get("next"), str) and page.get("runs"):
        limit = max(least, count - len(runs))
        page = fetch_period(node, RunListJson, "/runs", [*query, ("limit", limit), ("before", before)])
        runs += (row for row in to_rows(page.get("runs")) if _is_wanted(row, words))
        document["problems"] = document.get("problems") or page.get("problems", [])
    # After a cut, the cursor only says that there are older rows. The command never sends it.
    following = page.get("next") or ("more" if len(runs) > count else None)
    return {**document, "runs": runs[:count], "next": following}


def _fetch_errors(node: NodeClient, runs: Iterable[tuple[str, RunRowJson]]) -> dict[str, str]:
    """Return the error lines of the first failed runs, by run id. Only a terminal gets them."""
    if not is_terminal():
        return {}
    failed = [(job, run_id) for job, row in runs if row["outcome"] == "failure" and (run_id := row.get("run_id"))]
    return fetch_error_lines(node, failed[:MAX_ERROR_LINES])


def _show_job(document: RunsJson, entry: JobJson, ran_on: str | None, errors: Mapping[str, str], now: float) -> None:
    runs = to_rows(document.get("runs"))
    ended = {row.get("run_id") for row in runs}
    rows: list[HistoryRow] = []
    for run in reversed(to_rows(entry.get("running_on"))):
        if run.get("run_id") not in ended and ran_on in (None, run.get("node")):
            rows.append(_mark_running(run, entry.get("usual_duration"), now))
    rows += runs
    zone = choose_shown_zone(entry)
    summary = _summarise(runs, document.get("stats"))
    show_with_verdict([summary] if summary else [], *_build_table(rows, [zone] * len(rows), errors), _STACK)


def _show_all(document: RunListJson, errors: Mapping[str, str], now: float) -> None:
    active, ended = to_rows(document.get("running")), to_rows(document.get("runs"))
    runs: list[ListedActiveRunJson | ListedRunJson] = [*active, *ended]
    marked = [_mark_running(run, run.get("usual_duration"), now) for run in active]
    headings, rows = _build_table([*marked, *ended], [find_zone(run) for run in runs], errors)
    headings.insert(1, "JOB")
    for row, run in zip(rows, runs, strict=True):
        row.insert(1, Cell(sanitize(run.get("job")), "bold"))
    sums = format_sums(_count_states([*marked, *ended])) or "no run or skip"
    verdict = [sums] if is_terminal() else []  # A script expects the headings in the first line.
    show_with_verdict(verdict, headings, rows, _STACK, optional=("TOOK", "EXIT", "BY"))
    if document.get("next"):
        click.echo("cronstable: there are older runs; -n shows more", err=True)


def _mark_running(run: ActiveRunJson, usual: float | None, now: float) -> RunningRow:
    """Return the row of an active run. Its duration is its age."""
    age = max(0.0, now - (read_time(run.get("started_at")) or now))
    return {**run, "outcome": "running", "duration": age, "fail_reason": None, "usual_duration": usual}


def _summarise(runs: Sequence[RunRowJson], stats: StatsJson | None) -> str:
    """Return the line above a job's table. Scripts read the piped line, which therefore has the job's statistics."""
    # A refused manual start has no time, and is no occurrence. A dismissal repeats the times of other rows.
    skips = _count_states(row for row in runs if row["scheduled_at"] and row.get("skip_reason"))
    del skips[State.DISMISSED]
    durations = (row.get("duration") for row in runs if row["outcome"] == "success")
    seconds = [each for each in durations if isinstance(each, int | float)]
    usual = [f"usually {format_duration(median(seconds))}"] if seconds else []
    if is_terminal():
        counts = skips + _count_states(row for row in runs if not row.get("skip_reason"))
        return "; ".join([format_sums(counts), *usual])
    if not isinstance(stats, dict) or not stats.get("total"):
        return format_sums(skips)
    parts = [format_count(stats["total"], "run")]
    rate = stats.get("success_rate")
    if isinstance(rate, int | float):
        parts.append(f"{rate:.0%} ok")
    parts.append(f"average {format_duration(stats.get('avg_duration')) or '-'}")
    text = ", ".join([*parts, *usual])
    return f"{text}; also listed: {format_sums(skips)}" if skips else text


def _count_states(rows: Iterable[HistoryRow]) -> Counter[str]:
    """Count rows by their state. A gap counts for each of its occurrences."""
    counts: Counter[str] = Counter()
    for row in rows:
        count = row.get("skipped_count")
        counts[name_json_row(row)] += count if isinstance(count, int) else 1
    return counts


def _build_table(
    runs: Sequence[HistoryRow], zones: Sequence[tzinfo | None], errors: Mapping[str, str]
) -> tuple[list[str], list[list[Cell]]]:
    headings = ["STARTED", "OUTCOME", "EXIT", "TOOK", "BY", "RUN", "REASON"]
    rows = [
        format_run(run, zone, errors.get(run.get("run_id") or "", "")) for run, zone in zip(runs, zones, strict=True)
    ]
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
    yield "FOR", [_format_due(row, zone) for row, zone in zip(runs, zones, strict=True)]
    given = (to_object(row.get("params")) for row in runs)
    yield "PARAMS", [" ".join(f"{name}={shlex.quote(str(value))}" for name, value in each.items()) for each in given]


def _format_due(row: HistoryRow, zone: tzinfo | None) -> str:
    """Return the time that a row is for. A terminal gets it only if the first column does not tell it."""
    if is_terminal() and (is_on_time(row) or _is_shown_as_due(row)):
        return ""
    return format_table_time(row.get("scheduled_at"), zone)


def _is_shown_as_due(row: HistoryRow) -> bool:
    """Return True if the first column has the scheduled time. Nobody asks when a miss was noticed."""
    is_miss = name_json_row(row) in (State.MISSED, State.MAY_HAVE_RUN)
    return is_miss and is_terminal() and bool(row.get("scheduled_at")) and not row.get("attempt")


def format_run(row: HistoryRow, zone: tzinfo | None, error: str = "") -> list[Cell]:
    """Return the cells that every list of runs has. ``error`` is the error line of a failed run."""
    by = name_run(row) or str(row.get("trigger") or "")
    if by == "catchup" and is_terminal():
        by = "catch-up"
    if starter := name_caller(row.get("started_by")):
        by = f"{by} ({starter})" if by else starter
    when = format_table_time(row.get("started_at") or row.get("finished_at"), zone)  # A skip has no start.
    if _is_shown_as_due(row):
        when = format_time(row.get("scheduled_at"), zone)
    code = row.get("exit_code")
    # The times in a job's own output stay as they are.
    reason = sanitize(explain_run(row, error)) if error else convert_times(sanitize(_explain(row, zone)), zone)
    return [
        Cell(when),
        format_state(name_json_row(row)),
        Cell("" if code is None else str(code)),
        Cell(format_duration(row.get("duration"))),
        Cell(by),
        Cell(str(row.get("run_id") or ""), DIM),
        Cell(reason),
    ]


def _explain(row: HistoryRow, zone: tzinfo | None) -> str:
    if row["outcome"] == "running":
        usual = format_duration(row.get("usual_duration"))
        age = format_duration(row.get("duration"))
        return f"for {age}, usually {usual}" if usual else f"for {age}"
    if row.get("skip_reason") == "dismissed":
        reason = str(row.get("skip_detail"))
    elif skipped := row.get("skip_reason"):
        reason = explain_skip(skipped, row.get("skip_detail"))
        if canceller := name_caller(row.get("cancelled_by")):
            reason = f"by {canceller}: {reason}"
    else:
        reason = explain_run(row)
    if isinstance(count := row.get("skipped_count"), int) and count > 1:
        first, last = format_time(row.get("scheduled_at"), zone), format_time(row.get("skipped_until"), zone)
        reason = f"{count} occurrences from {first} to {last}: {reason}"
    return reason
