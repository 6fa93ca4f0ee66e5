"""A stored document with one value for each job, to which all nodes of a store add."""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import to_builtins

from cronstable_daemon.engine.state.client import Absent, StateClient, Stored, Unavailable
from cronstable_daemon.model.decoding import decode_as


class JobValues[T]:
    """Reads and changes the document. ``kind`` is ``dict[str, T]``. A job's key is its name at the time of writing."""

    def __init__(self, state: StateClient, document: str, kind: type[dict[str, T]]) -> None:
        self._state = state
        self._document = document
        self._kind = kind

    async def read(self) -> Mapping[str, T] | Absent | Unavailable:
        """Return the stored values by name."""
        found = await self._state.get(self._document)
        return self._decode(found) if isinstance(found, Stored) else found

    async def update(self, change: Callable[[Mapping[str, T]], Mapping[str, T]]) -> bool:
        """Store what ``change`` makes of the values. Return False after a conflict, or without an answer."""
        found = await self._state.get(self._document)
        if isinstance(found, Unavailable):
            return False
        before = self._decode(found) if isinstance(found, Stored) else {}
        version = found.version if isinstance(found, Stored) else None
        after = change(before)
        if version is not None and after == before:
            return True
        data: dict[str, Any] = {"jobs": to_builtins(after)}
        return isinstance(await self._state.put(self._document, data, version), Stored)

    def _decode(self, found: Stored) -> Mapping[str, T]:
        return decode_as(self._kind, found.data.get("jobs")) or {}
