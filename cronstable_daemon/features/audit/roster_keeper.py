"""Notices that a member has left with its store, or is back with an empty one."""

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from attrs import define
from msgspec import to_builtins
from msgspec.structs import replace

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.features.audit.peer_versions import PeerVersions
from cronstable_daemon.features.audit.rules.messages import AskHistory, HistoryPage
from cronstable_daemon.features.audit.rules.roster import Roster, add_peer, remove_peers
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.cluster_view.rules.messages import Update, decode, encode
from cronstable_daemon.features.cluster_view.runs.replica import Replica, ReplicaObserver
from cronstable_daemon.model.decoding import decode_as

STREAM: Final = "roster/members"
RETRY_INTERVAL: Final[Seconds] = 5.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class RosterKeeper(ReplicaObserver):
    """Stores this node's ``Roster``. Each question about the history carries it, and so does each answer."""

    _state: StateClient
    _snapshots: JobSetSnapshots
    _replica: Replica
    _undone: UndoneList
    _peer_versions: PeerVersions
    _exchange: Callable[[], PeerExchange | None]
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._roster: Roster | None = None
        self._generation: int | None = None  # of the store that the roster is from
        self._greeted: dict[str, str] = {}  # the instance of each peer that has answered
        self._woken = EventWakeup()

    @property
    def is_in_use(self) -> bool:
        """True if this node has peers, and shares no store with them."""
        return self._roster is not None and not self._state.shared

    @property
    def lost_until(self) -> EpochSeconds:
        """The time up to which rows may have left with a member, or 0."""
        return 0 if self._roster is None or self._state.shared else self._roster.lost_until

    def on_update(self, update: Update) -> None:
        if not self._state.shared:
            self._woken.set()

    async def run(self) -> None:
        """Exchange rosters with each new daemon, until cancelled. A cluster may never read a history otherwise."""
        await self._snapshots.wait_read()
        while True:
            self._woken.clear()
            is_done = True
            try:
                is_done = await self._greet_peers()
            except Exception:  # noqa: BLE001 - a plugin's exchange must not stop the daemon
                self._log.exception("cluster: the check for replaced members failed")
            await self._woken.wait(None if is_done else RETRY_INTERVAL)

    async def _greet_peers(self) -> bool:
        """Exchange rosters with the daemons that have not answered yet. Return False if one must be asked again."""
        roster = await self.refresh()
        exchange = self._exchange()
        if roster is None or exchange is None:
            return True
        updates = filter(None, map(self._replica.get_update, exchange.list_peers()))
        instances = {update.sender.name: update.sender.instance for update in updates}
        for node, instance in sorted(instances.items() - self._greeted.items()):
            with suppress(OSError, ValueError):
                await self._greet(exchange, node, roster.created_at)
                self._greeted[node] = instance
        return instances.items() <= self._greeted.items()

    async def _greet(self, exchange: PeerExchange, node: str, created_at: EpochSeconds) -> None:
        """Exchange rosters with a peer. If its store is older than this node's, also get its versions of the jobs."""
        greeting = AskHistory(jobs=(), since=0, limit=0, roster=self._roster)
        peer: Roster | None = decode(await exchange.ask(node, encode(greeting)), HistoryPage).roster
        if peer is None:  # A node that has moved to a shared store has no roster.
            self.learn(Roster(node))
            return
        self.learn(peer)
        if peer.created_at < created_at:
            await self._peer_versions.learn_from(exchange, node, created_at)

    async def refresh(self) -> Roster | None:
        """Drop the members that have left. Return the roster, or None if it is not in use or cannot be read."""
        if self._state.shared or self._exchange() is None:
            return None
        if self._generation != self._state.generation:
            await self._read()
        if self._roster is not None:
            left = [*filter(self._replica.has_left, self._roster.seen)]
            self._keep(remove_peers(self._roster, left, int(self._clock.now().wall)))
        return self._roster

    async def answer(self, read: Callable[[AskHistory], Awaitable[HistoryPage]], request: AskHistory) -> HistoryPage:
        """Take the roster of a peer's request, and add this node's to the page that ``read`` returns."""
        is_unread = await self.refresh() is None and not self._state.shared
        if is_unread and not request.jobs:  # The peer only wants the roster, so it must ask again.
            raise ValueError("the roster has not been read yet")
        if request.roster is not None:
            self.learn(request.roster)
        return replace(await read(request), roster=self._roster)

    def learn(self, peer: Roster) -> None:
        """Add what a peer's roster shows, if that peer is a member."""
        if self._roster is not None and not self._replica.has_left(peer.node):
            self._keep(add_peer(self._roster, peer, int(self._clock.now().wall)))

    async def _read(self) -> None:
        """Load the roster from the store, or begin a new roster if the store has none."""
        generation = self._state.generation
        node = self._replica.node
        if not self._state.configured:
            self._generation = generation
            self._roster = Roster(node)
            return
        newest = await self._state.newest(STREAM, gaps=True) if self._snapshots.is_read else None
        if newest is None or self._generation == generation:  # Another task may have read it meanwhile.
            return
        self._generation = generation
        self._greeted = {}
        if (stored := decode_as(Roster, newest.record)) is not None:
            self._roster = replace(stored, node=node)
            return
        is_empty = self._snapshots.is_first_daemon or not self._snapshots.is_first_store
        created_at = int(self._clock.now().wall) if is_empty and self._state.is_lasting else 0
        self._keep(Roster(node, created_at))

    def _keep(self, roster: Roster) -> None:
        if roster == self._roster:
            return
        if roster.lost_until > self.lost_until:
            text = "cluster: a member has left or has lost its store, so the history up to %s lacks its runs"
            self._log.info(text, format_scheduled_at(roster.lost_until))
            self._undone.request_all()
        self._roster = roster
        self._state.write(WriteKind.MANIFEST, STREAM, to_builtins(roster), keep=1)
