"""Keeps the rows of undone work on every node, so that a failure does not leave the cluster with its node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from attrs import define
from msgspec import Struct, to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.records import WriteKind, decode_runs, encode_run, make_stream_name
from cronstable.model.account import JobHistory, Series
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decoding import decode_as
from cronstable.model.runs import RunRecord
from cronstable_builtin.audit.roster_keeper import RosterKeeper
from cronstable_builtin.audit.rules.copies import choose_copies

PREFIX: Final = "undone"


class _Copies(Struct, frozen=True):
    """The one record of a job's stream, written at the time ``at``."""

    at: float
    rows: list[dict[str, Any]]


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
        name = history.job.name
        if (before := await self._read(name)) is None:
            return
        after = self._encode(choose_copies(before, history, undone, since))
        if after != self._encode(before):
            record = _Copies(self._clock.now().wall, after)
            await self._state.append(WriteKind.RUN_RECORD, make_stream_name(PREFIX, name), to_builtins(record), keep=1)

    def _encode(self, rows: Sequence[RunRecord]) -> list[dict[str, Any]]:
        return [dict(encode_run(row, self._loaded.node)) for row in rows]

    async def read_lost(self, job: str) -> Sequence[RunRecord] | None:
        """Return the copies for the period that has left with a member, or None if the store does not answer."""
        until = self._roster.lost_until
        if not (until and self._state.is_lasting):
            return ()
        if (rows := await self._read(job)) is None:
            return None
        return [row for row in rows if (row.key.nominal_time or 0) <= until]

    async def _read(self, job: str) -> Sequence[RunRecord] | None:
        """Return the rows of the newest record under any of the job's names, or None if the store does not answer."""
        found: dict[str, _Copies] = {}
        for name in self._loaded.names.list_stored(job):
            if (newest := await self._state.newest(make_stream_name(PREFIX, name), gaps=True)) is None:
                return None
            if (record := decode_as(_Copies, newest.record)) is not None:
                found[name] = record
        if not found:
            return ()
        name = max(found, key=lambda name: found[name].at)
        return self._loaded.names.select(job, name, decode_runs(name, found[name].rows, self._clock.now().wall))
