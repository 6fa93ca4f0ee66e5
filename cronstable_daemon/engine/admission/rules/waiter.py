"""An attempt in the admission queue, and the parent occurrences that it waits for."""

import math
from collections.abc import Callable, Container, Iterator, Sequence

from msgspec import Struct, field

from cronstable.model.admission import ActiveAttempt, Admission, AdmissionRequest, ParentOccurrence
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision, Reason
from cronstable.model.policies import ConcurrencyPolicy
from cronstable_daemon.engine.admission.rules.elsewhere import Sighting

type Topic = tuple[str, EpochSeconds | None] | str
"""What a rule can read: the status of an occurrence, the runs of a job (without a time), or a pool."""
type PoolQueue = tuple[str, bool]
"""A pool, and whether the attempts in its queue see only this node."""


class Waiter(Struct, eq=False):
    """An attempt in the queue. ``on_answer`` gets a DEFER whenever its wait changes, and finally a RUN or a SKIP.

    ``is_local``: it sees only this node's runs. ``deadline``: the wall time at which a rule's timeout ends its wait.
    ``awaited``: the occurrences of its parents that the rules have read. An edit of the parents does not change them.
    Their time is 0 until they are found.
    ``is_new``: it has just fallen due. ``overlaps``: its job was running then, so ``concurrencyPolicy`` may skip it.
    ``is_queued``: it has waited under the policy ``Queue``, which ``startingDeadlineSeconds`` does not limit.
    ``not_before``: the rules are not asked before this wall time.
    ``is_backlog``: its age counts from ``since``, so that a long catch-up does not starve the runs that are due now.
    ``is_unclaimed``: it starts without a claim, so the queue looks for its job's runs on other nodes.
    ``sighting``: the result of such a look, until the next decision has used it.
    ``is_repeat``: it repeats an interrupted run, and replaces no other.
    """

    key: ActiveAttempt
    request: AdmissionRequest
    on_answer: Callable[[Waiter, Decision], None]
    is_local: bool
    since: float
    deadline: float | None = None
    awaited: tuple[ParentOccurrence, ...] = ()
    is_new: bool = False
    overlaps: bool = False
    is_queued: bool = False
    not_before: float = -math.inf
    is_backlog: bool = False
    is_unclaimed: bool = False
    sighting: Sighting | None = None
    is_repeat: bool = False
    has_waited: bool = False
    wait: Admission | None = None
    rank: tuple[float, int, int] = (0.0, 0, 0)
    reads: set[Topic] = field(default_factory=set)
    queued_at: float = 0.0

    @property
    def queue(self) -> PoolQueue | None:
        """The pool's queue in which it stands."""
        return None if self.wait is None or self.wait.pool is None else (self.wait.pool, self.is_local)

    def may_replace(self, scheduled_at: EpochSeconds | None) -> bool:
        """Return True if it may end its job's run for that time. An attempt must not replace a newer one."""
        is_older = (scheduled_at or 0) > (self.key.scheduled_at or math.inf)
        is_replacing = self.request.job.options.concurrency_policy is ConcurrencyPolicy.REPLACE
        return is_replacing and not (is_older or self.is_repeat)

    @property
    def deadlines(self) -> Iterator[tuple[float, Reason]]:
        """The wall times at which its wait ends, each with the reason of the skip."""
        request, limit = self.request, self.request.job.options.starting_deadline
        if self.deadline is not None:
            yield self.deadline, Reason.WAIT_EXPIRED
        if limit is not None and self.key.scheduled_at is not None and request.attempt == 0 and not self.is_queued:
            yield self.key.scheduled_at + limit, Reason.STARTING_DEADLINE

    @property
    def alarm(self) -> float:
        """The wall time at which it must be decided again."""
        if self.not_before > -math.inf:
            return self.not_before
        ask_at = math.inf if self.wait is None or self.wait.ask_at is None else self.wait.ask_at
        return min([ask_at, *(at for at, _ in self.deadlines)])


def match_parents(
    awaited: Sequence[ParentOccurrence], parents: Sequence[str], jobs: Container[str]
) -> dict[str, ParentOccurrence]:
    """Return the awaited occurrence of each present parent. New parents stand for the removed jobs, in their order."""
    kept = {job: (job, at) for job, at in awaited if job in parents}
    removed = ((job, at) for job, at in awaited if job not in jobs)
    new_parents = (parent for parent in parents if parent not in kept)
    return kept | dict(zip(new_parents, removed, strict=False))
