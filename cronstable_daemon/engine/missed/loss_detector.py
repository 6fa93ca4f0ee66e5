"""Finds the losses that the lease does not show: a state store that went back alone, and stores that were emptied.

The leader only logs a loss here, and ``loss_recorder.py`` then acts on the log. If the log went back too, the append
fails and the next term compares again. One restore thus gives one message.
"""

import logging
import math
from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.election.seen_writes import SeenWrites
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.values import Loss
from cronstable_daemon.engine.missed.beginning import HistoryBeginning
from cronstable_daemon.engine.missed.last_leader import Announcement, LastLeader
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.forgotten import ForgottenPeriod
from cronstable_daemon.engine.state.stamps import Stamp, StoredStamp, read_stamp, write_stamp

CHECK_INTERVAL: Final[Seconds] = 5.0
"""The shortest time between two stamps. Each costs a read, a write and an append."""
LATE_TERM: Final = 10
"""The seconds after the leader's stop in which a stopping follower may still have held the lease."""
FIRST_TERM_DELAY: Final = 60
"""The seconds that the first leader may take to open the log."""


class _Term(Struct):
    """What the detector keeps for one term. Times are boot times."""

    is_checked: bool = False
    checked_at: float = -math.inf
    suspected_at: float | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class LossDetector:
    """Compares the claim log, the state store and this node's memory, and keeps the stamp up to date."""

    _state: StateClient
    _claims: ClaimLogClient
    _seen_writes: SeenWrites
    _forgotten: ForgottenPeriod
    _last_leader: LastLeader
    _beginning: HistoryBeginning
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._term = _Term()
        self.needs_stamp = False
        """Set this when a run has started or a row was recorded."""

    @property
    def is_checked(self) -> bool:
        """True once this term has compared the stores."""
        return self._term.is_checked

    def begin_term(self) -> None:
        """Have the next ``check`` compare the stores at once."""
        self._term = _Term()
        self.needs_stamp = True  # The last leader may have ended before its stamp.

    async def check(self, log: OpenLog) -> bool:
        """Log a loss or a new stamp. Return False to be called again soon."""
        term = self._term
        boot = self._clock.now().boot
        if log.has_open_loss or self._last_leader.announcement is Announcement.PENDING:
            return False
        if boot < term.checked_at + CHECK_INTERVAL:
            return not self.needs_stamp
        if log.is_new and not term.is_checked:
            is_done = await self._check_new_log(log)
        else:
            is_done = await self._check_stamp(log)
        if is_done:
            term.is_checked = True
            term.checked_at = boot
            term.suspected_at = None
        return is_done

    # -- a log that goes on

    async def _check_stamp(self, log: OpenLog) -> bool:
        if not self._state.shared:
            self.needs_stamp = False
            return True
        logged = log.stamp
        if (stored := await read_stamp(self._state, logged)) is None:
            return False
        if not stored.stamp.may_lack_work(logged):
            return await self._raise_stamp(log, stored)
        if self._awaits_renewal():
            return False
        # A dump of 2.7 has no stamp either, but it knows of a leader.
        is_total = stored.stamp.count == 0 and await self._last_leader.is_unknown()
        loss = _measure_loss(log, stored.stamp, is_total=is_total)
        if not await self._log_loss(log, loss, int(self._clock.now().wall), stored.stamp):
            return False
        self._last_leader.begin_term()  # The store may have lost that document too.
        return True

    async def _raise_stamp(self, log: OpenLog, stored: StoredStamp) -> bool:
        if log.is_full or not self.needs_stamp:  # A full log needs its space for claims.
            return True
        self.needs_stamp = False
        # No count is used twice, so that a second restore of a newer dump is noticed too.
        count = max(stored.stamp.count, stored.stamp.below) + 1
        stamp = Stamp(count, at=max(int(self._claims.wall), self._beginning.at))
        if not await write_stamp(self._state, stamp, stored.version):
            self.needs_stamp = True
            return False
        log.record_stamp(stamp.count)
        self._claims.wake()
        return True

    def _awaits_renewal(self) -> bool:
        """Return True until the lease shows that its store has not gone back too. A directory would take the append."""
        term = self._term
        if not term.is_checked:
            return False  # This term has just read the log.
        if term.suspected_at is None:
            term.suspected_at = self._clock.now().boot
        return self._seen_writes.advanced_at <= term.suspected_at

    # -- a new log

    async def _check_new_log(self, log: OpenLog) -> bool:
        """Tell a new cluster and an orderly move from stores that were emptied or filled from an old backup."""
        seen_at = self._seen_writes.earlier_term_at
        led_since = self._last_leader.earlier_since
        if self._is_emptied():
            loss = Loss(min(seen_at, log.floor), log.floor, is_total=True)
            return await self._log_loss(log, loss, int(self._clock.now().wall), Stamp())
        if led_since is None:
            return await self._begin_history(log) and await self._check_stamp(log)
        if not self._may_be_old_backup():
            return await self._check_stamp(log)
        if (stored := await read_stamp(self._state, 0)) is None:
            return False
        if stored.stamp.is_copy:
            return await self._check_stamp(log)  # Other nodes may have used the original for longer than this one.
        after = min(stored.stamp.at or led_since, seen_at)
        return await self._log_loss(log, Loss(after, seen_at), seen_at, stored.stamp)

    def _is_emptied(self) -> bool:
        """Return True if this node remembers a cluster of which no store knows."""
        if not self._seen_writes.earlier_term_at:
            return False
        if self._state.shared:
            return self._last_leader.earlier_since is None
        return not self._seen_writes.has_moved  # Without shared state, an orderly move takes nothing along.

    def _may_be_old_backup(self) -> bool:
        """Return True if this node has seen the cluster at work after the last stop that the state store knows."""
        up_until = self._seen_writes.up_until
        if not up_until or self._seen_writes.earlier_term_at > up_until:
            return False  # This node knows nothing, or the log has vanished under its running election.
        return not self._last_leader.has_stopped_since(up_until - LATE_TERM)

    async def _begin_history(self, log: OpenLog) -> bool:
        if not await self._beginning.refresh():
            return False
        if self._seen_writes.earlier_term_at or self._beginning.at < log.opened_at - FIRST_TERM_DELAY:
            return True  # The jobs have had another election, or a single daemon.
        if not await self._beginning.move_to(log.floor):
            return False
        text = "cluster: the cluster is new, and its history begins at %s; no Leader job was due before that"
        self._log.info(text, format_scheduled_at(log.floor + 1))
        return True

    async def _log_loss(self, log: OpenLog, loss: Loss, forgot_until: EpochSeconds, stamp: Stamp) -> bool:
        if not self._state.shared:
            log.record_loss(loss, 0)  # Each node still has its own history and retries.
            self._claims.wake()
            return True
        # The followers must find the period in the state store before the two counts agree again.
        if not await self._forgotten.store(forgot_until):
            return False
        if loss.is_total and not await self._beginning.move_to(loss.until):
            return False
        log.record_loss(loss, forgot_until)
        log.record_stamp(stamp.count)
        self.needs_stamp = True
        self._claims.wake()
        return True


def _measure_loss(log: OpenLog, stamp: Stamp, *, is_total: bool) -> Loss:
    """Return the times whose rows a state store with this stamp may lack. The log shows that no later one has run."""
    until = log.decided_until
    after = min(stamp.at or until, until)
    # If the log has lost records too, one loss covers both periods.
    return Loss(min(after, log.unknown_after or after), until, is_total)
