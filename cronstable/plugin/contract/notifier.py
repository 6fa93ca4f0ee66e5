"""The notifier protocol and the messages that it delivers."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, Protocol, runtime_checkable

from cronstable.model.clock import Seconds
from cronstable.model.hooks import Alert, JobEvent, Lateness
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord

SAMPLE_NAME: Final = "cronstable-test-alert"
"""The name of the job or node in the samples of ``cronstable test-alert``."""


@dataclass(frozen=True, slots=True)
class Report:
    """A message about a job. ``event`` is the hook that triggered it, and ``job`` is the definition that ran.

    ``host`` is the machine's name. ``facts`` describes the exceeded limit in an ``onLate`` report.
    ``alert`` is set in the messages of a job's ``alert`` section. Their ``event`` is ``onFailure`` or ``onSuccess``.
    ``blocked``: the descendants that a failure keeps from running. ``url``: the run's page under ``web.publicUrl``.
    ``node`` is the name of the sending node.
    ``group`` is set if the message stands for several alerts. The other fields are then those of its first job.
    """

    event: JobEvent
    job: Job
    record: RunRecord
    host: str = ""
    facts: Lateness | None = None
    alert: Alert | None = None
    blocked: tuple[str, ...] = field(default=(), repr=False)
    url: str | None = field(default=None, repr=False)
    node: str = field(default="", repr=False)
    group: AlertGroup | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class AlertGroup:
    """The alerts that ``alert.groupInterval`` has collected for one destination.

    ``reports`` has causes before the jobs that they block. A job that has failed and recovered has two.
    ``earlier``: the failing jobs of the messages just before. ``repair``: the command for both, or an empty string.
    ``left_out``: the failing jobs that need another command.
    """

    reports: tuple[Report, ...]
    earlier: tuple[str, ...] = ()
    repair: str = ""
    left_out: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LeaderChange:
    """A message that this node gained or lost leadership at Unix time ``at``. ``host`` is the machine's name."""

    node: str
    is_leader: bool
    leader: str | None
    at: float
    reason: str = ""
    host: str = ""


@dataclass(frozen=True, slots=True)
class QuorumLoss:
    """A message that this node lost quorum at Unix time ``at``. ``host`` is the machine's name.

    If ``quorate`` is set, the node has its quorum, but no node leads.
    """

    node: str
    at: float
    detail: str = ""
    host: str = ""
    quorate: bool = field(default=False, repr=False)


HealthEvent = Literal[
    "quorum_recovery",
    "state_store_failure",
    "state_store_recovery",
    "node_silence",
    "node_recovery",
    "job_set_difference",
    "job_set_recovery",
    "node_count_low",
    "node_count_recovery",
    "reload_failure",
    "reload_recovery",
    "store_rollback",
]


@dataclass(frozen=True, slots=True)
class HealthChange:
    """A message that a problem of ``node`` began or ended at Unix time ``at``. ``host`` is the sending machine's name.

    ``event`` is its name in ``notify.events``, such as ``node_silence``.
    ``stops_jobs``: a ``job_set_difference`` keeps jobs from running. Such a difference, a ``reload_failure`` and their
    recoveries can also go to the reporters of jobs.

    The ``cause`` of a ``reload_failure`` is ``not-started``, ``standing-by``, ``partly-usable``, ``also-in-cron`` or
    ``crontab-changed``. It is empty if the node only keeps its old configuration.
    """

    event: HealthEvent
    node: str
    at: float
    detail: str = ""
    host: str = ""
    stops_jobs: bool = False
    cause: str = ""


Message = Report | LeaderChange | QuorumLoss | HealthChange


class Notifier(Protocol):
    """A sender of messages. It gets each job's messages one at a time, in order, and never delays scheduling."""

    async def send(self, message: Message) -> str | None:
        """Deliver the message or raise. The host handles timeouts, retries, logging and metrics.

        The host retries after ``OSError`` and ``NotDelivered(retry=True)``. It logs the text of both exception types,
        and masks only the secrets that it knows. For other exceptions it logs no text. Lines after the first may
        quote a program's output. Do not shorten them, because the host masks them first and then keeps their end.
        It may return the receiver's answer, without secrets. ``cronstable test-alert`` prints that.
        """


@runtime_checkable
class HasSendTimeout(Protocol):
    """A ``Notifier`` with its own timeout, which replaces the host's default of 60 seconds."""

    @property
    def longest_send(self) -> Seconds:
        """The longest time that ``send`` can take. The host cancels it 5 seconds later."""


@runtime_checkable
class HasReceivers(Notifier, Protocol):
    """A ``Notifier`` with several receivers. Each gets its own queue and retries, and ``send`` is not called."""

    async def list_receivers(self) -> Sequence[str]:
        """Return a stable ID for each receiver, without secrets. Raise like ``send``."""

    async def send_to(self, receiver: str, message: Message) -> str | None:
        """Deliver the message to one receiver. Return and raise like ``send``."""


@runtime_checkable
class ClosesIncidents(HasReceivers, Protocol):
    """A notifier whose messages can open incidents in a paging service.

    It also implements ``HasReceivers``, and its backend sets ``closes_incidents``.
    """

    async def close_incident(self, receiver: str, message: Message) -> str | None:
        """Close the incident of the message's job or node, which need not be open. Return and raise like ``send``.

        A receiver without incidents, such as a chat, must get nothing.
        """


@runtime_checkable
class HasPagers(Protocol):
    """A ``ClosesIncidents`` that can tell its paging services from its other receivers. Only the others get groups."""

    async def is_pager(self, receiver: str) -> bool:
        """Return True if the receiver needs one message for each job. Raise like ``send``."""
