"""``cronstable why``, which explains why a job ran, was skipped or missed, or is waiting."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import Final, TypeVar

import click
from msgspec import Struct, structs

from cronstable.cli.schedule_tools import format_rfc3339, read_clock
from cronstable.cli.terminal import convert_times, format_duration, sanitize, show_json
from cronstable.model.decision import RULE_SKIPS, VERDICT_TEXTS, Reason, is_missed
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable.model.runs import explain_failure
from cronstable_builtin.answers.cluster import ClusterJson
from cronstable_builtin.answers.common import Answer, JsonObject
from cronstable_builtin.answers.job_state import name_outcome
from cronstable_builtin.answers.jobs import JobJson, WaitingAttemptJson
from cronstable_builtin.answers.runs import DecisionsJson, NodeAskedJson, RunsJson
from cronstable_builtin.answers.schedules import ExcludedJson, WhyJson
from cronstable_builtin.answers.summary import ConditionJson
from cronstable_builtin.remote.client import NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_builtin.remote.date_check import explain_other_date
from cronstable_builtin.remote.node_options import JOB, node_options
from cronstable_builtin.remote.start_options import read_node_time
from cronstable_builtin.remote.time_of_day import TimeArgument, choose_shown_zone, get_job_zone, parse_moment
from cronstable_builtin.remote.waiting import (
    HistoryRow,
    RunningRow,
    explain_reason,
    explain_skip,
    format_retry,
    name_attempt,
    name_run,
)
from cronstable_builtin.remote.why_history import HISTORY, AnyDecision, add_history, add_waiting, find_latest, is_detail
from cronstable_builtin.remote.why_not_due import (
    fetch_latest_exclusion,
    fetch_not_due_reason,
    format_exclusion,
    format_not_due,
)

FULL_LIMIT: Final = 10_000
"""The ``limit`` of a request for all decisions or runs. A node remembers this many decisions."""
FIRST_LIMIT: Final = 100
"""The ``limit`` of the first request for runs."""
MAX_TIMES_SHOWN: Final = 10
"""Maximum number of scheduled times in the text output. One minute can contain sixty."""
WALL_TIME_KEYS: Final = frozenset({"expiry", "first", "last", "until"})
"""The evidence keys whose values are Unix times."""
INTERNAL_KEYS: Final = frozenset({"boot", "deadline", "fence", "attempt"})
"""The evidence keys that only ``--json`` shows."""
ROUTINE_STARTS: Final = frozenset({Reason.NO_ELECTION, Reason.LEADER, Reason.OWNER, Reason.EVERY_NODE, Reason.MANUAL})
"""The reasons of a start that need no explanation."""

DECISION_KEYS: Final = ("node", "scheduled_at", "decided_at", "verdict", "reason", "evidence", "run_id")
RUN_KEYS: Final = ("run_id", "scheduled_at", "attempt", "outcome", "duration", "fail_reason")
NODE_KEYS: Final = ("node", "host", "self", "answered", "problem")

_Answer = TypeVar("_Answer", bound=Answer)


class Decisions(Struct, frozen=True):
    """A job's decisions, newest first. ``nodes`` lists the queried nodes and is empty for a single-node response."""

    rows: Sequence[AnyDecision]
    channel: str | None
    nodes: Sequence[NodeAskedJson]

    def filter_local(self, rows: Iterable[AnyDecision]) -> list[AnyDecision]:
        """Return the decisions of the contacted node."""
        local = {node["node"] for node in self.nodes if node["self"] is True}
        return [row for row in rows if not self.nodes or row["node"] in local]

    @property
    def fleet(self) -> dict[str, object]:
        """The ``--json`` keys about the queried nodes. Empty for a single-node response."""
        return {"channel": self.channel, "nodes": self.nodes} if self.nodes else {}


class _JobFacts(Struct, frozen=True):
    """What a node knows about a job. ``entry`` is its document, and ``answer`` includes the attempts that wait."""

    node: NodeClient
    job: str
    now: float
    entry: JobJson
    answer: Decisions
    waiting: Sequence[WaitingAttemptJson]

    @property
    def per_node(self) -> bool:
        """True if each node runs the job's occurrences on its own."""
        return self.entry.get("clusterPolicy") == "EveryNode" or self.entry.get("nodes") is not None

    @property
    def has_calendars(self) -> bool:
        """True if calendars exclude some of the job's times."""
        return " except " in str(self.entry.get("schedule"))


class _Found(Struct, frozen=True):
    """The records about the time in question.

    - ``decided``: the decisions that the nodes remember. ``matches``: the same, completed from the history.
    - ``history``: the job's finished runs. ``runs``: its active runs and then the history.
    - ``excluded``: a later time that a calendar has excluded.
    """

    decided: list[AnyDecision]
    matches: list[AnyDecision]
    history: list[HistoryRow]
    runs: list[HistoryRow]
    excluded: ExcludedJson | None = None


@click.command("why")
@click.argument("job", type=JOB)
@click.argument("when", metavar="[T]", required=False)
@node_options
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.pass_context
def why_command(context: click.Context, job: str, when: str | None, node: NodeClient, as_json: bool) -> None:
    """Explain why JOB ran at T, was skipped or missed, or is waiting.

    T is a scheduled time, such as 2026-11-30T02:30:00Z, 02:30 for today in the job's time zone, or a whole day such as
    2026-11-30. It defaults to the latest one. If JOB was not due at T, the output explains its schedule. If a calendar
    excludes T, it names the calendar and the entry, also for a T in the future.

    The cluster's verdict comes first. It is based on this node's decisions and on the history. Other nodes add their
    decisions only with gossip or cluster.observability.

    Exit code: 0 on success, 1 if the request fails or no decision is remembered, 2 for wrong usage.
    """
    moment = None if when is None else parse_moment(when)
    facts = _fetch_facts(node, job, read_clock(context))
    if moment is not None and moment.day is not None:
        _warn_of_other_date(facts, moment)
    found = _find_latest(facts) if moment is None else _find_at(facts, moment)
    if moment is not None and (schedule := _check_not_due(facts, found, moment)) is not None:
        if as_json:
            gaps = _describe_decisions(found.matches, found.history, facts.answer)
            show_json({"job": job, "decisions": gaps, "schedule": schedule, **facts.answer.fleet})
        else:
            _print_lines(facts, _format_not_due_answer(facts, found, moment, schedule))
        return
    conditions = _fetch_conditions(node)
    notes = list(_format_notes(facts, found, conditions))
    if not found.matches and not found.excluded:
        message = "\n".join([_explain_no_match(facts, moment), *notes])
        raise NodeError(convert_times(message, choose_shown_zone(facts.entry)))
    if as_json:
        show_json(_describe_answer(facts, found, conditions))
    else:
        _print_lines(facts, _format_answer(facts, found))
        _print_lines(facts, notes)


def _warn_of_other_date(facts: _JobFacts, moment: TimeArgument) -> None:
    try:
        now = read_node_time(facts.node)
    except NodeError:
        return  # The answer does not depend on this check.
    if warning := explain_other_date(facts.node, facts.job, get_job_zone(facts.entry), moment, now):
        click.echo(f"cronstable: warning: {warning}", err=True)


def _fetch_facts(node: NodeClient, job: str, now: float) -> _JobFacts:
    entry = node.get(JobJson, build_job_path(job, "?removed=true"))
    answer, waiting = _fetch_decisions(node, job), to_rows(entry.get("waiting", []))
    return _JobFacts(node, job, now, entry, structs.replace(answer, rows=add_waiting(answer.rows, waiting)), waiting)


def _find_latest(facts: _JobFacts) -> _Found:
    """Fetch the records about the latest occurrence or manual run."""
    decided = [row for group in _group_by_time(facts.answer.rows)[:1] for row in group]
    history = _fetch_history(facts.node, facts.job, decided)
    runs = _add_active(facts.entry, history)
    matches = find_latest(decided, runs, per_node=facts.per_node)
    if not facts.has_calendars:
        return _Found(decided, matches, history, runs)
    latest = max((last for row in matches for _, last in _get_covered_range(row)), default=0)
    excluded = fetch_latest_exclusion(facts.node, facts.job, latest, int(facts.now))
    return _Found(decided, matches, history, runs, excluded)


def _find_at(facts: _JobFacts, moment: TimeArgument) -> _Found:
    """Fetch the records about the occurrences at ``moment``."""
    zone = get_job_zone(facts.entry)
    in_gap = moment.is_in_dst_gap(facts.now, zone)
    spans = [] if in_gap and moment.instant is None else moment.get_spans(facts.now, zone)
    decided = _filter_by_time(facts.answer.rows, spans)
    history = _fetch_history(facts.node, facts.job, decided, spans[0][0]) if spans else []
    runs = _add_active(facts.entry, history)
    return _Found(decided, add_history(decided, runs, spans, per_node=facts.per_node), history, runs)


def _add_active(entry: JobJson, history: list[HistoryRow]) -> list[HistoryRow]:
    """Put the active runs before the history. A run that ended between the two requests is listed once."""
    ended = {row["run_id"] for row in history}
    active: list[RunningRow] = [
        {**run, "outcome": "still running", "duration": None, "fail_reason": None}
        for run in to_rows(entry.get("running_on", []))
        if run["run_id"] not in ended
    ]
    return [*active, *history]


def _format_not_due_answer(facts: _JobFacts, found: _Found, moment: TimeArgument, schedule: WhyJson) -> Iterator[str]:
    """Yield the lines that say why the job was not due at ``moment``, and the gap that contains that time."""
    zone = get_job_zone(facts.entry)
    in_gap, start = moment.is_in_dst_gap(facts.now, zone), moment.get_spans(facts.now, zone)[0][0]
    asked = moment.text if in_gap or moment.day else format_rfc3339(start)
    yield from format_not_due(
        facts.job, asked, schedule, in_gap=in_gap, is_day=bool(moment.day), is_future=start > facts.now
    )
    for row in found.matches:
        yield "  the occurrences around that time:"
        yield from _format_decision(row, [], facts.answer, is_settled=False)


def _format_answer(facts: _JobFacts, found: _Found) -> Iterator[str]:
    for line in format_exclusion(found.excluded):
        yield f"{facts.job}, {line}"
    groups = _group_by_time(found.matches)
    for group in groups[:MAX_TIMES_SHOWN]:
        yield from _format_group(facts, group, found.runs)
    if len(groups) > MAX_TIMES_SHOWN:
        yield f"and {format_count(len(groups) - MAX_TIMES_SHOWN, 'earlier one')}; --json shows all"
    yield from _format_unanswered(facts.answer)


def _format_notes(facts: _JobFacts, found: _Found, conditions: Iterable[ConditionJson]) -> Iterator[str]:
    """Yield the lines about the present state of the node and the job."""
    for row in conditions:
        if row.get("reason") not in ("restore-warning", "history-warning"):  # These explain no decision.
            yield f"now on this node: {sanitize(row.get('message'))}"
    for pause in facts.entry.get("paused_ancestors", ()):
        yield f"now stopped by {sanitize(pause['text'])}"
    if others := [row for row in facts.waiting if not any(match.get("waiting") == row for match in found.matches)]:
        yield _format_also_waiting(others)
    if retry := format_retry(facts.entry, facts.now):
        yield f"pending: {retry}; `cronstable rerun` starts it now, and `cronstable cancel` drops it"
    if facts.entry.get("runs_source") == "none":
        yield "the nodes share no history, so this answer lacks the results of other nodes"


def _describe_answer(facts: _JobFacts, found: _Found, conditions: list[ConditionJson]) -> dict[str, object]:
    """Return the object that ``--json`` prints."""
    answer, added = facts.answer, [row for row in found.matches if row.get("source") == HISTORY]
    entries = _describe_decisions(found.decided, found.history, answer) + _describe_decisions(added, found.runs, answer)
    problems: dict[str, object] = {"conditions": conditions} if conditions else {}
    problems |= {"retry": facts.entry["retry"]} if format_retry(facts.entry, facts.now) else {}
    if pauses := facts.entry.get("paused_ancestors"):
        problems["paused_ancestors"] = pauses
    problems |= {"excluded": found.excluded} if found.excluded else {}
    return {"job": facts.job, "decisions": entries, **answer.fleet, **problems}


def _describe_decisions(rows: Iterable[AnyDecision], history: list[HistoryRow], answer: Decisions) -> list[object]:
    return [
        {
            **row,
            "because": None if row["reason"] is None else _explain(row),
            "runs": _find_runs(row, history, answer),
        }
        for row in rows
    ]


def _get_evidence(row: AnyDecision) -> JsonObject:
    return to_object(row.get("evidence"))


def _get_words(row: AnyDecision) -> Json:
    """Return the explanation of an admission rule or an edit. Other decisions may have a ``detail`` too."""
    explained = {*RULE_SKIPS, Reason.WAITING, Reason.STARTING_DEADLINE, Reason.CANCELLED, Reason.DISABLED}
    return _get_evidence(row).get("detail") if str(row["reason"]) in explained else None


def _explain(row: AnyDecision) -> str:
    return explain_reason(row["reason"], _get_words(row))


def _format_also_waiting(waiting: Sequence[WaitingAttemptJson]) -> str:
    first, more = waiting[0], f" (and {len(waiting) - 1} more)" if len(waiting) > 1 else ""
    due = f" due {_format_time(first['scheduled_at'])}" if first.get("scheduled_at") else ""
    return f"waiting now: the attempt{due}{more}: {sanitize(first.get('detail'))}"


def _fetch_conditions(node: NodeClient) -> list[ConditionJson]:
    """Fetch the node's current conditions, such as a full store. The decisions are worth showing without them."""
    try:
        return to_rows(node.get(ClusterJson, "/cluster").get("conditions", []))
    except NodeError:
        return []


def _print_lines(facts: _JobFacts, lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(convert_times(line, choose_shown_zone(facts.entry)))


def _fetch_decisions(node: NodeClient, job: str) -> Decisions:
    """Fetch the decisions of a node and its peers. A node that cannot query peers returns only its own."""
    document = node.get(DecisionsJson, build_job_path(job, f"/decisions?limit={FULL_LIMIT}&fleet=true"))
    nodes = _require_rows(document.get("nodes", []), "nodes", NODE_KEYS)
    rows = _require_rows(document.get("decisions"), "decisions", DECISION_KEYS)
    return Decisions(rows, document.get("channel"), nodes)


def _fetch_runs(node: NodeClient, job: str, limit: int) -> list[HistoryRow]:
    document = node.get(RunsJson, build_job_path(job, f"/runs?limit={limit}"))
    return [*_require_rows(document.get("runs"), "runs", RUN_KEYS)]


def _fetch_history(
    node: NodeClient, job: str, matches: Sequence[AnyDecision], at: float = math.inf
) -> list[HistoryRow]:
    """Fetch the job's runs, newest first. Fetch all only if the first page does not cover ``matches`` and ``at``."""
    rows = _fetch_runs(node, job, FIRST_LIMIT)
    ids = {row["run_id"] for row in rows}
    # A run that was repeated later has an old scheduled time, so only its end says how far back the page goes.
    times = (row.get("finished_at") or row["scheduled_at"] for row in rows)
    since = min((_parse_time(iso) for iso in times if isinstance(iso, str)), default=0)
    covered = all(row["run_id"] in ids or (row["run_id"] is None and _get_due_time(row) >= since) for row in matches)
    enough = len(rows) < FIRST_LIMIT or (covered and (bool(matches) or at >= since))
    return rows if enough else _fetch_runs(node, job, FULL_LIMIT)


def _check_not_due(facts: _JobFacts, found: _Found, moment: TimeArgument) -> WhyJson | None:
    """Fetch the reason why the job was not due at ``moment``.

    Return None if it was due, or if the time is in the future and no calendar excludes it.
    """
    # A gap also covers the times between its occurrences, so it does not show that the job was due.
    if any(row.get("source") != HISTORY or "count" not in _get_evidence(row) for row in found.matches):
        return None
    node, job, now, zone = facts.node, facts.job, facts.now, get_job_zone(facts.entry)
    spans = moment.get_spans(now, zone)
    if spans[0][0] > now:
        reason = fetch_not_due_reason(node, job, *spans[0]) if facts.has_calendars else None
        return reason if reason is not None and reason.get("excluded") else None
    if moment.instant is None and moment.is_in_dst_gap(now, zone):
        # A skipped time maps to an hour earlier and later. Occurrences at those times are irrelevant.
        return fetch_not_due_reason(node, job, spans[0][0], spans[0][0])
    matches = [fetch_not_due_reason(node, job, start, end) for start, end in spans]
    return matches[0] if all(result is not None for result in matches) else None


def _require_rows(rows: list[_Answer] | None, key: str, needed: Sequence[str]) -> list[_Answer]:
    if not isinstance(rows, list):
        raise NodeError(f"the answer has no {key}: is this the API of a cronstable 2?")
    matches = [row for row in to_rows(rows) if all(name in row for name in needed)]
    if len(matches) < len(rows):
        raise NodeError(f"some {key} lack {', '.join(needed)}: is this the API of a cronstable 2?")
    return matches


def _filter_by_time(rows: Iterable[AnyDecision], spans: list[tuple[int, int]]) -> list[AnyDecision]:
    """Return the decisions about times within ``spans``, including those that cover several occurrences."""
    return [
        row
        for row in rows
        for first, last in _get_covered_range(row)
        if any(first < end and start <= last for start, end in spans)
    ]


def _get_covered_range(row: AnyDecision) -> Iterator[tuple[int, int]]:
    scheduled_at, evidence = row.get("scheduled_at"), row.get("evidence")
    if not isinstance(scheduled_at, str):
        return
    at = _parse_time(scheduled_at)
    first = evidence.get("first") if isinstance(evidence, dict) else None
    yield (int(first) if isinstance(first, int | float) and first < at else at), at


def _get_due_time(row: AnyDecision) -> float:
    """Return a decision's scheduled time as Unix time, or infinity if it has none."""
    return _parse_time(row["scheduled_at"]) if isinstance(row["scheduled_at"], str) else float("inf")


def _group_by_time(rows: Iterable[AnyDecision]) -> list[list[AnyDecision]]:
    """Group consecutive decisions by scheduled time. A decision without one forms its own group."""
    groups: list[list[AnyDecision]] = []
    for row in rows:
        same = bool(groups) and row["scheduled_at"] is not None and groups[-1][0]["scheduled_at"] == row["scheduled_at"]
        if same:
            groups[-1].append(row)
        else:
            groups.append([row])
    return groups


def _find_runs(row: AnyDecision, history: list[HistoryRow], answer: Decisions) -> list[HistoryRow]:
    """Return the ``runs`` of a decision in ``--json``, oldest first. A peer's decision has none."""
    if row.get("source") != HISTORY and not answer.filter_local([row]):
        return []
    due = row["scheduled_at"]
    local = [
        run for run in history if run["run_id"] == row["run_id"] or (due is not None and run["scheduled_at"] == due)
    ]
    is_skip = row.get("source") == HISTORY and row["verdict"] == "skip"
    return [] if is_skip else [run for run in reversed(local) if run["run_id"] is not None]


def _explain_no_match(facts: _JobFacts, moment: TimeArgument | None) -> str:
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
    start, _ = moment.get_spans(now, get_job_zone(entry))[0]
    if start > now:
        return f"{job!r} at {format_rfc3339(start)}: that time is in the future{due}"
    since = (
        f" (it remembers {len(rows)}, back to {_format_time(rows[-1]['decided_at'])})"
        if rows
        else " (it remembers none)"
    )
    return f"{node.label} remembers no decision about {job!r} at {format_rfc3339(start)}{since}{due}"


def _format_group(facts: _JobFacts, group: Sequence[AnyDecision], history: list[HistoryRow]) -> Iterator[str]:
    """Yield the lines that describe all nodes' decisions about one scheduled time."""
    due = group[0]["scheduled_at"]
    started = {row["run_id"] for row in group}
    left = [
        run
        for run in reversed(history)
        if run["run_id"] is not None and (run["run_id"] in started or (due is not None and run["scheduled_at"] == due))
    ]
    yield f"{facts.job}, {_describe_cause(group[0], left)}"
    for row, runs in _assign_runs(group, left, per_node=facts.per_node):
        yield from _format_decision(row, runs, facts.answer, is_settled=group[0]["verdict"] == "run")
    is_complete = due is None or any(row.get("source") == HISTORY or row.get("waiting") for row in group)
    if not is_complete:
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
        own = [
            run
            for run in candidates
            if run["run_id"] not in others and (not per_node or run.get("node") == row["node"])
        ]
        runs = [run for run in runs if run not in own]
        yield row, own


def _format_undecided(group: Sequence[AnyDecision], answer: Decisions) -> Iterator[str]:
    """Yield a line for each node that answered, but has no decision in ``group``."""
    decided = {row["node"] for row in group}
    for node in answer.nodes:
        if node["answered"] is True and node["node"] not in decided:
            rows = [row for row in answer.rows if row["node"] == node["node"]]
            since = (
                f"it reports {len(rows)}, back to {_format_time(rows[-1]['decided_at'])}" if rows else "it reports none"
            )
            yield f"  no decision of {node['node']} ({since})"


def _describe_cause(row: AnyDecision, runs: Sequence[HistoryRow]) -> str:
    if row["scheduled_at"] is not None:
        return f"due {_format_time(row['scheduled_at'])}"
    run, at = to_object(runs[0] if runs else None), _format_time(row["decided_at"])
    if row["reason"] == Reason.MANUAL or run.get("trigger") == "manual":
        wanted = run.get("scheduled_at")
        return f"started by hand at {at}{'' if wanted is None else f' for {_format_time(wanted)}'}"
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
    return f": {sanitize(explain_skip(str(row['reason']), _get_words(row)))}"


def _format_held_back(row: AnyDecision, waiting: WaitingAttemptJson) -> Iterator[str]:
    attempt, deadline = name_attempt(waiting), waiting.get("deadline")
    yield f"  {f'{attempt} is ' if attempt else ''}held back on {row['node']}{_format_reason(row)}"
    end = f"missed if it still waits at {_format_time(deadline)}" if deadline else "no deadline"
    yield f"    since {_format_time(row['decided_at'])}; {end}"


def _format_runs(row: AnyDecision, runs: list[HistoryRow], answer: Decisions) -> Iterator[str]:
    """Yield a line for each of the ``runs``, and one for the decision's own run if it is not among them."""
    if row["run_id"] is not None and row["run_id"] not in [run["run_id"] for run in runs]:
        here = row.get("source") == HISTORY or bool(answer.filter_local([row]))
        yield f"    run {row['run_id']}: " + (
            "still running, or older than the node's history" if here else f"ask {row['node']} what came of it"
        )
    for run in runs:
        yield f"    run {run['run_id']}{_format_origin(run, row)}: {_format_outcome(run)}"


def _format_all_evidence(row: AnyDecision) -> str:
    if _is_routine(row):
        return ""
    hidden = INTERNAL_KEYS | ({"detail"} if _get_words(row) else set())
    shown = ((name, value) for name, value in _get_evidence(row).items() if name not in hidden)
    return ", ".join(f"{name}: {_format_evidence(name, value)}" for name, value in shown)


def _find_node_to_ask(row: AnyDecision, answer: Decisions) -> Json:
    """Return the node to which a skip left the occurrence, or None if that node has answered itself."""
    evidence = _get_evidence(row)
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
    return f"{outcome}{elapsed}{cause and f': {sanitize(cause)}'}"


def _format_evidence(name: str, value: Json) -> str:
    if name in WALL_TIME_KEYS and isinstance(value, int | float):
        return _format_unix_time(value)
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "none" if value is None else f"{value:.3f}" if isinstance(value, float) else str(value)


def _format_unix_time(seconds: float) -> str:
    """Format a Unix time. Show the raw number if it is out of range, as can happen with an edited lease file."""
    try:
        return format_rfc3339(int(seconds))
    except (OverflowError, ValueError, OSError):
        return str(seconds)


def _format_time(iso: str | None) -> str:
    """Format an API timestamp in whole seconds."""
    return format_rfc3339(_parse_time(iso)) if isinstance(iso, str) else str(iso)


def _parse_time(iso: str) -> int:
    try:
        return int(datetime.fromisoformat(iso).timestamp() // 1)
    except ValueError:
        raise NodeError(f"the node sent the invalid time {iso!r}") from None
