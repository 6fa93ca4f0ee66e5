"""Implements ``onLeaseLost``, which ends a run before the lease deadline, when another node could take over."""

from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import OnLeaseLost

KILL_MARGIN: Final[Seconds] = 0.5
"""Seconds between SIGKILL and the lease deadline. This allows for kernel and event loop delays."""
MAX_NOTICE_FRACTION: Final = 1 / 3
"""The largest fraction of a term between SIGTERM and SIGKILL. A renewal before SIGTERM saves the run."""


class TerminationTimes(Struct, frozen=True):
    """Boot times of a run's first signal (``signal_at``) and SIGKILL (``kill_at``), unless the lease is renewed."""

    signal_at: float
    kill_at: float


def read_on_lease_lost(job: Job) -> OnLeaseLost:
    """Return the job's ``onLeaseLost`` setting. EveryNode jobs need no lease and always continue."""
    if is_every_node(job):
        return OnLeaseLost.CONTINUE
    return job.options.on_lease_lost


def plan_termination(mode: OnLeaseLost, *, deadline: float, term: Seconds, kill_timeout: Seconds) -> TerminationTimes:
    """Return when to signal a run so that it has ended before ``deadline``.

    SIGTERM precedes SIGKILL by ``kill_timeout``, capped at a third of ``term``, the seconds that one renewal grants.
    """
    gone_by = deadline - KILL_MARGIN
    notice = min(kill_timeout, term * MAX_NOTICE_FRACTION) if mode is OnLeaseLost.TERM else 0.0
    return TerminationTimes(gone_by - notice, gone_by)
