"""Knows which histories are not stored in the order of their times. A read of their newest rows can miss others."""

import math
from collections.abc import Sequence
from typing import Final

from attrs import define

from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.rules.row_order import TOLERANCE, is_fresh
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.features.cluster_view.runs.replica import ReplicaObserver
from cronstable_daemon.model.decoding import decode_as

STREAM: Final = "roster/clock"
RECORDS_KEPT: Final = 8
"""Each node stores its own finding, and the highest counts."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoredOrder(RunObserver, ReplicaObserver):
    """Keeps for each history the latest time of a row that lies before an older row.

    A clock that was set back casts doubt on all histories, until each has been read whole.
    """

    _state: StateClient
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._latest = -math.inf  # the latest time of any row
        self._set_back_from = -math.inf
        self._by_name: dict[str, float] = {}
        self._generation: int | None = None  # of the store whose ``STREAM`` has been read
        self._checked: set[str] = set()  # the names that were read whole since the clock was set back

    def on_recorded(self, record: RunRecord) -> None:
        now = self._clock.now().wall
        if self._latest > now + TOLERANCE and is_fresh(record, now):
            self._note_set_back(self._latest)
        self._latest = max(self._latest, record.finished_at)

    def on_shared_row(self, row: RunRecord) -> None:
        self.on_recorded(row)

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        self.note_read(job, rows, is_whole=False)
        if any(abs(row.finished_at - row.order) > TOLERANCE for row in rows):
            self._note_set_back(max(row.finished_at for row in rows))

    def note_read(self, name: str, rows: Sequence[RunRecord], *, is_whole: bool) -> None:
        """Check the newest rows of a name, which are in stored order."""
        latest = -math.inf
        # The latest time of a row that is stored before an older row. Only a whole read can clear an earlier finding.
        overtaken = -math.inf if is_whole else self._by_name.get(name, -math.inf)
        # The next row will be stored after these, and dated now.
        for at in (*(row.finished_at for row in rows), self._clock.now().wall):
            if at < latest - TOLERANCE:
                overtaken = max(overtaken, latest)
            elif at > latest:
                latest = at
        self._by_name.pop(name, None)
        if overtaken > -math.inf:
            self._by_name[name] = overtaken
        if is_whole and self._set_back_from > -math.inf:
            self._checked.add(name)

    async def is_in_doubt(self, name: str, since: EpochSeconds) -> bool:
        """Return True if rows from ``since`` on may lie anywhere in the history."""
        generation = self._state.generation
        if self._generation != generation and (found := await self._state.read(STREAM, gaps=True)) is not None:
            self._generation = generation
            self._doubt_all(max((decode_as(float, each.get("from")) or 0.0 for each in found), default=-math.inf))
        if since <= self._by_name.get(name, -math.inf):
            return True
        return name not in self._checked and since <= self._set_back_from

    def _note_set_back(self, latest: float) -> None:
        if latest > self._set_back_from:
            self._doubt_all(latest)
            self._state.write(WriteKind.MANIFEST, STREAM, {"from": latest}, keep=RECORDS_KEPT)

    def _doubt_all(self, until: float) -> None:
        if until > self._set_back_from:
            self._set_back_from = until
            self._checked = set()
