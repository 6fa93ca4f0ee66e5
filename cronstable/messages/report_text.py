"""Writes the subject and the text of a job's report. Times are in the job's zone, as commands read them."""

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, tzinfo
from typing import Final

from cronstable.model.account import Series, is_dropped, judge_row
from cronstable.model.account.series import MAY_BE_DONE
from cronstable.model.cluster_runs import UNENDED
from cronstable.model.decision import STUCK, UNSTORED, because
from cronstable.model.end_cause import OUTPUT_KEYS, EndKind
from cronstable.model.error_line import find_error_line
from cronstable.model.hooks import FAILURE_EVENTS, Alert
from cronstable.model.job import Job, only_shows_stdout
from cronstable.model.job_state import explain_release
from cronstable.model.output import DISCARDED, explain_missing_output, is_shortened, split_lines, truncate_output
from cronstable.model.policies import ClusterPolicy
from cronstable.model.printable import cut_middle, format_count, format_moment, format_names, strip_controls
from cronstable.model.repairs import Repair, RepairEntry, advise_alone, format_run_again
from cronstable.model.rows import is_edit_row
from cronstable.model.runs import Outcome, RowKind, RunRecord, Trigger
from cronstable.model.state_words import State, name_record
from cronstable.plugin.contract.notifier import SAMPLE_NAME, Report

NAMED_JOBS: Final = 10
NAMED_SERIES: Final = 5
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
_SHORT_RUN: Final = "minRuntime"
"""The one check of ``sla`` that is not about being late."""
_EXPLAINED_FURTHER: Final = frozenset({*OUTPUT_KEYS, EndKind.NODE_DOWN, EndKind.MAY_HAVE_STARTED})
_QUOTED: Final = re.compile(
    r"\\."  # an escaped character of a shell command
    r"|'[^']*'"
    r'|"(\\.|[^"\\])*"'
)
_PIPE: Final = re.compile(r"(?<![|>])\|(?!\|)")

type _Line = tuple[str, str]
"""A label and its text. A line without text is left out."""


def is_silent(report: Report) -> bool:
    """Return True if the job writes its own message, and this run has written none."""
    return _split_own_message(report) == []


def _split_own_message(report: Report) -> list[str] | None:
    """Return the lines of stdout if ``outputAsMessage`` applies to the report."""
    if report.event != "onSuccess" or report.alert is not None or not report.job.options.output_as_message:
        return None
    return strip_controls(report.record.stdout or "").strip().splitlines()


def format_subject(report: Report) -> str:
    """Return what has happened to the job, in one line."""
    if own := _split_own_message(report):
        return cut_middle(own[0], CHAT_LINE_LENGTH)
    if report.record.skip_reason == UNSTORED:
        phrase = "may run twice"
    else:
        phrase = _name_event(report) if report.alert is None else _name_alert(report.record, report.alert)
    return f"Cron job '{report.job.name}' {phrase}"


def _name_event(report: Report) -> str:
    """Return the words that follow the job's name in the subject of a hook's report."""
    if report.facts is not None and report.facts.check == _SHORT_RUN:
        return "has ended too soon"
    if report.record.outcome is Outcome.UNKNOWN and report.event in FAILURE_EVENTS:
        return "was interrupted" if report.event == "onFailure" else "was interrupted, and no retry follows"
    return _EVENT_PHRASES[report.event]


def _name_alert(record: RunRecord, alert: Alert) -> str:
    """Return the words that follow the job's name in the subject of an alert."""
    if is_edit_row(record):
        return f"was {record.skip_detail}, so its alert ends"
    listed = alert.undone or [each.series for each in _select_listed(record, alert)]
    if listed:
        left = _count_undone(listed)
        return f"runs again, but {left}" if alert.kind == "recovered" else f"still needs a repair: {left}"
    if alert.kind == "recovered":
        return "needs no repair any more" if ends_without_success(record) else "has recovered"
    is_first = alert.kind == "failing"
    if record.skip_reason == STUCK:
        return "is stuck" if is_first else "has not succeeded since it got stuck"
    if record.outcome is Outcome.SKIPPED or is_dropped(record):
        runs = format_count(max(record.occurrences, alert.missed), "run")
        missed = _name_miss(record)
        return f"{missed} {runs}" if is_first else f"has not succeeded since it {missed} a run"
    if record.kind is RowKind.CANCELLED:
        return "is held after a cancelled run" if is_first else "is still held"
    if record.outcome is Outcome.UNKNOWN:
        return "was interrupted" if is_first else "has not succeeded since it was interrupted"
    return "has failed" if is_first else "still needs a repair"


def ends_without_success(record: RunRecord) -> bool:
    """Return True if the row that ends an alert is a dismissal, or a run that had nothing to do."""
    return record.kind in (RowKind.DISMISSAL, RowKind.NOTHING_TO_DO)


def _name_miss(record: RunRecord) -> str:
    """Return the verb for a skip. A time that may have run is not said to have been missed."""
    return "may have missed" if name_record(record) == State.MAY_HAVE_RUN else "missed"


def _select_listed(record: RunRecord, alert: Alert) -> Sequence[RepairEntry]:
    """Return the occurrences that the message lists, or none if it is only about its run."""
    if alert.undone:
        return alert.to_repair
    own_time = record.key.nominal_time
    is_only_own_time = all(each.series.first == each.series.last == own_time for each in alert.to_repair)
    if is_only_own_time or record.skip_reason == STUCK:
        return ()
    return alert.to_repair


def _count_undone(listed: Sequence[Series]) -> str:
    count = sum(each.count for each in listed)
    return f"{format_count(count, 'occurrence')} {'is' if count == 1 else 'are'} not done"


def describe_missed(record: RunRecord) -> str:
    """Return the ``fail_reason`` of an alert about a skip. It is read alone, so it has the times and the code."""
    if record.skip_reason == STUCK:
        return explain_row(record)
    first, last = (format_time(at, UTC) for at in (record.key.scheduled_at, record.skipped_until))
    due = f"at {first}" if last in ("", first) else f"from {first} to {last}"
    return f"missed {format_count(record.occurrences, 'run')}, due {due}: {explain_row(record)} ({record.skip_reason})"


def _explain_missed(record: RunRecord, zone: tzinfo | None) -> str:
    """Return the reason in the message about a skip or a replaced run. Another line has its first time."""
    missed = f"{_name_miss(record)} {format_count(record.occurrences, 'run')}"
    if record.skipped_until not in (None, record.key.scheduled_at):
        missed += f", the last one due at {format_time(record.skipped_until, zone)}"
    if record.skip_reason is None:
        return f"{missed}: {record.fail_text}, because its concurrencyPolicy is Replace"
    return f"{missed}: {explain_row(record)}"


def explain_row(record: RunRecord) -> str:
    """Say why a run has failed, or why it has not started."""
    if record.skip_reason == STUCK:
        return record.skip_detail or STUCK
    if record.skip_reason is not None:
        return because(record.skip_reason, record.skip_detail)
    reason = record.end_cause.explain("full")
    if name_key_to_change(record) and record.exit_code is not None:
        return f"exit {record.exit_code}, but {reason}"
    return reason


def format_short_message(report: Report, reason: str, stdout: str | None, stderr: str | None) -> str:
    """Return the report for a chat, with at most ``CHAT_LINES`` last lines of its output. stderr gets half or more."""
    if own := _split_own_message(report):
        return _format_tail(own[1:] or own, CHAT_LINES) + "\n"
    out, err = (split_lines(strip_controls(text or "").rstrip()) for text in (stdout, stderr))
    err_count = min(len(err), max(CHAT_LINES // 2, CHAT_LINES - len(out)))
    stdout = _format_tail(out, CHAT_LINES - err_count)
    stderr = _format_tail(err, err_count)
    is_cut = (stdout, stderr) != ("\n".join(out), "\n".join(err))
    reason = cut_middle(" ".join(strip_controls(reason).split()), LONG_OUTPUT)
    return format_message(report, reason, stdout, stderr, is_cut=is_cut)


def _format_tail(lines: list[str], count: int) -> str:
    kept = lines if len(lines) <= count else ["[... earlier lines omitted ...]", *lines[-count:]]
    return "\n".join(cut_middle(line, CHAT_LINE_LENGTH) for line in kept)


def format_message(report: Report, reason: str, stdout: str | None, stderr: str | None, *, is_cut: bool = False) -> str:
    """Return the report as text. A success without output gives an empty string, which suppresses the mail.

    ``is_cut``: the streams are only a part of the record's, and have no marker for that.
    """
    if own := _split_own_message(report):
        body = own[1:] or own  # The first line is the subject. A single line is the body too.
        message, _ = truncate_output("\n".join(body) + "\n")
        return message or ""
    record, alert = report.record, report.alert
    error = find_error(record)
    if alert is not None and (listed := _select_listed(record, alert)):
        return _join_lines(_list_undone(report, listed, error)) + "\n"
    if alert is not None and alert.kind == "recovered" and not alert.undone:
        return _format_end(report, alert) + "\n"
    streams = {name: text.rstrip() for name, text in (("stderr", stderr), ("stdout", stdout)) if text}
    if report.event == "onSuccess" and not streams:
        return ""
    lines = [*_list_cause(report, reason), ("error", error), *list_keys_to_change([report])]
    if record.skip_reason == UNSTORED:
        lines += [*_list_context(report), ("run", record.key.run_id)]
    else:
        lines += [*_list_advice(report), *_list_context(report)]
        lines += _list_run(report) if alert is None else _list_streak(report, alert)
        lines += _list_output_advice(report, "\n".join(streams.values()), is_cut=is_cut)
    if alert is not None:
        streams = {name: text for name, text in streams.items() if text != error}  # The line `error` shows that text.
    output = (f"{name}:\n{text}" for name, text in streams.items())
    return "\n\n".join([_join_lines(lines), *output]) + "\n"


def _list_cause(report: Report, reason: str) -> Iterator[_Line]:
    record, zone = report.record, report.job.schedule.zone
    yield "job", report.job.name
    time = format_time(record.key.nominal_time, zone)
    date = record.key.scheduled_date
    yield "scheduled for", time
    if date and not time.startswith(date):  # The job has got another zone since.
        yield "scheduled date", date
    if report.alert is not None and record.key.nominal_time is None:
        yield "started", format_time(record.started_at, zone)
    if report.alert is not None and (record.missed or is_dropped(record)):
        reason = _explain_missed(record, zone)
    elif record.end_cause.kind in _EXPLAINED_FURTHER or (report.facts is not None and record.fail_reason):
        reason = explain_row(record)  # It says more than the variable `fail_text`, which has to stay as it is.
    yield "reason", reason


def find_error(record: RunRecord) -> str:
    """Return the error line of a run that has failed, and an empty string for any other row."""
    if record.outcome is not Outcome.FAILURE:
        return ""
    return record.error_line or find_error_line(record.stdout, record.stderr)


def name_key_to_change(record: RunRecord) -> str | None:
    """Return the key of ``failsWhen`` that has made a run fail only because the run wrote output."""
    return OUTPUT_KEYS.get(record.end_cause.kind)


def list_keys_to_change(reports: Sequence[Report]) -> Iterator[_Line]:
    """Yield the advice for runs with one reason, if they have failed only because they wrote output."""
    key = name_key_to_change(reports[0].record)
    if key is None:
        return
    if reports[0].record.end_cause.kind is EndKind.WROTE_TO_STDERR:
        yield "result", MAY_BE_DONE
    if piped := [each.job for each in reports if _hides_exit_codes(each.job)]:
        remedy = "begin the command with `set -o pipefail;`"
        if not all(job.options.shell.endswith("bash") for job in piped):
            remedy += " and set `shell: /bin/bash`"  # Debian's /bin/sh lacks that option.
        yield "pipe", f"only its last program gives the exit code; to count all, {remedy}"
    yield "only if that output is harmless", f"set `failsWhen: {{{key}: false}}`"


def _hides_exit_codes(job: Job) -> bool:
    """Return True if the job's shell runs a pipe without ``pipefail``."""
    if not isinstance(job.command, str) or "pipefail" in job.command:
        return False
    return _PIPE.search(_QUOTED.sub("", job.command)) is not None


def _list_context(report: Report) -> Iterator[_Line]:
    node = report.record.node or report.node
    yield "blocks", format_names(report.blocked, NAMED_JOBS)
    yield "description", " ".join(report.job.options.description.split())
    yield "node", node
    # The machine that sends the report need not be the one that ran the job.
    ran_here = report.node in ("", node)
    is_alert_with_node = report.alert is not None and bool(node)
    if ran_here and report.host != node and not is_alert_with_node:
        yield "host", report.host
    yield "ran as", report.record.handle or ""
    yield "details", report.url or ""


def find_own_node(report: Report) -> str | None:
    """Return the node that a repair must reach, if each node runs the job for itself."""
    options = report.job.options
    node = report.record.node or report.node
    if node and options.cluster_policy is ClusterPolicy.EVERY_NODE and options.runs_on(node):
        return node
    return None


def _format_target(job: str, node: str | None) -> str:
    return shlex.join([job] if node is None else [job, "--node", node])


def _list_advice(report: Report) -> Iterator[_Line]:
    """Yield the commands with which a person looks into the failure, repairs it or closes it."""
    job, record = report.job, report.record
    name = shlex.quote(job.name)
    is_final = report.event == "onPermanentFailure" or report.alert is not None
    node = find_own_node(report)
    target = _format_target(job.name, node)
    if record.skip_reason == STUCK:
        yield "to look", f"cronstable logs {target}"
        if not (record.skip_detail or "").startswith(UNENDED):
            label = "to end it" if node is None else f"to end it, on node {node}"
            yield label, f"cronstable cancel {name}"
    elif is_final and record.key.scheduled_at is not None:
        known = None if report.alert is None else report.alert.repair
        yield from _list_repair(job.name, known or advise_alone(job, node, judge_row(record)))
        if record.occurrences > 1:
            at = format_time(record.key.scheduled_at, job.schedule.zone)
            yield "to list all", f"cronstable audit {name} --from {at}"
    elif report.alert is not None and job.name != SAMPLE_NAME and not job.options.only_if_last_succeeded:
        if node is None:  # `run` reaches another node only by its address, which the report lacks.
            yield "to repair", format_run_again(job, record) or ""
        yield "to close the alert", f"cronstable dismiss {target} --reason WHY"
    if is_final and job.options.only_if_last_succeeded and record.outcome is not Outcome.SKIPPED:
        yield "held", f"onlyIfLastSucceeded skips the job {explain_release(job.name, node)}"


def _list_repair(job: str, repair: Repair, *, is_single: bool = True) -> Iterator[_Line]:
    """Yield the lines of a repair. If it acts on an ancestor of ``job``, they name that ancestor."""
    is_own = repair.job == job
    subject = "it" if is_own else repair.job
    if repair.note:
        note = repair.note if is_own else f"{repair.job} comes first; {repair.note}"
        yield "note", note
    if repair.confirm:
        yield f"if {subject} has succeeded", repair.confirm
    label = f"if {subject} has not" if repair.confirm and not is_single else "to repair"
    yield label, repair.command


def _list_streak(report: Report, alert: Alert) -> Iterator[_Line]:
    zone = report.job.schedule.zone
    if (count := alert.streak - alert.retries) > 1:
        yield "failures in a row", f"{count}, since {format_time(alert.since, zone)}"
    yield "last success", format_time(alert.last_success_at, zone)


def _list_run(report: Report) -> Iterator[_Line]:
    record = report.record
    if record.outcome is not Outcome.SKIPPED:
        yield "exit code", "" if record.exit_code is None else str(record.exit_code)
        yield "started", format_time(record.started_at, report.job.schedule.zone)
        yield "took", "" if record.duration is None else f"{record.duration:.1f} s"
        yield "retry", str(record.key.attempt) if record.key.trigger is Trigger.RETRY else ""
        yield "run", record.key.run_id
    if report.facts is not None:
        yield "last success", format_time(report.facts.last_success_at, report.job.schedule.zone)


def _list_output_advice(report: Report, output: str, *, is_cut: bool) -> Iterator[_Line]:
    """Say why a failure's output is missing, and how to read the rest of a long or an interrupted one."""
    job, record = report.job, report.record
    is_failure = record.outcome is Outcome.FAILURE and report.event != "onLate" and job.name != SAMPLE_NAME
    # A runner writes its errors to stderr.
    if is_failure and not (job.runner and output):
        yield "output", explain_missing_output(job.options, is_empty=not output) or ""
    is_long = len(output) > LONG_OUTPUT or DISCARDED.strip() in output or any(map(is_shortened, output.split("\n")))
    may_have_log = record.interrupted and job.options.capture_stdout
    is_all_on_stdout = is_failure and only_shows_stdout(job.options) and not (output or record.is_silent)
    if (is_cut or is_long or may_have_log or is_all_on_stdout) and record.key.run_id:
        yield "to read the log", f"cronstable logs {shlex.quote(job.name)} --run {record.key.run_id}"


def _format_end(report: Report, alert: Alert) -> str:
    """Say in one line why the alert has ended."""
    name = report.job.name
    record = report.record
    zone = report.job.schedule.zone
    if is_edit_row(record):
        since = format_short_time(alert.since, zone)
        return f"{name} was {record.skip_detail} with an alert open since {since}. No further message follows."
    if record.kind is RowKind.DISMISSAL:
        ends = dict.fromkeys([record.key.scheduled_at, record.skipped_until])
        times = " to ".join(format_short_time(at, zone) for at in ends if at)
        what = f"dismissed {record.key.job} for {times}" if times else f"dismissed the failure of {name}"
        return f"{record.key.started_by} has {what}: {record.skip_detail}"
    if record.kind is RowKind.NOTHING_TO_DO:
        at = record.key.nominal_time
        time = "" if at is None else f" for {format_short_time(at, zone)}"
        return f"{name} ran again{time}, and had nothing to do (exit {record.exit_code})."
    text = f"{name} has recovered after {count_streaks([alert])} since {format_short_time(alert.since, zone)}."
    if record.confirmed and (at := record.key.nominal_time) is not None:
        text += f" {record.key.started_by} has confirmed the run of {format_short_time(at, zone)}: {record.skip_detail}"
    return text


def count_streaks(alerts: Sequence[Alert]) -> str:
    """Return a text such as "2 failures and 1 missed run". Retries do not count."""
    missed = sum(alert.missed for alert in alerts)
    failed = sum(alert.streak - alert.retries for alert in alerts) - missed
    failures, misses = format_count(failed, "failure"), format_count(missed, "missed run")
    if not missed:
        return failures
    return f"{failures} and {misses}" if failed > 0 else misses


def _list_undone(report: Report, listed: Sequence[RepairEntry], error: str) -> Iterator[_Line]:
    """Describe the occurrences, and their repair. A descendant that they block follows that repair."""
    own = report.job.name
    roots = [each for each in listed if each.series.blocked_by is None or each.job.name == own]
    if not roots:
        roots = list(listed)
    is_single = sum(each.series.count for each in roots) == 1
    for entry in roots[:NAMED_SERIES]:
        yield from _list_entry(report, entry, error, is_single=is_single)
    jobs = dict.fromkeys(each.repair.job for each in roots if not each.repair.force)
    if jobs and not is_single:
        yield "to repair", shlex.join(["cronstable", "rerun", "--to-repair", *jobs])
    if len(roots) > NAMED_SERIES:
        yield "to list all", "cronstable audit --to-repair"
    blocked = {each.job.name: None for each in listed if each.series.blocked_by}
    yield "blocks", format_names([name for name in blocked if name != own], NAMED_JOBS)
    yield "details", report.url or ""


def _list_entry(report: Report, entry: RepairEntry, error: str, *, is_single: bool) -> Iterator[_Line]:
    series, repair = entry.series, entry.repair
    zone = entry.job.schedule.zone
    first, last = (format_short_time(at, zone) for at in (series.first, series.last))
    times = first if series.count == 1 else f"{format_count(series.count, 'occurrence')} from {first} to {last}"
    yield "not done", f"{series.job}, {times}: {entry.text}"
    if series.row is not None and series.row.key.run_id == report.record.key.run_id:
        yield "error", error
    if is_single or repair.force:
        yield from _list_repair(series.job, repair, is_single=is_single)
    if is_single:
        target = _format_target(series.job, entry.node)
        yield "to give up", f"cronstable dismiss {target} --scheduled-at {format_time(series.first, zone)} --reason WHY"


def _join_lines(lines: Iterable[_Line]) -> str:
    return "\n".join(f"{name}: {text}" for name, text in lines if text)


def format_short_time(at: float, zone: tzinfo | None) -> str:
    """Return a time for a sentence. The fields of a single run's report keep ``format_time``, as scripts read them."""
    return format_moment(datetime.fromtimestamp(at, UTC).astimezone(zone))


def format_time(at: float | None, zone: tzinfo | None) -> str:
    """Return a time as commands read it, or an empty string for None."""
    return "" if at is None else datetime.fromtimestamp(at, UTC).astimezone(zone).isoformat(timespec="seconds")
