"""Carries the host's messages about runs and their output between peers."""

from collections.abc import Callable, Sequence
from typing import Final

from cronstable.api import Seconds
from cronstable_gossip.model import Peer
from cronstable_gossip.payload import BadReport
from cronstable_gossip.wire import Transport

EXCHANGE_TIMEOUT: Final[Seconds] = 3.0


class Exchange:
    """Implements ``cronstable.api.PeerExchange``. Peers that share this node's ``name`` are not asked."""

    def __init__(self, transport: Transport, peers: Callable[[], Sequence[Peer]], name: str) -> None:
        self._transport = transport
        self._peers = peers
        self._name = name

    def list_peers(self) -> Sequence[str]:
        return list(self._index_peers())

    async def ask(self, node: str, request: bytes) -> bytes:
        index = self._index_peers().get(node)
        if index is None:
            raise OSError("not in contact")
        try:
            return await self._transport.exchange(index, request, EXCHANGE_TIMEOUT)
        except BadReport as error:
            raise OSError(str(error)) from error

    def _index_peers(self) -> dict[str, int]:
        return {
            peer.node_name: index
            for index, peer in enumerate(self._peers())
            if peer.fresh and peer.node_name and peer.node_name != self._name
        }
