"""The request to run a job once.

See cronstable_daemon/engine/README.md.
"""

from collections.abc import Callable
from enum import Enum, auto

from msgspec import Struct

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision
from cronstable.model.job import Job
from cronstable.model.runs import Params, RunKey, Trigger


class Cause(Enum):
    """Why an attempt is made. The cause selects the checks in ``cronstable_daemon/engine/gate/gate.py``."""

    DUE = auto()
    """The schedule has reached an occurrence."""
    REBOOT = auto()
    """The job's schedule is ``@reboot``."""
    RETRY = auto()
    """The previous attempt failed."""
    MISSED = auto()
    """``onMissed`` catches up an occurrence."""
    RERUN = auto()
    """The previous attempt was interrupted, or an operator repeats the occurrence."""
    MANUAL = auto()
    """An operator or a program asked for it."""


_TRIGGERS = {
    Cause.DUE: Trigger.SCHEDULE,
    Cause.REBOOT: Trigger.REBOOT,
    Cause.RETRY: Trigger.RETRY,
    Cause.MISSED: Trigger.CATCHUP,
    Cause.RERUN: Trigger.CATCHUP,
    Cause.MANUAL: Trigger.MANUAL,
}


class Attempt(Struct, frozen=True):
    """One try to run a job. It becomes a run if it passes all checks.

    ``number`` counts the attempts of an occurrence from 0. ``first_run_id`` is the run id of attempt 0, for a retry.
    ``requested_for`` is the scheduled time that the caller of a manual start gave.
    ``params`` and ``started_by`` are that caller's parameters and label.
    ``secrets`` holds the values that ``params`` has masked, for a manual start.
    ``run_id`` is set if the id must be known before the start. ``late`` is set for a late start through the claim log.
    ``is_forced`` lets a manual start ignore the admission rules.
    ``outlasts_stop`` lets a manual start that waits for an earlier run take its turn on a stopping daemon.
    ``on_over`` is called once: with the decision that refused the attempt, or with None when its run has ended.
    """

    job: Job
    cause: Cause
    scheduled_at: EpochSeconds | None = None
    number: int = 0
    first_run_id: str | None = None
    requested_for: EpochSeconds | None = None
    run_id: str | None = None
    late: bool = False
    on_over: Callable[[Decision | None], None] | None = None
    params: Params = ()
    started_by: str | None = None
    is_forced: bool = False
    secrets: Params = ()
    outlasts_stop: bool = False

    @property
    def rerun(self) -> int:
        """The attempt's number if it is a rerun, or else 0."""
        return self.number if self.cause is Cause.RERUN else 0

    @property
    def can_wait(self) -> bool:
        """Whether it is kept as a wait while it cannot start. A retry is kept by its sequence instead."""
        return self.scheduled_at is not None and self.cause is not Cause.RETRY

    def make_key(self, run_id: str) -> RunKey:
        """Return the identity of this attempt's run."""
        trigger = Trigger.CATCHUP if self.late else _TRIGGERS[self.cause]
        request = self.requested_for, self.params, self.started_by
        return RunKey(run_id, self.job.name, self.scheduled_at, self.number, trigger, *request)

    def finish(self, refusal: Decision | None) -> None:
        """Call ``on_over``, if it is set."""
        if self.on_over is not None:
            self.on_over(refusal)
