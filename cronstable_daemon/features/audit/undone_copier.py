"""Keeps the rows of undone work on every node, so that a failure does not leave the cluster with its node."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from attrs import define, frozen
from msgspec import Struct, to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import JobHistory, Series
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.runs import RunRecord, merge_rows
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind, decode_runs, encode_run, make_stream_name
from cronstable_daemon.features.audit.roster_keeper import RosterKeeper
from cronstable_daemon.features.audit.rules.copies import MAX_COPIES, choose_copies
from cronstable_daemon.model.decoding import decode_as

PREFIX: Final = "undone"


class _Record(Struct, frozen=True):
    """The one record of a stream."""

    rows: list[dict[str, Any]]


@frozen
class _StoredCopies:
    """The rows under one name: those of the job that reads them, and those of other jobs that have had the name."""

    own: Sequence[RunRecord]
    others: Sequence[RunRecord]


@define(kw_only=True, eq=False, repr=False, slots=False)
class UndoneCopier:
    """Gets each history that ``UndoneWatch`` reads. A copy counts only once its original may be gone."""

    _loaded: LoadedConfig
    _state: StateClient
    _roster: RosterKeeper
    _clock: Clock

    async def store(self, history: JobHistory, undone: Sequence[Series], since: EpochSeconds) -> None:
        """Bring a job's copies up to date with a history that reaches back to ``since``."""
        if not (self._roster.is_in_use and self._state.is_lasting) or history.node is not None:
            return
        job = history.job.name
        if (by_name := await self._read(job)) is None:
            return
        before = _merge_own(by_name)
        after = choose_copies(before, history, undone, since)
        if self._encode(after) == self._encode(before):
            return
        if not await self._write(job, [*by_name[job].others, *after]):
            return
        # Remove the job's copies under its former names, or they would come back after a repair.
        for name, copies in by_name.items():
            if name != job and copies.own:
                await self._write(name, copies.others)

    async def read_lost(self, job: str) -> Sequence[RunRecord] | None:
        """Return the copies for the period that has left with a member, or None if the store does not answer."""
        until = self._roster.lost_until
        if not (until and self._state.is_lasting):
            return ()
        if (by_name := await self._read(job)) is None:
            return None
        return [row for row in _merge_own(by_name) if (row.key.nominal_time or 0) <= until]

    async def _read(self, job: str) -> dict[str, _StoredCopies] | None:
        """Return the copies under each name that the job has had, or None if the store does not answer."""
        by_name = {}
        for name in self._loaded.names.list_stored(job):
            if (newest := await self._state.newest(make_stream_name(PREFIX, name), gaps=True)) is None:
                return None
            record = decode_as(_Record, newest.record) or _Record([])
            by_name[name] = self._split(job, name, decode_runs(name, record.rows, self._clock.now().wall))
        return by_name

    def _split(self, job: str, name: str, rows: Sequence[RunRecord]) -> _StoredCopies:
        names = self._loaded.names
        others = [row for row in rows if not names.select(job, name, [row])]
        # The limit drops the rows of jobs that were removed long ago. Nothing else would.
        return _StoredCopies(own=names.select(job, name, rows), others=others[-MAX_COPIES:])

    async def _write(self, name: str, rows: Sequence[RunRecord]) -> bool:
        """Replace the copies under a name. Return True once they are stored."""
        record = to_builtins(_Record(self._encode(rows)))
        return await self._state.append(WriteKind.RUN_RECORD, make_stream_name(PREFIX, name), record, keep=1)

    def _encode(self, rows: Sequence[RunRecord]) -> list[dict[str, Any]]:
        return [dict(encode_run(row, self._loaded.node)) for row in rows]


def _merge_own(by_name: Mapping[str, _StoredCopies]) -> Sequence[RunRecord]:
    return merge_rows(MAX_COPIES, *(copies.own for copies in by_name.values()))
