"""Reads a job's stored history rows, under all the names that the job has had."""

import heapq
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Final

from attrs import define

from cronstable.model.clock import Clock
from cronstable.model.job import Json
from cronstable.model.job_names import JobNames
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.late_rows import cut_to_newest
from cronstable_daemon.engine.state.rules.records import decode_runs, make_stream_name
from cronstable_daemon.model.decoding import decode_as

MAX_SEARCHED_ROWS: Final = 1000
"""The most rows that are searched for an older result. The history of a parent job keeps at least this many."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RowReader:
    """Gives each row the present name of its job, so that no caller needs to know of a rename."""

    searched_rows: ClassVar[int] = MAX_SEARCHED_ROWS
    """How far to look for a job's rows among those of other jobs that have had the same name."""

    _names: JobNames
    _state: StateClient
    _clock: Clock

    async def read(
        self, job: str, limit: int, *, gaps: bool = False, with_results: bool = False, since: float = 0
    ) -> Sequence[RunRecord] | None:
        """Return a job's newest ``limit`` rows in stored order, or None if the store did not answer.

        Older rows that were stored late among them come in addition.
        ``gaps``: leave out a row that cannot be read. ``since``: the caller needs no row from before this time.
        ``with_results``: also return the older rows that were copied to ``results/<job>``.
        """
        names = self._names.list_stored(job, since)
        depths = [limit]
        if len(names) > 1 and self.searched_rows > limit:
            depths.append(self.searched_rows)
        found: list[Sequence[RunRecord]] = []
        for name in names:
            for depth in depths:
                if (rows := await self._read_stream(name, depth, gaps=gaps, with_results=with_results)) is None:
                    return None
                own = self._names.select(job, name, rows)
                if len(own) >= limit or len(rows) < depth:
                    break
            if name == job and self._is_enough_of_line(job, own, limit):
                return own
            found.append(own)
        merged = [*heapq.merge(*found, key=lambda row: row.order)]
        return merged if with_results else cut_to_newest(merged, limit)

    def _is_enough_of_line(self, job: str, rows: Sequence[RunRecord], limit: int) -> bool:
        """Return True if a crontab's line has its newest rows under its own name. It may have had very many others."""
        named_at = self._names.lines.get_named_at(job)
        return named_at is not None and len(rows) >= limit and rows[0].finished_at >= named_at

    async def _read_stream(self, name: str, limit: int, *, gaps: bool, with_results: bool) -> list[RunRecord] | None:
        if (records := await self._state.read(make_stream_name("runs", name), limit=limit, gaps=gaps)) is None:
            return None
        if with_results:
            if (newest := await self._state.newest(make_stream_name("results", name), gaps=gaps)) is None:
                return None
            copies = decode_as(list[dict[str, Any]], (newest.record or {}).get("rows")) or ()
            stored = set(map(_identify, records))
            records = [*(copy for copy in copies if _identify(copy) not in stored), *records]
        return await self._decode(name, records)

    async def _decode(self, name: str, records: Sequence[Mapping[str, Json]]) -> list[RunRecord]:
        return decode_runs(name, records, self._clock.now().wall)


def _identify(record: Mapping[str, Json]) -> str:
    return str(record.get("runId") or record.get("finishedAt"))
