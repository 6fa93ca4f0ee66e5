"""``cronstable why``, which explains why a job ran, was skipped or missed, or is waiting."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, tzinfo

import click

from cronstable.model.decision import Reason
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, to_object
from cronstable_daemon.cli.remote.date_check import explain_other_date
from cronstable_daemon.cli.remote.error_hints import fetch_suggestion
from cronstable_daemon.cli.remote.history.audit import list_node_options
from cronstable_daemon.cli.remote.node_options import JOB, node_options
from cronstable_daemon.cli.remote.start_options import read_node_time
from cronstable_daemon.cli.remote.time_of_day import TimeArgument, get_job_zone, parse_moment
from cronstable_daemon.cli.remote.waiting import HistoryRow, explain_reason, explain_skip, format_retry
from cronstable_daemon.cli.remote.why_history import HISTORY, AnyDecision
from cronstable_daemon.cli.remote.why_not_due import format_not_due
from cronstable_daemon.cli.remote.why_records import (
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
from cronstable_daemon.cli.remote.why_text import (
    explain_no_record,
    format_answer,
    format_notes,
    format_present,
    format_repair,
    judge_found,
)
from cronstable_daemon.cli.remote.why_verdict import Verdict, name_decision
from cronstable_daemon.cli.schedule_tools import read_clock
from cronstable_daemon.cli.terminal import convert_times, sanitize, show_json
from cronstable_daemon.http_api.schedules import WhyJson
from cronstable_daemon.http_api.summary import ConditionJson, SummaryJson


@click.command("why")
@click.argument("job", type=JOB)
@click.argument("when", metavar="[T]", required=False)
@node_options
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.pass_context
def why_command(context: click.Context, job: str, when: str | None, node: NodeClient, as_json: bool) -> None:
    """Say what became of JOB at T, why, and how to repair it.

    \b
    cronstable why nightly-backup
    cronstable why nightly-backup 02:30
    cronstable why nightly-backup 2026-11-30 --json

    T is a scheduled time, such as 2026-11-30T02:30:00Z, 02:30 for today in the job's time zone, or a whole day such as
    2026-11-30. It defaults to the latest one. If JOB was not due at T, the output explains its schedule. If a calendar
    excludes T, it names the calendar and the entry, also for a T in the future.

    The answer is based on this node's decisions and on the history. Other nodes add their
    decisions only with gossip or cluster.observability.

    Exit code: 0 on success, 1 if the request fails or there is no record, 2 for wrong usage.
    """
    moment = None if when is None else parse_moment(when)
    try:
        facts = fetch_facts(node, job, read_clock(context))
    except ErrorResponse as error:
        left_out = error.refusal.values.get("left_out")
        if not isinstance(left_out, list):
            raise
        _print_lines(_explain_left_out(node, job, left_out), UTC, err=as_json)
        context.exit(1)
    if moment is not None and moment.day is not None:
        _warn_of_other_date(facts, moment)
    found = fetch_latest_records(facts) if moment is None else fetch_records_at(facts, moment)
    if moment is not None and (schedule := check_not_due(facts, found, moment)) is not None:
        if as_json:
            gaps = _describe_decisions(found.matches, found.history, facts.answer)
            show_json({"job": job, "decisions": gaps, "schedule": schedule, **facts.answer.fleet})
        else:
            _print_lines(_format_not_due(facts, found, moment, schedule), facts.zone)
        return
    conditions = fetch_conditions(node)
    has_record = bool(found.matches or found.excluded)
    if as_json and has_record:
        show_json(_describe_answer(facts, found, conditions))
        return
    verdicts = judge_found(facts, found)
    _print_lines(_format_lines(facts, found, verdicts, moment), facts.zone, err=as_json)
    _print_lines(format_notes(facts, verdicts, conditions), facts.zone, err=as_json)
    for line in format_repair(facts, verdicts, found.history, list_node_options(context.params, node)):
        click.echo(line, err=as_json)
    if not has_record:
        context.exit(1)


def _format_lines(
    facts: JobFacts, found: FoundRecords, verdicts: Sequence[Verdict], moment: TimeArgument | None
) -> list[str]:
    """Return the answer. Without a time, the question is about the present, which therefore comes first."""
    present = [*format_present(facts)]
    is_paused_skip = bool(verdicts) and verdicts[0].skip[0] == Reason.PAUSED
    if moment is None and is_paused_skip and facts.entry.get("paused"):
        return present  # The skip would only repeat the pause.
    if found.matches or found.excluded:
        past = [*format_answer(facts, found, verdicts)]
    elif moment is not None:
        past = [*explain_no_record(facts, moment.get_spans(facts.now, get_job_zone(facts.entry))[0])]
    else:
        past = [] if present else [*explain_no_record(facts, None)]
    return present + past if moment is None else past + present


def _format_not_due(facts: JobFacts, found: FoundRecords, moment: TimeArgument, schedule: WhyJson) -> Iterator[str]:
    zone = get_job_zone(facts.entry)
    in_gap = moment.is_in_dst_gap(facts.now, zone)
    asked = moment.text if in_gap or moment.day else facts.format_time(moment.get_first_second(facts.now, zone))
    yield from format_not_due(facts.job, asked, schedule, in_gap=in_gap, is_day=bool(moment.day))
    for gap in found.matches:
        state = name_decision(gap)
        yield f"  around that time: {state}: {explain_skip(gap['reason'], get_explanation(gap))}"


def _explain_left_out(node: NodeClient, job: str, names: Collection[str]) -> Iterator[str]:
    """Yield the answer about a job that the node lacks while some files have errors. It may not know their jobs."""
    if job in names:
        yield f"{job} is not loaded, because its file has errors."
    else:
        yield f"{job} is not loaded. It may be in a file that has errors{fetch_suggestion(node, [job]) or '.'}"
    with suppress(NodeError):
        reload = to_object(node.get(SummaryJson, "/summary").get("reload"))
        errors = reload.get("faults") or reload.get("error") or ""
        yield from (f"  {line.strip()}" for line in errors.strip().splitlines())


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
    if window := facts.entry.get("maintenance"):
        document["maintenance"] = window
    if mute := facts.entry.get("muted"):
        document["muted"] = mute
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


def _print_lines(lines: Iterable[str], zone: tzinfo | None, *, err: bool = False) -> None:
    """Print sentences, which may have a node's own words and times. With ``--json``, they are kept out of stdout."""
    for line in lines:
        click.echo(convert_times(sanitize(line), zone), err=err)


def _find_runs(row: AnyDecision, history: list[HistoryRow], answer: Decisions) -> list[HistoryRow]:
    """Return the ``runs`` of a decision in ``--json``, oldest first. A peer's decision has none."""
    if row.get("source") != HISTORY and not answer.filter_local([row]):
        return []
    if row.get("source") == HISTORY and row["verdict"] == "skip":
        return []
    return select_runs(history, [row])
