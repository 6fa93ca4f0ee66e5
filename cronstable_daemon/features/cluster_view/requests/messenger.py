"""Sends a request to another node, over the peer exchange or through the store."""

from collections.abc import Callable

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable_daemon.features.cluster_view.requests.store_requests import StoreRequests
from cronstable_daemon.features.cluster_view.rules.messages import decode, encode


class Messenger:
    """The way of a request to one other node.

    It prefers the peer exchange, which is faster. The store also reaches a node that has left the exchange.
    """

    def __init__(self, exchange: Callable[[], PeerExchange | None], store: StoreRequests) -> None:
        self._exchange = exchange
        self.store = store

    def _find_exchange(self, node: str) -> PeerExchange | None:
        exchange = self._exchange()
        return exchange if exchange is not None and node in exchange.list_peers() else None

    def is_listening(self, node: str) -> bool:
        """Return True if ``node`` should answer within a second or two."""
        return self._find_exchange(node) is not None or self.store.is_listening(node)

    async def ask[T](self, node: str, request: Struct, kind: type[T], within: Seconds) -> T:
        """Return the answer of ``node``. Raise ``OSError`` with the reason if there is none."""
        try:
            answer: T = decode(await self._send(node, request, within), kind)
        except ValueError as error:
            raise OSError(str(error)) from error
        return answer

    async def _send(self, node: str, request: Struct, within: Seconds) -> bytes:
        if (exchange := self._find_exchange(node)) is not None:
            try:
                return await exchange.ask(node, encode(request))
            except OSError:
                if not self.store.is_listening(node):
                    raise
        if not self.store.can_ask(node):
            raise OSError("it is not in contact")
        return await self.store.ask(node, request, within)
