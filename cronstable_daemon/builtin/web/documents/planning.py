"""Pure functions for the /schedule endpoints: previews, starts per minute, duplicates and free slots."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, time, timedelta, tzinfo
from itertools import islice
from typing import Final

from msgspec import Struct

from cronstable.api import Exclusion, Job, Schedule, describe
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.http_api.runs import DecisionJson
from cronstable_daemon.http_api.schedules import (
    CalendarEntryJson,
    DuplicateGroupJson,
    DuplicatesJson,
    ExcludedJson,
    OccurrenceJson,
    PressureJson,
    PreviewJson,
    StartsJson,
    SuggestionJson,
    SuggestionsJson,
    WhyJson,
)

DAY: Final = 86_400
MINUTES_PER_DAY: Final = 1_440
MAX_OCCURRENCES: Final = 50_000
"""Number of occurrences after which the count of starts per minute stops and is marked incomplete."""
MAX_NAMES_PER_MINUTE: Final = 10
MAX_EXCLUDED: Final = 10
"""Maximum excluded times in a preview, and calendar entries that are named for one time."""
_COLUMNS: Final = ("second", "minute", "hour", "dayOfMonth", "month", "dayOfWeek", "year")
_DAY_OF_WEEK: Final = _COLUMNS.index("dayOfWeek")


class Pressure(Struct, frozen=True):
    """The number and names of the jobs that start in each minute of the 24 hours from ``start``.

    ``whole`` is False if there were too many schedules to count them all.
    """

    start: int
    counts: Sequence[int]
    jobs: Mapping[int, Sequence[str]]
    whole: bool


type _ScheduleKey = tuple[str, str, str]
"""The identity of a schedule: its resolved expression, time zone and day matching mode."""


def get_zone_name(schedule: Schedule) -> str:
    """Return the name of the schedule's time zone, such as ``Europe/Berlin``."""
    return _name_zone(schedule.zone)


def _name_zone(zone: tzinfo) -> str:
    return str(getattr(zone, "key", None) or zone)


def is_scheduled(job: Job) -> bool:
    """Return True for an enabled job that the clock starts."""
    return job.options.enabled and job.schedule.timed


def is_due_at(schedule: Schedule, t: int) -> bool:
    """Return True if ``t`` is one of the schedule's times."""
    return schedule.next_after(t - 1) == t


def preview(schedule: Schedule, after: int, count: int) -> PreviewJson:
    """Return the body of GET /schedule/preview: a description, lint findings and the next occurrences."""
    times = list(_list_next(schedule, after, count))
    document: PreviewJson = {
        "expression": schedule.text,
        "resolved": schedule.resolved,
        "timezone": get_zone_name(schedule),
        "dayMatch": schedule.day_match,
        "words": describe(schedule),
        "findings": [{"message": text} for text in schedule.findings(after)],
        "never_fires": schedule.never_fires,
        "uses_seconds": schedule.uses_seconds,
        "next": [_describe_occurrence(schedule, t) for t in times],
    }
    if schedule.calendars:
        is_full = len(times) == count
        excluded = _list_excluded(schedule, after, before=times[-1] if is_full else None)
        found = (_describe_excluded(schedule, t) for t in islice(excluded, MAX_EXCLUDED))
        document["excluded"] = [*filter(None, found)]
    return document


def _list_excluded(schedule: Schedule, after: int, before: int | None) -> Iterator[int]:
    """Yield the first time that each day or event of a calendar removes from the schedule."""
    plain = schedule.without_calendars
    t = plain.next_after(after)
    while t is not None and (before is None or t < before):
        if found := schedule.find_exclusions(t):
            yield t
            first_end = min(_find_end(exclusion, schedule.zone) for _, exclusion in found)
            t = max(t, first_end - 1)
        elif before is None and schedule.next_after(t - 1) is None:
            return
        t = plain.next_after(t)


def _find_end(exclusion: Exclusion, zone: tzinfo) -> int:
    end = exclusion.end if isinstance(exclusion.end, datetime) else datetime.combine(exclusion.end, time())
    if end.tzinfo is None:
        end = end.replace(tzinfo=zone)
    return int(end.timestamp())


def _describe_excluded(schedule: Schedule, t: int | None) -> ExcludedJson | None:
    """Return a time with the calendar entries that exclude it, or None if there are none."""
    if t is None:
        return None
    found = schedule.find_exclusions(t)[:MAX_EXCLUDED]
    if not found:
        return None
    return {"at": format_time(t), "by": [_describe_entry(name, entry) for name, entry in found]}


def _describe_entry(calendar: str, entry: Exclusion) -> CalendarEntryJson:
    described: CalendarEntryJson = {"calendar": calendar, "label": entry.label, "span": str(entry)}
    if entry.is_gap:
        described["only_on"] = True
    return described


def _describe_occurrence(schedule: Schedule, t: int) -> OccurrenceJson:
    """Return an occurrence in UTC and local time, marked if a daylight saving change affects it."""
    return {"at": format_time(t), "local": _format_local(t, schedule.zone), "mark": schedule.mark_at(t).value}


def _format_local(t: int, zone: tzinfo) -> str:
    return datetime.fromtimestamp(t, zone).isoformat()


def compute_pressure(jobs: Iterable[Job], now: int) -> Pressure:
    """Count the jobs that start in each minute of the next 24 hours. A job counts at most once per minute."""
    start = now - now % 60
    names: dict[_ScheduleKey, list[str]] = {}
    schedules: dict[_ScheduleKey, Schedule] = {}
    for job in jobs:
        schedule = job.schedule
        if is_scheduled(job):
            key = _identify_schedule(schedule)
            names.setdefault(key, []).append(job.name)
            schedules.setdefault(key, schedule)
    counts = [0] * MINUTES_PER_DAY
    jobs_by_minute: dict[int, list[str]] = {}
    counted = 0
    for key, schedule in schedules.items():
        if counted >= MAX_OCCURRENCES:
            return Pressure(start, counts, jobs_by_minute, whole=False)
        for minute in _list_due_minutes(schedule, start):
            counted += 1
            counts[minute] += len(names[key])
            named = jobs_by_minute.setdefault(minute, [])
            named += names[key][: max(0, MAX_NAMES_PER_MINUTE - len(named))]
    return Pressure(start, counts, jobs_by_minute, whole=True)


def describe_pressure(jobs: Iterable[Job], now: int, busiest: int) -> PressureJson:
    """Return the body of GET /schedule/pressure, with job names for the ``busiest`` minutes."""
    pressure = compute_pressure(jobs, now)
    busy_minutes = [minute for minute in range(MINUTES_PER_DAY) if pressure.counts[minute]]
    busy_minutes.sort(key=lambda minute: (-pressure.counts[minute], minute))
    return {
        "from": format_time(pressure.start),
        "until": format_time(pressure.start + DAY),
        "whole": pressure.whole,
        "minutes": [*pressure.counts],
        "busiest": [
            {"at": format_time(pressure.start + 60 * m), "count": pressure.counts[m], "jobs": [*pressure.jobs[m]]}
            for m in busy_minutes[:busiest]
        ],
    }


def list_starts(jobs: Iterable[Job], start: int, end: int, limit: int) -> StartsJson:
    """Return the body of GET /schedule/starts: the jobs that are due from ``start`` to before ``end``."""
    due = []
    for job in filter(is_scheduled, jobs):
        first = job.schedule.next_after(start - 1)
        if first is not None and first < end:
            due.append((first, job.name))
    due.sort()
    return {"total": len(due), "jobs": [{"name": name, "at": format_time(at)} for at, name in due[:limit]]}


def suggest_slots(jobs: Iterable[Job], now: int, every: str, zone: tzinfo, count: int) -> SuggestionsJson:
    """Return the body of GET /schedule/suggest: the least busy times for an hourly or daily job."""
    pressure = compute_pressure(jobs, now)
    utc_offset = datetime.fromtimestamp(pressure.start, zone).utcoffset() or timedelta()
    first_local_minute = pressure.start // 60 + int(utc_offset.total_seconds()) // 60
    load: dict[int, int] = {}  # by slot: a minute of the local hour or day
    period = 60 if every == "hour" else MINUTES_PER_DAY
    for minute, starts in enumerate(pressure.counts):
        slot = (first_local_minute + minute) % period
        load[slot] = load.get(slot, 0) + starts

    def rank(slot: int) -> tuple[int, int, int]:
        near = sum(load[(slot + d) % period] for d in (-2, -1, 1, 2))
        return load[slot], near, slot

    best: list[SuggestionJson] = []
    for slot in sorted(load, key=rank)[:count]:
        text = f"{slot} * * * *" if every == "hour" else f"{slot % 60} {slot // 60} * * *"
        best.append({"schedule": text, "load": load[slot]})
    return {"every": every, "timezone": _name_zone(zone), "whole": pressure.whole, "suggestions": best}


def find_duplicates(jobs: Iterable[Job]) -> DuplicatesJson:
    """Return the body of GET /schedule/duplicates: groups of enabled jobs with the same command."""
    commands: dict[str | tuple[str, ...], list[Job]] = {}
    for job in jobs:
        if job.options.enabled:
            commands.setdefault(_identify_work(job), []).append(job)
    groups: list[DuplicateGroupJson] = []
    for group in commands.values():
        if len(group) > 1:
            times = {_identify_schedule(job.schedule) for job in group}
            command = group[0].command if isinstance(group[0].command, str) else " ".join(group[0].command)
            groups.append({"command": command, "jobs": [job.name for job in group], "same_schedule": len(times) == 1})
    return {"groups": groups}


def _identify_work(job: Job) -> str | tuple[str, ...]:
    """Return the command, or the runner's whole section. ``job.command`` is only a summary of that section."""
    return job.command if job.runner is None else (job.runner, json.dumps(job.options.raw[job.runner], sort_keys=True))


def explain_time(job: Job, t: int, decision: DecisionJson | None = None) -> WhyJson:
    """Return the body of GET /schedule/why: which schedule fields match ``t``, and the nearest occurrences."""
    schedule = job.schedule
    plain = schedule.without_calendars
    before = schedule.prev_before(t)
    after = schedule.next_after(t)
    fires = is_due_at(schedule, t)
    return {
        "job": job.name,
        "schedule": schedule.text,
        "words": describe(schedule),
        "timezone": get_zone_name(schedule),
        "at": format_time(t),
        "local": _format_local(t, schedule.zone),
        "fires": fires,
        "mark": schedule.mark_at(t).value if fires else "none",
        "columns": dict(_match_columns(schedule, t)),
        "previous": None if before is None else _describe_occurrence(schedule, before),
        "next": None if after is None else _describe_occurrence(schedule, after),
        "excluded": _describe_excluded(schedule, plain.next_after(t - 1)),
        "previous_excluded": _describe_excluded(schedule, plain.prev_before(t)),
        "decision": decision,
    }


def _identify_schedule(schedule: Schedule) -> _ScheduleKey:
    return schedule.resolved, get_zone_name(schedule), schedule.day_match


def _match_columns(schedule: Schedule, t: int) -> Iterator[tuple[str, bool]]:
    """Yield whether ``t`` matches each schedule field. The two day fields are checked together."""
    columns = schedule.columns
    if not columns:
        return
    for i, name in enumerate(_COLUMNS):
        if name == "dayOfWeek":
            continue
        fields = ["*"] * len(_COLUMNS)
        fields[i] = columns[i]
        if name == "dayOfMonth":
            fields[_DAY_OF_WEEK] = columns[_DAY_OF_WEEK]
            name = "day"
        single = Schedule.parse(" ".join(fields), job_name="", zone=schedule.zone, day_match=schedule.day_match)
        yield name, is_due_at(single, t)


def _list_due_minutes(schedule: Schedule, start: int) -> Iterator[int]:
    """Yield the minutes after ``start`` in which the schedule is due, for 24 hours."""
    t = schedule.next_after(start - 1)
    while t is not None and t < start + DAY:
        minute = (t - start) // 60
        yield minute
        t = schedule.next_after(start + 60 * minute + 59)


def _list_next(schedule: Schedule, after: int, count: int) -> Iterator[int]:
    t = schedule.next_after(after)
    while t is not None and count > 0:
        yield t
        count -= 1
        t = schedule.next_after(t)
