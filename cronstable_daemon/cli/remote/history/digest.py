"""Writes the answer of GET /audit/to-repair as one message for a chat."""

import shlex
import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import click
from msgspec import Struct

from cronstable.messages.group_text import identify_error
from cronstable.messages.report_text import CHAT_LINE_LENGTH, CHAT_LINES
from cronstable.model.printable import format_count
from cronstable_daemon.cli.remote.client import to_object, to_rows
from cronstable_daemon.cli.remote.history.audit_text import (
    INCOMPLETE_LIST,
    Reach,
    format_command,
    format_incident,
    format_muted,
    format_owed,
    format_repair_holes,
    format_series,
)
from cronstable_daemon.cli.terminal import format_time, sanitize
from cronstable_daemon.http_api.audit import AuditSeriesJson, ToRepairJson

REPAIR_ALL: Final = "cronstable rerun --to-repair"
WHOLE_LIST: Final = "`cronstable audit --to-repair` has the whole list"
MAX_HOLES: Final = 2
MAX_CAUSE_LINES: Final = 3
"""The lines for the names of the causes that are cut."""


class _Entry(Struct, frozen=True):
    """The lines of one series or incident. They stay together, so that no command loses its warning."""

    job: str
    lines: Sequence[str]
    is_blocked: bool = False


class _Rank(Struct, frozen=True, order=True):
    """The place of a series in the message. The last ones are cut."""

    is_blocked: bool
    earlier_series: int  # of the same job, so that one job cannot fill the message
    blocks_nothing: bool
    has_no_new_error: bool  # so that one outage cannot hide another
    is_optional: bool  # the job does not need each occurrence


def format_digest(
    document: ToRepairJson, reach: Reach, selection: Sequence[str] = (), *, is_complete: bool = True
) -> str:
    """Return the total as a title, the causes before the jobs that they block, and the command for all of them.

    ``selection`` has the arguments that limit that command to the audited jobs.
    """
    count = document["to_repair"]
    entries = _list_entries(document, reach)
    title = f"{count:,} to repair" if is_complete else f"{count:,} to repair, and the list is incomplete"
    if not count:
        title = INCOMPLETE_LIST
    ending = _format_repair_all(entries, reach, selection) if count else []
    holes = [*format_repair_holes(document)]
    body = [*_join(entries), *format_muted(document), *holes, *format_owed(document)]
    room = CHAT_LINES - len(ending)
    if len(body) > room:
        body = _shorten(entries, holes, room)
    return click.unstyle("\n".join([title, *body, *ending]))


def _list_entries(document: ToRepairJson, reach: Reach) -> list[_Entry]:
    rows = _sort_series(document)
    entries = [
        _Entry(row["job"], lines, is_blocked=bool(row.get("blocked_by")))
        for row, lines in zip(rows, format_series(rows, reach, format_time), strict=True)
    ]
    entries += (
        _Entry(row["job"], format_incident(row, reach, format_time)) for row in to_rows(document.get("incidents"))
    )
    return sorted(entries, key=lambda entry: entry.is_blocked)


def _sort_series(document: ToRepairJson) -> list[AuditSeriesJson]:
    owed = to_object(document.get("owed"))
    seen = Counter[str]()
    errors: set[str] = set()
    ranked = []
    for row in to_rows(document.get("undone")):
        error = identify_error(row["job"], row.get("error") or "")
        rank = _Rank(
            is_blocked=bool(row.get("blocked_by")),
            earlier_series=seen[row["job"]],
            blocks_nothing=not row.get("blocks"),
            has_no_new_error=not error or error in errors,
            is_optional=row["job"] not in owed,
        )
        ranked.append((rank, row))
        errors.add(error)
        if not rank.is_blocked:
            seen[row["job"]] += 1
    return [row for _, row in sorted(ranked, key=lambda pair: pair[0])]


def _format_repair_all(entries: Sequence[_Entry], reach: Reach, selection: Sequence[str]) -> list[str]:
    needs_force = any(" --force" in line for line in _join(entries))
    heading = "to repair all that needs no --force:" if needs_force else "to repair all:"
    return [heading, format_command(f"{REPAIR_ALL} {shlex.join(selection)}", None, reach)]


def _shorten(entries: Sequence[_Entry], holes: Sequence[str], room: int) -> list[str]:
    """Return the first entries that fit into ``room`` lines, and say what is cut."""
    notes = [*holes[-MAX_HOLES:]]  # The problems of the account come last.
    if hidden := len(holes) - len(notes):
        notes.append(f"not shown: {format_count(hidden, 'more warning')}")
    kept = min(len(entries), room)
    while True:
        lines = [*_join(entries[:kept]), *_describe_cut(entries[kept:]), *notes, WHOLE_LIST]
        if len(lines) <= room:
            return lines
        kept -= 1


def _describe_cut(entries: Sequence[_Entry]) -> Iterator[str]:
    if causes := [each.job for each in entries if not each.is_blocked]:
        yield from _name_jobs(format_count(len(causes), "more cause"), causes, MAX_CAUSE_LINES)
    if blocked := [each.job for each in entries if each.is_blocked]:
        yield from _name_jobs(format_count(len(set(blocked)), "blocked job"), blocked, 1)


def _name_jobs(total: str, jobs: Sequence[str], max_lines: int) -> list[str]:
    text = sanitize(f"not shown: {total}: {', '.join(dict.fromkeys(jobs))}")
    return textwrap.wrap(text, CHAT_LINE_LENGTH, max_lines=max_lines, break_on_hyphens=False)


def _join(entries: Sequence[_Entry]) -> list[str]:
    return [line for entry in entries for line in entry.lines]
