"""The endpoints that page through a run's output, download it, and search the runs of a job."""

import re
from collections import deque
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Final

from aiohttp import web
from msgspec import Struct

from cronstable.api import HostSnapshot, Job, Line, LiveRun, RunLog, RunLogs, RunRecord
from cronstable_daemon.builtin.web.documents.cluster_runs import get_coverage, get_job_runs
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.endpoints.log_parts import (
    PAGE_CHARACTERS,
    LineGap,
    is_known,
    list_unfinished,
    read_parts,
)
from cronstable_daemon.builtin.web.endpoints.log_search import MATCHES, MAX_MATCHES, MAX_TEXT, parse_search
from cronstable_daemon.builtin.web.endpoints.run_lookup import (
    RUN,
    describe_line,
    find_newest_run,
    find_origin,
    find_run,
    get_start,
    parse_run,
)
from cronstable_daemon.builtin.web.server.context import MAX_RUNS, NODE, ApiContext
from cronstable_daemon.builtin.web.server.responses import fail, parse_flag, parse_number
from cronstable_daemon.builtin.web.server.routes import MAX_NUMBER, TEXT, Query, allow_numbers, allow_text, get
from cronstable_daemon.builtin.web.server.streams import StreamSender
from cronstable_daemon.http_api.logs import LogOriginJson, LogPageJson, LogSearchJson

PAGE_LINES: Final = 1_000
MAX_PAGE_LINES: Final = 10_000

_COUNT: Final = allow_numbers(1, MAX_PAGE_LINES)
_AFTER = Query("after", "Start after the line with this number", allow_numbers(0))
_PAGE = (
    RUN,
    NODE,
    _AFTER,
    Query("limit", f"The most lines (default: {PAGE_LINES})", _COUNT),
    Query("last", "Get this many lines from the end, in place of `after` and `limit`", _COUNT),
    Query("saved", "The value of `saved` in the previous page", {"type": "boolean"}),
)
_SEARCH = (
    Query("text", "The plain text to find", allow_text(1, MAX_TEXT), required=True),
    Query("ignore_case", "Treat upper and lower case alike", {"type": "boolean"}),
    Query("run", "Search only this run", RUN.schema),
    NODE,
    Query("after", "Start after the line of `run` with this number", _AFTER.schema),
    Query("limit", f"The most matches (default: {MATCHES})", allow_numbers(1, MAX_MATCHES)),
    Query("cursor", "The value of `next` in the previous answer", {"type": "string"}),
)


class _OpenedRun(Struct, frozen=True):
    """The run that a request names, and its output. ``log`` is None if the job has no run.

    ``error_line`` is that of the run's row. The log may lack that line, or be gone.
    """

    job: str
    run: str
    facts: LogOriginJson
    log: RunLog | None
    hint: str | None
    problem: str | None
    error_line: str | None = None


class LogPageEndpoints:
    """Handlers that read the most complete copy of a run's output, and never hold all of it."""

    def __init__(self, context: ApiContext, streams: StreamSender) -> None:
        self._context = context
        self._streams = streams

    async def _read_job(self, request: web.Request) -> tuple[HostSnapshot, Job, str | None, RunLogs]:
        _, job = await self._context.find_job_or_removed(request)
        snapshot, node = await self._context.read_cluster(request, job)
        if snapshot.run_logs is None:
            fail(503, "this node cannot read logs")
        return snapshot, job, node, snapshot.run_logs

    async def _open(self, request: web.Request, *, saved: bool | None) -> _OpenedRun:
        snapshot, job, node, logs = await self._read_job(request)
        run = parse_run(request, self._context.host, snapshot, job)
        problem = None
        if not run:
            run, problem = await find_newest_run(snapshot, job, node)
        if not run:
            facts = _describe_run("", node=None, started_at=None)
            return _OpenedRun(job.name, run, facts, log=None, hint=logs.explain(job.name), problem=problem)
        ran_on, entry = await find_run(self._context, snapshot, job, run, node)
        started_at = None if entry is None else entry.started_at
        error_line = entry.error_line if isinstance(entry, RunRecord) else None
        log = await logs.open(job.name, run, ran_on, saved=saved)
        hint = _join_hints(log.hint, logs.explain(job.name))
        facts = _describe_run(run, ran_on, started_at or log.started_at)
        return _OpenedRun(job.name, run, facts, log, hint, log.problem, error_line)

    @get("/jobs/{name}/logs/page", "Get a page of the output of a run", LogPageJson, 400, 404, 503, query=_PAGE)
    async def _get_page(self, request: web.Request) -> web.Response:
        after = parse_number(request, "after", 0, MAX_NUMBER)
        last = parse_number(request, "last", 1, MAX_PAGE_LINES)
        limit = parse_number(request, "limit", 1, MAX_PAGE_LINES)
        if last is not None and (after, limit) != (None, None):
            fail(400, "last takes the place of after and limit")
        saved = parse_flag(request, "saved") if "saved" in request.query else None
        opened = await self._open(request, saved=saved)
        page = _LinePage(last or limit or PAGE_LINES, keeps_end=last is not None)
        body = LogPageJson(
            total=0, active=False, saved=False, detail=opened.problem, **opened.facts, hint=None, lines=[]
        )
        if (log := opened.log) is not None:
            body |= {"total": log.total, "active": log.active, "saved": log.saved}
            if last is not None:
                after = max(0, log.total - last)
            try:
                await page.fill(log, after or 0)
                if last is not None and (error_line := opened.error_line or await log.read_error_line()):
                    body["error_line"] = error_line
            except OSError as error:
                body["detail"] = str(error)
            if unfinished := list_unfinished(log):
                body["unfinished"] = [*map(describe_line, unfinished)]
        gap_hint = None if page.gap_hint == body["detail"] else page.gap_hint
        body["hint"] = _join_hints(gap_hint, opened.hint)
        return await self._context.respond_from_thread(lambda: body | {"lines": [*map(describe_line, page.lines)]})

    @get(
        "/jobs/{name}/logs/text", "Download the output of a run", None, 400, 404, 503, media=(TEXT,), query=(RUN, NODE)
    )
    async def _download(self, request: web.Request) -> web.StreamResponse:
        opened = await self._open(request, saved=None)
        log = opened.log
        if log is None or not is_known(log):
            why = opened.problem or (opened.hint if opened.run else "the job has no run yet")
            fail(404 if opened.problem is None else 503, f"there is no log: {why}")
        name = re.sub(r"[^A-Za-z0-9_.-]", "_", f"{opened.job[:100]}-{opened.run}")
        headers = {
            "Content-Type": f"{TEXT}; charset=utf-8",
            "Content-Disposition": f'attachment; filename="{name}.log"',
        }
        return await self._streams.download(request, headers, _format_text(log))

    @get("/jobs/{name}/logs/search", "Search the output of a job's runs", LogSearchJson, 400, 404, 503, query=_SEARCH)
    async def _search(self, request: web.Request) -> web.Response:
        search = parse_search(request, self._context.host.clock)
        snapshot, job, node, logs = await self._read_job(request)
        only = parse_run(request, self._context.host, snapshot, job)
        if only:
            known = {only: await find_origin(self._context, snapshot, job, only, node)}
        else:
            known = await self._list_runs(snapshot, job, node)
        runs = [(run, ran_on) for run, (ran_on, _) in known.items()]
        if runs or node is None:
            async with aclosing(logs.open_all(job.name, runs, search.first)) as found:
                async for run, log in found:
                    ran_on, started_at = known.get(run, (None, None))
                    facts = _describe_run(run, ran_on, started_at or log.started_at)
                    may_continue = await search.add_run(run, log, facts)
                    # ``open_all`` would go on with the job's other stored runs.
                    is_last_wanted = bool(only or node) and run == runs[-1][0]
                    if is_last_wanted or not may_continue:
                        break
        # The log store does not know the nodes of the runs that have left the history.
        if node and not only and search.is_finished and await self._has_older_runs(snapshot, job, logs):
            search.leave_out("", "the node of a run that has left the history is not known; search without `node`")
        coverage = get_coverage(snapshot)
        hint = _join_hints(logs.explain(job.name), coverage.note if coverage.source == "none" else None)
        return await self._context.respond_from_thread(lambda: search.describe(hint))

    async def _has_older_runs(self, snapshot: HostSnapshot, job: Job, logs: RunLogs) -> bool:
        """Return True if there may be logs of runs that are not in the history."""
        known = await self._list_runs(snapshot, job, node=None)
        runs = [(run, ran_on) for run, (ran_on, _) in known.items()]
        oldest_known = next(reversed(known), "")
        async with aclosing(logs.open_all(job.name, runs, oldest_known)) as found:
            async for run, _ in found:
                if run not in known:
                    return True
        return False

    async def _list_runs(
        self, snapshot: HostSnapshot, job: Job, node: str | None
    ) -> dict[str, tuple[str | None, float | None]]:
        """Return the node and the start of each active run and of each run in the history, newest first."""
        rows = await self._context.list_runs(snapshot, job, node, MAX_RUNS)
        runs: list[tuple[str | None, LiveRun | RunRecord]] = [(row.node, row) for row in rows if row.key.run_id]
        runs += get_job_runs(snapshot, job, node).running
        # A run that ends between two requests must keep its place.
        runs.sort(key=lambda pair: get_start(pair[1]))
        return {run.key.run_id: (name or snapshot.node_name, run.started_at) for name, run in reversed(runs)}


def _join_hints(*hints: str | None) -> str | None:
    """Join the hints so that no sentence stands twice. Return None if there is no hint."""
    sentences: list[str] = []
    for hint in hints:
        if hint:
            sentences += hint.split(". ")
    return ". ".join(dict.fromkeys(sentences)) or None


def _describe_run(run: str, node: str | None, started_at: float | None) -> LogOriginJson:
    return {"run_id": run or None, "node": node, "started_at": format_time(started_at)}


class _LinePage:
    """Up to ``limit`` lines and ``PAGE_CHARACTERS``. With ``keeps_end``, later lines push out the earlier ones."""

    def __init__(self, limit: int, *, keeps_end: bool) -> None:
        self.lines: deque[Line] = deque()
        self._limit = limit
        self._keeps_end = keeps_end
        self._size = 0
        self.gap_hint: str | None = None

    async def fill(self, log: RunLog, after: int) -> None:
        async with aclosing(read_parts(log, after)) as parts:
            async for part in parts:
                if isinstance(part, LineGap):
                    self.gap_hint = part.cause
                    continue
                for line in part:
                    if not self._add(line):
                        return

    def _add(self, line: Line) -> bool:
        """Add a line, and return False if the page is full."""
        self.lines.append(line)
        self._size += len(line.text)
        while self._keeps_end and self._size > PAGE_CHARACTERS and len(self.lines) > 1:
            self._size -= len(self.lines.popleft().text)
        return self._keeps_end or (len(self.lines) < self._limit and self._size < PAGE_CHARACTERS)


async def _format_text(log: RunLog) -> AsyncGenerator[bytes]:
    """Yield the lines that a log had when it was opened. Notices stand for missing lines, and say why at the end."""
    causes = [log.problem]
    if not log.is_complete:
        causes.append(log.hint)
    if log.active:
        causes.append("the run is still active")
    async with aclosing(read_parts(log, 0)) as parts:
        async for part in parts:
            if isinstance(part, LineGap):
                causes.append(part.cause)
                yield _encode_lines([f"[.... {part.last - part.first + 1} lines discarded ...]"])
            else:
                yield _encode_lines(line.text for line in part)
    notices = (f"[.... this log may be incomplete: {cause} ...]" for cause in dict.fromkeys(causes) if cause)
    if rest := _encode_lines([*(line.text for line in log.unfinished), *notices]):
        yield rest


def _encode_lines(texts: Iterable[str]) -> bytes:
    return "\n".join([*texts, ""]).encode("utf-8", "replace")
