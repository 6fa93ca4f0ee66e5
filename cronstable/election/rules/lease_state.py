"""Timing, state, events and commands of the lease state machine."""

import math
from dataclasses import dataclass, replace
from enum import StrEnum

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.lease import Grant, Holder, LeaseRecord, Observation, Seen, Vacant


@dataclass(frozen=True, slots=True)
class LeaseTiming:
    """The intervals and deadlines of a lease, in seconds.

    - ``renew_every``: time between sending two renewals.
    - ``round_deadline``: limit for one round, including retries. ``op_timeout``: limit for one request.
    - ``poll``: time between reads while another node holds the lease.
    - ``watch``: how long the store's ``observe`` may block waiting for a change, or 0 if it answers at once.
    - ``margin``: how long before the granted ttl ends the holder stops leading.
    - ``floor``: the shortest granted ttl with which a node leads.
    """

    ttl: Seconds
    renew_every: Seconds
    round_deadline: Seconds
    op_timeout: Seconds
    poll: Seconds = 0.3
    watch: Seconds = 0.0
    margin: Seconds = 1.0
    floor: Seconds = 3.0

    def __post_init__(self) -> None:
        for name in ("ttl", "renew_every", "round_deadline", "op_timeout", "poll"):
            value = getattr(self, name)
            if not (math.isfinite(value) and value > 0):
                raise ValueError(f"{name} must be a positive number of seconds, not {value}")
        if self.renew_every >= self.ttl - self.margin:
            raise ValueError("renew_every must be less than ttl - margin, or leadership lapses between renewals")

    @classmethod
    def for_ttl(cls, ttl: Seconds, connect_timeout: Seconds = 10.0) -> LeaseTiming:
        """Return the timing that the filesystem and etcd backends use for a ``ttl`` of at least 3 seconds."""
        renew = max(1.0, ttl / 3)
        deadline = max(1.0, ttl - renew - 1)
        op_timeout = min(connect_timeout, max(0.5, deadline / 4))
        return cls(ttl=ttl, renew_every=renew, round_deadline=deadline, op_timeout=op_timeout)

    def with_watch(self) -> LeaseTiming:
        """Return this timing for a store that waits for changes. A watch outlasts the time between two renewals."""
        return replace(self, watch=1.25 * self.renew_every, poll=0.05)


# -- events -----------------------------------------------------------------------------------------------------------


class DriverIdle(Struct, frozen=True):
    """Event: the driver is idle. ``nonce`` and ``token`` are new and unguessable, and ``jitter`` is in [0, 1)."""

    nonce: str
    token: str
    jitter: float = 0.0


class Answered(Struct, frozen=True):
    """Event: the store answered the request in flight. ``observation`` is None for a release."""

    observation: Observation | None


class RequestFailed(Struct, frozen=True):
    """Event: the request in flight got no usable answer. A write may still have taken effect."""

    detail: str


class WatchCancelled(Struct, frozen=True):
    """Event: the driver cancelled a watch because another request is due. This is not a store failure."""


class Tick(Struct, frozen=True):
    """Event: time has passed, so leadership or quorum may have expired."""


class Stop(Struct, frozen=True):
    """Event: the election is stopping and must release the lease. Any request in flight was cancelled."""


class Resign(Struct, frozen=True):
    """Event: this node must release the lease and not acquire it again for ``seconds``."""

    seconds: Seconds


class SetDrained(Struct, frozen=True):
    """Event: this node must release the lease and stop competing, or may compete again."""

    is_drained: bool


type Event = DriverIdle | Answered | RequestFailed | WatchCancelled | Tick | Stop | Resign | SetDrained


# -- commands ---------------------------------------------------------------------------------------------------------


class Acquire(Struct, frozen=True):
    """Command: acquire the lease, replacing the record ``over`` if given. The answer is due at boot time ``by``."""

    me: Holder
    ttl: Seconds
    nonce: str
    over: Seen | None
    by: float


class Renew(Struct, frozen=True):
    """Command: renew ``grant``. The answer is due at boot time ``by``."""

    grant: Grant
    nonce: str
    by: float


class Observe(Struct, frozen=True):
    """Command: read the lease. At boot time ``cut``, if given, cancel the read without counting it as a failure."""

    by: float
    cut: float | None = None


class Release(Struct, frozen=True):
    """Command: try once to release ``grant``."""

    grant: Grant
    by: float


class WaitUntil(Struct, frozen=True):
    """Command: send the next ``DriverIdle`` at boot time ``until``."""

    until: float


class Finished(Struct, frozen=True):
    """Notice that the state machine has finished stopping."""


class Loss(StrEnum):
    """The reason why leadership ended, as shown in the log."""

    TAKEN = "another node holds the lease"
    VANISHED = "the lease is gone from the store"
    CLONED = "another process writes under our token (a cloned machine?)"
    WENT_BACK = "the store went back in time"
    DEADLINE = "the deadline passed without a renewal"
    SHORT_TTL = "the store grants too short a ttl"
    STOPPED = "stopping"
    RESIGNED = "this node resigned"
    DRAINED = "this node is drained"


class Gained(Struct, frozen=True):
    """Notice that this process became leader. It may act until boot time ``deadline``."""

    fence: int
    deadline: float


class Lost(Struct, frozen=True):
    """Notice that this process no longer leads."""

    reason: Loss


class Quorum(Struct, frozen=True):
    """Notice that contact with the store began or ended."""

    quorate: bool


class NoteLevel(StrEnum):
    """The log level of a ``Note``."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class Note(Struct, frozen=True):
    """A log message for the operator. Messages of the same ``kind`` share a rate limit."""

    kind: str
    level: NoteLevel
    text: str


type Request = Acquire | Renew | Observe | Release
type Command = Request | WaitUntil | Finished | Gained | Lost | Quorum | Note


# -- state ------------------------------------------------------------------------------------------------------------


class LeasePhase(StrEnum):
    """The lifecycle stage of the lease state machine."""

    RUNNING = "running"
    STOPPING = "stopping"
    FINAL_READ = "final read"
    STOPPED = "stopped"


class ObservedRecord(Struct, frozen=True):
    """Another holder's lease record, unchanged since boot time ``since``, when the first read that showed it ended."""

    record: LeaseRecord
    since: float


class InFlight(Struct, frozen=True):
    """The request in progress. ``sent`` is the boot time just before it was sent."""

    request: Request
    sent: float


class LeaseState(Struct, frozen=True):
    """The state of the lease state machine in one process. All times except ``expiry`` are boot times."""

    me: Holder
    timing: LeaseTiming
    expires_itself: bool = False
    dead_writes: frozenset[str] = frozenset()  # nonces of the last writes of a process that has provably ended
    phase: LeasePhase = LeasePhase.RUNNING
    grant: Grant | None = None  # the term held; it can be renewed even after `deadline`
    released: Grant | None = None  # the last term that this process tried to release
    deadline: float | None = None  # when this process must stop acting as leader
    quorum_until: float | None = None  # when the last contact with the store expires
    holder: Holder | None = None  # None if the lease is vacant or was never read
    expiry: float | None = None
    fence: int | None = None
    observed: ObservedRecord | None = None
    vacant_since: float | None = None  # when the vacant lease may be acquired
    vacant: Vacant | None = None
    unreadable_at: float | None = None  # when the lease was last unreadable; cleared by a readable record
    unsettled: tuple[str, ...] = ()  # nonces of unanswered acquisitions
    in_flight: InFlight | None = None
    next_at: float = -math.inf
    retry_due: bool = False
    failures: int = 0
    needs_new_token: bool = False  # the store holds a record with this token that this process must not renew
    short_ttl: bool = False
    loss: Loss | None = None
    leading: bool = False  # as last announced
    quorate: bool = False  # as last announced
    resigning: bool = False  # the term must be released
    is_drained: bool = False  # no term is acquired or kept
    abstain_until: float = -math.inf  # no acquisition before this time
    stop_by: float = math.inf  # deadline for all requests after `Stop`
