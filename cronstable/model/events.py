"""The events published on the daemon's event bus."""

from dataclasses import dataclass

from cronstable.model.decision import DecisionRecord
from cronstable.model.runs import LiveRun, RunRecord


@dataclass(frozen=True, slots=True)
class RunStarted:
    """A process was spawned."""

    run: LiveRun


@dataclass(frozen=True, slots=True)
class RunFinished:
    """A run has finished, and its record is final."""

    record: RunRecord


@dataclass(frozen=True, slots=True)
class Decided:
    """An occurrence was decided on this node."""

    record: DecisionRecord


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """This node gained or lost leadership at wall time ``at``.

    ``leader``: the leader's display name, if known. ``node``: this node's name at the time; a reload can change it.
    """

    is_leader: bool
    leader: str | None
    reason: str
    at: float
    node: str


@dataclass(frozen=True, slots=True)
class QuorumChanged:
    """This node, then named ``node``, gained or lost quorum at wall time ``at``."""

    quorate: bool
    reason: str
    at: float
    node: str


@dataclass(frozen=True, slots=True)
class Reloaded:
    """The configuration was reloaded. If it was rejected, ``error`` explains why and the old jobs stay active."""

    ok: bool
    error: str | None
    job_set_id: str
    at: float


@dataclass(frozen=True, slots=True)
class UndeliveredReport:
    """A message that ``reporter`` has not delivered. ``job`` is None for an event of the ``notify`` section."""

    job: str | None
    event: str
    reporter: str
    error: str
    is_retrying: bool

    def describe(self) -> str:
        """Return the text that ``cronstable status`` shows."""
        of_job = f" of job {self.job}" if self.job else ""
        again = " and is still being tried" if self.is_retrying else ""
        return f"the {self.event} report{of_job} could not be delivered by {self.reporter}{again}: {self.error}"


Event = RunStarted | RunFinished | Decided | LeaderChanged | QuorumChanged | Reloaded
