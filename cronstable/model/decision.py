"""Decision records, which explain why a node ran, skipped or deferred an occurrence."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from types import MappingProxyType
from typing import TypeAlias

from cronstable.model.clock import EpochSeconds, Seconds

Evidence: TypeAlias = Mapping[str, "str | int | float | bool | None"]


class Verdict(StrEnum):
    """A node's verdict on one occurrence."""

    RUN = "run"
    SKIP = "skip"
    DEFER = "defer"


class Reason(StrEnum):
    """The reason for a verdict. These codes are public: the API, the metrics and ``cronstable why`` show them."""

    NO_ELECTION = "no-election"
    EVERY_NODE = "every-node"
    LEADER = "leader"
    OWNER = "owner"
    AVAILABLE = "available"
    MANAGER_ABSENT = "manager-absent"
    MANUAL = "manual"
    NOT_LEADER = "not-leader"
    NOT_OWNER = "not-owner"
    NO_QUORUM = "no-quorum"
    CONFLICT = "conflict"
    CONVERGING = "converging"
    DEADLINE_PASSED = "deadline-passed"
    STALE_VIEW = "stale-view"
    DUE_BEFORE_TERM = "due-before-term"
    GATE_ERROR = "gate-error"
    CONCURRENCY_FORBID = "concurrency-forbid"
    QUEUED = "queued"
    QUEUE_FULL = "queue-full"
    PAUSED = "paused"
    DISABLED = "disabled"
    STOPPING = "stopping"
    LATE_RESYNC = "late-resync"
    REBOOT_DEFERRED = "reboot-deferred"
    REBOOT_ALREADY_RAN = "reboot-already-ran"
    START_FAILED = "start-failed"
    CATCH_UP = "catch-up"
    TAKEN_OVER = "taken-over"
    CATCH_UP_OFF = "catch-up-off"
    CLAIM_TAKEN = "claim-taken"
    CLAIMED_NOT_STARTED = "claimed-not-started"
    COALESCED = "coalesced"
    FENCED = "fenced"
    LOG_FULL = "log-full"
    OUTSIDE_WINDOW = "outside-window"
    RETRY_SETTLED = "retry-settled"
    SLOT_HELD = "slot-held"
    STARTED_UNCLAIMED = "started-unclaimed"
    STARTING_DEADLINE = "starting-deadline"
    STORE_UNAVAILABLE = "store-unavailable"
    LAST_NOT_SUCCEEDED = "last-not-succeeded"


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
    ``run_id``: the run that was started, if the verdict is RUN.
    """

    node: str
    job: str
    scheduled_at: EpochSeconds | None
    decided_at: float
    decision: Decision
    run_id: str | None = None
    provisional: bool = False


def finalise_old_skip(record: DecisionRecord, wall: float, window: Seconds) -> DecisionRecord:
    """Return ``record``, marked final if it is a skip whose scheduled time is more than ``window`` before ``wall``.

    Within the catch-up window, a leader may still start the occurrence late.
    """
    waits = record.decision.verdict is not Verdict.SKIP or record.scheduled_at is None
    if not record.provisional or waits or wall - (record.scheduled_at or 0) <= window:
        return record
    return replace(record, provisional=False)


_Key: TypeAlias = tuple[str, EpochSeconds | None, int]
"""(job, scheduled time, serial number). The serial number distinguishes records without a scheduled time."""


class DecisionRing:
    """A bounded buffer of decision records that drops the oldest first.

    It keeps one record per occurrence. A second record replaces a provisional one and is otherwise ignored. Records
    without a scheduled time never replace each other.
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
            if old is not None and not old.provisional:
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
