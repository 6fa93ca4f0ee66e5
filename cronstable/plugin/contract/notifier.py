"""The notifier protocol and the messages that it delivers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol, TypeAlias, runtime_checkable

from cronstable.model.clock import Seconds
from cronstable.model.hooks import JobEvent, Lateness
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord


@dataclass(frozen=True, slots=True)
class Report:
    """A job report. ``event``: which hook of the job it comes from; ``job``: the definition that ran.

    ``host``: name of the machine. ``facts``: of an ``onLate`` report, which check found what; None otherwise.
    """

    event: JobEvent
    job: Job
    record: RunRecord
    host: str = ""
    facts: Lateness | None = None


@dataclass(frozen=True, slots=True)
class LeaderChange:
    """This node gained or lost leadership. ``at``: wall seconds; ``host``: name of the machine."""

    node: str
    is_leader: bool
    leader: str | None
    at: float
    reason: str = ""
    host: str = ""


@dataclass(frozen=True, slots=True)
class QuorumLoss:
    """This node ceased to be quorate. ``at``: wall seconds; ``host``: name of the machine."""

    node: str
    at: float
    detail: str = ""
    host: str = ""


Message: TypeAlias = Report | LeaderChange | QuorumLoss


class Notifier(Protocol):
    """Tells somebody. Called off the scheduling path, one message at a time and in order per job."""

    async def send(self, message: Message) -> None:
        """Deliver or raise; the host bounds the time, tries again where that can help, logs and counts.

        ``NotDelivered`` says whether another try can help; after an ``OSError`` it can. Texts of these two are logged:
        they must name no secret. Of any other exception only the type is logged.
        """
        ...


@runtime_checkable
class HasSendTimeout(Protocol):
    """Optional side of a ``Notifier``: it bounds its own time."""

    @property
    def longest_send(self) -> Seconds:
        """How long one ``send`` can take; the host gives up 5 s later. Without this it gives up after 60 s."""
        ...


# Older public name.
Bounded = HasSendTimeout
