"""Passes each request of another node to the feature that answers it."""

import operator
from collections.abc import Awaitable, Callable
from functools import reduce
from typing import Any

from msgspec import Struct

from cronstable_daemon.features.cluster_view.rules.messages import decode, encode
from cronstable_daemon.model.decoding import decode_as

type Handler[R: Struct] = Callable[[R], Awaitable[object]]


class RequestHandlers:
    """The handler of each kind of request. A request is a tagged ``Struct``, and the handler returns the answer."""

    def __init__(self) -> None:
        self._from_peer: dict[type[Struct], Handler[Any]] = {}
        self._from_store: dict[type[Struct], Handler[Any]] = {}
        self._kinds: Any = None  # the union of the requests' types

    def serve[R: Struct](self, kind: type[R], answer: Handler[R], *, through_store: Handler[R] | None = None) -> None:
        """Have ``answer`` handle the requests of one type. ``through_store`` replaces it for those in the store."""
        self._from_peer[kind], self._from_store[kind] = answer, through_store or answer
        self._kinds = reduce(operator.or_, self._from_peer)

    async def answer_peer(self, message: bytes) -> bytes:
        """Answer a request over the peer exchange. Raise ``ValueError`` if it is malformed or unknown."""
        request = decode(message, self._kinds)
        return encode(await self._from_peer[type(request)](request))

    def parse_stored(self, data: object) -> Struct | None:
        """Return the request in a ``RequestEnvelope``, or None if it is malformed or unknown."""
        request: Struct | None = decode_as(self._kinds, data)
        return request

    async def answer_stored(self, request: Struct) -> bytes:
        """Answer a request that has come through the store."""
        return encode(await self._from_store[type(request)](request))
