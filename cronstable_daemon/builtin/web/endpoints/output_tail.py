"""Follows the output of one run for one client of GET /jobs/{name}/logs."""

from collections import OrderedDict
from collections.abc import Collection, Iterable
from contextlib import aclosing
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import ClusterRuns, Coverage, Host, Line, RunLog, RunLogs, RunRecord
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.endpoints.log_parts import LineGap, read_parts
from cronstable_daemon.builtin.web.endpoints.run_lookup import describe_line
from cronstable_daemon.builtin.web.server.streams import encode_event
from cronstable_daemon.http_api.events import HintJson, LogEndJson, LogGapJson, LogStartJson, UnfinishedJson
from cronstable_daemon.http_api.logs import LineTextJson

MAX_PENDING_BYTES: Final = 64 * 1024
"""Bytes buffered per client. Lines that are overwritten while the buffer is full are reported as a ``gap``."""
LINE_CACHE_BYTES: Final = 4 << 20
DRAW_INTERVAL: Final = 1.0
"""Seconds between two states of a line that is being redrawn."""
JOIN_TIME: Final = 15.0
"""Seconds after its start in which a node may not have reached the others yet."""
RECORD_ID_PREFIX: Final = "kept-"
"""Marks the id of a line from a run record. A record may hold only the last lines, so its line numbers differ."""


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
                _, oldest = self._lines.popitem(last=False)
                self._size -= len(oldest)
        return encoded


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


class OutputTail:
    """The ``StreamSource`` for the output of one run. ``follow`` fills its buffer and waits while the buffer is full.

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
        should_reconnect = self._draws and end.get("detail") and self._is_joining_or_leaving()
        if not should_reconnect:
            await self._put(encode_event("end", end))
        self._finished = True
        self._has_data.set()

    def _is_joining_or_leaving(self) -> bool:
        """Return True if this node may lack another node's output only because it has just started, or is stopping."""
        snapshot = self._host.snapshot()
        origin = self._origin
        if origin is None or origin.coverage.source == "local" or origin.ran_on == origin.own_node or not self._run:
            return False
        return snapshot.stopping or snapshot.at < snapshot.started_at + JOIN_TIME

    def _describe_run(self) -> LogStartJson:
        origin = self._origin
        run = self._run or None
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
            return {} if await self._copy_from_memory() else self._describe_loss()
        if not self._run:
            return self._describe_loss(origin.coverage.note or origin.problem)
        # A client that resumes needs a copy with the same line numbers. A new client can take any copy.
        is_resuming = self._from_record or self._after > 0
        saved = self._from_record if is_resuming else None
        log = await origin.logs.open(origin.job, self._run, origin.ran_on, saved=saved)
        if self._last is not None:
            self._after = max(0, log.total - self._last)
        try:
            await self._copy_log(log)
        except OSError as error:
            if not log.active:
                return self._describe_loss(str(error))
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
        if log.total:
            if log.problem is None:
                return {**_describe_hint(log.hint)}
            return self._describe_loss(log.problem, log.hint)
        if log.is_complete:  # The run has printed nothing.
            return self._describe_loss(log.problem or None, log.hint)
        hint_in_cluster = None if origin.coverage.source == "local" else log.hint
        return self._describe_loss(log.problem or hint_in_cluster, log.hint) | {"lost": True}

    def _describe_loss(self, detail: str | None = None, hint: str | None = None) -> LogEndJson:
        """Return the data of an ``end`` event which says that the client's output may be incomplete."""
        end: LogEndJson = {"reason": "forgotten" if self._after else "no-output"}
        if self._origin is not None and (detail or self._origin.coverage.source != "local"):
            end["detail"] = detail
        return {**end, **_describe_hint(None if hint == detail else hint)}

    async def _copy_log(self, log: RunLog) -> None:
        """Buffer the lines that a copy had when it was opened."""
        self._gap_hint = log.gap_hint
        prefix = _make_id_prefix(self._run, saved=log.saved)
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
                problem = page.problem
                prefix = _make_id_prefix(self._run, saved=page.saved)
                self._unfinished = page.unfinished
                for line in page.lines:
                    await self._put_line(line, _encode_line(prefix, line))
        if self._after and problem is None:
            return {}
        return self._describe_loss(problem)

    async def _copy_live_lines(self) -> bool:
        """Buffer the run's lines from memory, and return False if the node no longer has them.

        Reading starts one line early. The last line of a known run is always kept, so a known run yields a line.
        """
        known = False
        if self._run:
            async for line in self._host.output(self._run, max(0, self._after - 1)):
                known = True
                if line.number > self._after + 1 and (origin := self._origin) is not None:
                    # Memory has lost lines that the client lacks. The log store may still have them.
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
        if self._record is None:
            return False
        known = False
        prefix = _make_id_prefix(self._run, saved=True)
        for line in _read_record_lines(self._record):
            known = True
            if line.number > self._after:
                await self._put_line(line, _encode_line(prefix, line))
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


def _make_id_prefix(run: str, *, saved: bool) -> str:
    return f"{run}:{RECORD_ID_PREFIX}" if saved else f"{run}:"


def _encode_line(id_prefix: str, line: Line) -> bytes:
    return encode_event("line", describe_line(line), f"{id_prefix}{line.number}")


def _describe_hint(hint: str | None) -> HintJson:
    return {"hint": hint} if hint else {}


def _read_record_lines(record: RunRecord) -> Iterable[Line]:
    """Yield the output saved in a run record: stdout, then stderr. Each line gets the run's end as its time."""
    number = 0
    for stream, text in (("stdout", record.stdout or record.shown_stdout), ("stderr", record.stderr)):
        if not text:
            continue
        for line in text.removesuffix("\n").split("\n"):
            number += 1
            yield Line(number, stream, line, record.finished_at)
