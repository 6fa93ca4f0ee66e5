"""Prints a table of jobs or runs together with its verdict, and has the colours of their states."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Container, Sequence
from typing import Final

import click

from cronstable.cli.terminal import BAD, BUSY, DIM, GOOD, WARNING, Cell, is_terminal, sanitize, show_table
from cronstable.model.state_words import State, name_state, rank_state
from cronstable_builtin.answers.job_state import BAD_STATES

_COLOURS: Final[dict[str, str]] = {
    **dict.fromkeys(map(name_state, BAD_STATES), BAD),
    **dict.fromkeys((State.RUNNING, State.WAITING), BUSY),
    **dict.fromkeys((State.CANCELLED, State.PAUSED), WARNING),
    State.OK: GOOD,
}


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
    """Print the lines of the verdict above a table, or below it if the table would scroll them off the terminal."""
    is_long = is_terminal() and len(verdict) + 1 + len(rows) >= shutil.get_terminal_size().lines
    if verdict and not is_long:
        click.echo("\n".join(verdict))
    show_table(headings, rows, stack, optional=optional)
    if verdict and is_long:
        click.echo("\n".join(verdict))
