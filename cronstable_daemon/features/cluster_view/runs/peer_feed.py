"""Shares runs over the peer exchange. A node announces a change, and its peers then fetch the update."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import anyio
from attrs import define
from msgspec import Struct, structs

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.rules.messages import (
    AskRuns,
    Changed,
    Cursor,
    Stopping,
    Update,
    decode,
    describe_error,
    encode,
)
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.system.shared_call import SharedCall, Work

POLL_INTERVAL: Final[Seconds] = 300.0
"""How often a peer is asked although it announced nothing."""
NOTICES_PER_SECOND: Final = 5
"""The limit on announcements to all peers together. It bounds the traffic of a large, busy cluster."""


class _Peer(Struct):
    reader: SharedCall
    announcer: SharedCall
    cursor: Cursor = Cursor()
    problem: str | None = None
    has_announced: bool = False  # so it cannot share its rows through a store


@define(kw_only=True, eq=False, repr=False, slots=False)
class PeerFeed:
    """The replica's connection to the peers. Each has its own task, so that a silent one does not delay the others.

    While a shared store carries the history rows, a fetch brings only the peer's active runs and waiting attempts. A
    peer that has announced a change is asked for its rows too, because it cannot use the store.
    """

    _exchange: Callable[[], PeerExchange | None]
    _replica: Replica
    _state: StateClient
    _clock: Clock
    _share_call: Callable[[Work], SharedCall]

    def __attrs_post_init__(self) -> None:
        self._peers: dict[str, _Peer] = {}
        self._replaces: dict[str, dict[str, None]] = {}  # run ids by node, until that node has been asked to end them

    @property
    def carries_rows(self) -> bool:
        """True while no shared store is open to carry the history rows."""
        return not (self._state.shared and self._state.is_open)

    def list_problems(self) -> Sequence[str]:
        """Describe each peer that is in contact but did not send its runs."""
        return [f"the runs of {name} may be missing: {p.problem}" for name, p in self._peers.items() if p.problem]

    def _update_peers(self) -> dict[str, _Peer]:
        exchange = self._exchange()
        names = set(() if exchange is None else exchange.list_peers())
        for name in self._peers.keys() - names:
            del self._peers[name]
            self._lose(name)
        for name in sorted(names - self._peers.keys()):
            self._peers[name] = _Peer(
                self._share_call(partial(self._read, name)), self._share_call(partial(self._announce, name))
            )
        return self._peers

    def _lose(self, name: str) -> None:
        # A stopping node has closed its port, and sends its updates unasked.
        if self.carries_rows and not self._replica.is_stopping(name):
            self._replica.set_silent(name)

    def list_peers(self) -> Sequence[str]:
        """Return the nodes that are in contact."""
        return [*self._update_peers()]

    def replace(self, node: str, run_id: str) -> None:
        """Ask ``node`` to end a run, with the next request for its update."""
        self._replaces.setdefault(node, {})[run_id] = None

    def tick(self) -> None:
        """Fetch from new peers, and from those that have not been asked for a long time."""
        for peer in self._update_peers().values():
            if peer.reader.age > POLL_INTERVAL:
                peer.reader.request()

    async def refresh(self) -> None:
        """Fetch from all peers, and wait briefly for those that answered last time."""
        async with anyio.create_task_group() as tasks:
            for peer in self._update_peers().values():
                if peer.problem is None:
                    tasks.start_soon(peer.reader.refresh)
                else:
                    peer.reader.request()

    def announce(self) -> None:
        """Notify the peers that this node has an update to fetch."""
        for peer in self._update_peers().values():
            peer.announcer.request()

    async def fetch(self, notice: Changed) -> None:
        """Begin to fetch the update that a peer announces."""
        if (peer := self._update_peers().get(notice.node)) is not None:
            peer.has_announced = True
            peer.reader.request()

    def note_caller(self, request: AskRuns) -> None:
        """Fetch the caller's update if it has restarted. A quick restart does not show in the list of peers."""
        if (sender := request.sender) is not None:
            for observer in self._replica.observers:
                observer.on_caller(sender)
            last = self._replica.get_last_update(sender.name)
            is_new = last is not None and last.sender.instance != sender.instance
            if is_new and (peer := self._update_peers().get(sender.name)) is not None:
                peer.reader.request()

    def answer(self, request: AskRuns) -> Update:
        """Return the update that a peer asks for."""
        without, recorded = frozenset(request.without), self._replica.recorded_for_others

        def is_wanted(job: str, node: str) -> bool:
            return node not in without or (job, node) in recorded

        update = self._replica.build_update(request.cursor, 2 * POLL_INTERVAL, is_wanted)
        since = request.waits if request.cursor.instance == update.sender.instance else 0
        return structs.replace(update, waits=self._replica.own_waits.build(since))

    async def receive(self, notice: Stopping) -> list[str]:
        """Apply the update of a stopping peer. Return the ids of its runs that this node replaces."""
        self._replica.apply(notice.update, 0.0, share=True)
        return [*self._replaces.pop(notice.update.sender.name, ())]

    def list_unwanted(self, peers: Sequence[str]) -> tuple[str, ...]:
        """Return the nodes whose rows a stopping node omits from its update to a peer that has never fetched one."""
        return (*peers, *(() if self.carries_rows else (self._replica.node,)))

    def _make_request(self, name: str, cursor: Cursor | None) -> AskRuns:
        """Return a request for the rows after ``cursor``. Without a cursor, it asks for no rows."""
        without = [other for other in self._peers if other != name]
        if cursor is None:
            last = self._replica.get_last_update(name)
            cursor = Cursor() if last is None else Cursor().advance(last)
            without += [name, self._replica.node]
        elif cursor.complete:
            without.append(self._replica.node)  # A node needs its own runs only after a restart.
        waits, replaces = self._replica.get_waits_version(name), self._replaces.pop(name, ())
        return AskRuns(cursor, tuple(without), waits, self._replica.sender(), tuple(replaces))

    async def _announce(self, name: str) -> None:
        if (exchange := self._exchange()) is not None:
            with suppress(OSError):  # The peer also asks on demand.
                await exchange.ask(name, encode(Changed(self._replica.node)))
            await self._clock.sleep(len(self._peers) / NOTICES_PER_SECOND)

    async def _read(self, name: str) -> None:
        """Fetch a peer's updates page by page, until it has no more or a page brings no progress."""
        while True:
            exchange = self._exchange()
            peer = self._peers.get(name)
            if exchange is None or peer is None:
                return
            wants_rows = self.carries_rows or peer.has_announced
            request = self._make_request(name, peer.cursor if wants_rows else None)
            try:
                update: Update = decode(await exchange.ask(name, encode(request)), Update)
                if update.sender.name != name:
                    raise ValueError("another node answered")
            except (OSError, ValueError) as error:
                peer.problem = describe_error(error)
                self._lose(name)
                return
            self._replica.apply(update, 0.0, share=True)
            peer.problem = None
            before = peer.cursor
            if wants_rows:
                peer.cursor = before.advance(update)
            has_more_rows = update.more and peer.cursor != before
            has_more_waits = update.waits is not None and update.waits.more and update.waits.upto != request.waits
            if not (has_more_rows or has_more_waits):
                return
