"""Writes the subject and the text of a job's report. Times are in the job's zone, as commands read them."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, tzinfo
from typing import Final, TypeAlias

from cronstable.model.account import Series, is_dropped, judge_row
from cronstable.model.decision import STUCK, UNSTORED, because
from cronstable.model.hooks import Alert
from cronstable.model.job import ClusterPolicy
from cronstable.model.job_state import explain_release
from cronstable.model.output import DISCARDED, explain_missing_output, is_shortened, split_lines
from cronstable.model.printable import format_count, strip_controls
from cronstable.model.runs import INTERRUPTED, MISSING_OUTPUT, Outcome, RowKind, RunRecord, Trigger
from cronstable.plugin.contract.notifier import SAMPLE_NAME, Report

NAMED_JOBS: Final = 10
NAMED_SERIES: Final = 5
MAX_ERROR_LENGTH: Final = 300
LONG_OUTPUT: Final = 1_000
"""Characters of output above which a chat or paging service may shorten the message."""
CHAT_LINES: Final = 20
CHAT_LINE_LENGTH: Final = 200
_EVENT_PHRASES: Final = {
    "onSuccess": "succeeded",
    "onFailure": "failed",
    "onPermanentFailure": "failed for good",
    "onLate": "is late",
}
_LOST_NODE_TEXTS: Final = {
    INTERRUPTED: "interrupted: its node went down, and the run has no known result",
    f"{INTERRUPTED}: may have started": "interrupted: its node went down, and the run may have started",
}

_Line: TypeAlias = tuple[str, str]
"""A label and its text. A line without text is left out."""


def format_subject(report: Report) -> str:
    """Return what has happened to the job, in one line."""
    if report.record.skip_reason == UNSTORED:
        phrase = "may run twice"
    else:
        phrase = _EVENT_PHRASES[report.event] if report.alert is None else _name_alert(report.record, report.alert)
    return f"Cron job '{report.job.name}' {phrase}"


def _name_alert(record: RunRecord, alert: Alert) -> str:
    if alert.undone:
        left = _count_undone(alert)
        return f"runs again, but {left}" if alert.kind == "recovered" else f"still needs a repair: {left}"
    if alert.kind == "recovered":
        return "has recovered" if record.kind is not RowKind.DISMISSAL else "needs no repair any more"
    is_first = alert.kind == "failing"
    if record.skip_reason == STUCK:
        return "is stuck" if is_first else "has not succeeded since it got stuck"
    if record.outcome is Outcome.SKIPPED or is_dropped(record):
        runs = format_count(max(record.occurrences, alert.streak), "run")
        return f"missed {runs}" if is_first else "has not succeeded since it missed a run"
    if record.kind is RowKind.CANCELLED:
        return "is held after a cancelled run" if is_first else "is still held"
    if record.interrupted:
        return "was interrupted" if is_first else "has not succeeded since it was interrupted"
    return "is failing" if is_first else "is still failing"


def _count_undone(alert: Alert) -> str:
    count = sum(each.count for each in alert.undone)
    return f"{format_count(count, 'occurrence')} {'is' if count == 1 else 'are'} not done"


def describe_missed(record: RunRecord, zone: tzinfo | None = UTC) -> str:
    """Return the reason of an alert about a skip, or about a run that was replaced."""
    if record.skip_reason == STUCK:
        return record.skip_detail or STUCK
    first, last = (_format_time(at, zone) for at in (record.key.scheduled_at, record.skipped_until))
    due = f"at {first}" if last in ("", first) else f"from {first} to {last}"
    runs, reason = format_count(record.occurrences, "run"), record.skip_reason
    if reason is None:
        return f"missed {runs}, due {due}: {record.fail_text}, because its concurrencyPolicy is Replace"
    return f"missed {runs}, due {due}: {because(reason, record.skip_detail)} ({reason})"


def format_short_message(report: Report, reason: str, stdout: str | None, stderr: str | None) -> str:
    """Return the report for a chat, with at most ``CHAT_LINES`` last lines of its output. stderr gets half or more."""
    out, err = (split_lines(strip_controls(text or "").rstrip()) for text in (stdout, stderr))
    err_count = min(len(err), max(CHAT_LINES // 2, CHAT_LINES - len(out)))
    stdout, stderr = _format_tail(out, CHAT_LINES - err_count), _format_tail(err, err_count)
    is_cut = (stdout, stderr) != ("\n".join(out), "\n".join(err))
    reason = _cut_middle(" ".join(strip_controls(reason).split()), LONG_OUTPUT)
    return format_message(report, reason, stdout, stderr, is_cut=is_cut)


def _format_tail(lines: list[str], count: int) -> str:
    kept = lines if len(lines) <= count else ["[... earlier lines omitted ...]", *lines[-count:]]
    return "\n".join(_cut_middle(line, CHAT_LINE_LENGTH) for line in kept)


def _cut_middle(line: str, length: int) -> str:
    return line if len(line) <= length else f"{line[: length // 2]} [...] {line[-length // 2 :]}"


def format_message(report: Report, reason: str, stdout: str | None, stderr: str | None, *, is_cut: bool = False) -> str:
    """Return the report as text. A success without output gives an empty string, which suppresses the mail.

    ``is_cut``: the streams are only a part of the record's, and have no marker for that.
    """
    if report.alert is not None and (report.alert.undone or report.alert.kind == "recovered"):
        return _format_recovery(report, report.alert) + "\n"
    streams = [f"{name}:\n{text.rstrip()}" for name, text in (("stderr", stderr), ("stdout", stdout)) if text]
    if report.event == "onSuccess" and not streams:
        return ""
    lines = [*_list_cause(report, reason, stderr), *_list_place(report)]
    if report.record.skip_reason == UNSTORED:
        lines += [("run", report.record.key.run_id), ("details", report.url or "")]
    else:
        lines += [*_list_advice(report), ("details", report.url or ""), *_list_streak(report), *_list_run(report)]
        lines += _list_output_advice(report, "\n".join(streams), is_cut=is_cut)
    return "\n\n".join([_join_lines(lines), *streams]) + "\n"


def _list_cause(report: Report, reason: str, stderr: str | None) -> Iterator[_Line]:
    record = report.record
    if report.alert is not None and (record.missed or is_dropped(record)):
        reason = describe_missed(record, report.job.schedule.zone)
    yield "reason", _LOST_NODE_TEXTS.get(reason, reason)
    if record.outcome is Outcome.FAILURE and (stderr := (stderr or "").partition(MISSING_OUTPUT)[0]):
        line, half = stderr.rstrip().rpartition("\n")[2].strip(), MAX_ERROR_LENGTH // 2
        yield "error", line if len(line) <= MAX_ERROR_LENGTH else f"{line[:half]} [...] {line[-half:]}"


def _list_place(report: Report) -> Iterator[_Line]:
    job, node = report.job, report.record.node or report.node
    yield "job", job.name
    yield "description", " ".join(job.options.description.split())
    yield "scheduled for", _format_time(report.record.key.nominal_time, job.schedule.zone)
    yield "node", node
    # The machine that sends the report need not be the one that ran the job.
    if report.host != node and report.node in ("", node):
        yield "host", report.host
    yield "ran as", report.record.handle or ""


def _find_own_node(report: Report) -> str | None:
    """Return the node that a repair must reach, if each node runs the job for itself."""
    options, node = report.job.options, report.record.node or report.node
    return node if node and options.cluster_policy is ClusterPolicy.EVERY_NODE and options.runs_on(node) else None


def _format_target(job: str, node: str | None) -> str:
    return shlex.join([job] if node is None else [job, "--node", node])


def _list_advice(report: Report) -> Iterator[_Line]:
    job, record, name = report.job, report.record, shlex.quote(report.job.name)
    more = f" and {len(report.blocked) - NAMED_JOBS} more" if len(report.blocked) > NAMED_JOBS else ""
    yield "blocks", ", ".join(report.blocked[:NAMED_JOBS]) + more
    is_final = report.event == "onPermanentFailure" or report.alert is not None
    node = _find_own_node(report)
    target = _format_target(job.name, node)
    if record.skip_reason == STUCK:
        yield "to look", f"cronstable logs {target}"
        yield "to end it" if node is None else f"to end it, on node {node}", f"cronstable cancel {name}"
    elif is_final and record.key.scheduled_at is not None:
        at = _format_time(record.key.scheduled_at, job.schedule.zone)
        needs_force = judge_row(record).may_have_run and not job.options.rerun_unfinished
        yield from _list_repair(target, at, "to repair", needs_force=needs_force)
        if record.occurrences > 1:
            yield "to list all", f"cronstable audit {name} --from {at}"
    elif report.alert is not None and job.name != SAMPLE_NAME and not job.options.only_if_last_succeeded:
        yield "to close the alert", f"cronstable dismiss {target} --reason WHY"
    if is_final and job.options.only_if_last_succeeded and record.outcome is not Outcome.SKIPPED:
        yield "held", f"onlyIfLastSucceeded skips the job {explain_release(job.name, node)}"


def _list_repair(target: str, at: str, label: str, *, needs_force: bool) -> Iterator[_Line]:
    if needs_force:
        yield "check first", "the run may have succeeded, so repeating it needs --force"
        yield "if it has succeeded", f"cronstable dismiss {target} --scheduled-at {at} --succeeded"
    yield label, f"cronstable rerun {target} --scheduled-at {at}{' --force' if needs_force else ''}"


def _list_streak(report: Report) -> Iterator[_Line]:
    if (alert := report.alert) is not None:
        yield "failures in a row", str(alert.streak)
        yield "first failure", _format_time(alert.since, report.job.schedule.zone)
        yield "last success", _format_time(alert.last_success_at, report.job.schedule.zone) or "none known"


def _list_run(report: Report) -> Iterator[_Line]:
    if (record := report.record).outcome is not Outcome.SKIPPED:
        yield "exit code", "" if record.exit_code is None else str(record.exit_code)
        yield "started", _format_time(record.started_at, report.job.schedule.zone)
        yield "took", "" if record.duration is None else f"{record.duration:.1f} s"
        yield "retry", str(record.key.attempt) if record.key.trigger is Trigger.RETRY else ""
        yield "run", record.key.run_id


def _list_output_advice(report: Report, output: str, *, is_cut: bool) -> Iterator[_Line]:
    """Say why a failure's output is missing, and how to read the rest of a long or an interrupted one."""
    job, record = report.job, report.record
    is_failure = record.outcome is Outcome.FAILURE and report.event != "onLate" and job.name != SAMPLE_NAME
    # A runner writes its errors to stderr.
    if is_failure and not (job.runner and output):
        yield "output", explain_missing_output(job.options, is_empty=not output) or ""
    is_long = len(output) > LONG_OUTPUT or DISCARDED.strip() in output or any(map(is_shortened, output.split("\n")))
    may_have_log = record.interrupted and job.options.capture_stdout
    if (is_cut or is_long or may_have_log) and record.key.run_id:
        yield "to read the log", f"cronstable logs {shlex.quote(job.name)} --run {record.key.run_id}"


def _format_recovery(report: Report, alert: Alert) -> str:
    """Return one line, and more only if occurrences are still undone."""
    name, record, zone = report.job.name, report.record, report.job.schedule.zone
    if alert.undone:
        node = _find_own_node(report)
        lines = [line for each in alert.undone[:NAMED_SERIES] for line in _list_undone(each, zone, node)]
        if len(alert.undone) > NAMED_SERIES:
            lines += [("to list all", f"cronstable audit --from {_format_time(alert.undone[0].first, zone)}")]
        return f"{name} runs again, but {_count_undone(alert)}.\n{_join_lines([*lines, ('details', report.url or '')])}"
    if record.kind is RowKind.DISMISSAL:
        what = f"the incident of {name}" if record.key.scheduled_at is None else f"the work of {name} that was not done"
        return f"{record.key.started_by} has dismissed {what}: {record.skip_detail}"
    failures = format_count(alert.streak, "failure")
    text = f"{name} has recovered after {failures} since {_format_time(alert.since, zone)}."
    if record.confirmed and (at := record.key.nominal_time) is not None:
        text += f" {record.key.started_by} has confirmed the run of {_format_time(at, zone)}: {record.skip_detail}"
    return text


def _list_undone(series: Series, zone: tzinfo | None, node: str | None) -> Iterator[_Line]:
    """Describe a series. The commands for a skipped child name the ancestor that it waits for."""
    first, last = _format_time(series.first, zone), _format_time(series.last, zone)
    times = first if series.count == 1 else f"{format_count(series.count, 'occurrence')} from {first} to {last}"
    yield "not done", f"{series.job}, {times}: {series.text}"
    if series.blocked_by is None:
        target, label = _format_target(series.job, node), "to repair" if series.count == 1 else "to repair the first"
        yield from _list_repair(target, first, label, needs_force=series.may_have_run)
        span = f"--scheduled-at {first}" if series.count == 1 else f"--from {first} --to {last}"
        yield "to give up", f"cronstable dismiss {target} {span} --reason WHY"


def _join_lines(lines: Iterable[_Line]) -> str:
    return "\n".join(f"{name}: {text}" for name, text in lines if text)


def _format_time(at: float | None, zone: tzinfo | None) -> str:
    return "" if at is None else datetime.fromtimestamp(at, UTC).astimezone(zone).isoformat(timespec="seconds")
