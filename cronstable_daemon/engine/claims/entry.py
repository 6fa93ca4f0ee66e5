"""Stores the handover note and the node status together, because the lease store has one entry for each process."""

import json
from collections.abc import Callable, Sequence
from typing import Final

import anyio

from cronstable.model.job import Json
from cronstable.plugin.contract.lease_store import Claims

STATUS_KEY: Final = "bulletin"


class SharedEntry:
    """Writes the node status as one more key of the handover note. An entry with only that key is not a note.

    The ``readers`` receive the node statuses of all processes after each read.
    """

    def __init__(self, log: Claims, readers: Sequence[Callable[[Sequence[Json]], None]]) -> None:
        self._log = log
        self._readers = readers
        self._note = b""
        self._status: Json = None
        self._writing = anyio.Lock(fast_acquire=True)
        self._is_closed = False
        self._outlasts_election = False
        self.ttl = log.ttl

    async def put_entry(self, entry: bytes) -> None:
        """Replace the handover note."""
        self._note = entry
        await self._write()

    async def put_status(self, status: Json) -> None:
        """Replace the node status. None removes it."""
        if not self._is_closed and (status is not None or self._status is not None):
            self._status = status
            await self._write()

    def keep_status(self) -> None:
        """Let the node status outlast the election, until ``release_status`` is called."""
        self._outlasts_election = True

    async def release_status(self) -> None:
        """Remove the node status for good, also if it was kept."""
        self._outlasts_election = False
        await self.close()

    async def close(self) -> None:
        """Remove the node status for good unless it is kept, because the election ends."""
        self._is_closed = not self._outlasts_election
        if self._is_closed and self._status is not None:
            self._status = None
            await self._write()

    async def _write(self) -> None:
        async with self._writing:
            entry = self._note
            if self._status is not None:
                document = {**json.loads(entry or b"{}"), STATUS_KEY: self._status}
                entry = json.dumps(document, separators=(",", ":")).encode()
            await self._log.put_entry(entry)

    async def entries(self) -> Sequence[bytes] | None:
        """Return the entries of all processes, or None if the store did not answer."""
        entries = await self._log.entries()
        if entries is not None:
            statuses = [status for status in map(_find_status, entries) if status is not None]
            for read in self._readers:
                read(statuses)
        return entries


def _find_status(entry: bytes) -> Json:
    try:
        document = json.loads(entry, parse_constant=int)  # int() rejects NaN and Infinity.
    except ValueError, RecursionError:
        return None
    return document.get(STATUS_KEY) if isinstance(document, dict) else None
