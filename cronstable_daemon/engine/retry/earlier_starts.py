"""Finds out whether an attempt that still waits in the state store has started all the same.

An attempt can start while the store is away, and the claim log forgets the claim after two catch-up windows.
"""

from enum import Enum, auto
from typing import Final

from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import ClusterPolicy
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.retry.rules.records import PlannedAttempt
from cronstable_daemon.engine.state.forgotten import ForgottenPeriod
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.rules.result_entries import ROW, is_row_of, unpack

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
    """The run's row may have been lost in a rollback, or with its daemon while the outbox in the log was full."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class EarlierStarts:
    """The search for an attempt's run: among the open claims, then in the outbox, and then in the state store."""

    _claims: ClaimLogClient
    _outbox_store: OutboxStore
    _history: RunHistory
    _forgotten: ForgottenPeriod
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._lost_until = 0

    def note_full_outbox(self) -> None:
        """Remember that the outbox in the log is nearly full, because that no longer shows once it has emptied."""
        if (log := self._claims.open_log) is not None and self._outbox_store.is_nearly_full:
            self._lost_until = max(self._lost_until, log.floor)

    def is_unclaimed(self, name: str, planned: PlannedAttempt) -> bool:
        """Return True if this node leads, and the log has no start and no open claim of the attempt."""
        found = self._claims.find_attempt(name, planned.scheduled_at, planned.attempt)
        can_tell = self._claims.open_log is not None and planned.scheduled_at is not None
        return can_tell and not (found.has_started or found.has_open_claim)

    def is_logged_as_started(self, name: str, planned: PlannedAttempt) -> bool:
        """Return True if the claim log lists the attempt, or a later one, as started."""
        return self._claims.find_attempt(name, planned.scheduled_at, planned.attempt).has_started

    def list_unstored(self, name: str) -> list[RunRecord]:
        """Return the rows of a job that the log keeps until the state store has them."""
        logged = {} if self._claims.open_log is None else self._outbox_store.list_logged(ROW)
        rows = (unpack(key, value) for key, value in logged.items() if is_row_of(name, key, value))
        return [row for row, _ in filter(None, rows)]

    async def find(self, job: Job, planned: PlannedAttempt, *, is_adopted: bool) -> Trace:
        """Look for a start of an attempt that another daemon may have had.

        ``RetryLaunching`` asks right before it writes the "launched" record, and goes on only after ``Trace.NONE``.
        """
        name, at = job.name, planned.scheduled_at
        # An operator may have made the daemon that had the attempt start it early.
        earliest = int(planned.armed_at if is_adopted else planned.not_before)
        if at is None or not self._claims.needs_claim(job):
            was_elsewhere = is_adopted or not is_every_node(job)
            return Trace.LOST if was_elsewhere and earliest <= await self._forgotten.read_end() else Trace.NONE
        if (log := await self._wait_for_log()) is None:
            return Trace.UNREADABLE if job.options.cluster_policy is ClusterPolicy.LEADER else Trace.NONE
        if is_adopted and log.is_new and self._forgotten.awaits_stamp(log.stamp):
            return Trace.UNREADABLE  # The leader has yet to find out whether the state is from an old backup.
        floor = log.floor
        if self._claims.find_attempt(name, at, planned.attempt).may_be_running:
            return Trace.STARTED
        self.note_full_outbox()
        # The log is read first, because a row leaves it only after the state store has taken it.
        unstored = self.list_unstored(name)
        stored = await self._history.read_latest(name)
        rows = (*unstored, *(stored or ()))
        if any(planned.is_reached_by(row.key) for row in rows if row.key.run_id):
            return Trace.STARTED
        if await self._forgotten.is_behind(log.stamp) or earliest <= log.forgot_until:
            return Trace.LOST
        if planned.not_before > floor:
            return Trace.NONE
        if stored is None:
            return Trace.UNREADABLE
        return Trace.LOST if planned.not_before <= self._lost_until else Trace.NONE

    async def _wait_for_log(self) -> OpenLog | None:
        """Return the log once this leader has read it, or None if this node no longer leads."""
        pause = SHORTEST_PAUSE
        while (log := self._claims.open_log) is None:
            if not self._claims.expects_open_log:
                return None
            await self._clock.sleep(pause)
            pause = min(2 * pause, LONGEST_PAUSE)
        return log
