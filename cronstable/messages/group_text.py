"""Writes the subject and the text of a group of alerts."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, datetime
from enum import Enum
from typing import Final

from msgspec import Struct

from cronstable.messages.report_text import (
    CHAT_LINE_LENGTH,
    NAMED_JOBS,
    count_streaks,
    ends_without_success,
    explain_row,
    find_error,
    find_own_node,
    format_short_time,
    list_keys_to_change,
    name_key_to_change,
)
from cronstable.model.account import is_dropped
from cronstable.model.decision import STUCK, UNSTORED
from cronstable.model.end_cause import EndKind
from cronstable.model.error_line import find_error_line
from cronstable.model.output import explain_missing_output, split_lines
from cronstable.model.printable import cut_middle, format_count, format_names, strip_controls
from cronstable.model.repairs import RepairEntry
from cronstable.model.rows import is_edit_row
from cronstable.model.runs import Outcome, RowKind, RunRecord
from cronstable.model.state_words import State, name_record
from cronstable.plugin.contract.notifier import SAMPLE_NAME, AlertGroup, Report

CHAT_LENGTH: Final = 1_700
"""Discord takes 2,000 characters, with the subject."""
MAIL_LENGTH: Final = 30_000
NAMES_IN_SUBJECT: Final = 3
LAST_LINES: Final = 10
_LIST_ALL: Final = "cronstable audit --to-repair"
INCIDENTAL: Final = re.compile(
    r"\d{4}-\d\d-\d\dT?|\d\d:\d\d:\d\d([.,]\d+)?|[\d.]+ ?m?s\b|\b(0x)?[\da-f][\da-f-]{7,}\b|\[\d+\]", re.ASCII
)
"""Times, durations and ids. A short number may be the error's code. The dashboard's script has the same pattern."""


class _Detail(Struct, frozen=True):
    """How many ``names`` each list of a text has, and how many ``causes`` it describes.

    ``has_output``: each cause has its last lines. ``is_brief``: each cause has a single line.
    """

    names: int
    causes: int = 100
    has_output: bool = False
    is_brief: bool = False


_WITH_OUTPUT: Final = tuple(_Detail(names, has_output=True) for names in (1000, 100, 10))
_DETAILS: Final = (
    *(_Detail(names) for names in (1000, 100, 40, 20, 10, 3)),
    *(_Detail(names, is_brief=True) for names in (10, 3)),
    *(_Detail(1, causes, is_brief=True) for causes in (100, 50, 30, *range(20, 0, -1))),
)
"""From the longest text to the shortest. Names go first, then the lesser facts, and then whole causes."""


class _News(Enum):
    """What has happened to one job and to several."""

    FAILED = "has failed", "have failed"
    INTERRUPTED = "was interrupted", "were interrupted"
    STUCK = "is stuck", "are stuck"
    UNSTORED = "may run twice", "may run twice"
    HELD = "is held", "are held"
    MISSED = "missed a run", "missed a run"
    DOUBTFUL = "may have missed a run", "may have missed a run"
    OPEN = "still needs a repair", "still need a repair"
    UNDONE = "runs again, but needs a repair", "run again, but need a repair"
    CHILD_UNDONE = "is done, but a job after it is not", "are done, but jobs after them are not"
    PASSED = "failed and has recovered", "failed and have recovered"
    MISSED_AND_OK = "missed a run and is ok again", "missed a run and are ok again"
    DISMISSED = "needs no repair any more", "need no repair any more"
    DISABLED = "was disabled, so its alert ends", "were disabled, so their alerts end"
    EDITED = "was edited, so its alert ends", "were edited, so their alerts end"
    REMOVED = "was removed, so its alert ends", "were removed, so their alerts end"
    RECOVERED = "has recovered", "have recovered"

    def count(self, number: int, noun: str) -> str:
        singular, plural = self.value
        return f"{format_count(number, noun)} {singular if number == 1 else plural}"


_EDITS: Final[dict[str | None, _News]] = {"disabled": _News.DISABLED, "edited": _News.EDITED, "removed": _News.REMOVED}
"""The news for each ``skip_detail`` of an edit's row."""
_UNSTORED_REASON: Final = (
    "the daemon stops, and the state store has not taken the latest starts; "
    "do not repeat these runs if the next daemon calls them missed"
)
_ENDS: Final = (_News.DISMISSED, _News.RECOVERED, *_EDITS.values())
"""The news of an alert that is over. Its entry has no error."""


class _Cause(Struct, frozen=True):
    """Jobs with an equal cause share one entry. ``error`` is only compared, and never shown."""

    news: _News
    reason: str = ""
    error: str = ""


class _Entry(Struct, frozen=True):
    """The jobs of one cause, with the first job's ``error``. ``dates`` is empty if the group need not name them."""

    cause: _Cause
    reports: Sequence[Report]
    error: str = ""
    has_similar_errors: bool = False
    dates: str = ""


def list_jobs(report: Report) -> list[str]:
    """Return the names of the jobs that a message is about."""
    reports = (report,) if report.group is None else report.group.reports
    return [*dict.fromkeys(each.job.name for each in reports)]


def list_undone_descendants(report: Report) -> Sequence[RepairEntry]:
    """Return the work that keeps an alert open, or nothing if some of it is the job's own."""
    alert = report.alert
    if alert is None or not alert.undone or any(each.job == report.job.name for each in alert.undone):
        return ()
    return alert.to_repair


def format_group_subject(group: AlertGroup) -> str:
    """Count the jobs by what has happened to them."""
    counts: Counter[_News] = Counter()
    for cause, reports in _merge_causes(group).items():
        counts[cause.news] += len(reports)
    first, *others = counts
    subject = first.count(counts[first], "cron job")
    if others:
        return "; ".join([subject, *(news.count(counts[news], "job") for news in others)])
    return cut_middle(f"{subject}: {_name_jobs(group.reports, NAMES_IN_SUBJECT)}", CHAT_LINE_LENGTH)


def format_group(group: AlertGroup, url: str | None, length: int, *, with_output: bool = False) -> str:
    """Return the most detailed text that has at most ``length`` characters. It names or counts every job.

    No error and no command is cut to make it fit, so the shortest text can be longer.
    """
    names_dates = _has_several_dates(group.reports)
    entries = [_make_entry(cause, reports, names_dates=names_dates) for cause, reports in _merge_causes(group).items()]
    details = (*_WITH_OUTPUT, *_DETAILS) if with_output else _DETAILS
    text = ""
    for detail in details:
        text = "\n".join([*_list_entries(entries, detail), *_list_advice(group, url, detail), ""])
        if len(text) <= length:
            break
    return text


def _merge_causes(group: AlertGroup) -> dict[_Cause, list[Report]]:
    """Return one report of each job by its cause, in the order of the group."""
    by_job: dict[str, list[Report]] = {}
    for report in group.reports:
        by_job.setdefault(_name_job(report), []).append(report)
    causes: dict[_Cause, list[Report]] = {}
    for reports in by_job.values():
        causes.setdefault(_find_cause(reports), []).append(reports[0])
    return causes


def _find_cause(reports: Sequence[Report]) -> _Cause:
    """Return the cause of one job's reports. It has two if it has failed and recovered within the interval."""
    news = _classify(reports[-1])
    record = reports[0].record
    if news in _EDITS.values():
        return _Cause(news)
    if news is _News.UNSTORED:
        return _Cause(news, _UNSTORED_REASON)
    if news is _News.DISMISSED:
        dismissal = reports[-1].record
        return _Cause(news, _make_line(f"dismissed by {dismissal.key.started_by}: {dismissal.skip_detail}"))
    if news is _News.RECOVERED:
        if len(reports) == 1:
            return _Cause(news)
        news = _News.MISSED_AND_OK if _is_miss(record) else _News.PASSED
    error = identify_error(record.key.job, find_error(record))
    return _Cause(news, _make_line(explain_row(record)), error)


def identify_error(name: str, error: str) -> str:
    """Return the error of the job ``name`` without the parts that differ between the jobs of one outage."""
    if name in error:  # Most jobs need no pattern of their own, which is slow to compile.
        error = re.sub(rf"(?<!\w){re.escape(name)}(?!\w)", "", error)
    return " ".join(INCIDENTAL.sub("", error).split())


def _classify(report: Report) -> _News:
    record = report.record
    kind = None if report.alert is None else report.alert.kind
    if is_edit_row(record):
        return _EDITS[record.skip_detail]
    if record.skip_reason == UNSTORED:
        return _News.UNSTORED
    if report.event == "onSuccess":
        return _News.DISMISSED if ends_without_success(record) else _News.RECOVERED
    if list_undone_descendants(report):
        return _News.CHILD_UNDONE
    if kind != "failing":
        return _News.OPEN if kind == "reminder" else _News.UNDONE
    if record.skip_reason == STUCK:
        return _News.STUCK
    if _is_miss(record):
        return _News.DOUBTFUL if name_record(record) == State.MAY_HAVE_RUN else _News.MISSED
    if record.kind is RowKind.CANCELLED:
        return _News.HELD
    return _News.INTERRUPTED if record.outcome is Outcome.UNKNOWN else _News.FAILED


def _is_miss(record: RunRecord) -> bool:
    """Return True if the row of an alert is about a time at which nothing has started."""
    if record.skip_reason == STUCK:
        return False
    return record.outcome is Outcome.SKIPPED or is_dropped(record)


def _make_entry(cause: _Cause, reports: Sequence[Report], *, names_dates: bool) -> _Entry:
    if cause.news in _ENDS:
        return _Entry(cause, reports)
    errors = [find_error(each.record) for each in reports]
    dates = _format_dates(reports) if names_dates else ""
    return _Entry(cause, reports, " ".join(errors[0].split()), has_similar_errors=len(set(errors)) > 1, dates=dates)


def _list_dates(report: Report) -> list[date]:
    """Return the days of the occurrences that an alert is about, in their jobs' zones."""
    days = []
    for entry in report.alert.to_repair if report.alert else ():
        for at in entry.series.first, entry.series.last:
            days.append(datetime.fromtimestamp(at, entry.job.schedule.zone).date())
    if not days and (due := report.record.key.nominal_time) is not None:
        days.append(datetime.fromtimestamp(due, report.job.schedule.zone).date())
    return days


def _has_several_dates(reports: Sequence[Report]) -> bool:
    """Return True unless all failures were due on one day, and have happened on that day."""
    days: set[date] = set()
    for report in reports:
        if report.event != "onSuccess":
            days.update(_list_dates(report))
            days.add(datetime.fromtimestamp(report.record.finished_at, report.job.schedule.zone).date())
    return len(days) > 1


def _format_dates(reports: Sequence[Report]) -> str:
    days = {day for report in reports for day in _list_dates(report)}
    if not days:
        return ""
    first, last = min(days), max(days)
    return str(first) if first == last else f"{first} to {last}"


def _list_entries(entries: Sequence[_Entry], detail: _Detail) -> Iterator[str]:
    if len(entries) == 1 and entries[0].cause.news is _News.RECOVERED:
        yield _format_recoveries(entries[0].reports, detail)
        return
    shown = entries[: detail.causes]
    if detail.is_brief:
        yield from _list_brief_entries(shown, detail)
    else:
        for entry in shown:
            yield from _list_full_entry(entry, detail)
    for news, cut in _split_by_news(entries[detail.causes :]).items():
        reports = [report for entry in cut for report in entry.reports]
        note = "" if news is _News.RECOVERED else " (reasons not shown)"
        yield f"{news.count(len(reports), 'other job')}{note}: {_name_jobs(reports, detail.names)}"


def _split_by_news(entries: Sequence[_Entry]) -> dict[_News, list[_Entry]]:
    by_news: dict[_News, list[_Entry]] = {}
    for entry in entries:
        by_news.setdefault(entry.cause.news, []).append(entry)
    return by_news


def _list_full_entry(entry: _Entry, detail: _Detail) -> Iterator[str]:
    yield f"{entry.cause.news.count(len(entry.reports), 'job')}: {_name_jobs(entry.reports, detail.names)}"
    facts = _describe_entry(entry, min(detail.names, NAMED_JOBS))
    yield from (f"  {label}: {text}" for label, text in facts.items() if text)
    if detail.has_output and entry.error:
        yield from _list_last_lines(entry.reports[0], entry.error)


def _list_last_lines(report: Report, error: str) -> Iterator[str]:
    """Yield the end of the stream that has the error, unless the error is all of it."""
    stdout, stderr = report.record.stdout, report.record.stderr
    is_on_stderr = find_error_line(None, stderr) == find_error(report.record)
    if report.record.error_line:
        is_on_stderr = report.record.error_line in strip_controls(stderr or "")
    output = stderr if is_on_stderr else stdout
    lines = split_lines((output or "").strip("\n"))[-LAST_LINES:]
    if " ".join(strip_controls("\n".join(lines)).split()) == error:
        return
    yield f"  last lines of {_name_job(report)}:"
    for line in lines:
        yield f"    {cut_middle(strip_controls(line), CHAT_LINE_LENGTH)}".rstrip()
    yield ""


def _list_brief_entries(entries: Sequence[_Entry], detail: _Detail) -> Iterator[str]:
    for news, alike in _split_by_news(entries).items():
        count = sum(len(entry.reports) for entry in alike)
        yield f"{news.count(count, 'job')}:"
        yield from (_format_brief_entry(entry, detail) for entry in alike)


def _format_brief_entry(entry: _Entry, detail: _Detail) -> str:
    label = _name_jobs(entry.reports, detail.names)
    if entry.dates:
        label += f" ({entry.dates})"
    reason = entry.cause.reason
    if key := name_key_to_change(entry.reports[0].record):
        reason += f" (`failsWhen.{key}`)"
    cause = entry.reports[0].record.end_cause
    if cause.kind is EndKind.WROTE_TO_STDERR:
        reason += "; the work may be done"
    if entry.error and cause.kind is EndKind.EXIT_CODE and cause.signal is None:
        reason = ""  # The error says more than the exit code.
    return "  " + ": ".join(part for part in (label, reason, entry.error) if part)


def _format_recoveries(reports: Sequence[Report], detail: _Detail) -> str:
    """Return the one line for a group that has only recoveries. An ordinary entry would repeat the subject."""
    alerts = [each.alert for each in reports if each.alert is not None]
    names = _name_jobs(reports, detail.names)
    return f"Recovered after {count_streaks(alerts)} in all since {_format_beginning(reports)}: {names}"


def _describe_entry(entry: _Entry, limit: int) -> dict[str, str]:
    """Return the lines of an entry by their labels. Each names at most ``limit`` jobs."""
    cause, reports = entry.cause, entry.reports
    facts = {"reason": cause.reason}
    if cause.news in _ENDS:
        return facts
    if cause.news is _News.UNSTORED:
        last = max(reports, key=lambda report: report.record.finished_at)
        return {**facts, "last run": format_short_time(last.record.finished_at, last.job.schedule.zone)}
    label = f"similar errors, such as that of {_name_job(reports[0])}" if entry.has_similar_errors else "error"
    facts[label] = entry.error
    if cause.news is _News.FAILED and not entry.error and reports[0].job.name != SAMPLE_NAME:
        facts["output"] = explain_missing_output(reports[0].job.options, is_empty=True) or ""
    facts.update(list_keys_to_change(reports))
    facts["scheduled for"] = entry.dates
    if cause.news is _News.CHILD_UNDONE:
        entries = [each for report in reports for each in list_undone_descendants(report)]
        undone = {each.job.name: None for each in entries}
        roots = {each.repair.job: None for each in entries if each.repair.job not in undone}
        return {"not done": format_names([*undone], limit), **facts, "needs a repair of": format_names([*roots], limit)}
    since = facts["since"] = _format_beginning(reports)
    if since.startswith(entry.dates):
        del facts["scheduled for"]
    if cause.news is _News.OPEN:
        label, time = _describe_latest(reports)
        if time != since:
            facts[label] = time
    if cause.news not in (_News.PASSED, _News.MISSED_AND_OK):
        blocked = {name: None for report in reports for name in report.blocked}
        facts["blocks"] = format_names([*blocked], limit)
    return facts


def _describe_latest(reports: Sequence[Report]) -> tuple[str, str]:
    """Return the label and the time of the latest failure. A miss has the time at which it was due."""
    latest = max(reports, key=lambda report: report.record.finished_at)
    record, zone = latest.record, latest.job.schedule.zone
    due = record.skipped_until or record.key.nominal_time
    if _is_miss(record) and due is not None:
        return "last missed", format_short_time(due, zone)
    return "last failure", format_short_time(record.finished_at, zone)


def _list_advice(group: AlertGroup, url: str | None, detail: _Detail) -> Iterator[str]:
    if group.earlier:
        yield f"also still failing: {format_names(group.earlier, min(detail.names, NAMED_JOBS))}"
    if url and (group.repair or group.left_out):
        yield f"details: {url}"
    if group.left_out and group.repair:
        names = format_names(group.left_out, min(detail.names, NAMED_JOBS))
        yield f"not repaired by the command below: {names}; see `{_LIST_ALL}`"
    if group.repair:
        yield f"to repair: {group.repair}"
    elif group.left_out:
        yield f"to list the repairs: {_LIST_ALL}"


def _format_beginning(reports: Iterable[Report]) -> str:
    zones = {each.alert.since: each.job.schedule.zone for each in reports if each.alert is not None}
    first = min(zones)
    return format_short_time(first, zones[first])


def _name_jobs(reports: Iterable[Report], limit: int) -> str:
    return format_names([*dict.fromkeys(map(_name_job, reports))], limit)


def _name_job(report: Report) -> str:
    node = find_own_node(report)
    return report.job.name if node is None else f"{report.job.name} on {node}"


def _make_line(text: str) -> str:
    return cut_middle(" ".join(strip_controls(text).split()), CHAT_LINE_LENGTH)
