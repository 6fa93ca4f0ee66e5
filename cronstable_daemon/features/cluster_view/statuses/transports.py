"""The three transports of node statuses: the election's store, the peer exchange and the state store."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

import anyio
from msgspec import Struct, field

from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Json
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable_daemon.engine.claims.entry import SharedEntry
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.features.cluster_view.rules.messages import decode, encode
from cronstable_daemon.features.cluster_view.rules.node_status import POLL_INTERVAL, VALID_FOR

STREAM: Final = "fleet/bulletins"
KEPT: Final = 64
PEER_TIMEOUT: Final[Seconds] = 2.0

type OnRead = Callable[[Sequence[Json]], None]


class StatusMessage(Struct, frozen=True, tag="bulletin"):
    """A node status for a peer, which answers with its own."""

    status: Any = field(name="bulletin")


class Transport(Protocol):
    """A way to read and write node statuses. Whenever it receives any, it passes those of all nodes to a callback."""

    @property
    def refresh_interval(self) -> Seconds:
        """How often an unchanged status must be written again."""

    async def read(self) -> None:
        """Fetch the other nodes' statuses."""

    async def write(self, status: Json) -> None:
        """Publish this node's status, or withdraw it if it is None. Failures are ignored."""


class EntryTransport:
    """The transport through each node's entry in the election's store. The entry also holds its handover note."""

    def __init__(self, entry: SharedEntry) -> None:
        self.entry = entry
        # A store may remove an entry that is unchanged for one ttl.
        self.refresh_interval = min(POLL_INTERVAL, entry.ttl / 2)

    async def read(self) -> None:
        await self.entry.entries()

    async def write(self, status: Json) -> None:
        await self.entry.put_status(status)


class _Latest:
    """The latest status of each node, until it is too old to count."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._found: dict[str, tuple[float, Json]] = {}

    def add(self, status: object) -> str | None:
        """Keep a status and return its node, or None if it names none."""
        if not isinstance(status, dict) or not isinstance(node := status.get("node"), str):
            return None
        self._found[node] = (self._clock.now().boot + VALID_FOR, status)
        return node

    def list_all(self) -> list[Json]:
        boot = self._clock.now().boot
        self._found = {node: found for node, found in self._found.items() if boot < found[0]}
        return [status for _, status in self._found.values()]


class PeerTransport:
    """The transport over the peer exchange.

    It sends the status to each peer, which answers with its own. Without a status, it sends nothing.
    """

    refresh_interval = POLL_INTERVAL

    def __init__(self, find: Callable[[], PeerExchange | None], on_read: OnRead, clock: Clock) -> None:
        self.find = find
        self._on_read = on_read
        self._latest = _Latest(clock)

    def list_peers(self) -> Sequence[str]:
        """Return the nodes that are in contact."""
        exchange = self.find()
        return () if exchange is None else exchange.list_peers()

    async def read(self) -> None:
        self._on_read(self._latest.list_all())

    async def write(self, status: Json) -> None:
        if status is not None and (exchange := self.find()) is not None:
            with anyio.move_on_after(PEER_TIMEOUT):
                async with anyio.create_task_group() as tasks:
                    for name in exchange.list_peers():
                        tasks.start_soon(self._send, exchange, name, encode(StatusMessage(status)))

    async def _send(self, exchange: PeerExchange, name: str, message: bytes) -> None:
        with suppress(OSError, ValueError):  # The peer is gone, or its plugin carries no messages.
            self.receive(decode(await exchange.ask(name, message), StatusMessage))

    def receive(self, message: StatusMessage) -> None:
        """Record a peer's status. Raise ``ValueError`` if the message is malformed."""
        if self._latest.add(message.status) is None:
            raise ValueError("the message is malformed")
        self._on_read(self._latest.list_all())


class StoreTransport:
    """The transport through one stream of a shared state store."""

    refresh_interval = POLL_INTERVAL

    def __init__(self, state: StateClient, on_read: OnRead, clock: Clock) -> None:
        self._state = state
        self._on_read = on_read
        self._latest = _Latest(clock)
        self._after, self._generation = "", 0

    async def read(self) -> None:
        if self._generation != self._state.generation:
            self._after, self._generation = "", self._state.generation
        found = await self._state.read_after(STREAM, self._after, KEPT)
        if found is not None:
            for name, status in found:
                self._after = name
                self._latest.add(status)
            self._on_read(self._latest.list_all())

    async def write(self, status: Json) -> None:
        if isinstance(status, dict) and self._state.is_open:
            await self._state.append(WriteKind.FLEET, STREAM, status, keep=KEPT)
