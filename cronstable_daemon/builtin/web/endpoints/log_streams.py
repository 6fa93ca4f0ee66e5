"""The streaming endpoints: GET /jobs/{name}/logs and GET /events."""

import anyio
from aiohttp import web
from msgspec import to_builtins

from cronstable.api import Host, HostSnapshot, Job, RunRecord
from cronstable_daemon.builtin.web.documents.cluster_runs import get_coverage
from cronstable_daemon.builtin.web.endpoints.output_tail import (
    RECORD_ID_PREFIX,
    LineCache,
    Origin,
    OutputTail,
    Position,
)
from cronstable_daemon.builtin.web.endpoints.run_lookup import (
    MAX_ID_LENGTH,
    RUN,
    find_newest_run,
    find_origin,
    is_run_of_other_job,
    parse_run,
)
from cronstable_daemon.builtin.web.server.context import NODE, ApiContext
from cronstable_daemon.builtin.web.server.event_log import KINDS, EventSource
from cronstable_daemon.builtin.web.server.responses import fail, parse_flag, parse_number, respond_json
from cronstable_daemon.builtin.web.server.routes import EVENTS, MAX_NUMBER, Query, allow_numbers, get
from cronstable_daemon.builtin.web.server.streams import StreamSender
from cronstable_daemon.http_api.logs import OutputPageJson

_STREAM = (
    RUN,
    NODE,
    Query("last", "Begin with the last so many lines", allow_numbers()),
    Query("unfinished", "Also send the lines that are being redrawn", {"type": "boolean"}),
)
_PAGE = (
    Query("run", "A run id", RUN.schema, required=True),
    Query("after", "Start after the line with this number", allow_numbers(0, 10**15 - 1)),
    Query("saved", "The value of `saved` in the previous page", {"type": "boolean"}),
    Query("node", "Fail unless this node has this name", {"type": "string"}),
)
_KINDS = Query("kinds", f"Comma-separated event names: {', '.join(KINDS)}", {"type": "string"})


class LogStreamEndpoints:
    """Handlers that respond with server-sent events."""

    def __init__(self, context: ApiContext, streams: StreamSender, events: EventSource) -> None:
        self._cache = LineCache()
        self._context = context
        self._streams = streams
        self._events = events

    @get("/jobs/{name}/logs", "Stream the output of a run", None, 400, 404, 503, media=(EVENTS,), query=_STREAM)
    async def _stream_logs(self, request: web.Request) -> web.StreamResponse:
        _, job = await self._context.find_job_or_removed(request)
        snapshot, node = await self._context.read_cluster(request, job)
        newest = ""
        problem = None
        if "run" not in request.query:
            newest, problem = await find_newest_run(snapshot, job, node)
        position = _find_start_position(self._context.host, snapshot, job, request, newest)
        last = parse_number(request, "last", 1, MAX_NUMBER)
        origin = None
        runs = snapshot.cluster_runs
        logs = snapshot.run_logs
        if runs is not None and logs is not None:
            ran_on, started_at = await find_origin(self._context, snapshot, job, position.run, node)
            coverage = get_coverage(snapshot)
            origin = Origin(runs, logs, job.name, ran_on, snapshot.node_name, started_at, coverage, problem)
        record = _find_record(snapshot, job.name, position.run)
        draws = parse_flag(request, "unfinished")
        tail = OutputTail(self._context.host, self._cache, position, record, origin, last, draws=draws)
        if request.method == "HEAD":
            return await self._streams.serve(request, tail)
        # Check before the task group, which would wrap the failure in an ExceptionGroup.
        self._streams.check_capacity()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(tail.follow)
            response = await self._streams.serve(request, tail)
            tasks.cancel_scope.cancel()
        return response

    @get("/jobs/{name}/output", "Get a masked page of this node's output", OutputPageJson, 400, 404, query=_PAGE)
    async def _get_output(self, request: web.Request) -> web.Response:
        snapshot, job = await self._context.find_job_or_removed(request)
        run = request.query.get("run", "")
        after = _parse_line_number(request.query.get("after", "0"))
        if not run or len(run) > MAX_ID_LENGTH or after is None:
            fail(400, "run must be the id of a run, and after the number of a line")
        is_this_node = request.query.get("node", snapshot.node_name) == snapshot.node_name
        runs = snapshot.cluster_runs
        if runs is None or not is_this_node or is_run_of_other_job(self._context.host, snapshot, run, job.name):
            fail(404, f"{run!r} is not a run of the job {job.name!r} on {snapshot.node_name}")
        page = await runs.read_own_output(job.name, run, after, saved=parse_flag(request, "saved"))
        return respond_json(to_builtins(page))

    @get("/events", "Stream the events of this node", None, 400, 503, media=(EVENTS,), query=(_KINDS,))
    async def _stream_events(self, request: web.Request) -> web.StreamResponse:
        kinds = frozenset(filter(None, request.query.get("kinds", "").split(",")))
        if unknown := sorted(kinds - set(KINDS)):
            fail(400, f"there are no events {unknown[0][:MAX_ID_LENGTH]!r}; there are {', '.join(KINDS)}")
        may_view = self._context.identify_caller(request).may_view
        reader = self._events.open_reader(request.headers.get("Last-Event-ID", ""), kinds, details=may_view)
        return await self._streams.serve(request, reader)


def _parse_line_number(text: str) -> int | None:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 16 else None


def _find_start_position(host: Host, snapshot: HostSnapshot, job: Job, request: web.Request, newest: str) -> Position:
    """Return the position at which a log stream starts, from ``?run=`` and the ``Last-Event-ID`` header.

    A client that reconnects continues its run, even if a newer run has started. A run of another job fails with 404 in
    the query and is ignored in the header.
    """
    requested = parse_run(request, host, snapshot, job)
    resumed_run, _, number = request.headers.get("Last-Event-ID", "").rpartition(":")
    from_record = number.startswith(RECORD_ID_PREFIX)
    after = _parse_line_number(number.removeprefix(RECORD_ID_PREFIX)) or 0
    default_run = requested or newest
    if resumed_run in ("", requested):
        return Position(default_run, after, from_record)
    may_resume = requested is None and len(resumed_run) <= MAX_ID_LENGTH and after > 0
    if may_resume and not is_run_of_other_job(host, snapshot, resumed_run, job.name):
        return Position(resumed_run, after, from_record)
    return Position(default_run, after=0)


def _find_record(snapshot: HostSnapshot, job: str, run: str) -> RunRecord | None:
    if not run:
        return None  # The empty id would match a skip.
    return next((record for record in snapshot.history.get(job, ()) if record.key.run_id == run), None)
