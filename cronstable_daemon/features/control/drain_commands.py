"""Takes this node out of the election while its runs and its API go on."""

from collections.abc import Callable
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Seconds
from cronstable.model.cluster_view import ClusterView
from cronstable.plugin.contract.commands import CommandOutcome, Done, Drain, Refused, Undrain
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.claims.driver import ClaimsDriver
from cronstable_daemon.engine.runs.lease_guard import LeaseGuard
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.repairs.refusing import refuse
from cronstable_daemon.http_api.refusal_codes import Code, advise_force

ASK_TIMEOUT: Final[Seconds] = 8.0
"""How long other candidates have to answer. They look for requests every 5 seconds."""
SUCCESSOR_TIMEOUT: Final[Seconds] = 12.0
CHECK_INTERVAL: Final[Seconds] = 0.1


@define(kw_only=True, eq=False, repr=False, slots=False)
class DrainCommands:
    """Executes ``Drain`` and ``Undrain``, one at a time."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _driver: ClaimsDriver
    _guard: LeaseGuard
    _status_exchange: StatusExchange
    _ids: Ids

    def __attrs_post_init__(self) -> None:
        self._lock = anyio.Lock()

    async def do(self, command: Drain | Undrain) -> CommandOutcome:
        """Drain or undrain this node. Repeating either command changes nothing."""
        async with self._lock:
            if isinstance(command, Drain):
                return self._refuse() or await self._drain(command.force)
            self._cluster.set_drained(False)
            return Done()

    async def give_way(self, is_successor: Callable[[NodeStatus], bool]) -> bool:
        """Hand the lease over if such a node answers, and no run would have to end. Return True if so."""
        key = self._ids.token(6)

        def is_answered() -> bool:
            return any(is_successor(other) and key in other.heard for other in self._status_exchange.list_statuses())

        with self._status_exchange.ask(key):
            if not await self._status_exchange.wait_until(is_answered, ASK_TIMEOUT, CHECK_INTERVAL):
                return False
        await self._wait_for_guarded_runs()
        async with self._lock:
            if self._refuse() or self._guard.has_runs or not self.holds_lease():
                return False
            with anyio.CancelScope(shield=True):
                async with self._driver.hand_over():
                    await self._wait_for_guarded_runs()  # One may have started before the claims stopped.
                    await self._guard.end_runs_before_release()
                    self._cluster.set_gives_way(True)
            return True

    async def _wait_for_guarded_runs(self) -> None:
        await self._status_exchange.wait_until(lambda: not self._guard.has_runs, ASK_TIMEOUT, CHECK_INTERVAL)

    def _refuse(self) -> Refused | None:
        if not self._cluster.elects:
            return Refused(
                "this node takes part in no election, so there is no leadership to hand over", code=Code.WRONG_NODE
            )
        if self._loaded.stopping:
            return Refused("the daemon is stopping", code=Code.WRONG_NODE)
        if (view := self._cluster.view()) is None:
            return Refused("the election is not running", temporary=True)
        if not self._cluster.can_drain:
            return Refused(f"the {view.backend} backend cannot drain a node; stop the node to move its jobs")
        return None

    async def _drain(self, force: bool) -> CommandOutcome:
        """Withdraw from the election. Without ``force``, undo that unless another node leads afterwards."""
        if self._cluster.is_drained:
            return Done(message=self._describe())
        if self._loaded.never_leads:
            self._cluster.set_drained(True)
            return Done(message=self._describe())
        if not force:
            refusal = await self._find_candidate() or self._refuse()
            if refusal:
                return refusal
        has_led = self.holds_lease()
        stays_drained = force
        try:
            with anyio.CancelScope(shield=True):  # Each step has its own timeout.
                await self._withdraw()
            if has_led or not force:
                timeout = ASK_TIMEOUT if force else SUCCESSOR_TIMEOUT
                await self._status_exchange.wait_until(self.has_other_leader, timeout, CHECK_INTERVAL)
            stays_drained = force or self.has_other_leader()
        finally:
            if not stays_drained:
                self._cluster.set_drained(False)
        if not stays_drained:
            return _refuse_without_successor("no other node took over as the leader, so this node stays a candidate")
        return Done(message=self._describe())

    async def _withdraw(self) -> None:
        if not self.holds_lease():
            self._cluster.set_drained(True)
            return
        async with self._driver.hand_over():
            await self._guard.end_runs_before_release()
            self._cluster.set_drained(True)

    async def _find_candidate(self) -> Refused | None:
        """Return a refusal unless another node may lead. Without a transport, return None to try the handover."""
        if (before := self._cluster.view()) is None or not before.quorate:
            cause = "the election's store does not answer, so it is unknown whether another node can lead"
            return _refuse_without_successor(cause, temporary=True)
        if self._status_exchange.find_transport() is None:
            return None
        key, expiries = self._ids.token(6), {_get_expiry(before)}

        def is_answered() -> bool:
            expiries.add(_get_expiry(self._cluster.view()))
            # A leader whose expiry moves on is alive. The first renewal that this node sees may be an old one.
            if self.has_other_leader() and len(expiries) > 2:
                return True
            return any(other.is_candidate and key in other.heard for other in self._status_exchange.list_statuses())

        with self._status_exchange.ask(key):
            if await self._status_exchange.wait_until(is_answered, ASK_TIMEOUT, CHECK_INTERVAL):
                return None
        return _refuse_without_successor("this node is the last candidate: no other node that can lead has answered")

    def has_other_leader(self) -> bool:
        """Return True if another process is known to lead."""
        # The names are not compared, because another node may have the same one.
        view = self._cluster.view()
        return view is not None and view.leader is not None and not view.is_leader

    def holds_lease(self) -> bool:
        """Return True if this node leads, or has a term that it may still renew."""
        view, claims = self._cluster.view(), self._cluster.claims
        is_leader = view is not None and view.is_leader
        return is_leader or (claims is not None and claims.term is not None)

    def _describe(self) -> str:
        view = self._cluster.view()
        if view is not None and self.has_other_leader():
            return f"{view.leader} leads"
        return "no node is known to lead, so Leader jobs do not run"


def _get_expiry(view: ClusterView | None) -> float | None:
    return None if view is None or view.lease is None else view.lease.expiry


def _refuse_without_successor(cause: str, *, temporary: bool = False) -> Refused:
    advice = "force the drain to leave the cluster without a leader"
    return refuse(advise_force(Code.NO_SUCCESSOR, cause, advice), temporary=temporary)
