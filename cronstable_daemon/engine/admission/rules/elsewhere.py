"""What the admission queue asks about the runs on other nodes, for an attempt that starts without a claim."""

from types import MappingProxyType
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable_daemon.model.open_run import OpenRun

STORE_UNAVAILABLE: Final = Decision(
    Verdict.SKIP, Reason.STORE_UNAVAILABLE, MappingProxyType({"key": "concurrencyPolicy"})
)


class Sighting(Struct, frozen=True):
    """The result of one look for a job's ``run`` on another node.

    ``patience``: how long a due occurrence of a ``Forbid`` or ``Replace`` job waits for the run before it is skipped.
    ``is_unreadable``: the state store did not answer, and the job must not start without its answer.
    """

    run: OpenRun | None = None
    patience: Seconds = 0.0
    is_unreadable: bool = False


class RunsElsewhere:
    """The one source of the runs on other nodes. This base class knows of none, which suits the simulator."""

    def may_run(self, job: Job) -> bool:
        """Return True if an attempt of the job needs a look before it starts."""
        return False

    def look(self, job: Job, before: Sighting | None) -> None:
        """Begin a look, unless one is in progress. Its result goes to ``AdmissionController.show``.

        ``before`` is the last result, if an attempt waits because of it. The look then begins after a pause.
        """

    def replace(self, run: OpenRun) -> None:
        """Ask the run's node to end it, if that node can be asked."""


def explain_overlap(run: OpenRun) -> Decision:
    """Return the skip of an occurrence that would overlap a run on another node."""
    detail = f"run {run.key.run_id} of {run.node} is not known to have ended"
    return Decision(Verdict.SKIP, Reason.CONCURRENCY_FORBID, MappingProxyType({"detail": detail}))
