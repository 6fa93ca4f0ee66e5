"""Writes the subject and the text of a group of alerts."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum
from typing import Final

from msgspec import Struct

from cronstable.model.account import is_dropped
from cronstable.model.decision import STUCK, because
from cronstable.model.printable import cut_middle, format_count, format_names, strip_controls
from cronstable.model.repairs import RepairEntry
from cronstable.model.runs import Outcome, RowKind, RunRecord
from cronstable.plugin.contract.notifier import AlertGroup, Report
from cronstable.plugin.report_text import (
    CHAT_LINE_LENGTH,
    LOST_NODE_TEXTS,
    NAMED_JOBS,
    find_error,
    find_own_node,
    format_time,
)

CHAT_LENGTH: Final = 1_700
"""Discord takes 2,000 characters, with the subject."""
MAIL_LENGTH: Final = 30_000
NAMES_IN_SUBJECT: Final = 3
INCIDENTAL: Final = re.compile(
    r"\d{4}-\d\d-\d\dT?|\d\d:\d\d:\d\d([.,]\d+)?|[\d.]+ ?m?s\b|\b(0x)?[\da-f][\da-f-]{7,}\b|\[\d+\]", re.ASCII
)
"""Times, durations and ids. A short number may be the error's code. The dashboard's script has the same pattern."""


class _Detail(Struct, frozen=True):
    """How many ``causes`` a text describes, and how many ``names`` each of its lists has."""

    causes: int
    names: int


_DETAILS: Final = (
    _Detail(causes=100, names=1000),
    _Detail(causes=30, names=100),
    _Detail(causes=5, names=40),
    _Detail(causes=3, names=30),
    _Detail(causes=3, names=10),
    _Detail(causes=2, names=3),
    _Detail(causes=1, names=1),
)


class _News(Enum):
    """What has happened to one job and to several."""

    FAILED = "has failed", "have failed"
    INTERRUPTED = "was interrupted", "were interrupted"
    STUCK = "is stuck", "are stuck"
    HELD = "is held", "are held"
    MISSED = "missed a run", "missed a run"
    OPEN = "still needs a repair", "still need a repair"
    UNDONE = "runs again, but needs a repair", "run again, but need a repair"
    CHILD_UNDONE = "is done, but a job after it is not", "are done, but jobs after them are not"
    PASSED = "failed and has recovered", "failed and have recovered"
    DISMISSED = "needs no repair any more", "need no repair any more"
    RECOVERED = "has recovered", "have recovered"

    def count(self, number: int, noun: str) -> str:
        singular, plural = self.value
        return f"{format_count(number, noun)} {singular if number == 1 else plural}"


class _Cause(Struct, frozen=True):
    """Jobs with an equal cause share one entry. ``error`` is only compared, and never shown."""

    news: _News
    reason: str = ""
    error: str = ""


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


def format_group(group: AlertGroup, url: str | None, length: int) -> str:
    """Return the most detailed text that has at most ``length`` characters. It names or counts every job."""
    causes = _merge_causes(group)
    text = ""
    for detail in _DETAILS:
        text = "\n".join([*_list_causes(causes, detail), *_list_advice(group, url, detail), ""])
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
    if news is _News.DISMISSED:
        dismissal = reports[-1].record
        return _Cause(news, _make_line(f"dismissed by {dismissal.key.started_by}: {dismissal.skip_detail}"))
    if news is _News.RECOVERED:
        if len(reports) == 1:
            return _Cause(news)
        news = _News.PASSED
    error = identify_error(record.key.job, find_error(record))
    return _Cause(news, _make_line(_explain(record)), error)


def identify_error(name: str, error: str) -> str:
    """Return the error of the job ``name`` without the parts that differ between the jobs of one outage."""
    if name in error:  # Most jobs need no pattern of their own, which is slow to compile.
        error = re.sub(rf"(?<!\w){re.escape(name)}(?!\w)", "", error)
    return _make_line(INCIDENTAL.sub("", error))


def _classify(report: Report) -> _News:
    record = report.record
    kind = None if report.alert is None else report.alert.kind
    if report.event == "onSuccess":
        return _News.DISMISSED if record.kind is RowKind.DISMISSAL else _News.RECOVERED
    if list_undone_descendants(report):
        return _News.CHILD_UNDONE
    if kind != "failing":
        return _News.OPEN if kind == "reminder" else _News.UNDONE
    if record.skip_reason == STUCK:
        return _News.STUCK
    if record.outcome is Outcome.SKIPPED or is_dropped(record):
        return _News.MISSED
    if record.kind is RowKind.CANCELLED:
        return _News.HELD
    return _News.INTERRUPTED if record.interrupted else _News.FAILED


def _explain(record: RunRecord) -> str:
    if record.skip_reason == STUCK:
        return record.skip_detail or STUCK
    if record.skip_reason is not None:
        return because(record.skip_reason, record.skip_detail)
    reason = record.fail_text or ""
    return LOST_NODE_TEXTS.get(reason, reason)


def _list_causes(causes: dict[_Cause, list[Report]], detail: _Detail) -> Iterator[str]:
    if len(causes) == 1 and (recovered := causes.get(_Cause(_News.RECOVERED))):
        yield _format_recoveries(recovered, detail)
        return
    entries = list(causes.items())
    for cause, reports in entries[: detail.causes]:
        yield f"{cause.news.count(len(reports), 'job')}: {_name_jobs(reports, detail.names)}"
        facts = _describe_cause(cause, reports, min(detail.names, NAMED_JOBS))
        yield from (f"  {label}: {text}" for label, text in facts.items() if text)
    cut: dict[_News, list[Report]] = {}
    for cause, reports in entries[detail.causes :]:
        cut.setdefault(cause.news, []).extend(reports)
    for news, reports in cut.items():
        note = "" if news is _News.RECOVERED else " (reasons not shown)"
        yield f"{news.count(len(reports), 'other job')}{note}: {_name_jobs(reports, detail.names)}"


def _format_recoveries(reports: Sequence[Report], detail: _Detail) -> str:
    """Return the one line for a group that has only recoveries. An ordinary entry would repeat the subject."""
    count = sum(each.alert.streak - each.alert.retries for each in reports if each.alert is not None)
    failures = format_count(count, "failure")
    names = _name_jobs(reports, detail.names)
    return f"Recovered after {failures} in all since {_format_beginning(reports)}: {names}"


def _describe_cause(cause: _Cause, reports: Sequence[Report], limit: int) -> dict[str, str]:
    """Return the lines of an entry by their labels. Each names at most ``limit`` jobs."""
    facts = {"reason": cause.reason}
    if cause.news in (_News.DISMISSED, _News.RECOVERED):
        return facts
    facts |= _describe_error(reports)
    if cause.news is _News.CHILD_UNDONE:
        entries = [each for report in reports for each in list_undone_descendants(report)]
        undone = {each.job.name: None for each in entries}
        roots = {each.repair.job: None for each in entries if each.repair.job not in undone}
        return {"not done": format_names([*undone], limit), **facts, "needs a repair of": format_names([*roots], limit)}
    facts["since"] = _format_beginning(reports)
    if cause.news is _News.OPEN:
        latest = max(reports, key=lambda report: report.record.finished_at)
        facts["last failure"] = format_time(latest.record.finished_at, latest.job.schedule.zone)
    if cause.news is not _News.PASSED:
        blocked = {name: None for report in reports for name in report.blocked}
        facts["blocks"] = format_names([*blocked], limit)
    return facts


def _describe_error(reports: Sequence[Report]) -> dict[str, str]:
    """Return the first job's error by its label, which says whether the other errors differ."""
    errors = [find_error(each.record) for each in reports]
    label = "error" if len(set(errors)) == 1 else f"similar errors, such as that of {_name_job(reports[0])}"
    return {label: _make_line(errors[0])}


def _list_advice(group: AlertGroup, url: str | None, detail: _Detail) -> Iterator[str]:
    if group.earlier:
        yield f"also still failing: {format_names(group.earlier, min(detail.names, NAMED_JOBS))}"
    if url and (group.repair or group.left_out):
        yield f"details: {url}"
    if group.left_out and group.repair:
        names = format_names(group.left_out, min(detail.names, NAMED_JOBS))
        yield f"not repaired by the command below: {names}; see `cronstable audit --to-repair`"
    if group.repair:
        yield f"to repair: {group.repair}"
    elif group.left_out:
        yield "to list the repairs: cronstable audit --to-repair"


def _format_beginning(reports: Iterable[Report]) -> str:
    zones = {each.alert.since: each.job.schedule.zone for each in reports if each.alert is not None}
    first = min(zones)
    return format_time(first, zones[first])


def _name_jobs(reports: Iterable[Report], limit: int) -> str:
    return format_names([*dict.fromkeys(map(_name_job, reports))], limit)


def _name_job(report: Report) -> str:
    node = find_own_node(report)
    return report.job.name if node is None else f"{report.job.name} on {node}"


def _make_line(text: str) -> str:
    return cut_middle(" ".join(strip_controls(text).split()), CHAT_LINE_LENGTH)
