"""Finds the output of runs that ``archiveOutput`` has put into the state store."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec import Struct

from cronstable.model.job_names import JobNames
from cronstable.plugin.contract.state_store import HasPages, StateStore, StoredRecord
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.output_archive import ArchivedRun
from cronstable_daemon.engine.state.queue_writer import NoAnswer
from cronstable_daemon.engine.state.rules.records import decode, make_stream_name
from cronstable_daemon.model.decoding import decode_as

FIRST_RECORDS: Final = 4


class _PageStart(Struct, frozen=True):
    """The page of the records whose names are below ``before``. ``newer`` counts the other records.

    ``stream`` is an index into the names that the job has had.
    """

    stream: int = 0
    before: str | None = None
    newer: int = 0


class ArchiveReader:
    """Finds runs in one job's archive, from the newest to the oldest. Its methods raise ``OSError``.

    It holds one page, and remembers the page of each run that it has passed. Use it for one request.
    """

    def __init__(self, state: StateClient, names: JobNames, job: str) -> None:
        self._state = state
        self._streams = names.list_stored(job)
        self._is_own = partial(names.owns, job)
        self._next: _PageStart | None = _PageStart() if state.configured else None
        self._positions: dict[str, _PageStart] = {}
        self._names: dict[str, str] = {}
        self._page: dict[str, ArchivedRun] = {}
        self._has_gaps = False

    async def find(self, run_id: str) -> ArchivedRun | None:
        """Return the record of a run, or None if it is not archived."""
        while run_id not in self._positions and self._next is not None:
            self._next = await self._load(self._next)
        if run_id not in self._positions:
            if self._has_gaps:
                raise OSError("some records of the archive cannot be read")
            return None
        # Newer records may have pushed the run out of the page in which it was.
        position: _PageStart | None = self._positions[run_id]
        while run_id not in self._page and position is not None:
            position = await self._load(position)
        return self._page.get(run_id)

    async def list_ids(self) -> Sequence[str]:
        """Return the ids of all archived runs, newest first."""
        while self._next is not None:
            self._next = await self._load(self._next)
        return list(self._positions)

    async def _load(self, position: _PageStart) -> _PageStart | None:
        """Read a page, and return the position of the next one."""
        self._page = {}
        try:
            records = await self._state.call("read", lambda store: self._read(store, position))
        except NoAnswer as error:
            if not (records := _select_older(error.readable, position)):
                raise OSError("the state store does not answer") from None
            self._has_gaps = True
        page: dict[str, ArchivedRun] = {}
        for record in reversed(records):
            data = decode(record.data)
            run = None if data is None else decode_as(ArchivedRun, data, ("finishedAt",))
            if run is None or not self._is_own(self._streams[position.stream], run.finished_at):
                continue
            # A run that was presumed to be interrupted has two records. The newer one has its end.
            if self._names.setdefault(run.run_id, record.name) == record.name:
                page[run.run_id], self._positions[run.run_id] = run, position
        self._page = page
        if records:
            return _PageStart(position.stream, records[0].name, position.newer + len(records))
        return _PageStart(position.stream + 1) if position.stream + 1 < len(self._streams) else None

    async def _read(self, store: StateStore, position: _PageStart) -> Sequence[StoredRecord]:
        stream = make_stream_name("logs", self._streams[position.stream])
        if isinstance(store, HasPages):
            return await store.read_before(stream, position.before)
        # Such a store returns only the newest records. Doubling their number keeps the search for a recent run small.
        limit = 2 * position.newer + FIRST_RECORDS
        while len(found := await store.read(stream, limit=limit)) == limit:
            if _select_older(found, position):
                break
            limit *= 2
        return _select_older(found, position)


def _select_older(records: Sequence[StoredRecord], position: _PageStart) -> Sequence[StoredRecord]:
    return [record for record in records if position.before is None or record.name < position.before]
