"""Finds the most complete copy of a run's output: in the log store, on the node that ran it, or in the archive."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from typing import Final
from urllib.parse import quote, urlencode

import anyio
from attrs import define
from msgspec import structs

from cronstable.engine.journal.log_stores import LogStores
from cronstable.engine.journal.recent_output import truncate_line
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.output_archive import ArchiveReader
from cronstable.model.clock import Seconds
from cronstable.model.output import ADD_LOGS, NO_END, explain_lost_output, explain_missing_output
from cronstable.model.runs import Line
from cronstable.plugin.contract.cluster_runs import OutputPage, RunLog
from cronstable.plugin.contract.host import Host
from cronstable_builtin.cluster_view.output.log_copies import NO_LOG, NearCopies, is_known, join, pick, wrap_saved
from cronstable_builtin.cluster_view.own_work import OwnWork
from cronstable_builtin.cluster_view.requests.messenger import Messenger
from cronstable_builtin.cluster_view.rules.messages import (
    PAGE_BYTES,
    AskOutput,
    decode,
    describe_error,
    encode,
    take_page,
)
from cronstable_builtin.cluster_view.runs.replica import Replica
from cronstable_builtin.cluster_view.runs.store_feed import BUSY_INTERVAL, IDLE_INTERVAL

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
"""The pause after a page of an active run, in which more lines arrive."""
STORE_WAIT: Final[Seconds] = 4.0
"""How long a reader waits for a working log store to get the lines that have left the live log."""
PAGE_TIME: Final[Seconds] = 0.7
"""The same for a page that another node waits for, and how long such a page is filled."""
LISTED_AT_ONCE: Final = 5_000
SHORTENED_LINE: Final = 8_000
"""The characters kept of a line that does not fit a page. JSON takes up to twelve bytes for one."""
NAMED_NODES: Final = 3
_NOT_IN_MEMORY: Final = "does not have it in memory"
"""Ends the ``problem`` of a page whose node has no copy. Nodes read this text, so it must not change."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunOutput:
    """The reader of any run's output, for this node's clients and for the other nodes.

    It implements ``cronstable.api.RunLogs``, which documents ``explain``, ``open`` and ``open_all``.
    """

    _host: Host
    _state: StateClient
    _stores: LogStores
    _near: NearCopies
    _replica: Replica
    _messenger: Messenger
    _own: OwnWork

    def __attrs_post_init__(self) -> None:
        self._searches = anyio.Lock()
        self._requests = anyio.Semaphore(MAX_REQUESTS)

    def describe_faults(self) -> Mapping[str, str]:
        """Return the entries of ``HostSnapshot.output_faults`` for the log stores of this node and the others."""
        own, texts = self._stores.problem, []
        for update in filter(None, map(self._replica.get_update, self._replica.members)):
            if (problem := update.sender.log_problem) and problem != own:
                texts.append(f"logs are not being saved on {update.sender.name}: {problem}")
        faults = {
            "log-store": own and f"logs are not being saved: {own}",
            "peer-log-store": "; ".join(texts[:NAMED_NODES]),
        }
        return {reason: text for reason, text in faults.items() if text}

    # -- pages of this node's output ----------------------------------------------------------------------------------

    async def read_own(self, ask: AskOutput) -> OutputPage:
        """Return a page of this node's output."""
        log = await self._near.open_own(ask.job, ask.run, ask.after, PAGE_TIME, saved=_choose_numbering(ask))
        if not is_known(log):
            return OutputPage(problem=log.problem or f"{self._replica.node} {_NOT_IN_MEMORY}")
        try:
            lines, more = await self._collect(log, ask)
        except OSError as error:
            return OutputPage(problem=f"on {self._replica.node}, {error}")
        taken, is_cut = take_page(map(_shorten, lines))
        done = not (more or is_cut or log.active)
        return OutputPage(taken, log.saved, done, None, log.total, log.kept, log.active, log.is_complete)

    async def _collect(self, log: RunLog, ask: AskOutput) -> tuple[list[Line], bool]:
        """Return the lines for a page, and whether more may follow. The last line shows how far a search has come."""
        lines: list[Line] = []
        size, deadline = 0, self._host.clock.now().boot + PAGE_TIME
        async with aclosing(log.read(ask.after, ask.containing)) as batches:
            async for batch in batches:
                found = [line for line in batch if ask.containing in line.text.lower()]
                lines += found
                size += sum(len(line.text) + 1 for line in found)
                if size > PAGE_BYTES or self._host.clock.now().boot >= deadline:
                    return lines if found[-1:] == [batch[-1]] else [*lines, batch[-1]], batch[-1].number < log.total
        return lines, False

    async def wait_own(self, ask: AskOutput) -> OutputPage:
        """Return a page of this node's output, after a short wait for new lines. That saves many empty pages."""
        with anyio.move_on_after(0 if ask.saved or ask.is_probe else LINE_WAIT):
            async for _ in self._host.output(ask.run, ask.after):
                break
        return await self.read_own(ask)

    # -- any node's output --------------------------------------------------------------------------------------------

    def explain(self, job: str) -> str | None:
        found = self._own.find_job(job)
        return None if found is None else explain_missing_output(found.options, is_empty=False)

    async def open(self, job: str, run_id: str, node: str | None, *, saved: bool | None = None) -> RunLog:
        return await self._open(AskOutput(job, run_id), node, ArchiveReader(self._state, job), saved=saved)

    async def open_all(
        self, job: str, runs: Sequence[tuple[str, str | None]], first: str = ""
    ) -> AsyncGenerator[tuple[str, RunLog], None]:
        archive, seen = ArchiveReader(self._state, job), set[str]()
        for source in (_list_given(runs), self._list_stored(job), self._list_archived(archive)):
            try:
                async with aclosing(source):
                    async for run_id, node in source:
                        first = "" if run_id == first else first
                        if not first and run_id not in seen:
                            yield run_id, await self._open(AskOutput(job, run_id), node, archive, saved=None)
                        seen.add(run_id)
            except OSError as error:
                yield "", replace(NO_LOG, problem=f"the stored runs cannot be listed: {error}")

    async def _list_stored(self, job: str) -> AsyncGenerator[tuple[str, str | None], None]:
        before = None
        while logs := await self._stores.list_logs(job, LISTED_AT_ONCE, before):
            for log in logs:
                yield log.run_id, self._replica.node
            before = logs[-1]

    async def _list_archived(self, archive: ArchiveReader) -> AsyncGenerator[tuple[str, str | None], None]:
        async with self._searches:
            ids = await archive.list_ids()
        for run_id in ids:
            yield run_id, self._replica.node

    async def read(self, node: str, ask: AskOutput) -> AsyncIterator[OutputPage]:
        """Yield the pages of a run that ran on ``node``, until it ends. The last one has ``done`` set."""
        log = await self._open(ask, node, ArchiveReader(self._state, ask.job), saved=_choose_numbering(ask))
        page = OutputPage(saved=log.saved, done=False, problem=None if is_known(log) else log.problem or log.hint)
        try:
            async with aclosing(log.read(ask.after, "")) as batches:
                async for batch in batches:
                    page = OutputPage(tuple(batch), log.saved, not log.active and batch[-1].number >= log.total)
                    yield page
                    ask = _continue_after(ask, page)
        except OSError as error:
            page = OutputPage(problem=str(error))
        while log.active and not page.done:
            await self._host.clock.sleep(COLLECT_TIME if page.lines else FOLLOW_INTERVAL)
            if (page := await self._fetch_or_wake(node, ask)).problem is None:
                yield page
                ask = _continue_after(ask, page)
        if page.problem is not None or not page.done:
            yield OutputPage(saved=page.saved, problem=page.problem)

    async def _open(self, ask: AskOutput, node: str | None, archive: ArchiveReader, *, saved: bool | None) -> RunLog:
        """Try the copies from the cheapest to the dearest, until one is complete."""
        name, archived = node or self._replica.node, NO_LOG
        if name == self._replica.node:
            near = log = await self._near.open_own(ask.job, ask.run, ask.after, STORE_WAIT, saved=saved)
        else:
            near = NO_LOG if saved else await self._near.open_stored(ask.job, ask.run)
            log = near if near.is_complete else await self._add_remote(near, name, ask, saved, wake=False)
        if node is None and self._stores.section is not None:
            log = await self._ask_around(log, ask, saved)
        # The archive has no more than the record, and its numbers cannot continue the live log.
        if not (log.is_complete or log.active or saved is False or (log.saved and log.total)):
            log = pick(log, archived := await self._open_archived(archive, ask.run))
        if self._is_worth_waking(name, log):
            log = pick(await self._add_remote(near, name, ask, saved, wake=True), archived)
        return self._explain_gaps(log, near, ask.job, name, is_sure=not (near.problem or archived.problem))

    async def _ask_around(self, log: RunLog, ask: AskOutput, saved: bool | None) -> RunLog:
        """Look for a run whose row is gone on the other nodes, each of which may have a log store of its own."""
        for node in [name for name in self._replica.members if self._replica.get_update(name) is not None]:
            if not is_known(log):
                log = await self._add_remote(log, node, ask, saved, wake=False)
        return log

    def _is_worth_waking(self, node: str, log: RunLog) -> bool:
        """Return True if an idle node may have much more. Without a log store, it has little more than the archive."""
        has_enough = log.is_complete or (is_known(log) and self._stores.section is None)
        return log.problem is not None and not has_enough and self._can_wake(node)

    def _is_gone(self, node: str, log: RunLog) -> bool:
        """Return True if ``log`` lacks the copy of another node, and that node is not in contact."""
        is_reachable = (
            node == self._replica.node or self._messenger.is_listening(node) or self._replica.get_update(node)
        )
        return log.problem is not None and not is_reachable

    def _explain_gaps(self, log: RunLog, near: RunLog, job: str, node: str, *, is_sure: bool) -> RunLog:
        """Add the hint to a copy.

        ``near`` is the copy that this node has itself. ``is_sure``: the log store and the archive have answered.
        """
        if log.is_complete or (log.active and not log.total):
            return replace(
                log, problem=None, hint=None if log.total or log.active else "it wrote to no captured stream"
            )
        if not is_sure:
            return log
        if self._stores.section is not None and self._is_gone(node, log) and not is_known(near):
            # Each node may have a log store of its own.
            hint = log.hint or ("this is the part that the archive has" if log.total else None)
            return replace(log, problem=f"{log.problem}, and may have the whole log", hint=hint)
        found, has_state = self._own.find_job(job), self._state.configured
        options = None if found is None else found.options
        hint = explain_lost_output(options, self._stores.section, has_state=has_state, is_absent=not is_known(log))
        if is_known(log):
            return self._explain_part(log, node, hint)
        if log.problem is None:
            return replace(log, hint=f"{node} {_NOT_IN_MEMORY}, and {hint}")
        return replace(log, problem=f"{log.problem}, and {hint}")

    def _explain_part(self, log: RunLog, node: str, hint: str) -> RunLog:
        """Say why a copy has only a part of the output. ``hint`` applies if no closer reason is known."""
        has_store, is_gone = self._stores.section is not None, self._is_gone(node, log)
        if log.hint is not None:
            hint = log.hint if has_store else f"{log.hint}; {ADD_LOGS}"
        elif has_store and log.kept == log.total and not (log.saved or log.active):
            hint = NO_END
        # A node that is gone will not send the rest.
        return replace(log, problem=None if is_gone else log.problem, hint=hint)

    async def _open_archived(self, archive: ArchiveReader, run_id: str) -> RunLog:
        try:
            async with self._searches:
                found = await archive.find(run_id)
        except OSError as error:
            return replace(NO_LOG, problem=str(error))
        return NO_LOG if found is None else wrap_saved(found)

    # -- another node's copy ------------------------------------------------------------------------------------------

    async def _add_remote(self, stored: RunLog, node: str, ask: AskOutput, saved: bool | None, *, wake: bool) -> RunLog:
        """Return the best of the log store's copy and of what ``node`` has, or both together."""
        ask = structs.replace(ask, after=max(ask.after, stored.total), saved=bool(saved), is_probe=True)
        first = await (self._ask(node, ask, WAKE_TIMEOUT) if wake else self._fetch(node, ask))
        if first.problem is not None or (first.saved and saved is False):
            is_absent = first.problem is None or first.problem.endswith(_NOT_IN_MEMORY)
            return pick(stored, replace(NO_LOG, problem=None if is_absent else first.problem))
        read = partial(self._read_remote, node, ask, first)
        log = RunLog(read, first.total or 0, first.kept, first.saved, first.active, first.is_complete)
        if log.saved:
            return pick(stored, log)
        # The node's own store has every line up to its death, and no end.
        lacks_end = self._stores.section is not None and log.kept == log.total and not (log.is_complete or log.active)
        joined = join(stored, log)
        return replace(joined, is_complete=False) if lacks_end else joined

    async def _read_remote(
        self, node: str, probe: AskOutput, first: OutputPage, after: int, containing: str
    ) -> AsyncGenerator[Sequence[Line], None]:
        page, ask = first, structs.replace(probe, after=after, saved=first.saved, containing=containing)
        if after >= probe.after and (lines := [line for line in first.lines if line.number > after]):
            yield lines
            ask = _continue_after(ask, first)
        while ask.after < (first.total or 0):
            page = await self._fetch_or_wake(node, ask)
            if page.problem is not None or page.saved != first.saved:
                raise OSError(page.problem or f"{node} no longer has these lines")
            if not page.lines:
                return
            yield page.lines
            ask = _continue_after(ask, page)
            if page.done:
                return

    def _can_wake(self, node: str) -> bool:
        is_idle = node != self._replica.node and not self._messenger.is_listening(node)
        return is_idle and self._messenger.store.can_ask(node)

    async def _fetch_or_wake(self, node: str, ask: AskOutput) -> OutputPage:
        can_wake = self._can_wake(node)
        page = await self._fetch(node, ask)
        return await self._ask(node, ask, WAKE_TIMEOUT) if page.problem is not None and can_wake else page

    async def _fetch(self, node: str, ask: AskOutput) -> OutputPage:
        """Return a page from this node, a listening node or an idle node's web API, within a few seconds."""
        if node == self._replica.node:
            return await self.read_own(ask)
        if self._messenger.is_listening(node):
            return await self._ask(node, ask, LINE_WAIT + ANSWER_TIMEOUT)
        # An idle node does not look for requests.
        if (update := self._replica.get_update(node)) is None:
            return OutputPage(problem=f"{node} is not in contact")
        if (address := update.sender.address) is None:
            return OutputPage(problem=f"{node} has no web address")
        try:
            fetched: OutputPage = decode(await self._fetch_from_web(address, node, ask), OutputPage)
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


async def _list_given(runs: Sequence[tuple[str, str | None]]) -> AsyncGenerator[tuple[str, str | None], None]:
    for run in runs:
        yield run


def _choose_numbering(ask: AskOutput) -> bool | None:
    """Return the argument ``saved`` of ``RunLogs.open``. A reader who has lines must keep their numbering."""
    return ask.saved or (False if ask.after else None)


def _continue_after(ask: AskOutput, page: OutputPage) -> AskOutput:
    return structs.replace(ask, after=page.lines[-1].number, saved=page.saved) if page.lines else ask


def _shorten(line: Line) -> Line:
    fits = len(line.text) <= SHORTENED_LINE or len(encode(line.text)) <= PAGE_BYTES
    return line if fits else truncate_line(line, SHORTENED_LINE)
