"""The single occurrences of GET /audit, from which ``backfill`` plans."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from cronstable.api import JobHistory, Series, Standing
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.planning import is_due_at
from cronstable_daemon.http_api.audit import AuditOccurrenceJson
from cronstable_daemon.http_api.other_schedules import explain_moved, may_have_been_due


def describe_occurrences(history: JobHistory, first: int, last: int, limit: int) -> list[AuditOccurrenceJson]:
    """Return the oldest ``limit`` times of a period: the occurrences, and the other times of the present schedule."""
    known = {each.first: _describe(history, each) for each in history.judge_each(first, last, limit)}
    others = [at for at in history.job.schedule.fires(first - 1, last, limit) if at not in known]
    found = known | dict(explain_others(history, others))
    return [found[at] for at in sorted(found)[:limit]]


def explain(history: JobHistory, series: Series) -> str:
    """Return the text of a series. After a failed read, a time without a row need not be an old one."""
    if history.problems and series.cause == "no-history":
        return "may have run: the history cannot be read"
    return series.text


def _find_date(history: JobHistory, series: Series) -> str:
    if series.row is not None and series.row.key.scheduled_date:
        return series.row.key.scheduled_date
    zone = history.get_version(series.first).job.schedule.zone
    return datetime.fromtimestamp(series.first, zone).date().isoformat()


def _describe(history: JobHistory, series: Series) -> AuditOccurrenceJson:
    return {
        "scheduled_at": format_time(series.first),
        "scheduled_date": _find_date(history, series),
        "standing": series.standing.value,
        "cause": str(series.cause),
        "text": explain(history, series),
        "may_have_run": series.may_have_run and series.standing is not Standing.OPEN,
        "dismissed": series.is_dismissed,
    }


def explain_others(history: JobHistory, times: Sequence[int]) -> Iterator[tuple[int, AuditOccurrenceJson]]:
    """Say why each of these times of the present schedule was no occurrence."""
    if not times:
        return
    schedule = history.job.schedule
    recorded = [row.key.scheduled_at for row in history.rows if row.key.scheduled_at is not None]
    beginning = min(recorded, default=0)
    had_other_schedule = not all(is_due_at(schedule, at) for at in recorded)
    for at in times:
        if moved := explain_moved(history, at):
            cause = "other-schedule"
            text = moved
        elif may_have_been_due(history, at):
            cause = "member-left"
            text = "a removed or reinstalled node may have had the job then"
        elif at < beginning:
            cause = "no-history"
            text = "the history does not reach back that far"
        elif had_other_schedule and at <= history.due_after:
            cause = "other-schedule"
            text = "the job had an earlier schedule or zone then"
        else:
            cause = "not-due"
            text = "no run yet"
        entry: AuditOccurrenceJson = {
            "scheduled_at": format_time(at),
            "standing": None,
            "cause": cause,
            "text": text,
            "may_have_run": False,
            "dismissed": False,
        }
        yield at, entry
