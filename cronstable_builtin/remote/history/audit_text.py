"""Writes the answers of GET /audit and GET /audit/to-repair as text."""

from __future__ import annotations

import shlex
import textwrap
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import tzinfo
from typing import Final, Literal, TypeAlias

import click
from msgspec import Struct

from cronstable.cli.terminal import convert_times, format_table_time, format_time, sanitize
from cronstable.model.printable import format_count
from cronstable.plugin.report_text import CHAT_LINE_LENGTH
from cronstable_builtin.answers.audit import (
    AuditJson,
    AuditSeriesJson,
    BeginningJson,
    CommandJson,
    IncidentJson,
    OmittedJson,
    SpanJson,
    ToRepairJson,
)
from cronstable_builtin.remote.client import to_object, to_rows
from cronstable_builtin.remote.history.period import find_common_zone
from cronstable_builtin.remote.start_options import read_time
from cronstable_builtin.remote.time_of_day import find_zone

_CountWords: TypeAlias = dict[Literal["due", "done", "left_out", "not_done", "open", "unknown"], str]

MAX_OWED_LINES: Final = 4
MAX_NAMES: Final = 5
MAX_LEFT_OUT: Final = 10
SAME_EDIT: Final = 3600
"""Histories that begin for one reason within so many seconds share a line."""
COUNTS: Final[_CountWords] = {"due": "due", "done": "done", "left_out": "left out on purpose", "not_done": "not done"}
RARE_COUNTS: Final[_CountWords] = {"open": "still open", "unknown": "unknown"}
REMEDIES: Final = {
    "trimmed": "raise `state.maxRunsPerJob`",
    "restart": "add a `state` section",
    "edited": "check that work by hand",
}
"""The ends of a history that may hide undone work."""


class Reach(Struct, frozen=True):
    """The options that a printed command needs: for the node that was asked, and besides the ``--url`` of another."""

    here: Mapping[str, str]
    elsewhere: Mapping[str, str]


class _Beginnings(Struct):
    """The jobs that share a line of the output, and the earliest and the latest of their beginnings."""

    first: BeginningJson
    last: BeginningJson
    names: list[str] = []


def format_account(account: AuditJson, selection: Sequence[str], reach: Reach, *, is_until_now: bool) -> Iterator[str]:
    """Yield the totals, what is not done or left out, and what the account lacks.

    ``selection`` holds the arguments that chose the jobs, for the command that lists older work.
    """
    zone = find_common_zone(to_rows(account.get("jobs")))
    end = "now" if is_until_now else format_time(account.get("to"), zone)
    yield click.style(f"{format_time(account.get('from'), zone)} to {end}: {_format_totals(account)}", bold=True)
    yield from _format_undone(to_rows(account.get("undone")), reach)
    if account.get("truncated"):
        yield "only the newest series of each job are listed; an earlier --to shows the others"
    for older in to_rows([account.get("older")]):
        count = f"{older['count']:,} older occurrences are" if older["count"] != 1 else "1 older occurrence is"
        yield click.style(f"{count} still not done", fg="red", bold=True)
        command = ["cronstable", "audit", "--from", str(older.get("first")), *selection]
        yield format_command(shlex.join(command), None, reach)
    yield from _format_left_out(to_rows(account.get("omitted")))
    yield from _format_holes(account)


def format_repairs(document: ToRepairJson, reach: Reach) -> Iterator[str]:
    """Yield what needs a person. The owed work and the total come last, because a chat gets only the last lines."""
    for row in to_rows(document.get("incidents")):
        yield from format_incident(row, reach)
    undone, owed = to_rows(document.get("undone")), to_object(document.get("owed"))
    owed_commands = {str(to_object(row.get("repair")).get("command")) for row in undone if row.get("job") in owed}
    owed_last = sorted(undone, key=lambda row: to_object(row.get("repair")).get("command") in owed_commands)
    yield from _format_undone(owed_last, reach)
    yield from format_repair_holes(document)
    yield from format_owed(document)
    yield click.style(f"{document['to_repair']:,} to repair", bold=True)


def format_incident(row: IncidentJson, reach: Reach) -> list[str]:
    """Return the line of a failure without a scheduled time, and that of its repair."""
    name = click.style(_name(row.get("job"), row.get("node")), fg="red", bold=True)
    repair = to_object(row.get("repair"))
    cause = sanitize(f"{row.get('text')}; {repair.get('note')}")
    command = format_command(repair.get("command"), repair, reach)
    return [f"{name}  {format_table_time(row.get('at'), find_zone(row))}  {cause}", command]


def format_repair_holes(document: ToRepairJson) -> Iterator[str]:
    """Yield what the list lacks."""
    if document.get("truncated"):
        yield "only the newest series of each job are listed; the others follow once those are repaired"
    yield from _format_holes(document)


def format_owed(document: ToRepairJson) -> Iterator[str]:
    """Yield how much of each job is to repair, if some job needs each occurrence."""
    undone, owed = to_rows(document.get("undone")), to_object(document.get("owed"))
    if owed:
        others = Counter(str(row.get("job")) for row in to_rows(document.get("incidents")))
        others.update(str(row.get("job")) for row in undone if row.get("job") not in owed)
        yield from _format_counts(Counter(owed) + others)


def format_summary(account: AuditJson) -> Iterator[str]:
    """Yield the owed work and the totals of a period, for the end of a long report."""
    yield from _format_counts(to_object(account.get("owed")))
    older = "".join(f", and {each['count']:,} from before the period" for each in to_rows([account.get("older")]))
    yield f"in all: {account['not_done']:,} not done{older}"


def _format_totals(account: AuditJson) -> str:
    words = COUNTS | {key: text for key, text in RARE_COUNTS.items() if account[key]}
    return ", ".join(f"{account[key]:,} {text}" for key, text in words.items())


def _format_counts(counts: Mapping[str, int]) -> list[str]:
    """Return how much of each job is to repair, in lines that a chat does not shorten."""
    text = ", ".join(f"{sanitize(name)} ({count:,})" for name, count in counts.items())
    return textwrap.wrap(
        text, CHAT_LINE_LENGTH, initial_indent="to repair: ", max_lines=MAX_OWED_LINES, break_on_hyphens=False
    )


def _format_holes(account: AuditJson | ToRepairJson) -> Iterator[str]:
    yield from _format_beginnings(account, find_common_zone(to_rows(account.get("jobs"))))
    for problem in account.get("problems") or ():
        yield click.style(f"the account is incomplete: {sanitize(problem)}", fg="red")


def _format_beginnings(account: AuditJson | ToRepairJson, zone: tzinfo | None) -> Iterator[str]:
    """Yield a line for each group of jobs whose history does not cover the period."""
    found = [(entry, each) for entry in to_rows(account.get("jobs")) for each in to_rows([entry.get("history")])]
    groups: list[_Beginnings] = []
    for entry, history in sorted(found, key=lambda pair: (str(pair[1].get("text")), str(pair[1].get("begins")))):
        if not groups or not _is_same_beginning(groups[-1].first, history):
            groups.append(_Beginnings(first=history, last=history))
        groups[-1].last = history
        groups[-1].names.append(_name(entry.get("name"), entry.get("node")))
    for group in groups:
        names = sorted(group.names)
        more = f" and {len(names) - MAX_NAMES:,} more" if len(names) > MAX_NAMES else ""
        yield sanitize(f"{', '.join(names[:MAX_NAMES])}{more}: {_describe_beginning(group, zone)}")


def _describe_beginning(group: _Beginnings, zone: tzinfo | None) -> str:
    text, reason = str(group.first.get("text")), str(group.first.get("reason"))
    begins = group.first.get("begins")
    when = format_time(begins, zone)
    if group.last.get("begins") != begins:
        when = f"{when} or later"
    if reason == "new" and text.endswith(" then"):
        text = f"{text.removesuffix(' then')} at {when}"
    elif begins is not None:
        text = f"the history begins at {when}: {text}"
    return f"{text}; {REMEDIES[reason]}" if reason in REMEDIES else text


def _is_same_beginning(first: BeginningJson, other: BeginningJson) -> bool:
    distance = (read_time(other.get("begins")) or 0) - (read_time(first.get("begins")) or 0)
    return first.get("text") == other.get("text") and distance <= (SAME_EDIT if first.get("reason") == "new" else 0)


def _format_left_out(rows: Sequence[OmittedJson]) -> Iterator[str]:
    """Yield which occurrences were left out on purpose, and why. Children are counted with their ancestor."""
    roots = {(row.get("job"), row.get("text")) for row in rows if row.get("with") is None}
    shown = [row for row in rows if (row.get("with"), row.get("text")) not in roots]
    children_by_root = Counter((row.get("with"), row.get("text")) for row in rows)
    for row in shown[-MAX_LEFT_OUT:]:
        children = children_by_root[row.get("job"), row.get("text")]
        cause = f"{row['with']}: {row.get('text')}" if row.get("with") else row.get("text")
        noun = "child" if children == 1 else "children"
        end = f", with {children} {noun}" if children else ""
        yield f"left out: {_name(row.get('job'), row.get('node'))}  {_format_times(row)}  {sanitize(cause)}{end}"
    if len(shown) > MAX_LEFT_OUT:
        yield f"left out: {format_count(len(shown) - MAX_LEFT_OUT, 'earlier line')} more; --json has all"


def _name(job: str | None, node: str | None) -> str:
    return sanitize(job if node is None else f"{job} on {node}")


def _format_undone(undone: Sequence[AuditSeriesJson], reach: Reach) -> Iterator[str]:
    for lines in format_series(undone, reach):
        yield from lines


def format_series(undone: Sequence[AuditSeriesJson], reach: Reach) -> Iterator[list[str]]:
    """Yield the lines of each series: its cause, and its repair unless an earlier series has the same."""
    names = [_name(row.get("job"), row.get("node")) for row in undone]
    width = min(40, max(map(len, names), default=0))
    printed: set[str] = set()
    for name, row in zip(names, undone, strict=True):
        repair = to_object(row.get("repair"))
        command = format_command(repair.get("command"), repair, reach)
        is_shown = command in printed
        printed.add(command)
        facts = [convert_times(str(row.get("text")), find_zone(row))]
        if row.get("error"):
            facts[0] += f" ({row['error']})"
        if isinstance(blocks := row.get("blocks"), list) and blocks:
            facts.append(f"blocks {', '.join(map(str, blocks))}")
        if is_shown:
            facts.append(f"the repair of {repair.get('job')} also repairs it")
        elif note := repair.get("note"):
            facts.append(str(note))
        cause = sanitize("; ".join(filter(None, facts)))
        lines = [f"{click.style(name.ljust(width), fg='red', bold=True)}  {_format_times(row)}  {cause}"]
        if not is_shown and repair.get("confirm"):
            subject = "it" if repair.get("job") == row.get("job") else sanitize(repair.get("job"))
            lines += (
                f"  if {subject} has succeeded:",
                format_command(repair["confirm"], repair, reach),
                f"  if {subject} has not:",
            )
        if not is_shown:
            lines.append(command)
        yield lines


def _format_times(row: SpanJson) -> str:
    first, last = (format_table_time(row.get(key), find_zone(row)) for key in ("first", "last"))
    return first if row.get("count") == 1 else f"{first} to {last} ({row.get('count'):,} occurrences)"


def format_command(command: str | None, repair: CommandJson | None, reach: Reach) -> str:
    """Return the line of a command, with the options that reach the node of the ``repair``, or else this one."""
    words = shlex.split(str(command))
    is_passed_on = "--node" in words and "--url" not in words
    options = reach.here
    if repair is not None and not (repair.get("here") or is_passed_on):
        options = reach.elsewhere
        if not repair.get("address"):
            options = {"--url": f"URL-OF-{repair['node']}", **options}
    end = words.index("--") if "--" in words else len(words)
    text = shlex.join([*words[:end], *(word for pair in options.items() for word in pair), *words[end:]])
    return f"    {text if text.isprintable() else sanitize(text)}"
