"""Reads histories and changes incidents in bulk, if the store has ``HasBulkCalls`` and many jobs need it at once."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol, cast

import anyio

from cronstable.plugin.contract.state_store import (
    BATCH_BYTES,
    BATCH_STREAMS,
    Document,
    HasBulkCalls,
    StateStore,
    StoredRecord,
)
from cronstable_daemon.engine.state.call_batcher import CallBatcher

BULK_RECORDS: Final = 32
"""The most records of one stream in a batch. A longer read that finds so many is repeated singly."""
BULK_PREFIXES: Final = ("runs/", "results/", "alerts/")
"""Each job has these streams and documents, and their data is small."""
MAX_DOCUMENT_BYTES: Final = BATCH_BYTES // BATCH_STREAMS

type Records = Sequence[StoredRecord]
type Update = tuple[bytes, str | None]


class BulkConnection(Protocol):
    """The part of ``StateClient`` that the bulk calls need."""

    @property
    def takes_bulk_calls(self) -> bool: ...
    async def call[T](self, op: str, call: Callable[[StateStore], Awaitable[T]]) -> T: ...


class BulkCaller:
    """Has ``read``, ``get`` and ``put`` of ``StateStore``, but raises ``NoAnswer``."""

    def __init__(self, connection: BulkConnection) -> None:
        self._connection = connection
        self._reads: CallBatcher[int, Records] = CallBatcher(self._read_many)
        self._gets: CallBatcher[None, Document | None] = CallBatcher(self._get_many)
        self._puts: CallBatcher[Update, Document | None] = CallBatcher(self._put_many)

    async def run(self) -> None:
        """Send the batches until cancelled."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._reads.run)
            tasks.start_soon(self._gets.run)
            tasks.start_soon(self._puts.run)

    async def read(self, stream: str, limit: int | None, after: str) -> Records:
        """See ``StateStore.read``."""
        singly = partial(self._connection.call, "read", lambda store: store.read(stream, limit=limit, after=after))
        if not limit or after or not self._may_batch(stream):
            return await singly()
        return await self._reads.call(stream, limit, singly)

    async def get(self, document: str) -> Document | None:
        """See ``StateStore.get``."""
        singly = partial(self._connection.call, "get", lambda store: store.get(document))
        if not self._may_batch(document):
            return await singly()
        return await self._gets.call(document, None, singly)

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        """See ``StateStore.put``."""
        singly = partial(self._connection.call, "put", lambda store: store.put(document, data, expect))
        if len(data) > MAX_DOCUMENT_BYTES or not self._may_batch(document):
            return await singly()
        return await self._puts.call(document, (data, expect), singly)

    def _may_batch(self, name: str) -> bool:
        return self._connection.takes_bulk_calls and name.startswith(BULK_PREFIXES)

    async def _read_many(self, limits: Mapping[str, int]) -> Mapping[str, Records]:
        capped = {stream: min(limit, BULK_RECORDS) for stream, limit in limits.items()}
        found = await self._call("read", lambda store: store.read_many(capped))
        cut = {stream for stream, records in found.items() if len(records) == BULK_RECORDS < limits[stream]}
        return {stream: records for stream, records in found.items() if stream not in cut}

    async def _get_many(self, documents: Mapping[str, None]) -> Mapping[str, Document | None]:
        return await self._call("get", lambda store: store.get_many([*documents]))

    async def _put_many(self, updates: Mapping[str, Update]) -> Mapping[str, Document]:
        return await self._call("put", lambda store: store.put_many(updates))

    async def _call[T](self, op: str, call: Callable[[HasBulkCalls], Awaitable[T]]) -> T:
        # Only a reload replaces the store, and it ends ``run`` with all batches.
        return await self._connection.call(op, lambda store: call(cast(HasBulkCalls, store)))
