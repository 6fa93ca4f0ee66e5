"""The values that admission rules see and return.

See cronstable_daemon/engine/admission/README.md.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, Protocol

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Verdict
from cronstable.model.job import Job
lazy from cronstable.model.runs import Trigger

MAX_WAITING: Final = 2000
"""The most attempts of one wait group that may wait, besides the first of each job. Further ones are missed."""
MAX_WAITING_PER_JOB: Final = 300
"""The most waiting attempts of one job. They share a metadata item, which must fit into one claim record."""
WAIT_BYTES: Final = 80 * 1024
"""The bytes for waiting occurrences in a claim log that must fit into a Kubernetes Lease."""
WAIT_BYTES_IN_LARGE_LOG: Final = 4 * 1024 * 1024
BACKLOG_BYTES: Final = 24 * 1024
"""The same for the backlog of ``onMissed`` and of maintenance windows."""
BACKLOG_BYTES_IN_LARGE_LOG: Final = 1024 * 1024
GROUP_SHARE: Final = 8
"""A wait group may take this many times the bytes that are still free, so it always leaves some for other groups."""
MAX_REASON_LENGTH: Final = 300
"""The most characters of a rule's reason that the host keeps."""

type ParentOccurrence = tuple[str, EpochSeconds]
"""The name and a scheduled time of a parent."""


class OccurrenceStatus(StrEnum):
    """How an occurrence has ended, after all its retries."""

    PENDING = "pending"
    """It has not ended: it is not due yet, waits, runs or will be retried. The host may also be looking it up."""
    SUCCESS = "success"
    FAILURE = "failure"
    CANCELLED = "cancelled"
    INTERRUPTED = "interrupted"
    SKIPPED = "skipped"
    UNKNOWN = "unknown"
    """It will not start any more, and no store knows how it ended."""


@dataclass(frozen=True, slots=True)
class AdmissionRequest:
    """An attempt that is about to start. ``attempt`` counts from 0.

    ``scheduled_at`` is None for an @reboot run, and for a manual start whose caller gave no time.
    """

    job: Job
    scheduled_at: EpochSeconds | None
    attempt: int
    trigger: Trigger


@dataclass(frozen=True, slots=True)
class Admission:
    """A rule's answer. Create it with ``start``, ``wait`` or ``skip``. ``reason`` is shown to people as it is."""

    verdict: Verdict
    reason: str = ""
    pool: str | None = None
    timeout: Seconds | None = None
    ask_at: float | None = None
    missed: bool = False
    cause: str | None = None

    @classmethod
    def start(cls) -> Admission:
        """Let the attempt start, unless another rule objects."""
        return cls(Verdict.RUN)

    @classmethod
    def wait(
        cls, reason: str, *, pool: str | None = None, timeout: Seconds | None = None, ask_at: float | None = None
    ) -> Admission:
        """Let the attempt wait. The host asks again when what the view returns changes, and at Unix time ``ask_at``.

        ``pool``: it waits for a permit in that pool. Only the oldest attempt in a pool's queue is asked again.
        ``timeout``: the seconds after which it is missed, counted from the first answer that had a timeout.
        """
        return cls(Verdict.DEFER, reason, pool, timeout, ask_at)

    @classmethod
    def skip(cls, reason: str, *, missed: bool = False, cause: str | None = None) -> Admission:
        """Skip the attempt. With ``missed``, the host logs a warning, and the job's ``alert`` counts a miss.

        ``cause`` is a short code for ``reason``, which the history stores. With ``parent-not-ok``, the occurrence is
        shown as "blocked". With any other code, it is shown as "skipped".
        """
        return cls(Verdict.SKIP, reason, missed=missed, cause=cause)


@dataclass(frozen=True, slots=True)
class RuleScope:
    """What a rule needs to know for one job. The host tracks it across a failover, and shows it to people.

    ``parents``: the jobs whose runs and statuses the rule reads.
    ``pool``: the name under which the job's runs are counted. ``limit`` is shown beside that count.
    ``required``: the parents that must succeed. Alerts name the job as blocked when one of them fails.
    """

    parents: tuple[str, ...] = ()
    pool: str | None = None
    limit: int | None = None
    required: tuple[str, ...] = field(default=(), compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class ActiveAttempt:
    """An attempt that runs, or that has been admitted and is about to."""

    job: str
    scheduled_at: EpochSeconds | None = None
    attempt: int = 0


class AdmissionView(Protocol):
    """What a rule may read. For an ``EveryNode`` job it covers this node, and otherwise the cluster."""

    @property
    def now(self) -> float:
        """The Unix time."""

    def list_pool(self, pool: str) -> Sequence[ActiveAttempt]:
        """Return the attempts that hold a permit in a pool. Runs of one job that cannot overlap count as one."""

    def list_active(self, job: str) -> Sequence[ActiveAttempt]:
        """Return the active attempts of one of the scope's ``parents``."""

    def get_status(self, job: str, scheduled_at: EpochSeconds) -> OccurrenceStatus:
        """Return the status of an occurrence of one of the scope's ``parents``."""

    def is_missed(self, job: str, scheduled_at: EpochSeconds) -> bool:
        """Return True if an occurrence with the status ``SKIPPED`` counts as missed."""

    def find_occurrence(self, job: str, until: EpochSeconds) -> EpochSeconds | None:
        """Return the newest time up to ``until`` at which a parent was due, under the schedule that it had then.

        While the host looks that up, it returns a time whose status is ``PENDING``.
        """


class AdmissionRule(Protocol):
    """Decides whether attempts may start. Both methods are pure: no I/O, no clock, and no memory of earlier calls."""

    def get_scope(self, job: Job) -> RuleScope | None:
        """Return None if the rule does not apply to the job. The host asks once for each load of the configuration."""

    def decide(self, request: AdmissionRequest, view: AdmissionView) -> Admission:
        """Answer for an attempt of a job in the rule's scope. A manual start that would have to wait is refused."""


@dataclass(frozen=True, slots=True)
class WaitingAttempt:
    """An attempt that a rule has delayed since Unix time ``since``. It is missed at ``deadline``, if any."""

    job: str
    scheduled_at: EpochSeconds | None
    attempt: int
    since: float
    reason: str
    pool: str | None = None
    deadline: float | None = None


@dataclass(frozen=True, slots=True)
class PoolUse:
    """The use of a pool, as one node sees it. ``active`` names the job of each run that holds a permit.

    ``waits`` counts the attempts that have left the pool's queue on this node, and ``waited`` their seconds in it.
    ``queued_since`` is the Unix time at which the longest current wait in the queue began.
    """

    limit: int | None
    active: tuple[str, ...] = ()
    waiting: int = 0
    waits: int = 0
    waited: Seconds = 0.0
    queued_since: float | None = None


@dataclass(frozen=True, slots=True)
class AppliedRule:
    """The rule called ``name``, with its scope for one job."""

    name: str
    rule: AdmissionRule
    scope: RuleScope


NO_PERMIT: Final = ("",)
"""Stands for the pools of a run that needs no permit, whatever pools its job has."""
