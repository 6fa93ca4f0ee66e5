"""The admission rule: an attempt waits first for its parents, and then for a permit in its pool."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from msgspec import Struct

from cronstable.api import (
    Admission,
    AdmissionRequest,
    AdmissionView,
    EpochSeconds,
    Job,
    OccurrenceStatus,
    RuleScope,
    Trigger,
)
from cronstable_flow.wording import list_briefly, shorten


class When(StrEnum):
    """How a parent must end."""

    SUCCESS = "success"
    FAILURE = "failure"
    ALWAYS = "always"


_ACCEPTED: Final = {
    When.SUCCESS: {OccurrenceStatus.SUCCESS},
    When.FAILURE: {OccurrenceStatus.FAILURE, OccurrenceStatus.INTERRUPTED},
    When.ALWAYS: set(OccurrenceStatus),
}
_PARENT_NOT_OK: Final = "parent-not-ok"
_ENDINGS: Final = {
    OccurrenceStatus.SUCCESS: "succeeded",
    OccurrenceStatus.FAILURE: "failed",
    OccurrenceStatus.CANCELLED: "was cancelled",
    OccurrenceStatus.INTERRUPTED: "was interrupted",
    OccurrenceStatus.SKIPPED: "has no result",  # It was blocked, skipped or missed, or it may have run.
}


class Pool(Struct, frozen=True):
    """An entry of ``pools``."""

    name: str
    limit: int
    max_wait: float | None


class Parent(Struct, frozen=True):
    """An item of ``after``."""

    job: Job
    when: When


class Needs(Struct, frozen=True):
    """What a job waits for. ``takes_times``: it has its parents' scheduled times, and no schedule of its own."""

    parents: tuple[Parent, ...]
    takes_times: bool
    pool: Pool | None


class FlowRule(Struct, frozen=True):
    """An ``AdmissionRule`` for the jobs in ``needs``."""

    needs: Mapping[str, Needs]

    def get_scope(self, job: Job) -> RuleScope | None:
        """Return the job's parents and pool."""
        if (needs := self.needs.get(job.name)) is None:
            return None
        parents = tuple(parent.job.name for parent in needs.parents)
        required = tuple(parent.job.name for parent in needs.parents if parent.when is When.SUCCESS)
        pool, limit = (None, None) if needs.pool is None else (needs.pool.name, needs.pool.limit)
        return RuleScope(parents, pool, limit, required)

    def decide(self, request: AdmissionRequest, view: AdmissionView) -> Admission:
        """Answer for the parents and then for the pool. Retries and manual starts need only the pool."""
        needs, at = self.needs[request.job.name], request.scheduled_at
        follows_parents = request.trigger not in (Trigger.RETRY, Trigger.MANUAL)
        if follows_parents and at is not None and (objection := _check_parents(needs, at, view)) is not None:
            return objection
        pool = needs.pool
        if pool is None or len(active := view.list_pool(pool.name)) < pool.limit:
            return Admission.start()
        names = list_briefly(sorted(shorten(attempt.job) for attempt in active))
        return Admission.wait(f"pool {shorten(pool.name)} is full: {names}", pool=pool.name, timeout=pool.max_wait)


def _check_parents(needs: Needs, at: EpochSeconds, view: AdmissionView) -> Admission | None:
    """Return None if all parents have ended as they must. Ask for each, because the host keeps only what was read."""
    pending: list[str] = []
    ruled_out: list[str] = []
    missed: list[str] = []
    cause = "parent-succeeded"  # The job follows a failure. Any parent without a success takes precedence.
    for parent in needs.parents:
        name = shorten(parent.job.name)
        due = at if needs.takes_times else view.find_occurrence(parent.job.name, at)
        status = OccurrenceStatus.UNKNOWN if due is None else view.get_status(parent.job.name, due)
        if status is OccurrenceStatus.PENDING:
            pending.append(name)
        elif status in _ACCEPTED[parent.when]:
            continue
        elif status in (OccurrenceStatus.UNKNOWN, OccurrenceStatus.SKIPPED) and not parent.job.options.enabled:
            ruled_out.append(f"{name} is disabled")
            cause = _PARENT_NOT_OK
        elif status is OccurrenceStatus.UNKNOWN:
            missed.append(f"{name} has not been due yet" if due is None else f"the result of {name} is unknown")
        elif parent.when is When.SUCCESS and due is not None and view.is_missed(parent.job.name, due):
            missed.append(f"{name} was missed")
        else:
            ruled_out.append(f"{name} {_ENDINGS[status]}")
            if status is not OccurrenceStatus.SUCCESS:
                cause = _PARENT_NOT_OK
    if ruled_out:
        # The parent has sent its own alert, or someone asked for its skip.
        return Admission.skip(list_briefly(ruled_out), cause=cause)
    if missed:
        return Admission.skip(list_briefly(missed), missed=True)
    return Admission.wait(f"waits for {list_briefly(pending)}") if pending else None
