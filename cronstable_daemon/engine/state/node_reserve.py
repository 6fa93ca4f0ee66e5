"""The reserve of a store that has none of its own. It is a part of the node's copy."""

from typing import Final

from msgspec import Struct

from cronstable.model.lease import StoreUnavailable
from cronstable_daemon.engine.state.node_copy import NodeCopy

PART: Final = "reserve"


class _Part(Struct, frozen=True):
    lines: str  # Records and the names of streams are ASCII.


class NodeReserve:
    """Implements ``HasReserve``."""

    def __init__(self, copy: NodeCopy) -> None:
        self._copy = copy

    async def read_reserve(self) -> bytes:
        await self._copy.read()
        part = self._copy.get(PART, _Part)
        return b"" if part is None else part.lines.encode()

    async def write_reserve(self, data: bytes) -> None:
        if not (data or await self.read_reserve()):
            return
        self._copy.put(PART, _Part(data.decode()))
        if not await self._copy.write():
            raise StoreUnavailable("the node's copy cannot be written")
