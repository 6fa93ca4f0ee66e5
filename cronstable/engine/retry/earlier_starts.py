"""Finds out whether an attempt that still waits in the state store has started all the same.

An attempt can start while the store is away, and the claim log forgets the claim after two catch-up windows.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.rules.log import collect_returned
from cronstable.engine.claims.rules.metadata import DUTY, is_short_of_room
from cronstable.engine.claims.rules.types import ClaimState
from cronstable.engine.retry.duties import is_claimed
from cronstable.engine.retry.rules.records import PlannedAttempt
from cronstable.engine.state.history import RunHistory
from cronstable.engine.state.rules.duties import is_row_of, unpack
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import ClusterPolicy, Job
from cronstable.model.runs import RunRecord

SHORTEST_PAUSE: Final[Seconds] = 0.01
LONGEST_PAUSE: Final[Seconds] = 0.5
"""The range of the pauses between the checks of whether this leader has read the log."""


class Trace(Enum):
    """What the claim log and the state store show of an attempt."""

    NONE = auto()
    STARTED = auto()
    UNREADABLE = auto()
    """The store that could tell does not answer."""
    LOST = auto()
    """A daemon may have taken the row of the run with it, because the log had no room for the row."""


class EarlierStarts:
    """Follows a run from its open claim to the duty of its row, and from there to the state store."""

    def __init__(self, *, claims: LocalClaims, history: RunHistory, clock: Clock) -> None:
        self._claims = claims
        self._history = history
        self._clock = clock
        self._lost_until = 0

    def note_room(self) -> None:
        """Remember that the log is short of room, because that no longer shows once its duties are done."""
        session = self._claims.open_session
        if session is not None and is_short_of_room(session.state.ledger):
            self._lost_until = max(self._lost_until, session.state.ledger.floor)

    def list_unstored(self, name: str) -> list[RunRecord]:
        """Return the rows of a job that the log keeps until the state store has them."""
        if (session := self._claims.open_session) is None:
            return []
        duties = ((key.removeprefix(DUTY), memo.value) for key, memo in session.state.ledger.memos.items())
        rows = (unpack(key, value) for key, value in duties if isinstance(value, dict) and is_row_of(name, key, value))
        return [row for row, _ in filter(None, rows)]

    async def find(self, job: Job, place: PlannedAttempt) -> Trace:
        """Look for a start of an attempt that another process may have had."""
        name, at = job.name, place.scheduled_at
        if at is None or not self._claims.needs_claim(job):
            return Trace.NONE
        if (state := await self._wait_for_log()) is None:
            return Trace.UNREADABLE if job.options.cluster_policy is ClusterPolicy.LEADER else Trace.NONE
        ledger = state.ledger
        unused = {claim.run_id for claim in state.pending} | state.dropped.keys() | collect_returned(state)
        if is_claimed(name, place, (claim for run_id, claim in ledger.open.items() if run_id not in unused)):
            return Trace.STARTED
        self.note_room()
        # The log is read first, because a row leaves it only after the state store has taken it.
        unstored, stored = self.list_unstored(name), await self._history.read_latest(name)
        if any(row.key.run_id and place.is_reached_by(row.key) for row in (*unstored, *(stored or ()))):
            return Trace.STARTED
        if place.not_before > ledger.floor:
            return Trace.NONE
        if stored is None:
            return Trace.UNREADABLE
        return Trace.LOST if place.not_before <= self._lost_until else Trace.NONE

    async def _wait_for_log(self) -> ClaimState | None:
        """Return the state of the claims once this leader has read the log, or None if this node no longer leads."""
        claims, pause = self._claims, SHORTEST_PAUSE
        while (session := claims.open_session) is None:
            # A term ends only when the store answers again.
            has_term = claims.log is not None and claims.log.term is not None and not claims.has_lost_store
            if not has_term or claims.session is None or claims.session.closing:
                return None
            await self._clock.sleep(pause)
            pause = min(2 * pause, LONGEST_PAUSE)
        return session.state
