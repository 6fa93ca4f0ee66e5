"""The /schedule endpoints and the calendars."""

from collections.abc import Iterable
from datetime import UTC, tzinfo
from typing import Final
from zoneinfo import ZoneInfo

from aiohttp import web
from msgspec.structs import replace

from cronstable.api import Job, Schedule, ScheduleError, parse_schedule_text
from cronstable_daemon.builtin.web.documents import ical, planning
from cronstable_daemon.builtin.web.documents.coming_starts import Timetable
from cronstable_daemon.builtin.web.documents.jobs import describe_job_schedule
from cronstable_daemon.builtin.web.documents.maintenance import mark_postponed
from cronstable_daemon.builtin.web.documents.runs import describe_decision
from cronstable_daemon.builtin.web.server.context import ApiContext, fail_unknown_job
from cronstable_daemon.builtin.web.server.responses import fail, fail_time, parse_number, parse_time
from cronstable_daemon.builtin.web.server.routes import CALENDAR, Query, allow_numbers, allow_text, get
from cronstable_daemon.http_api.schedules import (
    ComingStartsJson,
    DuplicatesJson,
    PressureJson,
    PreviewJson,
    StartsJson,
    SuggestionsJson,
    WhyJson,
)

MAX_TEXT_LENGTH: Final = 500
"""Maximum number of characters in a schedule expression or a time zone name."""
_MAX_COUNT: Final = 1000
_MAX_STARTS: Final = 10_000
_MAX_SUGGESTIONS: Final = 60
_MAX_DAYS: Final = 366

_JOB = Query("job", "A job name", {"type": "string"})
_ZONE = Query("timezone", "A time zone name (default: UTC)", {"type": "string"})
_COUNT = Query("count", "Number of results (default: 10)", allow_numbers(1, _MAX_COUNT))
_PREVIEW = (
    Query("expression", "A cron expression, or another schedule such as `every 90m`", allow_text(1, MAX_TEXT_LENGTH)),
    _JOB,
    _ZONE,
    Query(
        "dayMatch", "Whether one or both restricted day fields must match", {"type": "string", "enum": ["any", "all"]}
    ),
    _COUNT,
    Query("after", "List occurrences after this time, given with an offset (default: now)", {"type": "string"}),
)
_SUGGEST = (
    Query("every", "How often the new job runs (default: day)", {"type": "string", "enum": ["hour", "day"]}),
    _ZONE,
    Query("count", "Number of suggestions (default: 5)", allow_numbers(1, _MAX_SUGGESTIONS)),
)
_STARTS = (
    Query("from", "A time with an offset (default: now)", {"type": "string"}),
    Query("until", "The end, which is not included (default: a minute later)", {"type": "string"}),
    Query("limit", "Maximum number of jobs (default: 100)", allow_numbers(1, _MAX_STARTS)),
)
_NEXT = (
    Query("after", "List starts after this time, given with an offset (default: now)", {"type": "string"}),
    Query("until", "The last time to list (default: no end)", {"type": "string"}),
    replace(_COUNT, schema=allow_numbers(1, _MAX_STARTS)),
)
_WHY = (replace(_JOB, required=True), Query("at", "A time with an offset", {"type": "string"}, required=True))
_ICS = (
    Query("days", "Number of days ahead (default: 7)", allow_numbers(1, _MAX_DAYS)),
    Query("limit", "Maximum number of events per job (default: 100)", allow_numbers(1, ical.MAX_EVENTS)),
    Query("token", "A bearer token, for programs that cannot send headers", {"type": "string"}),
)


class ScheduleEndpoints:
    """Handlers that analyze schedules in a worker thread."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context

    @get("/schedule/preview", "Explain a schedule and list its next occurrences", PreviewJson, 400, 404, query=_PREVIEW)
    async def _get_preview(self, request: web.Request) -> web.Response:
        schedule = self._parse_schedule(request)
        after = _require_time(request, "after", int(self._context.wall))
        count = parse_number(request, "count", 1, _MAX_COUNT) or 10
        snapshot = self._context.host.snapshot()
        job = snapshot.jobs.get(request.query.get("job", ""))

        def build() -> PreviewJson:
            preview = planning.preview(schedule, after, count)
            if job is not None and job.schedule is schedule:
                preview["words"] = describe_job_schedule(snapshot, job)
                mark_postponed(preview["next"], job)
            return preview

        return await self._context.respond_from_thread(build)

    @get(
        "/schedule/pressure", "Count the job starts in each minute of the next day", PressureJson, 400, query=(_COUNT,)
    )
    async def _get_pressure(self, request: web.Request) -> web.Response:
        jobs = self._list_jobs()
        now = int(self._context.wall)
        count = parse_number(request, "count", 1, _MAX_COUNT) or 10
        return await self._context.respond_from_thread(lambda: planning.describe_pressure(jobs, now, count))

    @get("/schedule/starts", "List the jobs that are due between two times", StartsJson, 400, query=_STARTS)
    async def _get_starts(self, request: web.Request) -> web.Response:
        jobs = self._list_jobs()
        start = _require_time(request, "from", int(self._context.wall))
        end = _require_time(request, "until", start + 60)
        limit = parse_number(request, "limit", 1, _MAX_STARTS) or 100
        if end < start:
            fail(400, "until must not be before from")
        return await self._context.respond_from_thread(lambda: planning.list_starts(jobs, start, end, limit))

    @get("/schedule/next", "List the coming starts of all jobs, in order", ComingStartsJson, 400, query=_NEXT)
    async def _get_next(self, request: web.Request) -> web.Response:
        snapshot = self._context.host.snapshot()
        after = _require_time(request, "after", int(self._context.wall))
        until = parse_time(request, "until")
        count = parse_number(request, "count", 1, _MAX_STARTS) or 10
        timetable = Timetable(snapshot.jobs, snapshot.scopes, dict(snapshot.paused))
        return await self._context.respond_from_thread(lambda: timetable.list_starts(after, until, count))

    @get("/schedule/duplicates", "List enabled jobs that run the same command", DuplicatesJson)
    async def _get_duplicates(self, request: web.Request) -> web.Response:
        jobs = self._list_jobs()
        return await self._context.respond_from_thread(lambda: planning.find_duplicates(jobs))

    @get("/schedule/suggest", "Suggest the least busy times for a new job", SuggestionsJson, 400, query=_SUGGEST)
    async def _get_suggestions(self, request: web.Request) -> web.Response:
        jobs = self._list_jobs()
        now = int(self._context.wall)
        zone = _parse_zone(request)
        every = request.query.get("every", "day")
        if every not in ("hour", "day"):
            fail(400, "every must be hour or day")
        count = parse_number(request, "count", 1, _MAX_SUGGESTIONS) or 5
        return await self._context.respond_from_thread(lambda: planning.suggest_slots(jobs, now, every, zone, count))

    @get("/schedule/why", "Explain whether a time matches a job's schedule", WhyJson, 400, 404, query=_WHY)
    async def _get_why(self, request: web.Request) -> web.Response:
        job = self._find_job(request.query.get("job"))
        at = _require_time(request, "at", default=None)
        decided = [r for r in self._context.host.decisions(job.name, 10_000) if r.scheduled_at == at]
        decision = describe_decision(decided[0]) if decided else None
        return await self._context.respond_from_thread(lambda: planning.explain_time(job, at, decision))

    @get("/calendar.ics", "Get the next runs of all jobs as a calendar", None, 400, media=(CALENDAR,), query=_ICS)
    async def _get_calendar(self, request: web.Request) -> web.Response:
        return await self._respond_calendar(
            request, f"cronstable {self._context.host.snapshot().node_name}", self._list_jobs()
        )

    @get(
        "/jobs/{name}/calendar.ics",
        "Get a job's next runs as a calendar",
        None,
        400,
        404,
        media=(CALENDAR,),
        query=_ICS,
    )
    async def _get_job_calendar(self, request: web.Request) -> web.Response:
        _, job = self._context.find_job(request)
        return await self._respond_calendar(request, job.name, (job,))

    async def _respond_calendar(self, request: web.Request, title: str, jobs: Iterable[Job]) -> web.Response:
        now = int(self._context.wall)
        history = self._context.host.snapshot().history
        days = parse_number(request, "days", 1, _MAX_DAYS) or 7
        span = (now, now + planning.DAY * days)
        limit = parse_number(request, "limit", 1, ical.MAX_EVENTS) or 100
        body = await self._context.render_in_thread(lambda: ical.render_calendar(title, jobs, history, span, limit))
        return web.Response(body=body, content_type=CALENDAR, charset="utf-8")

    def _list_jobs(self) -> tuple[Job, ...]:
        return tuple(self._context.host.snapshot().jobs.values())

    def _find_job(self, name: str | None) -> Job:
        if not name:
            fail(400, "job must be the name of a job")
        snapshot = self._context.host.snapshot()
        job = snapshot.jobs.get(name)
        if job is None:
            fail_unknown_job(name, snapshot)
        return job

    def _parse_schedule(self, request: web.Request) -> Schedule:
        """Return the schedule in ``?expression=``, or else the schedule of the job in ``?job=``."""
        text = request.query.get("expression")
        name = request.query.get("job")
        if text is None:
            return self._find_job(name).schedule
        match = request.query.get("dayMatch", "any")
        if match not in ("any", "all"):
            fail(400, "dayMatch must be any or all")
        if len(text) > MAX_TEXT_LENGTH:
            fail(400, f"the expression is longer than {MAX_TEXT_LENGTH} characters")
        try:
            return parse_schedule_text(
                text, job_name=name or "", zone=_parse_zone(request), day_match="all" if match == "all" else "any"
            )
        except ScheduleError as error:
            fail(400, f"{error} (hint: {error.hint})" if error.hint else str(error))


def _parse_zone(request: web.Request) -> tzinfo:
    name = request.query.get("timezone", "UTC")
    if name.removeprefix("Etc/") == "UTC":
        return UTC
    try:
        # The cache would keep the old rules after an update of the database.
        return ZoneInfo.no_cache(name[:MAX_TEXT_LENGTH])
    except KeyError, ValueError, OSError:
        # zoneinfo raises different errors for missing, malformed and unreadable names.
        fail(400, f"unknown timezone {name[:MAX_TEXT_LENGTH]!r}; use a name such as Europe/Berlin or UTC")


def _require_time(request: web.Request, name: str, default: int | None) -> int:
    """Return a time from the query, or else ``default``. Fail with 400 if there is neither."""
    if (at := parse_time(request, name)) is not None:
        return at
    if default is None:
        fail_time(name)
    return default
