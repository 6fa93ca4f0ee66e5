"""Asks another node for its copy of a run's output, and for the list of its stored logs."""

from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final
from urllib.parse import quote, urlencode

import anyio
from attrs import define
from msgspec import Struct, structs

from cronstable.model.clock import Seconds
from cronstable.model.runs import Line
from cronstable.plugin.contract.cluster_runs import OutputPage, RunLog
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.log_store import StoredLog
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.features.cluster_view.output.log_copies import NO_LOG, join, pick
from cronstable_daemon.features.cluster_view.output.messages import AskLogs, AskOutput, LogList
from cronstable_daemon.features.cluster_view.requests.messenger import Messenger
from cronstable_daemon.features.cluster_view.rules.messages import Update, decode, describe_error
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.store_feed import BUSY_INTERVAL, IDLE_INTERVAL

REQUEST_TIMEOUT: Final[Seconds] = 2.0
LINE_WAIT: Final[Seconds] = 4.0
"""How long a request through the store waits for the next line of an active run."""
ANSWER_TIMEOUT: Final[Seconds] = LINE_WAIT + 4.0
WAKE_TIMEOUT: Final[Seconds] = IDLE_INTERVAL + BUSY_INTERVAL
"""How long an idle node may take to notice a request."""
MAX_REQUESTS: Final = 16
"""The most pages that this node asks for at once. It bounds the output in the store."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RemoteCopies:
    """The copies on the other nodes.

    A node that has let a request wait in vain is not asked again before its next update. So a dead node, which counts
    as up for another minute, delays a search only once.
    """

    _host: Host
    _stores: LogStores
    _replica: Replica
    _messenger: Messenger

    def __attrs_post_init__(self) -> None:
        self._requests = anyio.Semaphore(MAX_REQUESTS)
        self._unanswered: dict[str, tuple[float, str]] = {}  # by node: the time of its update, and the error

    def is_in_contact(self, node: str) -> bool:
        """Return True if ``node`` may answer."""
        return self._messenger.is_listening(node) or self._replica.get_update(node) is not None

    def can_wake(self, node: str) -> bool:
        """Return True if ``node`` is idle, and can be called through the state store."""
        return not self._messenger.is_listening(node) and self._messenger.store.can_ask(node)

    async def list_logs(self, node: str, job: str, before: StoredLog | None) -> Sequence[StoredLog]:
        """Return a page of the logs in the store of ``node``, as ``LogStore.list_logs`` does."""
        within = WAKE_TIMEOUT if self.can_wake(node) else ANSWER_TIMEOUT
        answer = await self._ask(node, AskLogs(job, before), LogList, within)
        if answer.problem is not None:
            raise OSError(answer.problem)
        return answer.logs

    async def add_copy(self, stored: RunLog, node: str, ask: AskOutput, saved: bool | None, *, wake: bool) -> RunLog:
        """Return the best of the log store's copy and of what ``node`` has, or both together."""
        ask = structs.replace(ask, after=max(ask.after, stored.total), saved=bool(saved), is_probe=True)
        first = await (self._ask_page(node, ask, WAKE_TIMEOUT) if wake else self._fetch(node, ask))
        if first.problem is not None or (first.saved and saved is False):
            is_absent = first.problem is None or first.is_absent
            return pick(stored, replace(NO_LOG, problem=first.detail if is_absent else first.problem))
        read, total = partial(self._read, node, ask, first), first.total or 0
        log = RunLog(read, total, first.kept, first.saved, first.active, first.is_complete, first.detail)
        if log.saved:
            return pick(stored, log)
        # The node's own store has every line up to its death, and no end.
        lacks_end = self._stores.section is not None and log.kept == log.total and not (log.is_complete or log.active)
        joined = join(stored, replace(log, unfinished=first.unfinished))
        return replace(joined, is_complete=False) if lacks_end else joined

    async def _read(
        self, node: str, probe: AskOutput, first: OutputPage, after: int, containing: str
    ) -> AsyncGenerator[Sequence[Line]]:
        """Yield the lines after number ``after``, page by page. ``first`` is the node's answer to ``probe``."""
        ask = structs.replace(probe, after=after, saved=first.saved, wanted=containing)
        if after >= probe.after:
            lines = [line for line in first.lines if line.number > after]
            if lines:
                yield lines
                ask = continue_after(ask, first)
        while ask.after < (first.total or 0):
            page = await self.fetch_page(node, ask)
            if page.problem is not None or page.saved != first.saved:
                raise OSError(page.problem or f"{node} no longer has these lines")
            if page.detail is not None and first.detail is None:
                raise OSError(page.detail)
            if not page.lines:
                return
            yield page.lines
            ask = continue_after(ask, page)
            if page.done:
                return

    async def fetch_page(self, node: str, ask: AskOutput) -> OutputPage:
        """Return a page of ``node``, and wake it if that is needed."""
        can_wake = self.can_wake(node)
        page = await self._fetch(node, ask)
        return await self._ask_page(node, ask, WAKE_TIMEOUT) if page.problem is not None and can_wake else page

    async def _fetch(self, node: str, ask: AskOutput) -> OutputPage:
        """Return a page from a listening node or an idle node's web API, within a few seconds."""
        update = self._replica.get_update(node)
        if self._messenger.is_listening(node) or self._find_error(node, update):
            return await self._ask_page(node, ask, ANSWER_TIMEOUT)
        # An idle node does not look for requests.
        if update is None:
            return OutputPage(problem=f"{node} is not in contact")
        if (address := update.sender.address) is None:
            return OutputPage(problem=f"{node} has no web address")
        try:
            fetched: OutputPage = decode(await self._fetch_from_web(address, node, ask), OutputPage)
        except (OSError, ValueError) as error:
            return OutputPage(problem=f"{node} did not send it ({describe_error(error)})")
        return fetched

    async def _ask_page(self, node: str, ask: AskOutput, within: Seconds) -> OutputPage:
        try:
            return await self._ask(node, self._use_recorded_name(ask), OutputPage, within)
        except OSError as error:
            return OutputPage(problem=f"{node} did not send it ({describe_error(error)})")

    def _use_recorded_name(self, ask: AskOutput) -> AskOutput:
        """Ask under the name that the run had, which its node knows even if it lacks a rename."""
        table = self._replica.table
        names = {run.key.run_id: run.key.job for _, run in table.list_running(ask.job)}
        names |= {row.key.run_id: row.former_name for row in table.list_rows(ask.job) if row.former_name}
        return structs.replace(ask, job=names.get(ask.run, ask.job))

    async def _ask[T](self, node: str, request: Struct, kind: type[T], within: Seconds) -> T:
        async with self._requests:
            update, began = self._replica.get_update(node), self._host.clock.now().boot
            if (known := self._find_error(node, update)) is not None:
                raise OSError(known)
            try:
                return await self._messenger.ask(node, request, kind, within)
            except OSError as error:
                if update is not None and self._host.clock.now().boot - began >= REQUEST_TIMEOUT:
                    self._unanswered[node] = update.at, describe_error(error)
                raise

    def _find_error(self, node: str, update: Update | None) -> str | None:
        """Return why ``node`` has not answered, if it has sent no update since."""
        at, error = self._unanswered.get(node, (None, None))
        if update is not None and update.at == at:
            return error
        self._unanswered.pop(node, None)
        return None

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


def continue_after(ask: AskOutput, page: OutputPage) -> AskOutput:
    """Return the request for the page after ``page``."""
    return structs.replace(ask, after=page.lines[-1].number, saved=page.saved) if page.lines else ask
