"""Finds the output of a run: in the memory of the node that ran it, or else in the archive."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final
from urllib.parse import quote, urlencode

import anyio
from attrs import define
from msgspec import Struct, structs

from cronstable.engine.journal.recent_output import truncate_line
from cronstable.engine.peers.messenger import Messenger, describe_error
from cronstable.engine.peers.own_work import OwnWork
from cronstable.engine.peers.replica import Replica
from cronstable.engine.peers.rules.messages import PAGE_BYTES, AskOutput, decode, encode, take_page
from cronstable.engine.peers.store_feed import BUSY_INTERVAL, IDLE_INTERVAL
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.records import make_stream_name
from cronstable.model.clock import Seconds
from cronstable.model.decoding import decode_as
from cronstable.model.output import DISCARDED
from cronstable.model.runs import Line, RunRecord
from cronstable.plugin.contract.cluster_runs import OutputPage
from cronstable.plugin.contract.host import Host

FOLLOW_INTERVAL: Final[Seconds] = 0.3
REQUEST_TIMEOUT: Final[Seconds] = 2.0
LINE_WAIT: Final[Seconds] = 4.0
"""How long a request through the store waits for the next line of an active run."""
ANSWER_TIMEOUT: Final[Seconds] = 4.0
WAKE_TIMEOUT: Final[Seconds] = IDLE_INTERVAL + BUSY_INTERVAL
"""How long an idle node may take to notice a request."""
MAX_REQUESTS: Final = 16
"""The most pages that this node asks for at once. It bounds the output in the store."""
COLLECT_TIME: Final[Seconds] = 0.02
"""How long a page waits for more lines of an active run."""
MAX_SEARCHED_CHARACTERS: Final = 32 << 20
"""How much archived output is read to find one run. A store can only return the newest records of a stream."""
SHORTENED_LINE: Final = 8_000
"""The characters kept of a line that does not fit a page. JSON takes up to twelve bytes for one."""


class _Archived(Struct, rename="camel"):
    run_id: str
    finished_at: float = 0.0
    stdout: str | None = None
    stderr: str | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunOutput:
    """The reader of any run's output, page by page. It serves this node's clients and the other nodes."""

    _host: Host
    _state: StateClient
    _replica: Replica
    _messenger: Messenger
    _own: OwnWork

    def __attrs_post_init__(self) -> None:
        self._searches = anyio.Lock()
        self._requests = anyio.Semaphore(MAX_REQUESTS)

    # -- this node's output -------------------------------------------------------------------------------------------

    async def read_own(self, ask: AskOutput) -> OutputPage:
        """Return a page of this node's output."""
        lines, page = await self._find_own(ask)
        return _fill(page, lines)

    async def wait_own(self, ask: AskOutput) -> OutputPage:
        """Return a page of this node's output, after a short wait for new lines. That saves many empty pages."""
        with anyio.move_on_after(0 if ask.saved else LINE_WAIT):
            async for _ in self._host.output(ask.run, ask.after):
                break
        return await self.read_own(ask)

    async def _find_own(self, ask: AskOutput) -> tuple[Sequence[Line], OutputPage]:
        """Return the next lines from the live log or else the run's record, and an empty page that describes them."""
        if not ask.saved:
            found: list[Line] = []
            with anyio.move_on_after(COLLECT_TIME) as waiting:
                # Start one line early, so that a known run always yields a line.
                async for line in self._host.output(ask.run, max(0, ask.after - 1)):
                    found += (line,)
            if found or waiting.cancelled_caught:
                new = [line for line in found if line.number > ask.after]
                return new, OutputPage(done=not waiting.cancelled_caught)
        history = self._host.snapshot().history.get(ask.job, ())
        record = next((row for row in history if row.key.run_id == ask.run), None)
        texts = () if record is None else (record.stdout, record.stderr)
        if record is None or set(texts) == {None} or DISCARDED in texts or (ask.after and not ask.saved):
            return (), OutputPage(problem=f"{self._replica.node} does not have it in memory")
        return list(islice(_split_lines(record), max(0, ask.after), None)), OutputPage(saved=True)

    # -- any node's output --------------------------------------------------------------------------------------------

    async def read(self, node: str, ask: AskOutput) -> AsyncIterator[OutputPage]:
        """Yield the pages of a run that ran on ``node``. The last one has ``done`` set."""
        while True:
            is_listening = self._messenger.is_listening(node)
            page = await self._fetch(node, ask)
            # The archive numbers its lines differently, so it cannot continue the live log.
            missing = None
            if page.problem is not None and (ask.saved or not ask.after):
                async with self._searches:
                    found = await self._search_archive(ask)
                if not isinstance(found, str):
                    yield OutputPage(tuple(islice(_split_lines(found), ask.after, None)), saved=True)
                    return
                missing = found
            if page.problem is not None and not is_listening and self._messenger.store.can_ask(node):
                page = await self._ask(node, ask, WAKE_TIMEOUT)
            if page.problem is not None:
                yield OutputPage(problem=", and ".join(filter(None, (page.problem, missing))))
                return
            yield page
            if page.done:
                return
            if page.lines:
                ask = structs.replace(ask, after=page.lines[-1].number, saved=page.saved)
            await self._host.clock.sleep(COLLECT_TIME if page.lines else FOLLOW_INTERVAL)

    async def _fetch(self, node: str, ask: AskOutput) -> OutputPage:
        """Return a page from this node, a listening node or an idle node's web API, within a few seconds."""
        if node == self._replica.node:
            return await self.read_own(ask)
        if self._messenger.is_listening(node):
            return await self._ask(node, ask, LINE_WAIT + ANSWER_TIMEOUT)
        # An idle node does not look for requests.
        member = self._replica.members.get(node)
        if member is None or member.status != "up":
            return OutputPage(problem=f"{node} is not in contact")
        if member.address is None:
            return OutputPage(problem=f"{node} has no web address")
        try:
            fetched: OutputPage = decode(await self._fetch_from_web(member.address, node, ask), OutputPage)
        except (OSError, ValueError) as error:
            return OutputPage(problem=f"{node} did not send it ({describe_error(error)})")
        return fetched

    async def _ask(self, node: str, ask: AskOutput, within: Seconds) -> OutputPage:
        try:
            async with self._requests:
                return await self._messenger.ask(node, ask, OutputPage, within)
        except OSError as error:
            return OutputPage(problem=f"{node} did not send it ({describe_error(error)})")

    async def _fetch_from_web(self, address: str, node: str, ask: AskOutput) -> bytes:
        """Request a page without a token. The address comes from the store, so it must never receive one."""
        query = urlencode({"node": node, "run": ask.run, "after": ask.after, "saved": str(ask.saved).lower()})
        url = f"{address}/jobs/{quote(ask.job, safe='')}/output?{query}"
        response = await self._host.http.request("GET", url, timeout=REQUEST_TIMEOUT)
        if response.status in (401, 403):
            raise OSError(f"it needs a token; ask it at {address}")
        if response.status != 200:
            raise OSError(f"{address} answered {response.status}")
        return response.content

    async def _search_archive(self, ask: AskOutput) -> _Archived | str:
        """Return the newest archive record of a run, or the reason why there is none."""
        limit = 1
        while self._state.configured:
            rows = await self._state.read(make_stream_name("logs", ask.job), limit=limit, gaps=True)
            if rows is None:
                return "the state store does not answer"
            for row in reversed(rows):
                if row.get("runId") == ask.run and (found := decode_as(_Archived, row, ("finishedAt",))):
                    return found
            if len(rows) < limit:
                break
            size = sum(len(text) for row in rows for text in row.values() if isinstance(text, str))
            if size > MAX_SEARCHED_CHARACTERS:
                return f"only the newest {limit} archived runs were searched; `cronstable state backup` exports all"
            limit *= 2
        job = self._own.find_job(ask.job)
        if job is not None and job.options.archive_output and self._state.configured:
            return "it is not in the archive, which gets a run's output at its end"
        return "it is not archived (see archiveOutput)"


def _split_lines(record: RunRecord | _Archived) -> Iterator[Line]:
    """Yield saved stdout, then stderr. Each line gets the run's end as its time."""
    streams = (("stdout", record.stdout), ("stderr", record.stderr))
    lines = ((stream, line) for stream, text in streams for line in (text or "").splitlines())
    return (Line(number, stream, line, record.finished_at) for number, (stream, line) in enumerate(lines, 1))


def _fill(page: OutputPage, lines: Iterable[Line]) -> OutputPage:
    """Return ``page`` with as many of ``lines`` as fit."""
    taken, more = take_page(map(_shorten, lines))
    return replace(page, lines=taken, done=page.done and not more)


def _shorten(line: Line) -> Line:
    fits = len(line.text) <= SHORTENED_LINE or len(encode(line.text)) <= PAGE_BYTES
    return line if fits else truncate_line(line, SHORTENED_LINE)
