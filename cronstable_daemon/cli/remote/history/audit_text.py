"""Writes the answers of GET /audit and GET /audit/to-repair as text."""

import shlex
import textwrap
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import tzinfo
from typing import Final

import click
from msgspec import Struct

from cronstable.messages.report_text import CHAT_LINE_LENGTH
from cronstable.model.account import DISMISSED, TOO_OLD
from cronstable.model.printable import format_count, format_names
from cronstable.model.repairs import CHECK_FIRST, FORCE_RISK
from cronstable.model.state_words import State
from cronstable_daemon.cli.remote.client import to_object, to_rows
from cronstable_daemon.cli.remote.history.period import find_common_zone
from cronstable_daemon.cli.remote.history.summing import (
    Gaps,
    count_too_old,
    has_outgrown_history,
    split_gaps,
    sum_made_up,
)
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.remote.time_of_day import find_zone
from cronstable_daemon.cli.terminal import (
    Moment,
    convert_times,
    format_iso_time,
    format_table_time,
    format_time,
    sanitize,
)
from cronstable_daemon.http_api.audit import (
    AuditJson,
    AuditSeriesJson,
    BeginningJson,
    CommandJson,
    IncidentJson,
    JobBeginningJson,
    OmittedJson,
    SpanJson,
    ToRepairJson,
)

type _FormatTime = Callable[[Moment, tzinfo | None], str]

MAX_OWED_LINES: Final = 4
MAX_NAMES: Final = 5
MAX_LEFT_OUT: Final = 10
MAX_MADE_UP: Final = 10
SAME_BEGINNING: Final = 3600
"""New or trimmed histories that begin within so many seconds share a line."""
INCOMPLETE_LIST: Final = "The list of what to repair is incomplete"
REMEDIES: Final = {
    "trimmed": "raise `state.maxRunsPerJob`",
    "restart": "add a `state` section",
    "edited": "check that work by hand",
}
"""The ends of a history that may hide undone work."""
MAX_MUTED_NAMED: Final = 10


class Reach(Struct, frozen=True):
    """The options that a printed command needs: for the node that was asked, and besides the ``--url`` of another."""

    here: Mapping[str, str]
    elsewhere: Mapping[str, str]


class _Beginnings(Struct):
    """The jobs that share a line of the output, and the earliest and the latest of their beginnings."""

    first: BeginningJson
    last: BeginningJson
    names: list[str] = []


def format_account(
    account: AuditJson, selection: Sequence[str], reach: Reach, *, is_until_now: bool, is_complete: bool
) -> Iterator[str]:
    """Yield the verdict with the totals, what is not done or skipped, and what the account lacks.

    ``selection`` holds the arguments that chose the jobs, for the commands that list more. A job that it names gets all
    its series, even if a later run has made up for them.
    """
    zone = find_common_zone(to_rows(account.get("jobs")))
    end = "now" if is_until_now else format_time(account.get("to"), zone)
    verdict = click.style(_format_verdict(account, is_complete=is_complete), bold=True)
    yield f"{verdict}: {_format_totals(account)} ({format_time(account.get('from'), zone)} to {end})"
    made_up = sum_made_up(account, selection)
    listed, gaps = split_gaps(account, made_up)
    yield from _format_undone(listed, reach)
    yield from map(_format_gaps, gaps)
    if account.get("on_repair_list") and not _count_open(account):
        yield format_command(shlex.join(["cronstable", "audit", "--to-repair", *selection]), None, reach)
    shown = sum(row["count"] for row in listed) + sum(each.count for each in (*gaps, *made_up))
    if account.get("truncated") and shown < account["not_done"]:
        yield "only the newest series of each job are listed; an earlier --to shows the others"
    for older in to_rows([account.get("older")]):
        count = f"{older['count']:,} older occurrences are" if older["count"] != 1 else "1 older occurrence is"
        yield click.style(f"{count} still not done", fg="red", bold=True)
        command = ["cronstable", "audit", "--from", format_iso_time(older.get("first"), zone), *selection]
        yield format_command(shlex.join(command), None, reach)
    yield from _format_made_up(made_up)
    yield from format_muted(account)
    yield from _format_left_out(to_rows(account.get("omitted")))
    yield from _format_holes(account)


def format_repairs(document: ToRepairJson, reach: Reach, *, is_complete: bool) -> Iterator[str]:
    """Yield what needs a person. The owed work and the total come last, because a chat gets only the last lines."""
    if not is_complete:
        yield click.style(INCOMPLETE_LIST, fg="red", bold=True)
    for row in to_rows(document.get("incidents")):
        yield from format_incident(row, reach)
    undone, owed = to_rows(document.get("undone")), to_object(document.get("owed"))
    owed_commands = {str(to_object(row.get("repair")).get("command")) for row in undone if row.get("job") in owed}
    owed_last = sorted(undone, key=lambda row: to_object(row.get("repair")).get("command") in owed_commands)
    yield from _format_undone(owed_last, reach)
    yield from format_muted(document)
    yield from format_repair_holes(document)
    yield from format_owed(document)
    yield click.style(f"{document['to_repair']:,} to repair", bold=True)


def format_incident(row: IncidentJson, reach: Reach, show_time: _FormatTime = format_table_time) -> list[str]:
    """Return the line of a failure without a scheduled time, and that of its repair."""
    name = click.style(_name(row.get("job"), row.get("node")), fg="red", bold=True)
    repair = to_object(row.get("repair"))
    cause = sanitize(convert_times(f"{row.get('text')}; {repair.get('note')}", find_zone(row)))
    command = format_command(repair.get("command"), repair, reach)
    return [f"{name}  {show_time(row.get('at'), find_zone(row))}  {cause}", command]


def format_muted(account: AuditJson | ToRepairJson) -> Iterator[str]:
    """Yield the jobs with undone work whose alerts a mute suppresses."""
    if names := account.get("muted"):
        yield sanitize(f"muted, so no alert is sent for now: {format_names(names, MAX_MUTED_NAMED)}")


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
    made_up = f"; later runs made up for {account['made_up']:,} more" if account.get("made_up") else ""
    yield f"in all: {_count_open(account):,} not done{older}{made_up}"


def _count_open(account: AuditJson) -> int:
    """Return the occurrences that are not done, without those that a later run has made up for."""
    return account["not_done"] - account.get("made_up", 0)


def _format_verdict(account: AuditJson, *, is_complete: bool) -> str:
    finding = _name_finding(account)
    if is_complete:
        return finding or "All ok"
    return f"{finding}, and the audit is incomplete" if finding else "The audit is incomplete"


def _name_finding(account: AuditJson) -> str | None:
    """Return what needs a person most, or None if all is done."""
    if count := _count_open(account):
        return f"{count:,} not done"
    if count := account.get("on_repair_list", 0):  # such as a manual run, which is no occurrence
        return f"{count:,} to repair"
    if account.get("older"):
        return "Older work is not done"
    return "Later runs made up for what is not done" if account["not_done"] else None


def _format_totals(account: AuditJson) -> str:
    """Return how many occurrences were due, and the counts that are not in the verdict."""
    too_old = count_too_old(account)
    has_dismissal = any(row.get("cause") == DISMISSED for row in to_rows(account.get("omitted")))
    skipped = f"{State.SKIPPED} or {State.DISMISSED}" if has_dismissal else State.SKIPPED
    counts = {
        "made up for": account.get("made_up", 0),
        skipped: account["left_out"],
        f"{State.RUNNING} or {State.WAITING}": account["open"],
        State.MAY_HAVE_RUN: account["unknown"] - too_old,
        TOO_OLD: too_old,
    }
    others = (f"{count:,} {words}" for words, count in counts.items() if count)
    return ", ".join([f"{account['due']:,} due", f"{account['done']:,} {State.OK}", *others])


def _format_gaps(gaps: Gaps) -> str:
    """Return the one line of a frequent job. It has no repair, because later runs do the work."""
    name = click.style(_name(*gaps.key), fg="red", bold=True)
    return f"{name}  {gaps.count:,} not done, {_describe_last(gaps)}; a later run makes up for that"


def _format_made_up(jobs: Sequence[Gaps]) -> Iterator[str]:
    """Yield a line for each of the first jobs, and one for the others. None of them needs a repair."""
    if not jobs:
        return
    yield f"later runs made up for {sum(each.count for each in jobs):,}; `cronstable audit JOB` lists those of a job:"
    for each in jobs[:MAX_MADE_UP]:
        yield f"  {_name(*each.key)}  {each.count:,} not done, {_describe_last(each)}"
    if others := jobs[MAX_MADE_UP:]:
        yield f"  {format_count(len(others), 'more job')}  {sum(each.count for each in others):,} not done"


def _describe_last(gaps: Gaps) -> str:
    last = gaps.series[-1]
    return f"last at {format_time(last['last'], find_zone(last))}  {sanitize(_describe_cause(last))}"


def _format_counts(counts: Mapping[str, int]) -> list[str]:
    """Return how much of each job is to repair, in lines that a chat does not shorten."""
    text = ", ".join(f"{sanitize(name)} ({count:,})" for name, count in counts.items())
    return textwrap.wrap(
        text, CHAT_LINE_LENGTH, initial_indent="to repair: ", max_lines=MAX_OWED_LINES, break_on_hyphens=False
    )


def _format_holes(account: AuditJson | ToRepairJson) -> Iterator[str]:
    entries: Sequence[JobBeginningJson] = to_rows(account.get("jobs"))
    zone = find_common_zone(entries)
    yield from _format_beginnings([each for each in entries if not has_outgrown_history(each)], zone)
    yield from _format_outgrown([*filter(has_outgrown_history, entries)], zone)
    for problem in account.get("problems") or ():
        yield click.style(f"the account is incomplete: {sanitize(problem)}", fg="red")


def _format_outgrown(entries: Sequence[JobBeginningJson], zone: tzinfo | None) -> Iterator[str]:
    """Yield one line for all frequent jobs whose older rows are gone."""
    times = [read_time(to_object(each.get("history")).get("begins")) for each in entries]
    if begins := sorted(filter(None, times)):
        when = format_time(begins[0], zone) + (" or later" if begins[0] != begins[-1] else "")
        names = _join_names([_name(each.get("name"), each.get("node")) for each in entries])
        yield f"{names}: checked since {when}, because the history of a frequent job keeps no older runs"


def _join_names(names: Sequence[str]) -> str:
    more = f" and {len(names) - MAX_NAMES:,} more" if len(names) > MAX_NAMES else ""
    return ", ".join(sorted(names)[:MAX_NAMES]) + more


def _format_beginnings(entries: Sequence[JobBeginningJson], zone: tzinfo | None) -> Iterator[str]:
    """Yield a line for each group of jobs whose history does not cover the period."""
    found = [(entry, each) for entry in entries for each in to_rows([entry.get("history")])]
    groups: list[_Beginnings] = []
    for entry, history in sorted(found, key=lambda pair: (str(pair[1].get("text")), str(pair[1].get("begins")))):
        if not groups or not _is_same_beginning(groups[-1].first, history):
            groups.append(_Beginnings(first=history, last=history))
        groups[-1].last = history
        groups[-1].names.append(_name(entry.get("name"), entry.get("node")))
    for group in groups:
        yield sanitize(f"{_join_names(group.names)}: {_describe_beginning(group, zone)}")


def _describe_beginning(group: _Beginnings, zone: tzinfo | None) -> str:
    text, reason = str(group.first.get("text")), str(group.first.get("reason"))
    if reason == "disabled":
        text = "disabled, so no run is expected"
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
    tolerance = SAME_BEGINNING if first.get("reason") in ("new", "trimmed") else 0
    return first.get("text") == other.get("text") and distance <= tolerance


def _format_left_out(rows: Sequence[OmittedJson]) -> Iterator[str]:
    """Yield which occurrences were skipped or dismissed, and why. Children are counted with their ancestor."""
    roots = {(row.get("job"), row.get("text")) for row in rows if row.get("with") is None}
    shown = [row for row in rows if (row.get("with"), row.get("text")) not in roots]
    children_by_root = Counter((row.get("with"), row.get("text")) for row in rows)
    for row in shown[-MAX_LEFT_OUT:]:
        children = children_by_root[row.get("job"), row.get("text")]
        cause = f"{State.SKIPPED} with {row['with']}: {row.get('text')}" if row.get("with") else row.get("text")
        noun = "child" if children == 1 else "children"
        end = f", with {children} {noun}" if children else ""
        times = _format_times(row, format_table_time)
        yield f"{_name(row.get('job'), row.get('node'))}  {times}  {sanitize(cause)}{end}"
    if len(shown) > MAX_LEFT_OUT:
        yield f"not shown: {format_count(len(shown) - MAX_LEFT_OUT, 'earlier skip')}; --json has all"


def _name(job: str | None, node: str | None) -> str:
    return sanitize(job if node is None else f"{job} on {node}")


def _format_undone(undone: Sequence[AuditSeriesJson], reach: Reach) -> Iterator[str]:
    for lines in format_series(undone, reach):
        yield from lines


def format_series(
    undone: Sequence[AuditSeriesJson], reach: Reach, show_time: _FormatTime = format_table_time
) -> Iterator[list[str]]:
    """Yield the lines of each series: its cause, and its repair unless an earlier series has the same."""
    names = [_name(row.get("job"), row.get("node")) for row in undone]
    width = min(40, max(map(len, names), default=0))
    printed: set[str] = set()
    for name, row in zip(names, undone, strict=True):
        repair = to_object(row.get("repair"))
        command = format_command(repair.get("command"), repair, reach)
        is_shown = command in printed
        printed.add(command)
        facts = [_describe_cause(row)]
        if isinstance(blocks := row.get("blocks"), list) and blocks:
            facts.append(f"blocks {', '.join(map(str, blocks))}")
        notes = (repair.get("note") or "").split("; ")
        if is_shown:
            facts.append(f"the repair of {repair.get('job')} also repairs it")
        else:
            # The lines of the commands have these two.
            beside_commands = (FORCE_RISK, CHECK_FIRST) if repair.get("confirm") else (FORCE_RISK,)
            facts += (note for note in notes if note not in beside_commands)
        cause = sanitize("; ".join(filter(None, facts)))
        lines = [f"{click.style(name.ljust(width), fg='red', bold=True)}  {_format_times(row, show_time)}  {cause}"]
        if not is_shown:
            lines += (*_introduce_repair(row, reach, has_risk=FORCE_RISK in notes), command)
        yield lines


def _describe_cause(row: AuditSeriesJson) -> str:
    text = convert_times(str(row.get("text")), find_zone(row))
    return f"{text} ({row['error']})" if row.get("error") else text


def _introduce_repair(row: AuditSeriesJson, reach: Reach, *, has_risk: bool) -> Iterator[str]:
    """Yield the lines above a repair's command: what to check first, and the risk of the command."""
    repair = to_object(row.get("repair"))
    if not repair.get("confirm"):
        if has_risk:
            yield f"  {FORCE_RISK}:"
        return
    subject = "it" if repair.get("job") == row.get("job") else sanitize(repair.get("job"))
    yield f"  check its work; if {subject} has succeeded:"
    yield format_command(repair["confirm"], repair, reach)
    yield f"  if {subject} has not ({FORCE_RISK}):" if has_risk else f"  if {subject} has not:"


def _format_times(row: SpanJson, show_time: _FormatTime) -> str:
    first, last = (show_time(row.get(key), find_zone(row)) for key in ("first", "last"))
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
