"""The streaming endpoints: GET /jobs/{name}/logs and GET /events."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Iterable
from contextlib import aclosing
from typing import Final

import anyio
from aiohttp import web
from msgspec import Struct, to_builtins

from cronstable.api import ClusterRuns, Coverage, Host, HostSnapshot, Job, Line, RunLog, RunLogs, RunRecord
from cronstable_builtin.answers.events import HintJson, LogEndJson, LogGapJson, LogStartJson, UnfinishedJson
from cronstable_builtin.answers.logs import LineTextJson, OutputPageJson
from cronstable_builtin.web.documents.cluster_runs import get_coverage
from cronstable_builtin.web.documents.encoding import format_time
from cronstable_builtin.web.endpoints.log_parts import LineGap, read_parts
from cronstable_builtin.web.endpoints.run_lookup import (
    MAX_ID_LENGTH,
    RUN,
    describe_line,
    find_newest_run,
    find_origin,
    is_run_of_other_job,
    parse_run,
)
from cronstable_builtin.web.server.context import NODE, ApiContext
from cronstable_builtin.web.server.event_log import KINDS, EventSource
from cronstable_builtin.web.server.responses import fail, parse_flag, parse_number, respond_json
from cronstable_builtin.web.server.routes import EVENTS, MAX_NUMBER, Query, allow_numbers, get
from cronstable_builtin.web.server.streams import Streams, encode_event

MAX_PENDING_BYTES: Final = 64 * 1024
"""Bytes buffered per client. Lines that are overwritten while the buffer is full are reported as a ``gap``."""
LINE_CACHE_BYTES: Final = 4 << 20
DRAW_INTERVAL: Final = 1.0
"""Seconds between two states of a line that is being redrawn."""
JOIN_TIME: Final = 15.0
"""Seconds after its start in which a node may not have reached the others yet."""
RECORD_ID_PREFIX: Final = "kept-"
"""Marks the id of a line from a run record. A record may hold only the last lines, so its line numbers differ."""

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


class LineCache:
    """Encoded output lines, shared by all clients. Encoding a line costs more than sending it to ten clients."""

    def __init__(self) -> None:
        self._lines: OrderedDict[tuple[str, int], bytes] = OrderedDict()
        self._size = 0

    def encode(self, run: str, line: Line) -> bytes:
        """Return an output line of a run as a server-sent event."""
        encoded = self._lines.get((run, line.number))
        if encoded is None:
            encoded = self._lines[run, line.number] = _encode_line(f"{run}:", line)
            self._size += len(encoded)
            while self._size > LINE_CACHE_BYTES and len(self._lines) > 1:
                self._size -= len(self._lines.popitem(last=False)[1])
        return encoded


class LogStreamEndpoints:
    """Handlers that respond with server-sent events."""

    def __init__(self, context: ApiContext, streams: Streams, events: EventSource) -> None:
        self._cache = LineCache()
        self._context = context
        self._streams = streams
        self._events = events

    @get("/jobs/{name}/logs", "Stream the output of a run", None, 400, 404, 503, media=(EVENTS,), query=_STREAM)
    async def _stream_logs(self, request: web.Request) -> web.StreamResponse:
        _, job = await self._context.find_job_or_removed(request)
        snapshot, node = await self._context.read_cluster(request, job)
        newest, problem = ("", None) if "run" in request.query else await find_newest_run(snapshot, job, node)
        position = _find_start_position(self._context.host, snapshot, job, request, newest)
        last, origin = parse_number(request, "last", 1, MAX_NUMBER), None
        if (runs := snapshot.cluster_runs) is not None and (logs := snapshot.run_logs) is not None:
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
        run, after = request.query.get("run", ""), _parse_line_number(request.query.get("after", "0"))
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
        return await self._streams.serve(
            request, self._events.open_reader(request.headers.get("Last-Event-ID", ""), kinds)
        )


class Position(Struct, frozen=True):
    """A client's position in the output of a run. ``after`` is the number of the last line that it received."""

    run: str
    after: int
    from_record: bool = False


class Origin(Struct, frozen=True):
    """The node that ran a run of ``job``, and the means to fetch output that is not in the live log."""

    runs: ClusterRuns
    logs: RunLogs
    job: str
    ran_on: str | None  # None if no row tells
    own_node: str
    started_at: float | None
    coverage: Coverage
    problem: str | None  # why no run may have been found

    @property
    def node(self) -> str:
        return self.ran_on or self.own_node


def _parse_line_number(text: str) -> int | None:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 16 else None


def _find_start_position(host: Host, snapshot: HostSnapshot, job: Job, request: web.Request, newest: str) -> Position:
    """Return the position at which a log stream starts, from ``?run=`` and the ``Last-Event-ID`` header.

    A client that reconnects continues its run, even if a newer run has started. A run of another job fails with 404 in
    the query and is ignored in the header.
    """
    requested = parse_run(request, host, snapshot, job)
    run, _, number = request.headers.get("Last-Event-ID", "").rpartition(":")
    from_record, number = number.startswith(RECORD_ID_PREFIX), number.removeprefix(RECORD_ID_PREFIX)
    after = _parse_line_number(number) or 0
    if requested is not None:
        return Position(requested, after, from_record) if run in ("", requested) else Position(requested, 0)
    if run and len(run) <= MAX_ID_LENGTH and after and not is_run_of_other_job(host, snapshot, run, job.name):
        return Position(run, after, from_record)
    return Position(newest, after, from_record) if not run else Position(newest, 0)


def _find_record(snapshot: HostSnapshot, job: str, run: str) -> RunRecord | None:
    return next((record for record in snapshot.history.get(job, ()) if run and record.key.run_id == run), None)


class OutputTail:
    """The ``Source`` for the output of one run. ``follow`` fills its buffer and waits while the buffer is full.

    A new client that asks for the ``last`` lines gets no earlier ones. Without an ``origin``, only memory is read.
    With ``draws``, the client also gets the lines that are being redrawn.
    """

    def __init__(
        self,
        host: Host,
        cache: LineCache,
        position: Position,
        record: RunRecord | None,
        origin: Origin | None = None,
        last: int | None = None,
        *,
        draws: bool = False,
    ) -> None:
        self._draws = draws
        self._unfinished: Collection[Line] = ()
        self._drawn: list[LineTextJson] = []
        self._last = None if position.after else last
        self._gap_hint: str | None = None
        self._origin = origin
        self._host = host
        self._cache = cache
        self._run = position.run
        self._after = position.after
        self._from_record = position.from_record
        self._record = record
        self._pending = bytearray()
        self._finished = False
        self._has_data = anyio.Event()
        self._has_room = anyio.Event()

    async def take(self) -> bytes | None:
        """Wait for buffered output and return it, or return None after the end of the output."""
        while not self._pending:
            if self._finished:
                return None
            self._has_data = anyio.Event()
            await self._has_data.wait()
        chunk = bytes(self._pending)
        self._pending.clear()
        self._has_room.set()
        return chunk

    async def follow(self) -> None:
        """Buffer the run's lines as they arrive, followed by an ``end`` event.

        Without that event, a client reconnects, and a load balancer may take it to another node.
        """
        if self._after == 0:
            await self._put(encode_event("run", self._describe_run()))
        end = await self._copy_lines()
        if not (self._draws and end.get("detail") and self._is_joining_or_leaving()):
            await self._put(encode_event("end", end))
        self._finished = True
        self._has_data.set()

    def _is_joining_or_leaving(self) -> bool:
        """Return True if this node may lack another node's output only because it has just started, or is stopping."""
        snapshot, origin = self._host.snapshot(), self._origin
        if origin is None or origin.coverage.source == "local" or origin.ran_on == origin.own_node or not self._run:
            return False
        return snapshot.stopping or snapshot.at < snapshot.started_at + JOIN_TIME

    def _describe_run(self) -> LogStartJson:
        origin, run = self._origin, self._run or None
        hint = _describe_hint(None if origin is None else origin.logs.explain(origin.job))
        if origin is not None and origin.coverage.source != "local":
            start = LogStartJson(run_id=run, started_at=format_time(origin.started_at), node=run and origin.node)
            if run and origin.coverage.source == "none":
                start["note"] = origin.coverage.note
            return {**start, **hint}
        started_at = None if self._record is None else format_time(self._record.started_at)
        return {"run_id": run, "started_at": started_at, **hint}

    async def _copy_lines(self) -> LogEndJson:
        """Buffer the lines of the most complete copy, and return the data of the ``end`` event."""
        if (origin := self._origin) is None:
            return {} if await self._copy_from_memory() else self._describe_loss(None, None)
        if not self._run:
            return self._describe_loss(origin.coverage.note or origin.problem, None)
        saved = self._from_record or (False if self._after else None)
        log = await origin.logs.open(origin.job, self._run, origin.ran_on, saved=saved)
        if self._last is not None:
            self._after = max(0, log.total - self._last)
        try:
            await self._copy_log(log)
        except OSError as error:
            if not log.active:
                return self._describe_loss(str(error), None)
            self._gap_hint = str(error)
        if not log.active:
            return self._describe_end(origin, log)
        self._unfinished = log.unfinished
        async with anyio.create_task_group() as tasks:
            if self._draws:
                tasks.start_soon(self._keep_drawing)
            end = await self._follow_run(origin)
            tasks.cancel_scope.cancel()
        return end

    async def _keep_drawing(self) -> None:
        """Buffer the unfinished lines whenever they have changed, until cancelled."""
        while True:
            lines: list[LineTextJson] = [{"stream": line.stream, "line": line.text} for line in self._unfinished]
            if lines != self._drawn:
                self._drawn = lines
                await self._put(encode_event("unfinished", UnfinishedJson(lines=lines)))
            await self._host.clock.sleep(DRAW_INTERVAL)

    async def _copy_from_memory(self) -> bool:
        """Buffer the lines of the live log or else of the record, and return False if neither has the run."""
        if not self._from_record and await self._copy_live_lines():
            return True
        return (self._after == 0 or self._from_record) and await self._copy_record_lines()

    def _describe_end(self, origin: Origin, log: RunLog) -> LogEndJson:
        """Return the data of the ``end`` event after the lines of a finished run."""
        if not log.total:
            is_missing = not log.is_complete and origin.coverage.source != "local"
            end = self._describe_loss(log.problem or (log.hint if is_missing else None), log.hint)
            return end if log.is_complete else end | {"lost": True}
        return {**_describe_hint(log.hint)} if log.problem is None else self._describe_loss(log.problem, log.hint)

    def _describe_loss(self, detail: str | None, hint: str | None) -> LogEndJson:
        """Return the data of an ``end`` event which says that the client's output may be incomplete."""
        end: LogEndJson = {"reason": "forgotten" if self._after else "no-output"}
        if self._origin is not None and (detail or self._origin.coverage.source != "local"):
            end["detail"] = detail
        return {**end, **_describe_hint(None if hint == detail else hint)}

    async def _copy_log(self, log: RunLog) -> None:
        """Buffer the lines that a copy had when it was opened."""
        self._gap_hint, prefix = log.gap_hint, f"{self._run}:{RECORD_ID_PREFIX if log.saved else ''}"
        async with aclosing(read_parts(log, self._after)) as parts:
            async for part in parts:
                if isinstance(part, LineGap):
                    await self._put_gap(part.last)
                    continue
                for line in part:
                    await self._put_line(line, _encode_line(prefix, line))

    async def _follow_run(self, origin: Origin) -> LogEndJson:
        """Buffer the further lines of an active run, and return the data of the ``end`` event."""
        problem = None
        if origin.node == origin.own_node:
            await self._copy_live_lines()
        else:
            async for page in origin.runs.read_output(origin.job, self._run, origin.node, self._after, saved=False):
                problem, prefix = page.problem, f"{self._run}:{RECORD_ID_PREFIX if page.saved else ''}"
                self._unfinished = page.unfinished
                for line in page.lines:
                    await self._put_line(line, _encode_line(prefix, line))
        return {} if self._after and problem is None else self._describe_loss(problem, None)

    async def _copy_live_lines(self) -> bool:
        """Buffer the run's lines from memory, and return False if the node no longer has them.

        Reading starts one line early. The last line of a known run is always kept, so a known run yields a line.
        """
        known = False
        if self._run:
            async for line in self._host.output(self._run, max(0, self._after - 1)):
                known = True
                if line.number > self._after + 1 and (origin := self._origin) is not None:
                    log = await origin.logs.open(origin.job, self._run, origin.node, saved=False)
                    try:
                        await self._copy_log(log)
                    except OSError as error:  # The client then gets a ``gap``.
                        self._gap_hint = str(error)
                if line.number > self._after:
                    await self._put_line(line, self._cache.encode(self._run, line))
        return known

    async def _copy_record_lines(self) -> bool:
        """Buffer the lines saved in the run record, and return False if there are none."""
        known = False
        for line in () if self._record is None else _read_record_lines(self._record):
            known = True
            if line.number > self._after:
                await self._put_line(line, _encode_line(f"{self._run}:{RECORD_ID_PREFIX}", line))
        return known

    async def _put_line(self, line: Line, encoded: bytes) -> None:
        if line.number > self._after + 1:
            await self._put_gap(line.number - 1)
        self._after = line.number
        await self._put(encoded)

    async def _put_gap(self, last: int) -> None:
        gap: LogGapJson = {"from": self._after + 1, "to": last, **_describe_hint(self._gap_hint)}
        self._after = last
        await self._put(encode_event("gap", gap))

    async def _put(self, encoded: bytes) -> None:
        while len(self._pending) >= MAX_PENDING_BYTES:
            self._has_room = anyio.Event()
            await self._has_room.wait()
        self._pending += encoded
        self._has_data.set()


def _encode_line(id_prefix: str, line: Line) -> bytes:
    return encode_event("line", describe_line(line), f"{id_prefix}{line.number}")


def _describe_hint(hint: str | None) -> HintJson:
    return {"hint": hint} if hint else {}


def _read_record_lines(record: RunRecord) -> Iterable[Line]:
    """Yield the output saved in a run record: stdout, then stderr. Each line gets the run's end as its time."""
    number = 0
    for stream, text in (("stdout", record.stdout), ("stderr", record.stderr)):
        for line in text.removesuffix("\n").split("\n") if text else ():
            number += 1
            yield Line(number, stream, line, record.finished_at)
