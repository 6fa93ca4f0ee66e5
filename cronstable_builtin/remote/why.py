"""``cronstable why``, which explains why a job ran, was skipped or missed, or is waiting."""

from __future__ import annotations

from collections.abc import Iterable

import click

from cronstable.cli.schedule_tools import read_clock
from cronstable.cli.terminal import convert_times, show_json
from cronstable_builtin.answers.summary import ConditionJson
from cronstable_builtin.remote.client import NodeClient, NodeError
from cronstable_builtin.remote.date_check import explain_other_date
from cronstable_builtin.remote.node_options import JOB, node_options
from cronstable_builtin.remote.start_options import read_node_time
from cronstable_builtin.remote.time_of_day import TimeArgument, choose_shown_zone, get_job_zone, parse_moment
from cronstable_builtin.remote.waiting import HistoryRow, explain_reason, format_retry
from cronstable_builtin.remote.why_history import HISTORY, AnyDecision
from cronstable_builtin.remote.why_records import (
    Decisions,
    FoundRecords,
    JobFacts,
    check_not_due,
    fetch_conditions,
    fetch_facts,
    fetch_latest_records,
    fetch_records_at,
    get_explanation,
    select_runs,
)
from cronstable_builtin.remote.why_text import explain_no_match, format_answer, format_not_due_answer, format_notes


@click.command("why")
@click.argument("job", type=JOB)
@click.argument("when", metavar="[T]", required=False)
@node_options
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.pass_context
def why_command(context: click.Context, job: str, when: str | None, node: NodeClient, as_json: bool) -> None:
    """Explain why JOB ran at T, was skipped or missed, or is waiting.

    \b
    cronstable why nightly-backup
    cronstable why nightly-backup 02:30
    cronstable why nightly-backup 2026-11-30 --json

    T is a scheduled time, such as 2026-11-30T02:30:00Z, 02:30 for today in the job's time zone, or a whole day such as
    2026-11-30. It defaults to the latest one. If JOB was not due at T, the output explains its schedule. If a calendar
    excludes T, it names the calendar and the entry, also for a T in the future.

    The cluster's verdict comes first. It is based on this node's decisions and on the history. Other nodes add their
    decisions only with gossip or cluster.observability.

    Exit code: 0 on success, 1 if the request fails or no decision is remembered, 2 for wrong usage.
    """
    moment = None if when is None else parse_moment(when)
    facts = fetch_facts(node, job, read_clock(context))
    if moment is not None and moment.day is not None:
        _warn_of_other_date(facts, moment)
    found = fetch_latest_records(facts) if moment is None else fetch_records_at(facts, moment)
    if moment is not None and (schedule := check_not_due(facts, found, moment)) is not None:
        if as_json:
            gaps = _describe_decisions(found.matches, found.history, facts.answer)
            show_json({"job": job, "decisions": gaps, "schedule": schedule, **facts.answer.fleet})
        else:
            _print_lines(facts, format_not_due_answer(facts, found, moment, schedule))
        return
    conditions = fetch_conditions(node)
    notes = list(format_notes(facts, found, conditions))
    if not found.matches and not found.excluded:
        message = "\n".join([explain_no_match(facts, moment), *notes])
        raise NodeError(convert_times(message, choose_shown_zone(facts.entry)))
    if as_json:
        show_json(_describe_answer(facts, found, conditions))
    else:
        _print_lines(facts, format_answer(facts, found))
        _print_lines(facts, notes)


def _warn_of_other_date(facts: JobFacts, moment: TimeArgument) -> None:
    try:
        now = read_node_time(facts.node)
    except NodeError:
        return  # The answer does not depend on this check.
    if warning := explain_other_date(facts.node, facts.job, get_job_zone(facts.entry), moment, now):
        click.echo(f"cronstable: warning: {warning}", err=True)


def _describe_answer(facts: JobFacts, found: FoundRecords, conditions: list[ConditionJson]) -> dict[str, object]:
    """Return the object that ``--json`` prints."""
    answer = facts.answer
    added = [row for row in found.matches if row.get("source") == HISTORY]
    entries = _describe_decisions(found.decided, found.history, answer) + _describe_decisions(added, found.runs, answer)
    document = {"job": facts.job, "decisions": entries, **answer.fleet}
    if conditions:
        document["conditions"] = conditions
    if format_retry(facts.entry, facts.now):
        document["retry"] = facts.entry["retry"]
    if pauses := facts.entry.get("paused_ancestors"):
        document["paused_ancestors"] = pauses
    if found.excluded:
        document["excluded"] = found.excluded
    return document


def _describe_decisions(rows: Iterable[AnyDecision], history: list[HistoryRow], answer: Decisions) -> list[object]:
    return [
        {
            **row,
            "because": None if row["reason"] is None else _explain(row),
            "runs": _find_runs(row, history, answer),
        }
        for row in rows
    ]


def _explain(row: AnyDecision) -> str:
    return explain_reason(row["reason"], get_explanation(row))


def _print_lines(facts: JobFacts, lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(convert_times(line, choose_shown_zone(facts.entry)))


def _find_runs(row: AnyDecision, history: list[HistoryRow], answer: Decisions) -> list[HistoryRow]:
    """Return the ``runs`` of a decision in ``--json``, oldest first. A peer's decision has none."""
    if row.get("source") != HISTORY and not answer.filter_local([row]):
        return []
    if row.get("source") == HISTORY and row["verdict"] == "skip":
        return []
    return select_runs(history, [row])
