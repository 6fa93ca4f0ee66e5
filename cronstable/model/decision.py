"""Decision records, which explain why a node ran, skipped or deferred an occurrence."""

from collections import OrderedDict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, StrEnum, auto
from types import MappingProxyType
from typing import Final, Self

from cronstable.model.clock import EpochSeconds, Seconds

type Evidence = Mapping[str, "str | int | float | bool | None"]


class Verdict(StrEnum):
    """A node's verdict on one occurrence."""

    RUN = "run"
    SKIP = "skip"
    DEFER = "defer"


class Reason(StrEnum):
    """The reason for a verdict. These codes are public: the API, the metrics and ``cronstable why`` show them.

    Each member has its code as its value, and a ``clause`` that can follow "because".
    """

    clause: str

    def __new__(cls, code: str, clause: str = "") -> Self:
        """Create a member. ``clause`` is optional only because type checkers apply this signature to lookups."""
        member = str.__new__(cls, code)
        member._value_ = code
        member.clause = clause
        return member

    NO_ELECTION = "no-election", "no cluster is configured, so this node runs everything"
    EVERY_NODE = "every-node", "its clusterPolicy is EveryNode, so every node runs it"
    LEADER = "leader", "this node leads"
    OWNER = "owner", "this node owns the job"
    AVAILABLE = "available", "its clusterPolicy is PreferLeader, and this node leads or knows of no leader"
    MANAGER_ABSENT = (
        "manager-absent",
        "the cluster backend is not running, so PreferLeader jobs run but not Leader jobs",
    )
    MANUAL = "manual", "it was started manually"
    NOT_LEADER = "not-leader", "another node leads"
    NOT_OWNER = "not-owner", "another node owns the job"
    NO_QUORUM = "no-quorum", "this node has no quorum, so it cannot tell who leads"
    CONFLICT = "conflict", "the peers disagree on names, sizes or policies"
    CONVERGING = "converging", "this node's view of its peers had not converged yet"
    DEADLINE_PASSED = "deadline-passed", "this node was the leader but could not renew its lease in time"
    STALE_VIEW = "stale-view", "this node's view of its peers was out of date"
    DUE_BEFORE_TERM = "due-before-term", "it was due before this node became responsible for the job"
    GATE_ERROR = "gate-error", "the cluster backend failed to check whether this node may run it; see the log"
    CONCURRENCY_FORBID = (
        "concurrency-forbid",
        "an earlier run was still running, and concurrencyPolicy does not allow two",
    )
    QUEUED = "queued", "an earlier run is still running, and this one waits for it to end"
    QUEUE_FULL = "queue-full", "an earlier run was still running, and another was already queued"
    PAUSED = "paused", "the job is paused"
    DISABLED = "disabled", "the job is disabled or not configured any more"
    STOPPING = "stopping", "the daemon was stopping"
    LATE_RESYNC = "late-resync", "it was noticed too late: the daemon or machine was suspended, or the clock jumped"
    DOWNTIME = "downtime", "no daemon was running when it was due"
    FATE_UNKNOWN = (
        "fate-unknown",
        "an earlier start could not be ruled out, as when a node was lost or the store was restored",
    )
    JOB_NOT_REMEMBERED = (
        "job-not-remembered",
        "no node led when it was due, and the claim log does not remember whether the job existed then",
    )
    REBOOT_DEFERRED = "reboot-deferred", "it is an @reboot job, and the node that is to run it is not known yet"
    REBOOT_ALREADY_RAN = "reboot-already-ran", "it is an @reboot job, and it has run already"
    START_FAILED = "start-failed", "its process could not be started"
    CATCH_UP = "catch-up", "it was caught up or rerun after its scheduled time"
    TAKEN_OVER = "taken-over", "another daemon started it in an engine, and this one took it over"
    CATCH_UP_OFF = "catch-up-off", "it would have been a late start, and cluster.catchUp.mode is none"
    CLAIM_TAKEN = "claim-taken", "the claim log has a decision about it already"
    CLAIMED_NOT_STARTED = "claimed-not-started", "a node claimed it and stopped before it recorded the start"
    COALESCED = "coalesced", "several occurrences were late, and only the newest was started"
    FENCED = "fenced", "the term of this node ended before its claim was written"
    LOG_FULL = "log-full", "the claim log has no room"
    OUTSIDE_WINDOW = "outside-window", "no leader could start it in time, because of an outage or an overload"
    RETRY_SETTLED = "retry-settled", "a retry was claimed but is no longer needed"
    SLOT_HELD = "slot-held", "another node ran it, and its concurrencyScope is cluster"
    STARTED_UNCLAIMED = "started-unclaimed", "this node started it while the store did not answer"
    STARTING_DEADLINE = "starting-deadline", "it was later than startingDeadlineSeconds allows"
    STORE_UNAVAILABLE = "store-unavailable", "the store did not answer, so it could not be claimed or looked up"
    LAST_NOT_SUCCEEDED = (
        "last-not-succeeded",
        "its last run did not succeed, and onlyIfLastSucceeded holds it until a success or a `dismiss` without a time",
    )
    WAITING = "waiting", "an admission rule holds it back"
    NOT_ADMITTED = "not-admitted", "an admission rule refused it"
    MISSED_BY_RULE = "missed-by-rule", "an admission rule could not let it start"
    WAIT_EXPIRED = "wait-expired", "it waited for longer than allowed"
    WAIT_ABANDONED = "wait-abandoned", "its node stopped or lost the job while it waited, and no store could keep it"
    TOO_MANY_WAITING = "too-many-waiting", "it had to wait, and there was no room for another waiting attempt"
    CANCELLED = "cancelled", "it was cancelled while it waited"
    RULE_ERROR = "rule-error", "an admission rule failed; see the log"
    DISMISSED = "dismissed", "an operator has dismissed it"
    NOTHING_TO_DO = "nothing-to-do", "it had nothing to do"
    MAINTENANCE = "maintenance", "a maintenance window holds it back"
    SUPERSEDED = "superseded", "a maintenance window postponed it, and a later time of the job takes its place"


class ReasonKind(Enum):
    """What a reason says about due work. Only the last three end the work without a result."""

    STARTS = auto()
    WAITS = auto()
    NOT_HERE = auto()
    """This node does not start it. Another node or another decision settles it."""
    ASKED_FOR = auto()
    """The configuration or an operator leaves it out."""
    MISSED = auto()
    """Nobody asked to leave it out. ``onMissed`` and ``alert.onMissed`` apply."""
    INTERRUPTED = auto()
    """Its node was lost. ``onUnfinishedClaim`` and ``onFailure`` apply."""


_CODES: Final = {
    ReasonKind.STARTS: "no-election every-node leader owner available manual catch-up taken-over",
    ReasonKind.WAITS: "queued waiting reboot-deferred maintenance",
    ReasonKind.NOT_HERE: """not-leader not-owner no-quorum conflict converging deadline-passed stale-view
        due-before-term manager-absent gate-error fenced claim-taken started-unclaimed""",
    ReasonKind.ASKED_FOR: """concurrency-forbid queue-full slot-held paused disabled cancelled last-not-succeeded
        not-admitted retry-settled reboot-already-ran dismissed nothing-to-do superseded""",
    ReasonKind.MISSED: """stopping late-resync downtime outside-window fate-unknown job-not-remembered catch-up-off
        coalesced starting-deadline log-full store-unavailable start-failed missed-by-rule wait-expired wait-abandoned
        too-many-waiting rule-error""",
    ReasonKind.INTERRUPTED: "claimed-not-started",
}
REASON_KINDS: Final[Mapping[str, ReasonKind]] = MappingProxyType(
    {Reason(code).value: kind for kind, codes in _CODES.items() for code in codes.split()}
)
"""The kind of each reason code. Keys are strings, because a newer node may send unknown codes."""


def is_missed(reason: str | None) -> bool:
    """Return True if a skip for this reason counts as missed."""
    return reason is not None and REASON_KINDS.get(reason) is ReasonKind.MISSED


SILENT_SKIPS = frozenset({Reason.NOT_LEADER, Reason.NOT_OWNER})
"""The routine skips of a follower. They are recorded as decisions, but get no history row and no log line."""

ELECTION_SKIPS = SILENT_SKIPS | {
    Reason.NO_QUORUM,
    Reason.CONFLICT,
    Reason.CONVERGING,
    Reason.STALE_VIEW,
    Reason.DUE_BEFORE_TERM,
    Reason.MANAGER_ABSENT,
    Reason.GATE_ERROR,
}
"""The skips of a node that its election does not allow to start an occurrence. They say nothing about its fate."""

OVERLAP_SKIPS = frozenset({Reason.CONCURRENCY_FORBID, Reason.QUEUE_FULL, Reason.SLOT_HELD})
"""The skips that an active run of the same job causes."""
STUCK: Final = "stuck"
"""The reason in the row that describes a stuck run. That row is in no history."""
UNSTORED: Final = "unstored"
"""The reason in the row that describes a run whose start the state store lacks. That row is in no history either."""

RULE_SKIPS = frozenset(
    {Reason.NOT_ADMITTED, Reason.MISSED_BY_RULE, Reason.RULE_ERROR}
    | {Reason.WAIT_EXPIRED, Reason.WAIT_ABANDONED, Reason.TOO_MANY_WAITING}
)
"""The skips of admission rules. Their evidence has the rule's explanation as ``detail``, and any code as ``cause``."""

REASON_TEXTS: Final[Mapping[str, str]] = MappingProxyType({reason.value: reason.clause for reason in Reason})
"""The clause of each reason code. Keys are strings, because a newer node may send unknown codes."""


NEW_CLUSTER: Final = "the cluster was new"
"""The detail with which 2.6 and 2.7 recorded a cluster's first seconds. Such a skip causes no alert."""
ROLLED_BACK: Final = "the store went back in time, as after a restore"
"""The detail of an unknown fate after a rollback."""
IN_CHANGE: Final = "no node could start it during a rolling edit or restart"
"""The detail of a miss that an orderly change of a gossip cluster has caused."""
NOT_LOADED: Final = "the job was not loaded, because its file had errors"
"""The detail of a downtime of one job, under ``--keep-going``."""
IN_ROLLOUT: Final = "in-rollout"
"""The cause of a miss of a new job that had not reached the leader. Its detail is one of the next two."""
LEADER_LACKED: Final = "the leader did not have the job yet"
MAY_BE_RENAMED: Final = f"{LEADER_LACKED}, but a job that was removed or moved since may have done its work"
OVERTAKEN: Final = "overtaken"
"""The cause of a miss in a restart or a freeze, if only a newer time of the job starts."""
EXCUSES: Final = frozenset({IN_ROLLOUT, OVERTAKEN})
"""The causes of the misses that may send no alert, if the job's next run succeeds."""
IN_CRON: Final = "in-cron"
"""The cause of a ``not-admitted`` time that cron has run."""
_SAID_BY_DETAIL: Final = frozenset(
    {
        Reason.WAITING,
        Reason.NOT_ADMITTED,
        Reason.MISSED_BY_RULE,
        Reason.PAUSED,
        Reason.DISABLED,
        Reason.FATE_UNKNOWN,
        Reason.STORE_UNAVAILABLE,
        STUCK,
    }
)


def because(reason: str, detail: str | None = None) -> str:
    """Return the clause that explains a reason code, or a generic one if the code is unknown.

    ``detail`` is the explanation of an admission rule or a pause. It replaces a clause that says less.
    """
    if detail and (reason in _SAID_BY_DETAIL or detail in (IN_CHANGE, NOT_LOADED, LEADER_LACKED, MAY_BE_RENAMED)):
        return detail
    clause = REASON_TEXTS.get(reason, "for a reason that this version of cronstable does not know")
    return f"{clause}: {detail}" if detail else clause


@dataclass(frozen=True, slots=True)
class Decision:
    """A verdict with its reason and the facts that led to it."""

    verdict: Verdict
    reason: Reason
    evidence: Evidence = field(default_factory=lambda: MappingProxyType({}))


@dataclass(frozen=True, slots=True)
class DecisionRecord:
    """The decision of ``node`` about one occurrence. ``scheduled_at`` is None for a manual or @reboot run.

    ``provisional``: a later record for the same occurrence may replace this one. A DEFER is always provisional.
    ``run_id``: the run that was started, if the verdict is RUN. ``rerun``: the number of the attempt that repeats the
    occurrence, or 0.
    """

    node: str
    job: str
    scheduled_at: EpochSeconds | None
    decided_at: float
    decision: Decision
    run_id: str | None = None
    provisional: bool = False
    rerun: int = field(default=0, repr=False)


def finalise_old_skip(record: DecisionRecord, wall: float, window: Seconds) -> DecisionRecord:
    """Return ``record``, made final if it is a skip whose scheduled time is more than ``window`` before ``wall``.

    Within the catch-up window, a leader may still start the occurrence late.
    """
    if not record.provisional or record.decision.verdict is not Verdict.SKIP:
        return record
    if record.scheduled_at is None or wall - record.scheduled_at <= window:
        return record
    return replace(record, provisional=False)


def _may_replace(old: DecisionRecord, new: DecisionRecord) -> bool:
    starts_after_all = old.decision.verdict is Verdict.SKIP and new.decision.verdict is Verdict.RUN
    is_settled = old.decision.reason in ELECTION_SKIPS and new.decision.reason not in ELECTION_SKIPS
    return old.provisional or starts_after_all or (is_settled and not new.provisional) or new.rerun > old.rerun


type _Key = tuple[str, EpochSeconds | None, int]
"""(job, scheduled time, serial number). The serial number distinguishes records without a scheduled time."""


class DecisionRing:
    """A bounded buffer of decision records that drops the oldest first.

    It keeps one record per occurrence. A second record replaces a provisional one, a start replaces a skip, any
    final one replaces one of the ``ELECTION_SKIPS``, and a rerun's replaces an earlier one. Any other is ignored.
    Records without a scheduled time never replace each other.
    """

    def __init__(self, capacity: int = 10_000) -> None:
        if capacity < 1:
            raise ValueError("a decision ring needs a capacity of at least 1")
        self._capacity = capacity
        self._records: OrderedDict[_Key, DecisionRecord] = OrderedDict()
        self._keys_by_job: dict[str, list[_Key]] = {}
        self._serial = 0

    def add(self, record: DecisionRecord) -> bool:
        """Store ``record``. Return False instead if its occurrence already has a final record."""
        if record.scheduled_at is None:
            self._serial += 1
            key: _Key = (record.job, None, self._serial)
        else:
            key = (record.job, record.scheduled_at, 0)
            old = self._records.get(key)
            if old is not None and not _may_replace(old, record):
                return False
        if key not in self._records:
            self._keys_by_job.setdefault(record.job, []).append(key)
        self._records[key] = record
        if len(self._records) > self._capacity:
            self._drop_oldest()
        return True

    def get(self, job: str, scheduled_at: EpochSeconds) -> DecisionRecord | None:
        """Return the record of an occurrence, if it is still in the buffer."""
        return self._records.get((job, scheduled_at, 0))

    def iter_job(self, job: str) -> Iterator[DecisionRecord]:
        """Iterate lazily over the records of ``job``, newest first."""
        return (self._records[key] for key in reversed(self._keys_by_job.get(job, ())))

    def _drop_oldest(self) -> None:
        # The oldest record is also first in its job's list. A deque per job would use several times the memory.
        (job, _, _), _ = self._records.popitem(last=False)
        keys = self._keys_by_job[job]
        del keys[0]
        if not keys:
            del self._keys_by_job[job]

    def __len__(self) -> int:
        return len(self._records)

    def __iter__(self) -> Iterator[DecisionRecord]:
        return iter(reversed(self._records.values()))
