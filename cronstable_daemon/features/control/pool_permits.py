"""Checks manual starts against the pools. Only the leader knows a pool's use, so other nodes ask it for a permit."""

from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.admission import ActiveAttempt
from cronstable.model.clock import EpochSeconds
from cronstable.model.policies import ClusterPolicy
from cronstable.plugin.contract.commands import Refused
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.features.cluster_view.statuses.leader_calls import LeaderCalls
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.repairs.refusing import refuse
from cronstable_daemon.http_api.refusal_codes import Code, advise_force
from cronstable_daemon.model.attempt import Attempt, Cause

_FORCE: Final = "force the start to run it anyway"


class AskPermit(Struct, frozen=True, tag="room"):
    """A request for a manual run's permit. The node holds the permit by publishing the request until the run ends."""

    job: str
    run_id: str
    requested_for: EpochSeconds | None


class PoolPermit(Struct, frozen=True, omit_defaults=True):
    """The answer to ``AskPermit``. ``refusal`` is a rule's reason, and ``may_pass`` is set if that rule would wait."""

    refusal: str | None = None
    may_pass: bool = False


@define(kw_only=True, eq=False, repr=False, slots=False)
class PoolPermits:
    """Asks the admission rules about manual starts, here or on the leader. The run stays on the node that was asked."""

    _loaded: LoadedConfig
    _claims: ClaimLogClient
    _admissions: AdmissionController
    _status_exchange: StatusExchange
    _calls: LeaderCalls

    def __attrs_post_init__(self) -> None:
        self._granted: set[str] = set()  # run ids
        self._calls.serve(AskPermit, self._answer, acts=False)
        self._status_exchange.readers.append(self._count)

    # -- on the node that starts the run

    def _needs_leader(self, attempt: Attempt) -> bool:
        """Return True if the attempt needs a permit in a pool that another node may count."""
        job = attempt.job
        is_alone = job.options.cluster_policy is ClusterPolicy.PREFER_LEADER and self._claims.has_lost_store
        has_pool = bool(self._loaded.config.rules.list_pools(job.name))
        return has_pool and self._calls.is_remote(job.name) and not is_alone

    async def take(self, attempt: Attempt, run_id: str) -> Attempt | Refused:
        """Return the attempt to dispatch at once, or the rules' refusal. Call ``release`` later in either case.

        A refusal leaves no row, because a caller may repeat its request until the pool has a free permit.
        """
        permit = None
        if self._needs_leader(attempt):
            self._calls.publish(run_id, AskPermit(attempt.job.name, run_id, attempt.requested_for))
            try:
                permit = None if attempt.is_forced else await self._calls.wait(run_id, attempt.job.name, PoolPermit)
            except OSError as error:
                cause = f"not started: only the leader knows whether the job's pool has room, and {error}"
                return refuse(advise_force(Code.NOT_ADMITTED, cause, _FORCE), temporary=True, admission="wait")
        if attempt.is_forced:
            return attempt
        if permit is None or permit.refusal is None:
            # The leader does not see this node's runs of EveryNode jobs.
            permit = self._ask(attempt, is_elsewhere=False)
        if permit.refusal is None:
            return attempt
        cause = f"not started: {permit.refusal}"
        if permit.may_pass:
            return refuse(advise_force(Code.MUST_WAIT, cause, f"try again later, or {_FORCE}"), admission="wait")
        return refuse(advise_force(Code.NOT_ADMITTED, cause, _FORCE), admission="skip")

    def release(self, run_id: str) -> None:
        """Release the permit of a run that has ended or will not start."""
        self._calls.withdraw(run_id)

    def _ask(self, attempt: Attempt, *, is_elsewhere: bool) -> PoolPermit:
        refusal = self._admissions.ask(attempt, is_elsewhere=is_elsewhere)
        if refusal is None:
            return PoolPermit()
        text = str(refusal.evidence.get("detail") or refusal.reason.clause)
        return PoolPermit(text, bool(refusal.evidence.get("waits")))

    # -- on the leader

    async def _answer(self, request: AskPermit) -> PoolPermit:
        if (job := self._loaded.jobs.get(request.job)) is None:
            return PoolPermit("the leader does not know the job")
        attempt = Attempt(job, Cause.MANUAL, requested_for=request.requested_for, run_id=request.run_id)
        permit = self._ask(attempt, is_elsewhere=True)
        if permit.refusal is None:
            self._granted.add(request.run_id)
            self._count()
        return permit

    def _count(self) -> None:
        """Count the manual runs of other nodes in their pools.

        A request that is older than this term counts too, because an earlier leader may have granted it.
        """
        found = list(self._calls.list_published(AskPermit))
        self._granted &= {each.run_id for each, _ in found}
        runs = {}
        for request, is_new in found:
            if not is_new or request.run_id in self._granted:
                runs[request.run_id] = ActiveAttempt(request.job, request.requested_for)
        logged = self._admissions.logged
        logged.keep_counting({run: each for run, each in logged.permitted.items() if run not in runs})
        self._admissions.set_permitted(runs)
