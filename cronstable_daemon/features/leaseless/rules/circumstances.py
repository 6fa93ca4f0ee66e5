"""What the nodes saw when a job's open occurrences came due. It decides how a miss is recorded."""

from collections.abc import Sequence
from typing import Final

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable_daemon.engine.occurrences.ranges import TimeRange, subtract
from cronstable_daemon.features.leaseless.rules.losses import add_times
from cronstable_daemon.features.leaseless.rules.messages import Circumstances

SOON: Final = 3600


def get_owner(decision: Decision) -> str | None:
    """Return the node to which a decision leaves its occurrence, if it names one."""
    owner = decision.evidence.get("leader") or decision.evidence.get("owner")
    return owner if isinstance(owner, str) else None


def is_made_up_soon(job: Job, at: EpochSeconds) -> bool:
    """Return True if the job's next run makes up for an occurrence within ``SOON`` seconds."""
    if job.options.on_missed is OnMissed.RUN_ALL:
        return False
    following = job.schedule.next_after(at)
    return following is not None and following - at <= SOON


def merge_circumstances(
    old: Circumstances, old_times: Sequence[TimeRange], new: Circumstances, new_times: Sequence[TimeRange]
) -> Circumstances:
    """Combine two accounts of open times. A time is no longer early if either account has it as due under a quorum."""
    agreed = [*subtract(old_times, old.early), *subtract(new_times, new.early)]
    return Circumstances(
        is_in_change=old.is_in_change or new.is_in_change,
        early=tuple(subtract(add_times(old.early, new.early), agreed)),
        owners=tuple(sorted({*old.owners, *new.owners})),
    )
