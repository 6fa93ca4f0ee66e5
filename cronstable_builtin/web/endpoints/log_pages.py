"""The endpoints that page through a run's output, download it, and search the runs of a job."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import AsyncGenerator, Iterable, Sequence
from contextlib import aclosing
from typing import Final

from aiohttp import web
from msgspec import Struct, field

from cronstable.api import Clock, HostSnapshot, Job, Line, LiveRun, RunLog, RunLogs, RunRecord, strip_controls
from cronstable_builtin.answers.logs import LogOriginJson, LogPageJson, LogSearchJson, UnsearchedJson
from cronstable_builtin.web.documents.cluster_runs import get_coverage, get_job_runs
from cronstable_builtin.web.documents.encoding import format_time
from cronstable_builtin.web.endpoints.log_parts import LineGap, list_unfinished, read_parts
from cronstable_builtin.web.endpoints.run_lookup import (
    MAX_ID_LENGTH,
    RUN,
    describe_line,
    find_newest_run,
    find_origin,
    parse_run,
)
from cronstable_builtin.web.server.context import MAX_RUNS, NODE, ApiContext
from cronstable_builtin.web.server.responses import fail, parse_flag, parse_number
from cronstable_builtin.web.server.routes import MAX_NUMBER, TEXT, Query, allow_numbers, allow_text, get
from cronstable_builtin.web.server.streams import Streams

PAGE_LINES: Final = 1_000
MAX_PAGE_LINES: Final = 10_000
MATCHES: Final = 100
MAX_MATCHES: Final = 1_000
PAGE_CHARACTERS: Final = 1 << 20
"""The size at which a page of lines or of matches ends. It has at least one line."""
SEARCH_TIME: Final = 2.0
"""Seconds after which a search answers with what it has found so far."""
MAX_TEXT: Final = 1_000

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


class _Opened(Struct, frozen=True):
    """The run that a request names, and its output. ``log`` is None if the job has no run."""

    job: str
    run: str
    facts: LogOriginJson
    log: RunLog | None
    hint: str | None
    problem: str | None


class LogPageEndpoints:
    """Handlers that read the most complete copy of a run's output, and never hold all of it."""

    def __init__(self, context: ApiContext, streams: Streams) -> None:
        self._context = context
        self._streams = streams

    async def _read_job(self, request: web.Request) -> tuple[HostSnapshot, Job, str | None, RunLogs]:
        _, job = await self._context.find_job_or_removed(request)
        snapshot, node = await self._context.read_cluster(request, job)
        if snapshot.run_logs is None:
            fail(503, "this node cannot read logs")
        return snapshot, job, node, snapshot.run_logs

    async def _open(self, request: web.Request, *, saved: bool | None) -> _Opened:
        snapshot, job, node, logs = await self._read_job(request)
        named = parse_run(request, self._context.host, snapshot, job)
        run, problem = (named, None) if named else await find_newest_run(snapshot, job, node)
        if not run:
            return _Opened(job.name, run, _describe_run("", None, None), None, logs.explain(job.name), problem)
        ran_on, started_at = await find_origin(self._context, snapshot, job, run, node)
        log = await logs.open(job.name, run, ran_on, saved=saved)
        hint = _join_hints(log.hint, logs.explain(job.name))
        return _Opened(job.name, run, _describe_run(run, ran_on, started_at or log.started_at), log, hint, log.problem)

    @get("/jobs/{name}/logs/page", "Get a page of the output of a run", LogPageJson, 400, 404, 503, query=_PAGE)
    async def _get_page(self, request: web.Request) -> web.Response:
        after, last = parse_number(request, "after", 0, MAX_NUMBER), parse_number(request, "last", 1, MAX_PAGE_LINES)
        limit = parse_number(request, "limit", 1, MAX_PAGE_LINES)
        if last is not None and (after, limit) != (None, None):
            fail(400, "last takes the place of after and limit")
        opened = await self._open(request, saved=parse_flag(request, "saved") if "saved" in request.query else None)
        page = _LinePage(last or limit or PAGE_LINES, keeps_end=last is not None)
        body = LogPageJson(
            total=0, active=False, saved=False, detail=opened.problem, **opened.facts, hint=None, lines=[]
        )
        if (log := opened.log) is not None:
            body |= {"total": log.total, "active": log.active, "saved": log.saved}
            try:
                await page.fill(log, (after or 0) if last is None else max(0, log.total - last))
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
        if (log := opened.log) is None or not (log.total or log.is_complete or log.active):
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
        search = _parse_search(request, self._context.host.clock)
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
                    if not await search.add_run(run, log, facts) or ((only or node) and run == runs[-1][0]):
                        break
        # The log store does not know the nodes of the runs that have left the history.
        if node and not only and search.is_finished and await self._has_older_runs(snapshot, job, logs):
            search.leave_out("", "the node of a run that has left the history is not known; search without `node`")
        coverage = get_coverage(snapshot)
        hint = _join_hints(logs.explain(job.name), coverage.note if coverage.source == "none" else None)
        return await self._context.respond_from_thread(lambda: search.describe(hint))

    async def _has_older_runs(self, snapshot: HostSnapshot, job: Job, logs: RunLogs) -> bool:
        """Return True if there may be logs of runs that are not in the history."""
        known = await self._list_runs(snapshot, job, None)
        runs = [(run, ran_on) for run, (ran_on, _) in known.items()]
        async with aclosing(logs.open_all(job.name, runs, runs[-1][0] if runs else "")) as found:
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
        runs.sort(key=lambda pair: pair[1].started_at or pair[1].key.scheduled_at or 0)
        return {run.key.run_id: (name or snapshot.node_name, run.started_at) for name, run in reversed(runs)}


def _join_hints(*hints: str | None) -> str | None:
    return ". ".join(dict.fromkeys(sentence for hint in hints if hint for sentence in hint.split(". "))) or None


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
                elif not all(map(self._add, part)):
                    return

    def _add(self, line: Line) -> bool:
        """Add a line, and return False if the page is full."""
        self.lines.append(line)
        self._size += len(line.text)
        while self._keeps_end and self._size > PAGE_CHARACTERS and len(self.lines) > 1:
            self._size -= len(self.lines.popleft().text)
        return self._keeps_end or (len(self.lines) < self._limit and self._size < PAGE_CHARACTERS)


async def _format_text(log: RunLog) -> AsyncGenerator[bytes, None]:
    """Yield the lines that a log had when it was opened. Notices stand for missing lines, and say why at the end."""
    causes = [log.problem, None if log.is_complete else log.hint, "the run is still active" if log.active else None]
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


class _Search(Struct, kw_only=True):
    """One request of a search. It begins in the run ``first``, behind the line ``after``."""

    text: str
    ignores_case: bool
    limit: int
    first: str
    after: int
    clock: Clock
    _deadline: float | None = None
    _matches: list[tuple[LogOriginJson, Line]] = field(default_factory=list)
    _size: int = 0
    _searched: int = 0
    _unsearched: list[UnsearchedJson] = field(default_factory=list)
    _next: str | None = None

    @property
    def _is_over(self) -> bool:
        is_late = self._deadline is not None and self.clock.now().boot >= self._deadline
        is_full = max(len(self._matches), len(self._unsearched) * self.limit // MAX_MATCHES) >= self.limit
        return is_late or is_full or self._size >= PAGE_CHARACTERS

    @property
    def is_finished(self) -> bool:
        """True if no further request is needed."""
        return self._next is None

    def leave_out(self, run: str, detail: str | None, *, has_failed: bool = False) -> None:
        """Note that a run, or a part of it, was not searched. An empty id stands for runs that are not known."""
        self._unsearched.append({"run_id": run or None, "detail": detail, "failed": has_failed})

    async def add_run(self, run: str, log: RunLog, facts: LogOriginJson) -> bool:
        """Search a run. Return False if the request must end, and the next one continue with that run."""
        if run and self._is_over:
            self._next = f"{run}:0"
            return False
        # The time counts from here, so that each request gets further than the last.
        self._deadline = self._deadline or self.clock.now().boot + SEARCH_TIME
        problem, cuts = log.problem, list[str]()
        try:
            if (reached := await self._read(log, self.after if run == self.first else 0, facts, cuts)) is not None:
                self._next = f"{run}:{reached}"
        except OSError as error:
            problem = str(error)
        if cuts:
            self.leave_out(run, cuts[0] + (f", and {len(cuts) - 1} more like it" if cuts[1:] else ""))
        if not self.is_finished:
            return False
        self._searched += bool(log.total or log.is_complete or log.active)
        if problem is not None or not (log.is_complete or (log.active and not log.total)):
            self.leave_out(run, problem or log.hint, has_failed=bool(problem))
        return True

    async def _read(self, log: RunLog, after: int, facts: LogOriginJson, cuts: list[str]) -> int | None:
        """Collect the matches of a log, and in ``cuts`` what it lacks although it has seemed whole.

        Return the number of the last line that was read, unless that was its end.
        """
        async with aclosing(read_parts(log, after, self.text)) as parts:
            async for part in parts:
                if isinstance(part, LineGap):
                    cuts += [] if part.cause in (log.problem, log.hint) else [part.describe()]
                    continue
                reached = self._add_matches(part, facts)
                cut = (line for line in part if line.cut_reason and line.number <= reached)
                cuts += (f"line {line.number} is cut: {line.cut_reason}" for line in cut)
                if reached < log.total and self._is_over:
                    return reached
        self._matches += ((facts, line) for line in self._select(list_unfinished(log)))
        return None

    def _add_matches(self, lines: Sequence[Line], facts: LogOriginJson) -> int:
        """Collect matches until the request must end. Return the number of the last line that was searched."""
        for line in self._select(lines):
            self._matches.append((facts, line))
            self._size += len(line.text)
            if self._is_over:
                return line.number
        return lines[-1].number

    def _select(self, lines: Sequence[Line]) -> Iterable[Line]:
        """Return the lines that have the text as ``cronstable logs`` shows them."""
        fold = str.casefold if self.ignores_case else str
        text = fold(self.text)
        return (line for line in lines if text in fold(strip_controls(line.text)))

    def describe(self, hint: str | None) -> LogSearchJson:
        return {
            "matches": [{**facts, **describe_line(line)} for facts, line in self._matches],
            "searched": self._searched,
            "unsearched": self._unsearched,
            "next": self._next,
            "hint": hint,
        }


def _parse_search(request: web.Request, clock: Clock) -> _Search:
    text, run = request.query.get("text", ""), request.query.get("run", "")
    if not 0 < len(text) <= MAX_TEXT:
        fail(400, f"text must have from 1 to {MAX_TEXT} characters")
    after = parse_number(request, "after", 0, MAX_NUMBER)
    if after is not None and not run:
        fail(400, "after needs run")
    if (cursor := request.query.get("cursor")) is not None:
        found = re.fullmatch(rf"(.{{1,{MAX_ID_LENGTH}}}):([0-9]{{1,15}})", cursor)
        if found is None or run not in ("", found[1]):
            fail(400, "cursor must be the value of next in the previous answer")
        run, after = found[1], int(found[2])
    limit, ignores_case = parse_number(request, "limit", 1, MAX_MATCHES) or MATCHES, parse_flag(request, "ignore_case")
    return _Search(text=text, ignores_case=ignores_case, limit=limit, first=run, after=after or 0, clock=clock)
