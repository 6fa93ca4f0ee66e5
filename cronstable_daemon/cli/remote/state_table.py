"""Shows the states of jobs and runs: as a word, in a colour, as sums, and as the verdict of a table."""

import shutil
from collections import Counter
from collections.abc import Container, Sequence
from typing import Final

import click

from cronstable.model.state_words import State, name_json_row, name_state, rank_state
from cronstable_daemon.cli.remote.client import to_object, to_rows
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone
from cronstable_daemon.cli.terminal import (
    BAD,
    BUSY,
    DIM,
    GOOD,
    WARNING,
    Cell,
    format_time,
    is_terminal,
    sanitize,
    show_table,
)
from cronstable_daemon.http_api.job_state import BAD_STATES
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.runs import RunJson

_COLOURS: Final[dict[str, str]] = {
    **dict.fromkeys(map(name_state, BAD_STATES), BAD),
    **dict.fromkeys((State.RUNNING, State.WAITING), BUSY),
    **dict.fromkeys((State.CANCELLED, State.PAUSED), WARNING),
    State.OK: GOOD,
}


def name_job(entry: JobJson) -> str:
    """Return a job's word. JSON has only two states for a skip, so its row says more, such as ``may have run``."""
    run = get_shown_run(entry)
    if entry["state"] in (State.SKIPPED, State.MISSED) and run.get("skip_reason"):
        return name_json_row(run)
    return name_state(entry["state"])


def get_shown_run(entry: JobJson) -> RunJson:
    """Return the row that explains a job's state. A job that is ``undone`` runs again, and shows its last run."""
    last, incident = entry.get("last_run"), entry.get("incident")
    if entry.get("health") == "undone":
        return to_object(last or incident)
    return to_object(incident or last)


def describe_undone(entry: JobJson, count: int) -> str:
    """Return how much of a job is to repair, with the oldest time if that is known."""
    oldest = to_object(entry.get("next_repair"))
    for series in to_rows(to_object(entry.get("undone")).get("series"))[:1]:
        oldest = series
    text = f"{count:,} to repair"
    if not (due := format_time(oldest.get("first"), choose_shown_zone(entry))):
        return text
    return f"{text}: the run due at {due}" if count == 1 else f"{text}: runs due since {due}"


def format_state(state: str) -> Cell:
    """Return a state's word in its colour."""
    return Cell(sanitize(state), _COLOURS.get(state, DIM))


def format_sums(counts: Counter[str]) -> str:
    """Return counts by state, the most urgent first, such as ``2 failed, 1 may have run``."""
    return ", ".join(f"{counts[state]:,} {state}" for state in sorted(+counts, key=rank_state))


def show_with_verdict(
    verdict: Sequence[str],
    headings: Sequence[str],
    rows: Sequence[Sequence[Cell]],
    stack: Sequence[str],
    optional: Container[str] = (),
) -> None:
    """Print the lines of the verdict above a table, or below it if the table may scroll them off the terminal."""
    height = len(verdict) + 1 + 2 * len(rows)  # A narrow terminal puts a row's note on a second line.
    is_long = is_terminal() and height >= shutil.get_terminal_size().lines
    if verdict and not is_long:
        click.echo("\n".join(verdict))
    show_table(headings, rows, stack, optional=optional)
    if verdict and is_long:
        click.echo("\n".join(verdict))
