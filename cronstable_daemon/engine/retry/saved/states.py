"""A current retry of this daemon, and the states that it passes through.

A retry begins as WAITING, when a run fails here or when the scan finds the retry of another daemon. It is "current"
while it is WAITING, LAUNCHING or LAUNCHED.

=========  =========  ==================================================  ==============================
From       To         When                                                Method
=========  =========  ==================================================  ==============================
WAITING    LAUNCHING  it is due, and nothing on this node delays it       RetryLaunching.may_start
WAITING    STARTED    its run has started, and there is no state store    RetryLaunching.mark_started
WAITING    ENDED      another leader has taken it over, or has ended it   RetryLaunching.drop
LAUNCHING  LAUNCHED   the store allows the start                          RetryLaunching._apply_verdict
LAUNCHING  WAITING    the store cannot allow the start now                RetryLaunching._apply_verdict
LAUNCHING  ENDED      another daemon owns it, or has launched it          RetryLaunching.drop
LAUNCHED   STARTED    its run has started                                 RetryLaunching.mark_started
LAUNCHED   WAITING    its claim or its start was refused                  SavedRetries.save
current    ENDED      its sequence ends                                   RetryClosing.close
current    ENDED      the next attempt takes its place                    SavedRetries._make_current
current    LEFT       the daemon stops                                    RetryLeaving.leave
current    OFFERED    another node owns the job and can continue it       RetryLeaving.hand_over
OFFERED    ENDED      the store has the offer, or has another owner       RetryLeaving._store_offer
OFFERED    ENDED      the daemon exits before the store has answered      RetryLeaving._save_or_report
LEFT       ENDED      the daemon exits, and left it without confirmation  RetryLeaving._save_or_report
=========  =========  ==================================================  ==============================
"""

from enum import Enum, auto

from msgspec import Struct

from cronstable.model.job import Job
from cronstable_daemon.engine.retry.rules.records import Pending, PlannedAttempt, Settled


class RetryState(Enum):
    """How far a retry has come on this daemon."""

    WAITING = auto()
    """It waits for its time. The store gets a "pending" record."""
    LAUNCHING = auto()
    """The daemon checks that it still owns the retry, and writes the "launched" record."""
    LAUNCHED = auto()
    """No other daemon may start it now. It is on its way to its claim and its run."""
    STARTED = auto()
    """It has become a run."""
    LEFT = auto()
    """It stays in the store for the next daemon."""
    OFFERED = auto()
    """The daemon writes the "handoff" record for the job's new owner."""
    ENDED = auto()
    """This daemon has nothing more to do for it."""


class PendingWrite(Enum):
    """How far the write of a retry's "pending" record has come."""

    UNSENT = auto()
    SENT = auto()
    """The store may have the record."""
    CONFIRMED = auto()


class SavedRetry(Struct, eq=False):
    """One retry of this daemon, with its "pending" record."""

    job: Job
    pending: Pending
    state: RetryState = RetryState.WAITING
    write: PendingWrite = PendingWrite.UNSENT
    launches: tuple[Settled, ...] = ()
    """The "launched" records that were sent for it. They must be revoked if it does not start."""
    is_adopted: bool = False
    """True if another daemon has planned it."""
    is_in_doubt: bool = False
    """True if another node may have owned the job meanwhile, and may have taken the retry over or ended it."""

    @property
    def planned(self) -> PlannedAttempt:
        """The attempt that the retry stands for."""
        return self.pending.planned

    @property
    def is_stored(self) -> bool:
        """True if the store has confirmed the "pending" record."""
        return self.write is PendingWrite.CONFIRMED

    @property
    def wants_pending_record(self) -> bool:
        """True if the retry is in a state in which the store should list it as pending."""
        return self.state in (RetryState.WAITING, RetryState.LAUNCHING, RetryState.LEFT)

    def list_revoked_tokens(self) -> tuple[str, ...]:
        """Return the tokens of the "launched" records that a new record must revoke to reopen the attempt."""
        return (*self.pending.revoked_tokens, *(record.token for record in self.launches))

    def move_to(self, state: RetryState) -> None:
        """Change the state. Every change goes through here."""
        self.state = state

    def continue_as(self, state: RetryState, pending: Pending) -> SavedRetry:
        """Change the state in a new object, which has not written ``pending`` yet.

        This object ends, so that a write that is still under way for it cannot count for the new one.
        """
        successor = SavedRetry(self.job, pending, self.state)
        successor.move_to(state)
        self.state = RetryState.ENDED
        return successor
