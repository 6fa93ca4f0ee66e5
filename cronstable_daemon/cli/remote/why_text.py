"""Writes the answer of ``cronstable why`` as text. The first line is the answer, and the last one the repair."""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from cronstable.model.account import TOO_OLD
from cronstable.model.account.series import RULED_OUT, STDERR_ADVICE
from cronstable.model.decision import Reason
from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.printable import format_count
from cronstable.model.state_words import State, name_json_row
from cronstable_daemon.cli.postponed import format_postponement
from cronstable_daemon.cli.remote.client import to_object, to_rows
from cronstable_daemon.cli.remote.error_lines import fetch_error_line
from cronstable_daemon.cli.remote.history.audit_text import Reach, format_command
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.remote.state_table import describe_undone
from cronstable_daemon.cli.remote.waiting import (
    HistoryRow,
    explain_dismissal,
    explain_run,
    explain_skip,
    format_retry,
    is_on_time,
    name_caller,
    name_run,
)
from cronstable_daemon.cli.remote.why_not_due import format_exclusion
from cronstable_daemon.cli.remote.why_records import (
    FoundRecords,
    FoundRepair,
    JobFacts,
    fetch_account,
    fetch_ancestor_cause,
    fetch_repair,
    fetch_undone,
    get_evidence,
    get_explanation,
    group_by_time,
    require_time,
)
from cronstable_daemon.cli.remote.why_verdict import Verdict, judge_group, name_decision
from cronstable_daemon.cli.terminal import format_duration, sanitize
from cronstable_daemon.http_api.audit import CommandJson
from cronstable_daemon.http_api.jobs import BreachJson
from cronstable_daemon.http_api.summary import ConditionJson

MAX_TIMES_SHOWN: Final = 10
"""Maximum number of scheduled times in the text output. One minute can contain sixty."""
_VERBS: Final[dict[str, str]] = {
    State.OK: "ran ok at",
    State.FAILED: "failed at",
    State.MAY_HAVE_RUN: "may have run at",
    State.RUNNING: "is running, and was due at",
    State.WAITING: "is waiting, and was due at",
    State.INTERRUPTED: "was interrupted in its run of",
    State.NOT_KNOWN_HERE: "started at",
}
"""What follows the job's name. Any other state is written like "was missed at"."""
_BREACHES: Final = {
    "lateAfter": "a start is delayed by",
    "maxRuntime": "a run has taken",
    "maxTimeSinceSuccess": "it has had no success for",
    "minRuntime": "its last success took only",
}
"""By ``sla`` check, the words before the observed time."""
_NOT_DONE: Final = frozenset(
    {State.FAILED, State.INTERRUPTED, State.MAY_HAVE_RUN, State.MISSED, State.BLOCKED, State.CANCELLED}
)


def format_present(facts: JobFacts) -> Iterator[str]:
    """Yield a sentence for each thing about the job's present that no row tells, such as a pause."""
    job, entry = facts.job, facts.entry
    if entry.get("removed"):
        yield f"{job} is not in this node's configuration."
    elif entry.get("enabled") is False:
        yield f"{job} is disabled."
    if pause := to_object(entry.get("paused")):
        note = f" ({pause['note']})" if pause.get("note") else ""
        yield f"{job} is paused until {facts.format_time(pause.get('until'))}{note}."
    if (window := to_object(entry.get("maintenance"))).get("pauses"):
        until = facts.format_time(window["until"])
        yield f"{job} is paused by the maintenance window {window['window']} until {until}."
    if entry.get("health") == "stuck":
        yield f"{job} is stuck: {to_object(entry.get('incident')).get('skip_detail')}."
    sla = to_object(entry.get("sla"))
    if breaches := to_rows(sla.get("breaches")):
        yield f"{job} is late: {'; '.join(map(_format_breach, breaches))}."
    elif (late_at := sla.get("late_at")) and require_time(late_at) <= facts.now:
        yield f"{job} is late since {facts.format_time(late_at)}: {sla.get('late_text')}."
    if retry := format_retry(entry, facts.now):
        yield f"{job} is retrying: {retry}."
    if cause := entry.get("health_note"):
        yield f"{job} cannot start: {cause}."
    for ancestors in entry.get("paused_ancestors", ()):
        yield f"{job} is stopped by {ancestors['text']}."


def _format_breach(breach: BreachJson) -> str:
    check = str(breach.get("check"))
    seen = format_duration(breach.get("observed_seconds"))
    limit = format_duration(breach.get("threshold_seconds"))
    return f"{_BREACHES.get(check, 'it has measured')} {seen}, and `sla.{check}Seconds` is {limit}"


def judge_found(facts: JobFacts, found: FoundRecords) -> list[Verdict]:
    """Return the verdicts on the times that the text shows, newest first."""
    groups = group_by_time(found.matches)[:MAX_TIMES_SHOWN]
    return [verdict for group in groups for verdict in judge_group(group, found.runs, per_node=facts.per_node)]


def format_answer(facts: JobFacts, found: FoundRecords, verdicts: Sequence[Verdict]) -> Iterator[str]:
    """Yield a sentence for each verdict, with its details indented below it."""
    yield from format_exclusion(facts.job, found.excluded)
    for verdict in verdicts:
        yield _format_verdict(facts, verdict)
        yield from (f"  {line}" for line in _format_details(facts, verdict))
    if (more := len(group_by_time(found.matches)) - MAX_TIMES_SHOWN) > 0:
        yield f"and {format_count(more, 'earlier one')}; --json shows all"


def _format_verdict(facts: JobFacts, verdict: Verdict) -> str:
    verb = _VERBS.get(verdict.state, f"was {verdict.state} at")
    began = (verdict.row and verdict.row.get("started_at")) or verdict.decision["decided_at"]
    if verdict.scheduled_at is None:
        verb = verb.replace(", and was due at", " since")
    text = f"{facts.job} {verb} {facts.format_time(verdict.scheduled_at or began)}"
    if facts.per_node:
        text += f" on {verdict.node}"
    if cause := _explain(facts, verdict):
        text += f": {cause}"
    if (dismissal := verdict.dismissal) is not None:
        text = f"{text.removesuffix('.')}. It was {explain_dismissal(dismissal)}"
    return f"{text.removesuffix('.')}."


def _explain(facts: JobFacts, verdict: Verdict) -> str:
    row = verdict.row
    if verdict.state == State.DISMISSED:
        return ""
    if verdict.state == State.NOT_KNOWN_HERE:
        return "its result is not known here"
    if verdict.skip[0] in RULED_OUT and (named := fetch_ancestor_cause(facts, verdict.scheduled_at, verdict.node)):
        return explain_skip(verdict.skip[0], named)
    if row is None or row["outcome"] == "skipped":
        return explain_skip(*verdict.skip)
    error = fetch_error_line(facts.node, facts.job, row["run_id"]) if verdict.state == State.FAILED else ""
    text = explain_run(row, error)
    cause = EndCause.parse(row.get("fail_reason"))
    return f"{text}; {STDERR_ADVICE}" if cause.kind is EndKind.WROTE_TO_STDERR else text


def _format_details(facts: JobFacts, verdict: Verdict) -> Iterator[str]:
    """Yield the runs, and which node has decided what."""
    decision = verdict.decision
    evidence = get_evidence(decision)
    if (skip := verdict.first_skip) is not None:
        yield f"at first {name_decision(skip)}: {explain_skip(skip['reason'], get_explanation(skip))}"
    for run in verdict.runs:
        if not run.get("skip_detail"):  # Nothing ran for a confirmation.
            yield _format_run(facts, run, verdict)
    if verdict.state == State.NOT_KNOWN_HERE:
        yield f"run {decision['run_id']} on {verdict.node}" if decision["run_id"] else f"on {verdict.node}"
    elif isinstance(waiting := decision.get("waiting"), dict):
        deadline = facts.format_time(waiting.get("deadline"))
        end = f", and missed if it still waits at {deadline}" if deadline else ""
        yield f"on {verdict.node} since {facts.format_time(waiting.get('since'))}{end}"
    elif not verdict.runs and not facts.per_node:
        other = evidence.get("owner") or evidence.get("leader")
        if other not in (None, verdict.node) and verdict.state == State.MAY_HAVE_RUN:
            yield f"{verdict.node} left it to {other}; ask that node"
        elif facts.is_in_cluster:
            yield f"decided by {verdict.node}"
    if not verdict.runs and (error := evidence.get("store_error")):
        yield f"the cluster's store failed: {error}"
    if decision["verdict"] == "run" and decision["reason"] == Reason.TAKEN_OVER:
        yield explain_skip(decision["reason"], None)
    elif decision["verdict"] == "run" and decision["reason"] == Reason.CATCH_UP and not verdict.runs:
        yield explain_skip(decision["reason"], None)  # Otherwise the line of the run says which it was.
    if not verdict.runs and evidence.get("first") != evidence.get("last"):
        count = f"{evidence['count']} " if evidence.get("count") else ""
        first, last = facts.format_time(evidence.get("first")), facts.format_time(evidence.get("last"))
        yield f"one of the {count}occurrences from {first} to {last}"


def _format_run(facts: JobFacts, run: HistoryRow, verdict: Verdict) -> str:
    """Return the line of one attempt. It leaves out what the verdict has said."""
    notes = [name_run(run)]
    if run.get("trigger") == "reboot":
        notes.append("at boot")
    elif run.get("trigger") == "catchup" and not run.get("attempt"):
        notes.append("catch-up")
    if caller := name_caller(run.get("started_by")):
        notes.append(f"by {caller}")
    elif run.get("trigger") == "manual":
        notes.append("by hand")
    text = f"run {run['run_id']} on {run.get('node') or verdict.node}"
    if any(notes):
        text += f" ({', '.join(filter(None, notes))})"
    if run["scheduled_at"] and run.get("started_at") and not is_on_time(run):
        text += f" at {facts.format_time(run['started_at'])}"
    parts = [format_duration(run["duration"])]
    if len(verdict.runs) > 1 or run is not verdict.row:
        parts = [name_json_row(run), *parts]
    if run is not verdict.row:
        parts.append(explain_run(run))
    return ", ".join([text, *filter(None, parts)])


def format_notes(facts: JobFacts, verdicts: Sequence[Verdict], conditions: Iterable[ConditionJson]) -> Iterator[str]:
    """Yield what the answer may lack, and what is still to come."""
    for node in facts.answer.nodes:
        if node["answered"] is not True:
            yield f"No answer from {node['node'] or node['host']}: {node['problem']}"
    if facts.entry.get("runs_source") == "none":
        yield "The nodes share no history, so this answer lacks the results of other nodes."
    for row in conditions:
        # These explain no decision.
        if row.get("reason") not in ("restore-warning", "history-warning", "cron-warning", "zone-warning"):
            yield f"Now on this node: {row.get('message')}"
    shown = [verdict.decision.get("waiting") for verdict in verdicts]
    if others := [row for row in facts.waiting if row not in shown]:
        due = f" of {facts.format_time(others[0]['scheduled_at'])}" if others[0].get("scheduled_at") else ""
        more = f" (and {len(others) - 1} more)" if len(others) > 1 else ""
        yield f"The run{due}{more} is waiting: {others[0].get('detail')}."
    postponed = facts.entry.get("postponed")
    if postponed and not to_object(facts.entry.get("maintenance")).get("pauses"):  # Otherwise a line has said that.
        yield f"Its next start {format_postponement(postponed, facts.zone)}."
    if mute := facts.entry.get("muted"):
        note = f" ({mute['note']})" if mute.get("note") else ""
        yield f"{facts.job} is muted until {facts.format_time(mute.get('until'))}{note}."
    if facts.entry.get("retry"):
        yield "`cronstable rerun` starts the retry now, and `cronstable cancel` drops it."


def format_repair(
    facts: JobFacts, verdicts: Sequence[Verdict], history: Sequence[HistoryRow], reach: Reach
) -> Iterator[str]:
    """Yield the command that repairs the first verdict that needs one, or else the one that lists the job's repairs."""
    count = facts.entry.get("to_repair") or 0
    found = FoundRepair()
    if count:
        found = fetch_repair(facts, [(each.scheduled_at, each.node) for each in verdicts])
    if count > found.covered:
        command = shlex.join(["cronstable", "audit", "--to-repair", facts.job])
        undone = describe_undone(facts.entry, count)
        yield f"{facts.job} has {undone}. To list that: {_format_command(command, None, reach)}"
    if found.repair is not None:
        yield from _format_steps(facts, found.repair, found, reach)
    elif verdicts:
        yield from _format_optional_repair(facts, verdicts[0], history, reach)


def _format_optional_repair(
    facts: JobFacts, verdict: Verdict, history: Sequence[HistoryRow], reach: Reach
) -> Iterator[str]:
    """Yield the command for an occurrence that is not done, and that a later success has taken off the list."""
    if verdict.state not in _NOT_DONE or verdict.dismissal is not None or verdict.scheduled_at is None:
        return
    successes = (read_time(row.get("scheduled_at")) or 0 for row in history if row["outcome"] == "success")
    if max(successes, default=0) <= require_time(verdict.scheduled_at):
        return
    if (series := fetch_undone(facts, verdict.scheduled_at, verdict.node)) is None:
        return
    yield f"{facts.job} has succeeded since, so that time is not on the list to repair."
    repair = series["repair"]
    found = FoundRepair(repair, repair.get("confirm"), 1, repair["job"])
    yield from _format_steps(facts, repair, found, reach, purpose="To run it anyway")


def _format_steps(
    facts: JobFacts, repair: CommandJson, found: FoundRepair, reach: Reach, purpose: str = "To repair"
) -> Iterator[str]:
    """Yield the note and the commands of a repair."""
    _, confirm, covered, job = found
    repaired = sanitize(job or facts.job)  # A child's repair begins with its parent.
    if note := repair.get("note"):
        yield f"{repaired}: {sanitize(note)}."
    if confirm:
        yield f"If {repaired} has succeeded: {_format_command(confirm, repair, reach)}"
        label = "If it has not"
    elif repair["command"].startswith("cronstable dismiss"):
        label = "To dismiss it"
    else:
        label = purpose if covered == 1 else f"{purpose} all {covered:,}"
        if job not in (None, facts.job):
            label += f" ({repaired} runs first, and then {facts.job})"
    yield f"{label}: {_format_command(repair['command'], repair, reach)}"


def _format_command(command: str, repair: CommandJson | None, reach: Reach) -> str:
    return format_command(command, repair, reach).strip()


def explain_no_record(facts: JobFacts, span: tuple[int, int] | None) -> Iterator[str]:
    """Yield the answer about a time without a decision or a row. ``span`` is None if the job has none at all."""
    job = facts.job
    if span is not None:
        yield _explain_span(facts, *span)
    elif facts.entry.get("runs_note"):
        yield f"{job} has no run that is known here."
    elif (beginning := to_object(fetch_account(facts, 0, int(facts.now)).get("history"))).get("reason") == "restart":
        yield f"{job} has no run since {facts.format_time(beginning['begins'])}: {beginning['text']}."
    else:
        yield f"{job} has no run yet."
    wait = facts.entry.get("scheduled_in")
    if facts.entry.get("schedule") == "@manual":
        yield f"{job} runs only when started by hand."
    elif facts.entry.get("never_fires"):
        yield f"The schedule of {job} has no time left."
    elif isinstance(wait, int | float):
        due = facts.entry.get("next_timestamp") or round(facts.now + wait)
        yield f"{job} is due next at {facts.format_time(due)}."


def _explain_span(facts: JobFacts, start: int, end: int) -> str:
    """Say why a second, minute or day has no record. Only the node's account can rule out a run."""
    job, when = facts.job, facts.format_time(start)
    if start > facts.now:
        return f"{when} is in the future."
    account = fetch_account(facts, start, min(end - 1, int(facts.now)))
    for occurrence in account.get("occurrences", ())[:1]:
        when = facts.format_time(occurrence["scheduled_at"])
    beginning = to_object(account.get("history"))
    begins = facts.format_time(beginning.get("begins"))
    if beginning.get("reason") == "disabled":
        return f"{job} has no record of {when}."  # The next line says that it is disabled.
    if beginning.get("reason") == "new":
        change = str(beginning.get("text")).removesuffix(" then").replace("the job is new", "it was added")
        return f"{job} was not due at {when}: {change} later, at {begins}."
    if beginning.get("reason") == "trimmed":
        return f"{job} for {when} is {TOO_OLD}: its history begins at {begins}; {beginning.get('text')}."
    if begins:
        return f"{job} may have run at {when}: its history begins at {begins}; {beginning.get('text')}."
    if account.get("due") == 0:
        return f"{job} has not been due since {when}."  # The day's time is still to come.
    if account.get("open"):
        return f"{job} is waiting, and was due at {when}: it may still start."
    return f"{job} may have run at {when}: no run or skip is recorded."
