"""Job hooks: which ones fire when a run ends, and the data of ``onLate`` reports and alerts."""

from dataclasses import dataclass, field
from typing import Final, Literal

from cronstable.model.account import Series
from cronstable.model.clock import Seconds
from cronstable.model.repairs import Repair, RepairEntry
from cronstable.model.runs import Outcome

JobEvent = Literal["onFailure", "onPermanentFailure", "onSuccess", "onLate"]
"""The name of a job hook, as written in the configuration."""
FAILURE_EVENTS: Final[tuple[JobEvent, ...]] = ("onFailure", "onPermanentFailure")
PROBLEM_EVENTS: Final[tuple[JobEvent, ...]] = (*FAILURE_EVENTS, "onLate")
"""The hooks whose reports a mute suppresses, and the outbox keeps until they are delivered."""


@dataclass(frozen=True, slots=True)
class Lateness:
    """A breached ``sla`` check, such as ``lateAfter``. ``threshold`` and ``observed`` are seconds.

    ``last_success_at``: wall time of the last known success. ``since``: wall time at which the breach was first seen.
    """

    check: str
    threshold: Seconds
    observed: Seconds
    last_success_at: float | None = None
    since: float | None = None


@dataclass(frozen=True, slots=True)
class Alert:
    """A notification that a job has started failing, is still failing, or has recovered.

    ``streak``: the number of failed runs in a row. ``since``: wall time of the first of them.
    ``last_success_at``: wall time of the last success before them, if one is known.
    ``undone``: the occurrences that keep the incident open although the job has succeeded since, oldest first. The
    ``event`` of such a message is ``onFailure``, and its ``record`` is the row of the first.
    ``to_repair``: those occurrences with their repairs. A reminder also has them if the job has not succeeded since.
    ``repair``: that of the ``record``, if it is a skip, or a failure whose retry may have run.
    ``retries``: how many runs of the ``streak`` were retries. ``missed``: how many were missed.
    """

    kind: Literal["failing", "reminder", "recovered"]
    streak: int
    since: float
    last_success_at: float | None = None
    undone: tuple[Series, ...] = field(default=(), repr=False)
    to_repair: tuple[RepairEntry, ...] = field(default=(), repr=False)
    repair: Repair | None = field(default=None, repr=False)
    retries: int = field(default=0, repr=False)
    missed: int = field(default=0, repr=False)


def select_hooks(outcome: Outcome, *, will_retry: bool) -> tuple[JobEvent, ...]:
    """Return the hooks to fire for a finished run, in order.

    An unknown outcome counts as a failure. A failure is permanent unless ``will_retry``.
    """
    match outcome:
        case Outcome.SUCCESS:
            return ("onSuccess",)
        case Outcome.FAILURE | Outcome.UNKNOWN:
            return ("onFailure",) if will_retry else ("onFailure", "onPermanentFailure")
        case Outcome.CANCELLED | Outcome.SKIPPED:
            return ()
