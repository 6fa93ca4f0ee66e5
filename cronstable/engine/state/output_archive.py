"""Implements ``archiveOutput``: stores the output of runs in ``logs/<job>``, and finds it there."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.journal.recent_output import RecentOutput
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.queue_writer import NoAnswer
from cronstable.engine.state.rules.records import WriteKind, decode, make_stream_name
from cronstable.model.decoding import decode_as
from cronstable.model.job import Job, Json
from cronstable.model.output import WITHHELD, choose_output
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.plugin.contract.state_store import HasPages, StateStore, StoredRecord

MAX_ARCHIVED_BYTES: Final = 384 * 1024
"""The most bytes archived per output stream of a run. The end is kept, because it shows how the run went."""
FIRST_RECORDS: Final = 4


class Archive(RunObserver):
    """Archives the output of finished runs."""

    def __init__(self, *, state: StateClient, output: RecentOutput) -> None:
        self._state = state
        self._output = output
        self._prepared: dict[str, int] = {}  # by the id of an active run: the last line that was prepared

    def on_started(self, job: Job, run: LiveRun) -> None:
        if self._state.configured and job.options.archive_output and job.options.save_limit:
            self._prepared[run.key.run_id] = 0

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        if not run.pid:
            self.on_started(job, run)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        """Queue the captured output for the store."""
        self._prepared.pop(key.run_id, None)
        if record is None or not (self._state.configured and job.options.archive_output):
            return
        record, policy = choose_output(record, is_masked=job.options.redact_archived_secrets), self._state.policy
        streams = (("stdout", record.stdout), ("stderr", record.stderr))
        texts = {name: keep_tail(text) for name, text in streams if text is not None}
        if texts and WITHHELD not in texts.values():
            data: dict[str, Json] = {"runId": key.run_id, "finishedAt": record.finished_at, **texts}
            keep = policy.max_runs_per_job if policy is not None else None
            self._state.write(WriteKind.LOG, make_stream_name("logs", job.name), data, keep=keep)

    def prepare_partial(self, run_id: str) -> Mapping[str, str]:
        """Return an active run's output by stream. It is empty if nothing is new or nothing may be stored."""
        lines = self._output.get_live_lines(run_id) if run_id in self._prepared else ()
        if not lines or lines[-1].number == self._prepared[run_id]:
            return {}
        self._prepared[run_id] = lines[-1].number
        streams = {line.stream for line in lines}
        return {name: "".join(f"{line.text}\n" for line in lines if line.stream == name) for name in streams}


class ArchivedRun(Struct, rename="camel"):
    """A record of the archive. ``interrupted``: it has only the output that a run list had."""

    run_id: str
    finished_at: float = 0.0
    stdout: str | None = None
    stderr: str | None = None
    interrupted: bool = False


class _PageStart(Struct, frozen=True):
    """The page of the records whose names are below ``before``. ``newer`` counts the other records."""

    before: str | None = None
    newer: int = 0


class ArchiveReader:
    """Finds runs in one job's archive, from the newest to the oldest. Its methods raise ``OSError``.

    It holds one page, and remembers the page of each run that it has passed. Use it for one request.
    """

    def __init__(self, state: StateClient, job: str) -> None:
        self._state = state
        self._stream = make_stream_name("logs", job)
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
            # A run that was presumed to be interrupted has two records. The newer one has its end.
            if run is not None and self._names.setdefault(run.run_id, record.name) == record.name:
                page[run.run_id], self._positions[run.run_id] = run, position
        self._page = page
        return _PageStart(records[0].name, position.newer + len(records)) if records else None

    async def _read(self, store: StateStore, position: _PageStart) -> Sequence[StoredRecord]:
        if isinstance(store, HasPages):
            return await store.read_before(self._stream, position.before)
        # Such a store returns only the newest records. Doubling their number keeps the search for a recent run small.
        limit = 2 * position.newer + FIRST_RECORDS
        while len(found := await store.read(self._stream, limit=limit)) == limit:
            if _select_older(found, position):
                break
            limit *= 2
        return _select_older(found, position)


def _select_older(records: Sequence[StoredRecord], position: _PageStart) -> Sequence[StoredRecord]:
    return [record for record in records if position.before is None or record.name < position.before]


def keep_tail(text: str) -> str:
    """Truncate ``text`` from the front to fit a record, and note how much was discarded."""
    kept = text[-MAX_ARCHIVED_BYTES:]
    # Records are ASCII JSON, in which a quote, an escape or an emoji takes up to twelve bytes.
    while (size := len(json.dumps(kept)) - 2) > MAX_ARCHIVED_BYTES:
        kept = kept[-(len(kept) * MAX_ARCHIVED_BYTES // size * 99 // 100) :]
    return text if len(kept) == len(text) else f"[.... {len(text) - len(kept)} characters discarded ...]\n{kept}"
