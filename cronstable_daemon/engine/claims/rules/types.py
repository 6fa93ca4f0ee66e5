"""Records, state, events and commands of the claim log state machine. claims/README.md defines the terms."""

import hashlib
from collections.abc import Iterator, Mapping
from enum import IntEnum, StrEnum
from types import MappingProxyType
from typing import Annotated, Any, Final

from msgspec import Meta, Struct, field

from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.cluster_view import Blocked
from cronstable.model.job import Json
from cronstable.model.lease import Appended, Span

CLAIMS_PER_APPEND: Final = 56
"""Maximum claims per append, and so the most that a crash can lose.

1,000 simultaneous jobs need at most 20 writes: 18 for the claims, one for the last starts and sometimes a trim. Runs
that end after the last start add about four writes a second while they end. Late starts take two appends per 100, which
is the default ``limit``.
"""
IDS_PER_APPEND: Final = 150
"""Maximum length of each list of skips or run ids in one append. It bounds the size of a record."""


# -- records ----------------------------------------------------------------------------------------------------------


class KnownSince(Struct, frozen=True):
    """The wall time at which each job's schedule became known to the log. Earlier occurrences are not caught up."""

    digest: str = ""  # hash of the job set, empty before the first one
    since: int = 0  # applies to all jobs that are not in `changed`
    changed: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))

    def get_since(self, job: str) -> int:
        """Return the wall time after which occurrences of ``job`` count."""
        return max(self.since, self.changed.get(job, self.since))


class Start(Struct, frozen=True):
    """A request to start one attempt of the occurrence of ``job`` scheduled at ``at``."""

    job: str
    at: EpochSeconds
    attempt: int = 0
    late: bool = False  # a catch-up: sets CRONSTABLE_CATCHUP and is not stored in the log


class Skip(Struct, frozen=True):
    """A decision not to start an occurrence, with its reason code."""

    job: str
    at: EpochSeconds
    reason: str
    detail: str = ""  # an admission rule's explanation, which is not stored in the log
    attempt: int = 0  # the number of a rerun that waited, which the log stores with the wait and not with the skip
    cause: str = ""  # the rule's code for ``detail``, which the log does not store either


class Head(Struct, frozen=True):
    """The header of a claim record. It summarises the log, so that readers need no record before ``low``."""

    nonce: str  # random, unique to this record
    term: str  # nonce of the term's open record
    fence: int
    node: str
    token: str
    at: int  # the writer's wall clock
    floor: EpochSeconds  # all occurrences up to this time count as claimed
    low: int  # number of the oldest record that readers need
    known: KnownSince

    @property
    def is_opening(self) -> bool:
        """Whether this record opens its term."""
        return self.nonce == self.term


class RunKind(IntEnum):
    """What the next leader must know to follow a claimed run. All kinds but ``LOCAL`` are durable runs."""

    LOCAL = 0
    ON_TIME = 1
    LATE = 2  # a catch-up, a rerun or a repeat
    OVERDUE = 3  # claimed as attempt 1 by the `onMissed` of release 2.1, but started as attempt 0


class OpenClaim(Struct, frozen=True, array_like=True):
    """A claim whose run has no logged end."""

    job: str
    at: EpochSeconds
    attempt: int
    node: str
    since: int  # wall time of the start, or of the claim if the start is not logged
    number: int  # the last record that describes it
    index: Annotated[int, Meta(ge=0, le=1000)]  # position in that record: first the starts, then the carried claims
    started: bool = False
    draining: bool = False  # its process released the lease in order, and waits for the run
    kind: RunKind = RunKind.LOCAL
    confirmed: bool = False  # its engine has confirmed the start


type ClaimSet = tuple[tuple[int, int], ...]
"""Open claims, as pairs of a record number and a bit mask of positions. Run ids would nearly double the log's size."""


class RunChanges(Struct, frozen=True, omit_defaults=True):
    """The part of a record that can grow. Older versions ignore the fields that they do not know."""

    ended: ClaimSet = field(name="e", default=())
    draining: ClaimSet = field(name="d", default=())
    carried: dict[str, OpenClaim] = field(name="c", default={})  # by run id; their records may now be trimmed
    kinds: tuple[RunKind, ...] = field(name="k", default=())  # one for each start, or empty if all are local
    confirmed: ClaimSet = field(name="h", default=())
    metadata: dict[str, Any] = field(name="m", default={})  # by key; None removes an item
    through: EpochSeconds = field(name="t", default=0)  # every occurrence up to this time is decided
    rewind: bool = field(name="w", default=False)  # the floor and `through` go back to the values of this record


class Record(Struct, frozen=True):
    """The content of one append to the claim log."""

    head: Head
    starts: tuple[Start, ...] = ()
    skips: tuple[Skip, ...] = ()
    spawned: tuple[str, ...] = ()  # run ids spawned since the previous record
    returned: tuple[str, ...] = ()  # run ids of returned claims; the next leader starts the same attempt
    changes: RunChanges | None = None  # None if the writer is a version that logs no ends

    def derive_run_id(self, index: int) -> str:
        """Return the run id of ``starts[index]``, derived from the record's nonce."""
        return hashlib.sha256(f"{self.head.nonce}:{index}".encode("utf-8", "surrogatepass")).hexdigest()[:16]

    def list_claims(self) -> tuple[Claim, ...]:
        """Return the claims that the writer wins if the store takes this record."""
        starts = enumerate(self.starts)
        return tuple(Claim(self.derive_run_id(index), start, self.head.fence) for index, start in starts)


# -- the ledger -------------------------------------------------------------------------------------------------------


class OccurrenceState(StrEnum):
    """The state of an occurrence in the claim log."""

    CLAIMED = "claimed"
    STARTED = "started"
    SKIPPED = "skipped"


class LoggedDecision(Struct, frozen=True):
    """The latest logged decision about one occurrence."""

    state: OccurrenceState
    number: int  # the record that claimed or skipped it
    at: int  # wall time of that record
    attempt: int = 0
    run_id: str = ""
    reason: str = ""


class MetadataItem(Struct, frozen=True):
    """A value that the log keeps. ``number`` is the last record that holds it, and ``size`` its bytes there."""

    value: Json
    number: int
    size: int


class EarlyRange(Struct, frozen=True, array_like=True):
    """Future times in (after, until] that a fast clock has already decided, for one ``job`` or for all."""

    after: EpochSeconds
    until: EpochSeconds
    job: str | None = None


class Ledger(Struct, frozen=True):
    """The result of applying all claim records up to number ``last``.

    ``decisions`` maps scheduled time and job to the latest decision. ``first_records`` maps a scheduled time to the
    first record about it. ``unstarted`` maps run id to (job, scheduled time) for claims with no logged start.
    """

    last: int = 0
    floor: EpochSeconds = 0
    fence: int = 0
    term: str = ""
    known: KnownSince = KnownSince()
    decisions: Mapping[EpochSeconds, Mapping[str, LoggedDecision]] = field(default_factory=lambda: MappingProxyType({}))
    first_records: Mapping[EpochSeconds, int] = field(default_factory=lambda: MappingProxyType({}))
    unstarted: Mapping[str, tuple[str, EpochSeconds]] = field(default_factory=lambda: MappingProxyType({}))
    returned: frozenset[str] = frozenset()  # the unstarted run ids that the log shows as returned
    low: int = 0  # from the last readable record; lower numbers may be trimmed
    open: Mapping[str, OpenClaim] = field(default_factory=lambda: MappingProxyType({}))  # by run id
    metadata: Mapping[str, MetadataItem] = field(default_factory=lambda: MappingProxyType({}))
    through: EpochSeconds = 0
    early: tuple[EarlyRange, ...] = ()
    written_at: int = 0  # wall time of the last readable record

    @property
    def decided(self) -> EpochSeconds:
        """The time up to which the sweep has nothing to decide."""
        return max(self.floor, self.through)

    @property
    def reach(self) -> EpochSeconds:
        """The latest scheduled time that the log has decided on, apart from its early ranges."""
        return max(self.floor, self.through, max(self.decisions, default=0))

    def get_decision(self, job: str, at: EpochSeconds) -> LoggedDecision | None:
        """Return the latest decision about an occurrence, or None if the log does not list it."""
        return self.decisions.get(at, {}).get(job)

    def list_decisions(self) -> Iterator[tuple[str, EpochSeconds, LoggedDecision]]:
        """Yield the job, the scheduled time and the latest decision of each listed occurrence."""
        return ((job, at, decision) for at, jobs in self.decisions.items() for job, decision in jobs.items())

    def get_value(self, key: str) -> Json:
        """Return the value of a metadata item, or None if the log does not have it."""
        return self.metadata[key].value if key in self.metadata else None

    def is_claimed(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the log lists the occurrence or covers its time."""
        if at <= self.floor or at <= self.through or job in self.decisions.get(at, ()):
            return True
        return any(each.after < at <= each.until and each.job in (None, job) for each in self.early)

    def get_last_attempt(self, job: str, at: EpochSeconds) -> int:
        """Return the highest claimed attempt number of an occurrence, or -1 if the log does not list it."""
        decision = self.get_decision(job, at)
        return -1 if decision is None else decision.attempt


# -- state ------------------------------------------------------------------------------------------------------------


class TermPhase(StrEnum):
    """The stage of a term. Runs start only in OPEN."""

    READ_SPAN = "looking for the log"
    READ = "reading the log"
    OPENING = "writing the open record"
    OPEN = "open"
    OVER = "over"


class Claim(Struct, frozen=True):
    """A claim that this process has won. No other process may spawn it."""

    run_id: str
    start: Start
    fence: int  # of the term that starts it, which can be later than the term that won it
    queued: bool = False  # waits in the launcher or for its retry, and does not delay the next chunk


class PendingAppend(Struct, frozen=True):
    """The append in progress. It is resent with the same number and bytes until its outcome is known."""

    number: int
    record: Record
    data: bytes
    unanswered_at: float | None = None  # boot time of the last try that got no answer


class Term(Struct, frozen=True):
    """This process's progress in reading and opening the claim log after it won the lease."""

    phase: TermPhase = TermPhase.READ_SPAN
    returned_in_lease: frozenset[str] = frozenset()  # run ids that the previous holder returned in its release
    others: tuple[tuple[float, float], ...] = ()  # boot times from and until which other nodes held the last terms
    nonce: str = ""
    fence: int = 0
    opened_at: float = 0.0
    first: int = 0  # lowest record number known to exist
    last: int = 0  # highest record number known to exist; a listing can lag
    peek: int | None = None  # the record being read to learn where the log starts
    cursor: int = 1  # the next record to read, and finally the number of the open record
    raise_floor: bool = False  # the log is absent or its end is damaged, so opening must raise the floor to now
    hole_until: EpochSeconds = 0  # records are missing that may have decided the times up to this one
    first_miss: tuple[int, float] | None = None  # number of a record that must exist, and boot time of the first miss
    has_gap: bool = False  # a record is definitely missing
    has_jumped: bool = False  # so many records were unreadable that the rest was passed over
    unread: int = 0  # count of consecutive missing or damaged records


class JobSet(Struct, frozen=True):
    """The claimable jobs of one configuration.

    ``definitions`` maps each name to its schedule and zone, ``loaded`` to the boot time since which it has had them.
    """

    digest: str = ""
    definitions: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    loaded: Mapping[str, float] = field(default_factory=lambda: MappingProxyType({}))
    back: frozenset[str] = frozenset()  # jobs that this process had, lost in a reload and has again
    soonest: tuple[str, ...] = ()  # the jobs that the log remembers one by one
    loaded_at: float = 0.0  # boot time


class Removal(Struct, frozen=True, array_like=True):
    """The last change of the log's job set that took a job out, or moved its schedule."""

    loaded_at: EpochSeconds  # when its node had loaded the set without the job
    claimed_until: EpochSeconds  # no later time of a job outside the set is claimed


class LackedJobs(Struct, frozen=True, eq=False):
    """The jobs that a leader has lacked ``until`` a time. See the rule ``added-jobs`` in claims/README.md.

    ``loads``: when this node loaded each of them.
    ``stale_until``: a node that has had such a job since this time has only missed its removal.
    ``claimed_until``: an earlier leader may have started their times up to this one. None if the log does not say.
    ``has_removed``: the edit has also removed a job or moved a schedule, so it may be an unrecognized rename.
    """

    loads: Mapping[str, EpochSeconds]
    until: EpochSeconds
    stale_until: EpochSeconds
    claimed_until: EpochSeconds | None
    has_removed: bool


class KnownJobs(Struct, frozen=True):
    """Since when this leader's jobs have been in force. Only the ``latest`` time goes into a record's header."""

    since: KnownSince
    latest: int
    unsure: frozenset[str]  # jobs that count as changed only because the log could not remember them
    added: Mapping[str, int]  # new jobs that an earlier daemon may have had, after the given time
    removal: Removal
    lacked: LackedJobs | None  # until its gap is opened
    snapshot: Json  # the job-set snapshot, until it is logged
    refused: Json = None  # that snapshot, after the store has refused a record with it
    is_retried: bool = False  # a record without it was refused too, so its size is not to blame


class Remembered(Struct, frozen=True):
    """How far a log reached when this process last knew it, and the metadata items that it had."""

    fence: int = 0
    last: int = 0
    decided: EpochSeconds = 0
    reach: EpochSeconds = 0
    metadata: Mapping[str, MetadataItem] = field(default_factory=lambda: MappingProxyType({}))


class ClaimState(Struct, frozen=True):
    """The state of the claim log state machine in one process."""

    node: str
    token: str  # unique to this process and election
    window: Seconds
    ledger: Ledger = Ledger()
    term: Term | None = None
    pending_append: PendingAppend | None = None
    pending: tuple[Claim, ...] = ()  # won but not spawned; kept across terms
    dropped: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))  # run id to unlogged skip reason
    returned_in_memory: tuple[str, ...] = ()  # run ids that this process or a handover note has returned
    spawning: tuple[str, ...] = ()  # run ids whose process is being created
    spawned: tuple[str, ...] = ()  # run ids that are spawned but not logged
    spawned_at: float | None = None  # boot time since which they have waited
    store_clock: Instant | None = None  # latest reading of the store's clock, with this node's boot time
    sets: tuple[JobSet, ...] = ()  # loaded job sets, newest first
    known: KnownJobs | None = None  # set once the log of this term has been read
    remembered: Remembered = Remembered()
    forgot_until: float | None = None  # as in `HeldTerm`, until a term is open
    full: bool = False  # the last append found the log full
    chunk: int = CLAIMS_PER_APPEND  # halved when the store refuses a record, and doubled when it accepts one
    fence: int = 0  # highest fence seen in any log; the next term exceeds it


# -- events -----------------------------------------------------------------------------------------------------------


class JobsLoaded(Struct, frozen=True):
    """Event: a job set was loaded. ``definitions`` maps each claimable job to its schedule and zone."""

    definitions: Mapping[str, str]
    soonest: tuple[str, ...] = ()  # the jobs to remember, if the log cannot hold all


class TermBegan(Struct, frozen=True):
    """Event: this process won the lease."""

    returned: tuple[str, ...] = ()  # run ids that the previous holder returned
    fence: int = 0  # the lease's fence, or 0 when the current term is reopened
    others: tuple[tuple[float, float], ...] = ()  # as in `Term`
    forgot_until: float | None = None  # as in `HeldTerm`


class TermEnded(Struct, frozen=True):
    """Event: this process no longer holds the lease."""


class ClaimsReturned(Struct, frozen=True):
    """Event: a former leader's handover note returns the claims with these run ids."""

    run_ids: tuple[str, ...]


class SweepResult(Struct, frozen=True):
    """The result of a sweep: the starts and skips to append, most urgent first."""

    starts: tuple[Start, ...] = ()
    skips: tuple[Skip, ...] = ()
    waiting: EpochSeconds | None = None  # oldest scheduled time left for a later sweep
    repeat: frozenset[str] = frozenset()  # jobs with `onUnfinishedClaim: rerun`
    spawned: frozenset[str] = frozenset()  # run ids that other processes report as started in handover notes
    settled: bool = True  # former holders had time to report, so any other unstarted claim is abandoned
    ended: tuple[str, ...] = ()  # run ids that have a result or are recorded as interrupted
    urgent: bool = False  # `ended` must not wait for another append
    unresolved: frozenset[str] = frozenset()  # run ids that must be neither skipped nor claimed again yet
    draining: tuple[str, ...] = ()  # run ids that this stopping process waits for
    durable: frozenset[str] = frozenset()  # jobs whose runs the next leader can follow
    confirmed: tuple[str, ...] = ()  # run ids whose start an engine has confirmed
    resent: tuple[Start, ...] = ()  # claimed attempts that never reached their engine, to be claimed again
    metadata: Mapping[str, Json] = field(default_factory=lambda: MappingProxyType({}))  # changes, as in `RunChanges`
    through: EpochSeconds | None = None  # as in `RunChanges`; the floor stays at or below it
    settled_until: EpochSeconds = 0  # `through` gets an append of its own when it reaches this time
    later: tuple[Start, ...] = ()  # the late starts past the limit, which follow unless the result gets stale
    expired: Mapping[str, str] = field(default_factory=dict)  # by run id: why a returned claim is too late to start
    ruled: tuple[Start, ...] = ()  # the starts that admission rules must decide on
    behind: tuple[Start, ...] = ()  # the starts that belong in the backlog
    held_until: EpochSeconds = 0  # the newest time in `behind` that a maintenance window postpones


class Ready(Struct, frozen=True):
    """Event: the driver is idle and can send a request."""

    nonce: str  # new and unguessable
    wants: SweepResult = SweepResult()
    flush: bool = False  # the process is stopping: log the outcome of its claims, and claim and spawn nothing more


class SpanReceived(Struct, frozen=True):
    """Event: the store reported the first and last record numbers."""

    span: Span


class ClockRead(Struct, frozen=True):
    """Event: the store reported its time."""

    at: float | None


class RecordReceived(Struct, frozen=True):
    """Event: a record was read. ``data`` is None if the store has no record with that number."""

    number: int
    data: bytes | None


class AppendAnswered(Struct, frozen=True):
    """Event: the pending append finished with this result."""

    appended: Appended


class Spawned(Struct, frozen=True):
    """Event: the process of a run was created or, if ``created`` is False, is being created.

    Only created processes are logged as started, because the node can be killed during the spawn.
    """

    run_id: str
    created: bool = True


class WaitingInLauncher(Struct, frozen=True):
    """Event: a run is waiting in the launcher behind an earlier run or, if ``waits`` is False, has stopped waiting."""

    run_id: str
    waits: bool = True


class Dropped(Struct, frozen=True):
    """Event: a claimed run will never be spawned. The next append logs it as skipped with ``reason``."""

    run_id: str
    reason: str


type Event = (
    JobsLoaded
    | TermBegan
    | TermEnded
    | ClaimsReturned
    | Ready
    | SpanReceived
    | ClockRead
    | RecordReceived
    | AppendAnswered
    | Spawned
    | WaitingInLauncher
    | Dropped
)


# -- commands ---------------------------------------------------------------------------------------------------------


class ReadSpan(Struct, frozen=True):
    """Command: ask the store for the first and last record numbers."""


class Read(Struct, frozen=True):
    """Command: read one claim record."""

    number: int


class Append(Struct, frozen=True):
    """Command: create the claim record with this number."""

    number: int
    data: bytes


class Spawn(Struct, frozen=True):
    """Command: start these claims in order, checking the lease deadline again before each spawn."""

    claims: tuple[Claim, ...]


class StartsRefused(Struct, frozen=True):
    """Notice that these starts were not claimed. They may be requested again."""

    starts: tuple[Start, ...]
    reason: str


class Logged(Struct, frozen=True):
    """Notice that these skips were written to the claim log."""

    skips: tuple[Skip, ...]


class Alarm(Struct, frozen=True):
    """A warning for the operator. Warnings of the same ``kind`` share a rate limit."""

    kind: str
    text: str


class StandDown(Struct, frozen=True):
    """Command: release the lease, because this node's clock is too far behind to lead."""

    problem: Blocked


class Trim(Struct, frozen=True):
    """Command: delete the records below ``first``, because the store is too full for the record that would allow it."""

    first: int


type Command = ReadSpan | Read | Append | Spawn | StartsRefused | Logged | Alarm | StandDown | Trim
