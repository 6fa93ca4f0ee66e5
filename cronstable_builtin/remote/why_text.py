"""Writes the answer of ``cronstable why`` as text."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from cronstable.cli.schedule_tools import format_rfc3339
from cronstable.cli.terminal import format_duration, sanitize
from cronstable.model.decision import VERDICT_TEXTS, Reason, is_missed
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable.model.runs import explain_failure
from cronstable_builtin.answers.job_state import name_outcome
from cronstable_builtin.answers.jobs import WaitingAttemptJson
from cronstable_builtin.answers.schedules import WhyJson
from cronstable_builtin.answers.summary import ConditionJson
from cronstable_builtin.remote.client import to_object
from cronstable_builtin.remote.time_of_day import TimeArgument, get_job_zone
from cronstable_builtin.remote.waiting import HistoryRow, explain_skip, format_retry, name_attempt, name_run
from cronstable_builtin.remote.why_history import HISTORY, AnyDecision, is_detail
from cronstable_builtin.remote.why_not_due import format_exclusion, format_not_due
from cronstable_builtin.remote.why_records import (
    Decisions,
    FoundRecords,
    JobFacts,
    get_evidence,
    get_explanation,
    group_by_time,
    require_time,
    select_runs,
)

MAX_TIMES_SHOWN: Final = 10
"""Maximum number of scheduled times in the text output. One minute can contain sixty."""
WALL_TIME_KEYS: Final = frozenset({"expiry", "first", "last", "until"})
"""The evidence keys whose values are Unix times."""
INTERNAL_KEYS: Final = frozenset({"boot", "deadline", "fence", "attempt"})
"""The evidence keys that only ``--json`` shows."""
ROUTINE_STARTS: Final = frozenset({Reason.NO_ELECTION, Reason.LEADER, Reason.OWNER, Reason.EVERY_NODE, Reason.MANUAL})
"""The reasons of a start that need no explanation."""


def format_not_due_answer(
    facts: JobFacts, found: FoundRecords, moment: TimeArgument, schedule: WhyJson
) -> Iterator[str]:
    """Yield the lines that say why the job was not due at ``moment``, and the gap that contains that time."""
    zone = get_job_zone(facts.entry)
    in_gap = moment.is_in_dst_gap(facts.now, zone)
    start = moment.get_first_second(facts.now, zone)
    asked = moment.text if in_gap or moment.day else format_rfc3339(start)
    yield from format_not_due(
        facts.job, asked, schedule, in_gap=in_gap, is_day=bool(moment.day), is_future=start > facts.now
    )
    for row in found.matches:
        yield "  the occurrences around that time:"
        yield from _format_decision(row, [], facts.answer, is_settled=False)


def format_answer(facts: JobFacts, found: FoundRecords) -> Iterator[str]:
    for line in format_exclusion(found.excluded):
        yield f"{facts.job}, {line}"
    groups = group_by_time(found.matches)
    for group in groups[:MAX_TIMES_SHOWN]:
        yield from _format_group(facts, group, found.runs)
    if len(groups) > MAX_TIMES_SHOWN:
        yield f"and {format_count(len(groups) - MAX_TIMES_SHOWN, 'earlier one')}; --json shows all"
    yield from _format_unanswered(facts.answer)


def format_notes(facts: JobFacts, found: FoundRecords, conditions: Iterable[ConditionJson]) -> Iterator[str]:
    """Yield the lines about the present state of the node and the job."""
    for row in conditions:
        if row.get("reason") not in ("restore-warning", "history-warning"):  # These explain no decision.
            yield f"now on this node: {sanitize(row.get('message'))}"
    for pause in facts.entry.get("paused_ancestors", ()):
        yield f"now stopped by {sanitize(pause['text'])}"
    shown = [match.get("waiting") for match in found.matches]
    others = [row for row in facts.waiting if row not in shown]
    if others:
        yield _format_also_waiting(others)
    if retry := format_retry(facts.entry, facts.now):
        yield f"pending: {retry}; `cronstable rerun` starts it now, and `cronstable cancel` drops it"
    if facts.entry.get("runs_source") == "none":
        yield "the nodes share no history, so this answer lacks the results of other nodes"


def _format_also_waiting(waiting: Sequence[WaitingAttemptJson]) -> str:
    first = waiting[0]
    more = f" (and {len(waiting) - 1} more)" if len(waiting) > 1 else ""
    due = f" due {_format_time(first['scheduled_at'])}" if first.get("scheduled_at") else ""
    return f"waiting now: the attempt{due}{more}: {sanitize(first.get('detail'))}"


def explain_no_match(facts: JobFacts, moment: TimeArgument | None) -> str:
    """Return the error message for a query that matched no decision."""
    node, job, entry, now = facts.node, facts.job, facts.entry, facts.now
    rows = facts.answer.filter_local(facts.answer.rows)
    wait = entry.get("scheduled_in")
    due = f"; it is due next at {format_rfc3339(round(now + wait))}" if isinstance(wait, int | float) else ""
    if entry.get("enabled") is False:
        due = "; the job is disabled"
    elif entry.get("schedule") == "@manual":
        due = "; it runs only when started by hand"
    elif entry.get("never_fires"):
        due = "; its schedule has no time left"
    if moment is None:
        return f"{node.label} has not decided about {job!r} yet{due}"
    start = moment.get_first_second(now, get_job_zone(entry))
    if start > now:
        return f"{job!r} at {format_rfc3339(start)}: that time is in the future{due}"
    extent = f"it remembers {_count_decisions(rows)}"
    return f"{node.label} remembers no decision about {job!r} at {format_rfc3339(start)} ({extent}){due}"


def _count_decisions(rows: Sequence[AnyDecision]) -> str:
    """Say how many decisions there are, and how far back they go."""
    return f"{len(rows)}, back to {_format_time(rows[-1]['decided_at'])}" if rows else "none"


def _format_group(facts: JobFacts, group: Sequence[AnyDecision], history: list[HistoryRow]) -> Iterator[str]:
    """Yield the lines that describe all nodes' decisions about one scheduled time."""
    runs = select_runs(history, group)
    yield f"{facts.job}, {_describe_cause(group[0], runs)}"
    for row, own_runs in _assign_runs(group, runs, per_node=facts.per_node):
        yield from _format_decision(row, own_runs, facts.answer, is_settled=group[0]["verdict"] == "run")
    has_derived_decision = any(row.get("source") == HISTORY or row.get("waiting") for row in group)
    if group[0]["scheduled_at"] is not None and not has_derived_decision:
        yield from _format_undecided(group, facts.answer)


def _assign_runs(
    group: Sequence[AnyDecision], runs: list[HistoryRow], *, per_node: bool
) -> Iterator[tuple[AnyDecision, list[HistoryRow]]]:
    """Yield the decisions to show, each with its runs. Retries and repeats go with the first one that fits them."""
    started = {row["run_id"] for row in group}
    for row in group:
        if is_detail(row, group):
            continue
        others = started - {row["run_id"]}
        candidates = [] if row.get("waiting") else runs
        own = [run for run in candidates if run["run_id"] not in others]
        if per_node:
            own = [run for run in own if run.get("node") == row["node"]]
        runs = [run for run in runs if run not in own]
        yield row, own


def _format_undecided(group: Sequence[AnyDecision], answer: Decisions) -> Iterator[str]:
    """Yield a line for each node that answered, but has no decision in ``group``."""
    decided = {row["node"] for row in group}
    for node in answer.nodes:
        if node["answered"] is True and node["node"] not in decided:
            rows = [row for row in answer.rows if row["node"] == node["node"]]
            yield f"  no decision of {node['node']} (it reports {_count_decisions(rows)})"


def _describe_cause(row: AnyDecision, runs: Sequence[HistoryRow]) -> str:
    if row["scheduled_at"] is not None:
        return f"due {_format_time(row['scheduled_at'])}"
    run = to_object(runs[0] if runs else None)
    at = _format_time(row["decided_at"])
    if row["reason"] == Reason.MANUAL or run.get("trigger") == "manual":
        wanted = run.get("scheduled_at")
        text = f"started by hand at {at}"
        return text if wanted is None else f"{text} for {_format_time(wanted)}"
    return f"started at boot, at {at}" if run.get("trigger") == "reboot" else f"requested by hand or at boot, at {at}"


def _format_decision(row: AnyDecision, runs: list[HistoryRow], answer: Decisions, *, is_settled: bool) -> Iterator[str]:
    """Yield the lines about one decision and its runs. ``is_settled``: some node has started the occurrence."""
    if isinstance(waiting := row.get("waiting"), dict):
        yield from _format_held_back(row, waiting)
        return
    verdict = str(row["verdict"])
    if _is_routine(row) and len(runs) == 1 and runs[0]["run_id"] == row["run_id"]:
        yield f"  ran on {row['node']}: {_format_outcome(runs[0])}"
        yield f"    run {row['run_id']}{_format_origin(runs[0], row)}"
        return
    # A provisional skip has cost nothing if another node started the occurrence.
    missed = verdict == "skip" and is_missed(str(row["reason"])) and not (is_settled and row.get("provisional"))
    yield f"  {'missed' if missed else VERDICT_TEXTS.get(verdict, verdict)} on {row['node']}{_format_reason(row)}"
    yield from _format_runs(row, runs, answer)
    if evidence := _format_all_evidence(row):
        yield f"    {sanitize(evidence)}"
    yield f"    decided {_format_time(row['decided_at'])}"
    if verdict == "skip" and not is_settled and (other := _find_node_to_ask(row, answer)):
        yield f"    ask {other} what it did"


def _is_routine(row: AnyDecision) -> bool:
    """Return True if the decision is a start that needs no explanation."""
    return row["verdict"] == "run" and (row["reason"] is None or str(row["reason"]) in ROUTINE_STARTS)


def _format_reason(row: AnyDecision) -> str:
    if row["reason"] is None or _is_routine(row):
        return ""
    return f": {sanitize(explain_skip(str(row['reason']), get_explanation(row)))}"


def _format_held_back(row: AnyDecision, waiting: WaitingAttemptJson) -> Iterator[str]:
    attempt, deadline = name_attempt(waiting), waiting.get("deadline")
    subject = f"{attempt} is " if attempt else ""
    yield f"  {subject}held back on {row['node']}{_format_reason(row)}"
    end = f"missed if it still waits at {_format_time(deadline)}" if deadline else "no deadline"
    yield f"    since {_format_time(row['decided_at'])}; {end}"


def _format_runs(row: AnyDecision, runs: list[HistoryRow], answer: Decisions) -> Iterator[str]:
    """Yield a line for each of the ``runs``, and one for the decision's own run if it is not among them."""
    if row["run_id"] is not None and row["run_id"] not in [run["run_id"] for run in runs]:
        if row.get("source") == HISTORY or answer.filter_local([row]):
            yield f"    run {row['run_id']}: still running, or older than the node's history"
        else:
            yield f"    run {row['run_id']}: ask {row['node']} what came of it"
    for run in runs:
        yield f"    run {run['run_id']}{_format_origin(run, row)}: {_format_outcome(run)}"


def _format_all_evidence(row: AnyDecision) -> str:
    if _is_routine(row):
        return ""
    hidden = INTERNAL_KEYS | ({"detail"} if get_explanation(row) else set())
    shown = ((name, value) for name, value in get_evidence(row).items() if name not in hidden)
    return ", ".join(f"{name}: {_format_evidence(name, value)}" for name, value in shown)


def _find_node_to_ask(row: AnyDecision, answer: Decisions) -> Json:
    """Return the node to which a skip left the occurrence, or None if that node has answered itself."""
    evidence = get_evidence(row)
    other = evidence.get("owner") or evidence.get("leader")
    answered = {node["node"] for node in answer.nodes if node["answered"] is True}
    return other if other and other != row["node"] and other not in answered else None


def _format_unanswered(answer: Decisions) -> Iterator[str]:
    """Yield a line with the reason for each node that did not answer."""
    for node in answer.nodes:
        if node["answered"] is not True:
            yield f"no answer from {node['node'] or node['host']}: {node['problem']}"


def _format_origin(run: HistoryRow, decision: AnyDecision) -> str:
    """Return what sets a run apart from the decision under which it is listed."""
    parts = [name_run(run)] if run["attempt"] else []
    if run.get("started_by"):
        parts.append(f"started by {sanitize(run['started_by'])}")
    if run.get("node", decision["node"]) != decision["node"]:
        parts.append(f"on {run['node']}")
    return f" ({', '.join(parts)})" if parts else ""


def _format_outcome(run: HistoryRow) -> str:
    outcome, duration, reason = name_outcome(run), run["duration"], run["fail_reason"]
    elapsed = f" in {format_duration(duration)}" if isinstance(duration, int | float) else ""
    cause = explain_failure(str(reason)).removeprefix(f"{outcome}: ") if reason and reason != outcome else ""
    return f"{outcome}{elapsed}: {sanitize(cause)}" if cause else f"{outcome}{elapsed}"


def _format_evidence(name: str, value: Json) -> str:
    if name in WALL_TIME_KEYS and isinstance(value, int | float):
        return _format_unix_time(value)
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, float):
        return f"{value:.3f}"
    return "none" if value is None else str(value)


def _format_unix_time(seconds: float) -> str:
    """Format a Unix time. Show the raw number if it is out of range, as can happen with an edited lease file."""
    try:
        return format_rfc3339(int(seconds))
    except (OverflowError, ValueError, OSError):
        return str(seconds)


def _format_time(iso: str | None) -> str:
    """Format an API timestamp in whole seconds."""
    return format_rfc3339(require_time(iso)) if isinstance(iso, str) else str(iso)
