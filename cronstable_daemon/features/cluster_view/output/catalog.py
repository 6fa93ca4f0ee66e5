"""Finds where the logs of one job are. It lists each store once, however many runs a search opens."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

import anyio
from attrs import define

from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.cluster_runs import MAX_HISTORY_ROWS
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.log_store import StoredLog
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.engine.state.output_archive import ArchivedRun
from cronstable_daemon.features.cluster_view.output.archive_reader import ArchiveReader
from cronstable_daemon.features.cluster_view.output.remote_copies import RemoteCopies
from cronstable_daemon.features.cluster_view.rules.messages import Sender
from cronstable_daemon.features.cluster_view.runs.replica import Replica

LISTED_AT_ONCE: Final = 5_000


class _StoreListing:
    """The logs in one node's store, newest first. They are fetched a page at a time, when they are needed."""

    def __init__(self, fetch: Callable[[StoredLog | None], Awaitable[Sequence[StoredLog]]]) -> None:
        self._fetch = fetch
        self._logs: list[StoredLog] = []
        self._by_id: dict[str, StoredLog] = {}
        self._is_over = False
        self.taken = 0
        self.problem: str | None = None

    async def peek(self) -> StoredLog | None:
        """Return the log that follows the ``taken`` ones, or None at the end."""
        while self.taken == len(self._logs) and not self._is_over:
            await self._load()
        return self._logs[self.taken] if self.taken < len(self._logs) else None

    async def find(self, run_id: str) -> StoredLog | None:
        while run_id not in self._by_id and not self._is_over:
            await self._load()
        return self._by_id.get(run_id)

    async def _load(self) -> None:
        try:
            page = await self._fetch(self._logs[-1] if self._logs else None)
        except OSError as error:
            page, self.problem = (), str(error)
        self._is_over = not page
        self._logs += page
        for log in page:
            self._by_id.setdefault(log.run_id, log)


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogCatalog:
    """What one reader has learned about a job's logs. It does not notice logs that are stored later.

    With ``is_bulk``, a run is looked up in the list of a store. Otherwise the store searches for it.
    ``archive_lock`` lets one reader at a time hold a page of an archive.
    """

    job: str
    _is_bulk: bool
    _host: Host
    _stores: LogStores
    _remote: RemoteCopies
    _replica: Replica
    _archive: ArchiveReader
    _archive_lock: anyio.Lock

    def __attrs_post_init__(self) -> None:
        self._own = _StoreListing(partial(self._stores.list_logs, self.job, LISTED_AT_ONCE))
        self._peers: dict[str, _StoreListing] | None = None
        self._store_problem: str | None = None
        self._problems: list[str] = []
        self._silent: set[str] | None = None
        self._runs: list[tuple[str, str]] = []  # the stored runs so far, each with the node whose store has it
        self._positions: dict[str, int] = {}
        self._has_all = False
        self.apart: set[str] = set()
        """The nodes that had a whole log which this node's store lacks."""

    # -- one run ------------------------------------------------------------------------------------------------------

    async def find_stored(self, run_id: str) -> StoredLog | None:
        """Return a run's log in this node's store. Raise ``OSError`` if the store fails."""
        if self._is_bulk and not self._stores.is_saving(run_id):
            log = await self._own.find(run_id)
            if log is not None or self._own.problem is None:
                return log
        if self._store_problem is not None:
            raise OSError(self._store_problem)
        try:
            return await self._stores.find(self.job, run_id)
        except OSError as error:
            # A store that can neither list nor find would make each further run wait for its timeout.
            self._store_problem = self._own.problem and str(error)
            raise

    async def find_on_peer(self, node: str, run_id: str) -> StoredLog | None:
        """Return a run's entry in the list of another node's store, which saves that node the search for it."""
        listing = (await self._open_peers()).get(node) if self._is_bulk else None
        return None if listing is None else await listing.find(run_id)

    async def find_archived(self, run_id: str) -> ArchivedRun | None:
        """See ``ArchiveReader.find``."""
        async with self._archive_lock:
            return await self._archive.find(run_id)

    async def is_silent(self, run_id: str) -> bool:
        """Return True if the row of a run says that it has printed nothing, and so has no log."""
        table = self._replica.table
        for row in table.list_rows(self.job):
            if row.key.run_id == run_id:
                return _is_silent(row)
        if any(run.key.run_id == run_id for _, run in table.list_running(self.job)):
            return False
        if self._silent is None:
            rows = await self._host.runs(self.job, MAX_HISTORY_ROWS)
            self._silent = {row.key.run_id for row in rows if _is_silent(row)}
        return run_id in self._silent

    # -- all stored runs ----------------------------------------------------------------------------------------------

    async def read_run(self, position: int, *, asks_peers: bool) -> tuple[str, str] | None:
        """Return the id and the node of a stored run, or None behind the last.

        The runs in the log stores come first, from the newest to the oldest. Those of the archive follow.
        """
        self._is_bulk = True
        while position >= len(self._runs) and not self._has_all:
            await self._add_next({self._replica.node: self._own, **(await self._open_peers() if asks_peers else {})})
        return self._runs[position] if position < len(self._runs) else None

    async def locate(self, run_id: str) -> int:
        """Return the position of a stored run. If it is gone, that is the end, and ``list_problems`` says so."""
        while run_id not in self._positions and await self.read_run(len(self._runs), asks_peers=True):
            pass
        if run_id not in self._positions:
            self._problems.append(f"the search cannot go on, because the log of {run_id} is gone")
        return self._positions.get(run_id, len(self._runs))

    def list_problems(self) -> Iterator[str]:
        """Say which stores could not be listed."""
        if self._own.problem is not None:
            yield f"the stored runs cannot be listed: {self._own.problem}"
        for node, listing in (self._peers or {}).items():
            if listing.problem is not None:
                yield f"{node} has a log store of its own, which cannot be listed: {listing.problem}"
        yield from self._problems

    def list_unlisted(self) -> Iterator[str]:
        """Name the nodes that may have a store of their own, and that were not asked for its list."""
        for sender in self._list_senders():
            seems_apart = sender.name in self.apart or sender.log_problem is not None
            is_apart = seems_apart if sender.log_place is None else sender.log_place != self._stores.place
            if is_apart and sender.name not in (self._peers or ()):
                yield f"{sender.name} may keep older logs in a store of its own; search there too"

    def list_other_places(self) -> list[str]:
        """Return the nodes whose log store is known not to be this node's."""
        return [each.name for each in self._list_senders() if each.log_place not in (None, self._stores.place)]

    def _list_senders(self) -> list[Sender]:
        nodes = (node for node in self._replica.members if not self._replica.has_left(node))
        return [update.sender for update in filter(None, map(self._replica.get_last_update, nodes))]

    async def _add_next(self, listings: dict[str, _StoreListing]) -> None:
        """Add the newest log that the nodes' listings have left. After the last one, add the archived runs."""
        heads = {}
        for node, listing in listings.items():
            if (log := await listing.peek()) is not None:
                heads[node] = log
        if heads:
            node = max(heads, key=lambda node: heads[node].started_at)
            listings[node].taken += 1
            self._add(heads[node].run_id, node)
            return
        try:
            async with self._archive_lock:
                for run_id in await self._archive.list_ids():
                    self._add(run_id, self._replica.node)
        except OSError as error:
            self._problems.append(f"the archived runs cannot be listed: {error}")
        self._has_all = True

    def _add(self, run_id: str, node: str) -> None:
        if run_id not in self._positions:
            self._positions[run_id] = len(self._runs)
            self._runs.append((run_id, node))

    async def _open_peers(self) -> dict[str, _StoreListing]:
        """Return the lists of the other nodes' stores. The first pages are asked for together: each may take long."""
        if self._peers is None:
            nodes = self.list_other_places()
            peers = {node: _StoreListing(partial(self._remote.list_logs, node, self.job)) for node in nodes}
            async with anyio.create_task_group() as tasks:
                for listing in peers.values():
                    tasks.start_soon(listing.peek)
            self._peers = peers
        return self._peers


def _is_silent(row: RunRecord) -> bool:
    return row.is_silent or (row.started_at is None and not row.interrupted)
