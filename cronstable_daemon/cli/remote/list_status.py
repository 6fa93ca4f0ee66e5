"""The commands ``list`` and ``status``, which show the jobs of a running node."""

import math
import threading
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final

import click
lazy from rich.console import Console, Group
lazy from rich.live import Live
lazy from rich.text import Text

from cronstable.model.printable import format_span
from cronstable.model.state_words import State, name_json_row, name_state, rank_state
from cronstable_daemon.cli.remote.client import NodeClient, UnknownJobs, to_object, to_rows
from cronstable_daemon.cli.remote.error_hints import warn_of_typos
from cronstable_daemon.cli.remote.error_lines import fetch_error_lines
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, build_query, node_options, ran_on_option, tag_option
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.remote.state_table import (
    describe_undone,
    format_state,
    get_shown_run,
    name_job,
    show_with_verdict,
)
from cronstable_daemon.cli.remote.status_summary import format_summary
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone
from cronstable_daemon.cli.remote.waiting import (
    explain_dismissal,
    explain_reason,
    explain_run,
    explain_skip,
    format_retry,
    format_waiting,
)
from cronstable_daemon.cli.schedule_tools import Length, read_clock
from cronstable_daemon.cli.terminal import (
    BAD,
    DIM,
    WARNING,
    Cell,
    convert_times,
    format_age,
    format_duration,
    format_time,
    insert_column,
    is_terminal,
    parse_time,
    render_table,
    sanitize,
    show_json,
    show_table,
)
from cronstable_daemon.http_api.job_state import TROUBLE, JobPart, count_doubtful, select_node
from cronstable_daemon.http_api.jobs import JobJson, PauseStateJson
from cronstable_daemon.http_api.maintenance import WINDOW_CHANNEL
from cronstable_daemon.http_api.runs import RunJson
from cronstable_daemon.http_api.summary import SummaryJson

_STATUS_STACK: Final = ("NOTE", "TOOK", "EXIT")
"""The columns of ``status`` that move below their row first on a narrow terminal."""
_STATUS_OPTIONAL: Final = ("TOOK", "EXIT")
"""Those of them that are left out instead."""


@click.command("list", epilog=EPILOG)
@click.argument("patterns", metavar="[PATTERN]...", nargs=-1, type=JOB)
@node_options
@tag_option
@ran_on_option
@click.option("--json", "as_json", is_flag=True, help="Print the entries of GET /jobs as JSON.")
def list_command(
    patterns: tuple[str, ...], tags: tuple[str, ...], node: NodeClient, ran_on: str | None, as_json: bool
) -> None:
    """List the jobs of a running node with their schedules and next runs.

    Each PATTERN selects jobs by name and may contain * and ?.

    \b
    cronstable list --url http://node-a:8080
    cronstable list 'backup-*' --json

    Exit code: 0 on success, 1 if the request fails, 2 for wrong usage.
    """
    if len(patterns) > 1:
        warn_of_typos(node, patterns)
    entries = _select(_fetch_jobs(node, ran_on), Selection(patterns, tags))
    if as_json:
        show_json(entries)
        return
    if is_terminal():
        entries = _order_chains(entries)
    headings = ["JOB", "SCHEDULE", "WHEN", "NEXT", "COMMAND"]
    rows = [[*_format_job(entry), _format_next(entry), Cell(sanitize(entry.get("command")), DIM)] for entry in entries]
    if is_terminal():
        lists = {
            "AFTER": [entry.get("parents") for entry in entries],
            "POOL": [entry.get("pools") for entry in entries],
            "TAGS": [entry.get("tags") for entry in entries],
        }
        for heading, names in lists.items():
            if any(names):
                insert_column(headings, rows, heading, [Cell(sanitize(", ".join(each or ()))) for each in names])
    if _is_cluster(entries):
        insert_column(headings, rows, "LAST", [_format_last(entry) for entry in entries])
    if any(entry.get("runner") for entry in entries):
        insert_column(headings, rows, "RUNNER", [Cell(sanitize(entry.get("runner", "command"))) for entry in entries])
    optional = ("COMMAND", "RUNNER", "SCHEDULE", "LAST")
    show_table(headings, rows, stack=(*optional, "WHEN", "AFTER", "POOL", "TAGS"), optional=optional)
    for entry in entries:
        if note := entry.get("runs_note"):
            click.echo(f"cronstable: {sanitize(note)}", err=True)
            break


@click.command("status", epilog=EPILOG)
@click.argument("patterns", metavar="[PATTERN]...", nargs=-1, type=JOB)
@node_options
@tag_option
@ran_on_option
@click.option("--watch", is_flag=True, help="Refresh the status until Ctrl-C.")
@click.option(
    "--interval",
    type=Length(0.5, 3600),
    default=2.0,
    show_default=True,
    help="Time between refreshes.",
)
@click.option("--json", "as_json", is_flag=True, help="Print GET /summary and GET /jobs as one JSON object.")
@click.pass_context
def status_command(
    context: click.Context,
    patterns: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    ran_on: str | None,
    watch: bool,
    interval: float,
    as_json: bool,
) -> None:
    """Show the status of the jobs of a running node, failed jobs first.

    \b
    cronstable status --url http://node-a:8080
    cronstable status --watch 'backup-*'

    Exit code: 0 even if jobs fail or are blocked, 1 if the request fails, 2 for wrong usage, 130 after Ctrl-C.
    """
    if len(patterns) > 1:
        warn_of_typos(node, patterns)
    view = _StatusView(node, ran_on, Selection(patterns, tags))
    if watch and not as_json and is_terminal():
        _watch(context, view, interval)
        return
    while True:
        view.refresh()
        if as_json:
            show_json({"summary": view.summary, "jobs": view.entries})
        else:
            verdict = [cell.text for cell in view.format_verdict()]
            show_with_verdict(verdict, *view.build_table(read_clock(context)), _STATUS_STACK, _STATUS_OPTIONAL)
        if not watch:
            return
        threading.Event().wait(interval)


class _StatusView:
    """The answers from which ``status`` prints. It asks only once for the error line of a run."""

    def __init__(self, node: NodeClient, ran_on: str | None, selection: Selection) -> None:
        self._node = node
        self._ran_on = ran_on
        self._selection = selection
        self._errors: dict[str, str] = {}  # by run id

    def refresh(self) -> None:
        self.summary = self._node.get(SummaryJson, f"/summary{build_query(node=self._ran_on)}")
        self._all_entries = _fetch_jobs(self._node, self._ran_on)
        self.entries = _select(self._all_entries, self._selection)

    def format_verdict(self) -> list[Cell]:
        return format_summary(self.summary, self._all_entries)

    def build_table(self, now: float) -> tuple[list[str], list[list[Cell]]]:
        jobs = {}  # by the id of a failed run
        for entry in self.entries:
            for run in map(get_shown_run, _split_by_node(entry)):
                if run.get("outcome") == "failure" and (run_id := run.get("run_id")):
                    jobs[run_id] = entry["name"]
        new = [(job, run_id) for run_id, job in jobs.items() if run_id not in self._errors]
        known = self._errors | fetch_error_lines(self._node, new)
        self._errors = {run_id: known.get(run_id, "") for run_id in jobs}
        return _build_status_table(self.entries, now, self._errors)


def _watch(context: click.Context, view: _StatusView, interval: float) -> None:
    """Refresh a full-screen status display that shows as many jobs as fit."""
    console = Console(highlight=False)
    with Live(console=console, auto_refresh=False, screen=True) as live:
        while True:
            try:
                view.refresh()
                lines = [Text(cell.text, style=cell.style) for cell in view.format_verdict()]
                headings, rows = view.build_table(read_clock(context))
                header, *jobs = render_table(
                    console, headings, rows[: console.height], _STATUS_STACK, optional=_STATUS_OPTIONAL
                )
                lines += [Text(), header]
                room = console.height - 1 - sum(len(line.wrap(console, console.width)) for line in lines)
                heights = accumulate(len(job.wrap(console, console.width)) for job in jobs)
                count = sum(height <= room for height in heights)
                more = [Text(f"and {len(rows) - count} more", style=DIM)] if len(rows) > count else []
                live.update(Group(*lines, *jobs[:count], *more), refresh=True)
            except click.ClickException as error:
                live.update(Text(error.format_message(), style=BAD), refresh=True)
            threading.Event().wait(interval)


def _order_chains(entries: Sequence[JobJson]) -> list[JobJson]:
    """Return the jobs with each child right below the last of its parents."""
    by_name = {str(entry.get("name")): entry for entry in entries}
    missing = {name: set(entry.get("parents") or ()) & by_name.keys() for name, entry in by_name.items()}
    children: dict[str, list[str]] = {}
    for name in reversed(by_name):
        for parent in missing[name]:
            children.setdefault(parent, []).append(name)
    ordered = []
    ready = [name for name in reversed(by_name) if not missing[name]]  # a stack, so that a child comes next
    while ready:
        name = ready.pop()
        ordered.append(name)
        for child in children.get(name, ()):
            missing[child].discard(name)
            if not missing[child]:
                ready.append(child)
    # A third party's rule may have a cycle, whose jobs never become ready.
    ordered += (name for name in by_name if missing[name])
    return [by_name[name] for name in ordered]


def _is_cluster(entries: Sequence[JobJson]) -> bool:
    return any(entry.get("runs_source") for entry in entries)


def _split_by_node(entry: JobJson) -> list[JobPart]:
    """Return one entry per node for a job that runs on every node, or else the entry itself."""
    nodes = to_rows(entry.get("nodes"))
    return [{**entry}] if len(nodes) < 2 else [select_node(entry, part) for part in nodes]


def _name_nodes(entry: JobPart) -> str:
    """Return the nodes on which a job is running or waiting, or else the node of the run that is shown."""
    if runs := entry.get("running_on") or entry.get("waiting"):
        nodes = [run.get("node") for run in runs]
    else:
        nodes = [get_shown_run(entry).get("node") or entry.get("node")]
    return sanitize(", ".join(sorted({node or "" for node in nodes})))


def _format_last(entry: JobJson) -> Cell:
    parts = [(name_job(part), _name_nodes(part)) for part in _split_by_node(entry)]
    text = ", ".join(f"{state} on {nodes}" if nodes else state for state, nodes in parts)
    return Cell(sanitize(text), format_state(name_state(entry["state"])).style)


def _fetch_jobs(node: NodeClient, ran_on: str | None) -> list[JobJson]:
    return node.get_rows(JobJson, f"/jobs{build_query(words='true', node=ran_on)}")


def _select(entries: list[JobJson], selection: Selection) -> list[JobJson]:
    matches = selection.filter(entries)
    if selection.patterns and not matches:
        raise UnknownJobs(f"no job is called {' or '.join(map(repr, selection.patterns))}", selection.patterns)
    return matches


def _format_job(entry: JobJson) -> list[Cell]:
    zone, words = entry.get("timezone"), str(entry.get("schedule_words") or "")
    # Scripts read the piped text, which leaves out UTC and local time.
    if zone not in (None, "UTC") or (is_terminal() and entry.get("schedule") not in ("@reboot", "@manual")):
        words += f", {zone or 'local time of the node'}"
    return [Cell(sanitize(entry.get("name")), "bold"), Cell(sanitize(entry.get("schedule"))), Cell(sanitize(words))]


def _compute_wait(entry: JobJson) -> float | None:
    """Return the seconds until the next scheduled time that the job's pause does not skip."""
    left = entry.get("scheduled_in")
    if left is None or "next_after_pause" not in entry:
        return left
    first = entry["next_after_pause"]
    return None if first is None else left + first - entry["next_timestamp"]


def _format_next(entry: JobJson) -> Cell:
    left = _compute_wait(entry)
    if entry.get("enabled") is False:
        return Cell("removed" if entry.get("removed") else "disabled", DIM)
    if entry.get("never_fires"):
        return Cell("never", WARNING)
    if not isinstance(left, int | float):
        schedule = str(entry.get("schedule")).lower()
        if schedule == "@manual":
            return Cell("by hand", DIM)
        return Cell("at startup" if "@reboot" in schedule else "never", DIM)
    return _format_next_in(left)


def _format_next_in(left: float) -> Cell:
    # The fraction rounds the time up, because format_span cuts it to whole seconds.
    return Cell("now" if left <= 0 else f"in {format_span(left + 0.999)}")


def _format_next_start(entry: JobJson, now: float) -> Cell:
    """Return when the job will really start next. A pause can make that later than its schedule, and a retry sooner."""
    left = entry.get("scheduled_in")
    if not isinstance(left, int | float):
        left = math.inf
    pause_end = read_time(to_object(entry.get("paused")).get("until"))
    if pause_end is not None and now + left < pause_end:
        return _format_next(entry)
    retry_at = read_time(to_object(entry.get("retry")).get("nextRetryAt"))
    window = to_object(entry.get("maintenance"))
    if retry_at is not None and window.get("pauses"):
        retry_at = max(retry_at, read_time(window["until"]) or 0)
    if "postponed" in entry:
        left = entry["postponed"]["until_timestamp"] - now
    if retry_at is not None and retry_at - now < left:
        return _format_next_in(retry_at - now)
    return _format_next(entry)


def _build_status_table(
    entries: Sequence[JobJson], now: float, errors: Mapping[str, str]
) -> tuple[list[str], list[list[Cell]]]:
    """``errors`` has the error lines of failed runs, by run id."""
    parts = [part for entry in entries for part in _split_by_node(entry)]
    ordered = sorted(parts, key=lambda entry: (rank_state(name_state(entry["state"])), str(entry.get("name"))))
    headings = ["STATE", "JOB", "LAST", "EXIT", "TOOK", "NEXT", "NOTE"]
    rows = [_format_status(entry, now, errors) for entry in ordered]
    if _is_cluster(entries):
        insert_column(headings, rows, "NODE", [Cell(_name_nodes(entry)) for entry in ordered])
    return headings, rows


def _format_status(entry: JobJson, now: float, errors: Mapping[str, str]) -> list[Cell]:
    state = entry["state"]
    run = get_shown_run(entry)
    since = run.get("started_at") if state == "stuck" else _choose_last_time(run)
    code = run.get("exit_code")
    note = _format_note(entry, run, now, errors.get(run.get("run_id") or "", ""))
    return [
        Cell(sanitize(name_job(entry)), format_state(name_state(state)).style),  # The node says what needs a person.
        Cell(sanitize(entry.get("name")), "bold"),
        Cell(format_age(since, now)),
        Cell("" if code is None else str(code), BAD if run.get("outcome") == "failure" else ""),
        Cell(format_duration(run.get("duration"))),
        _format_next_start(entry, now),
        Cell(convert_times(sanitize(note), choose_shown_zone(entry)), WARNING),
    ]


def _choose_last_time(run: RunJson) -> str | None:
    """Return when a row has happened. A miss or an interruption has as its end the time at which it was noticed."""
    state = name_json_row(run)
    if state in (State.MISSED, State.MAY_HAVE_RUN):
        return run.get("skipped_until") or run.get("scheduled_at") or run.get("finished_at")
    if state == State.INTERRUPTED:
        return run.get("started_at") or run.get("finished_at")
    return run.get("finished_at")


def _describe_active(entry: JobJson, now: float) -> Iterator[str]:
    """Yield the age of the oldest active run, and the names of the runs in their engine."""
    if not (runs := to_rows(entry.get("running_on"))):
        return
    yield from (f"running as {run['handle']}" for run in runs if run.get("handle") is not None)
    text = "running again" if entry.get("health") in TROUBLE.keys() - {"stuck"} else "running"
    if started := parse_time(runs[0].get("started_at")):
        text += f" for {format_span(now - started.timestamp())}"
    if usual := format_duration(entry.get("usual_duration")):
        text += f", usually {usual}"
    if len(runs) > 1:
        text += f", and {len(runs) - 1} more"
    yield text


def _describe_undone(entry: JobJson) -> Iterator[str]:
    for undone in to_rows([entry.get("undone")]):
        yield describe_undone(entry, undone["count"])
    if (count := count_doubtful(entry)) and name_job(entry) != State.MAY_HAVE_RUN:
        yield f"{count} may have run"


def _format_note(entry: JobJson, run: RunJson, now: float, error: str) -> str:
    """Return the cause of the job's state, and then what else is to say about the job."""
    paused, sla = entry.get("paused"), entry.get("sla")
    notes = [*_describe_active(entry, now)]
    if (waiting := to_rows(entry.get("waiting", []))) and entry.get("health") != "stuck":
        notes.append(format_waiting(waiting, now))
    else:
        notes += filter(None, _describe_cause(entry, run, error))
    notes += _describe_undone(entry)
    if entry.get("health_note"):
        notes.append(str(entry["health_note"]))
    if entry.get("removed"):
        notes.append("not in this node's configuration")
    if isinstance(paused, dict):
        notes.append(_describe_pause(entry))
        notes += _describe_protection(entry, now)
    notes += _describe_silence(entry)
    if isinstance(sla, dict) and sla.get("state") == "late":
        notes.append("late")
    if retry := format_retry(entry, now):
        notes.append(retry)
    return "; ".join(notes)


def _describe_silence(entry: JobJson) -> Iterator[str]:
    """Yield the job's maintenance window, and its mute unless that is only the window's."""
    mute = entry.get("muted")
    if window := entry.get("maintenance"):
        yield f"maintenance window {window['window']} until {format_time(window['until'], choose_shown_zone(entry))}"
        if mute and mute.get("channel") == WINDOW_CHANNEL:
            return
    if mute:
        yield f"muted {_describe_end(entry, mute)}"


def _describe_pause(entry: JobJson) -> str:
    """Return the end and the note of the job's pause. Begin with "paused" if the job has another state."""
    text = _describe_end(entry, to_object(entry.get("paused")))
    return text if entry["state"] == State.PAUSED else f"paused {text}"


def _describe_end(entry: JobJson, pause: PauseStateJson) -> str:
    """Return the end and the note of a pause or a mute."""
    parts = []
    if until := format_time(pause.get("until"), choose_shown_zone(entry)):
        parts.append(f"until {until}")
    if note := pause.get("note"):
        parts.append(str(note))
    return ": ".join(parts)


def _describe_protection(entry: JobJson, now: float) -> Iterator[str]:
    pause = to_object(entry.get("paused"))
    end = pause.get("protected_until")
    if (moment := parse_time(end)) is None or moment.timestamp() <= now:
        return
    yield "protected" if end == pause.get("until") else f"protected until {format_time(end, choose_shown_zone(entry))}"


def _describe_cause(entry: JobJson, run: RunJson, error: str) -> Iterator[str]:
    """Yield why the shown run has ended or was skipped. After a pause or an edit, yield the oldest cause to repair."""
    if run.get("skip_reason") == "paused" and entry.get("paused"):
        return  # The note has the pause.
    if run.get("skip_reason") == "dismissed":
        yield explain_dismissal(run).removeprefix("dismissed").lstrip(": ")
    elif run.get("skip_detail") and run.get("outcome") == "success":
        yield explain_run(run)
    elif run.get("skip_detail") and run.get("skip_reason") != "paused":
        yield explain_reason(run.get("skip_reason"), run["skip_detail"])
    elif entry.get("undone") and (not run or run.get("skip_reason") == "paused"):
        oldest = to_rows(to_object(entry["undone"]).get("series"))[:1]
        yield from filter(None, (each.get("text") for each in oldest))
    elif run.get("skip_reason"):
        count = run.get("skipped_count")
        several = f"{count} occurrences: " if isinstance(count, int) and count > 1 else ""
        ended_pause = "the job was paused at that time" if run["skip_reason"] == "paused" else None
        yield several + explain_skip(run["skip_reason"], ended_pause)
    elif run.get("outcome") == "failure":
        is_exit_only = explain_run(run) == f"exit {run.get('exit_code')}"  # That has its own column.
        yield error if error and is_exit_only else explain_run(run, error)
