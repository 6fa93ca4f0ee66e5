"""The simulated lease driver. It carries out the commands of the real lease rules and decides nothing itself."""

from collections.abc import Callable
from typing import assert_never

from cronstable.election.rules import lease, lease_state
from cronstable.election.rules.lease_state import Acquire, Finished, Observe, Release, Renew, Request, WaitUntil
from cronstable.election.rules.returned_claims import ReturnedClaims
from cronstable.model.cluster_view import ClusterView
from cronstable.model.lease import Grant, Held, HeldTerm, Holder, Observation, Seen, Unreadable, Vacant
from cronstable.plugin.contract.lease_store import Claims
from cronstable.testing.memory import MemoryLeaseStore
from cronstable_daemon.simulator.engine import FiberLock, Signal, Sleep, Steps, StoreCall, StoreRefusal, StoreReply
from cronstable_daemon.simulator.faults import Moment
from cronstable_daemon.simulator.network import Network
from cronstable_daemon.simulator.node import DaemonProcess

SHORTEST_WAIT = 0.001


class SimLease:
    """The counterpart of ``LeaseBackend``. Calls ``on_change`` when it gains or loses the lease or quorum."""

    def __init__(
        self, process: DaemonProcess, network: Network, store: MemoryLeaseStore, on_change: Callable[[], None]
    ) -> None:
        self._process = process
        self._world = world = network.world
        self._checker = network.checker
        self._on_change = on_change
        self._rng = process.rng.fork("lease")
        self.store = store
        me = Holder(process.node.name, self._rng.token(6))
        self.state = lease_state.LeaseState(
            me, world.timings[process.node], expires_itself=world.flavour.expires_itself
        )
        self.claims: Claims | None = None  # set once the process takes part in an election
        self._view: tuple[lease_state.LeaseState, float, ClusterView] | None = None
        self.lock = FiberLock()
        self._wake = Signal()
        self._returned = ReturnedClaims()
        self.given_back: tuple[str, ...] = ()  # run ids to return with the release
        self.claims_settled = False  # the claims driver stopped with an open term and no unanswered append
        self.renewals: tuple[float, ...] = ()  # simulation times at which the last three renewals were sent

    @property
    def grant(self) -> Grant | None:
        return None if self.state.resigning else self.state.grant

    @property
    def term(self) -> HeldTerm | None:
        return self._returned.make_term(self.grant)

    def is_leader(self) -> bool:
        return lease.is_leader(self.state, self._process.now().boot)

    def view(self) -> ClusterView:
        state = self.state
        boot = self._process.now().boot
        # One round of the claims driver asks several times, and a view is slow to build.
        if self._view is None or self._view[0] is not state or self._view[1] != boot:
            self._view = (state, boot, self._make_view(state, boot))
        return self._view[2]

    def _make_view(self, state: lease_state.LeaseState, boot: float) -> ClusterView:
        return ClusterView(
            backend=self._world.flavour.name,
            node_name=self._process.node.name,
            job_set_id="",
            quorate=lease.is_quorate(state, boot),
            leader=lease.get_leader_name(state, boot),
            is_leader=lease.is_leader(state, boot),
            available=lease.is_available(state, boot),
            deadline=state.deadline,
        )

    def stand_down(self, seconds: float) -> Steps[None]:
        yield from self.lock.acquire()
        self._step(lease_state.Resign(seconds))
        self.lock.release()
        self._wake.set()

    def run(self) -> Steps[None]:
        while (yield from self._run_once()):
            pass

    def release(self) -> Steps[None]:
        """Stop the election and release the lease. The fiber of ``run`` must have been cancelled."""
        self.lock = FiberLock()
        self._step(lease_state.Stop())
        yield from self.run()

    def _run_once(self) -> Steps[bool]:
        yield from self.lock.acquire()
        try:
            wait = yield from self._send_due_requests()
        finally:
            self.lock.release()
        if isinstance(wait, WaitUntil):
            until = max(wait.until, self._process.now().boot + SHORTEST_WAIT)
            yield Sleep(until, self._wake)
        return not isinstance(wait, Finished)

    def _send_due_requests(self) -> Steps[WaitUntil | Finished | None]:
        last: WaitUntil | Finished | None = None
        # One random number supplies the nonce, the token and the jitter, because this is the hottest path.
        drawn = self._rng.bits()
        for command in self._step(
            lease_state.DriverIdle(f"{drawn:016x}", f"{drawn >> 16:012x}", (drawn >> 11) / (1 << 53))
        ):
            match command:
                case WaitUntil() | Finished():
                    last = command
                case Acquire() | Renew() | Observe() | Release():
                    event = yield from self._send(command)
                    self._returned = self._returned.record_outcome(command, event)
                    self._step(event)
        return last

    def _send(self, request: Request) -> Steps[lease_state.Event]:
        world = self._world
        node = self._process.node
        boot = self._process.now().boot
        cut = request.cut if isinstance(request, Observe) else None
        until = request.by if cut is None else min(cut, request.by)
        operation, commit = self._prepare(request)
        if isinstance(request, Renew):
            world.on_moment(node, Moment.RENEWING)
            self.renewals = (*self.renewals[-2:], world.engine.at)
        elif isinstance(request, Release):
            world.on_moment(node, Moment.RELEASING)
        watch = world.watch if isinstance(request, Observe) else 0.0
        answer = yield StoreCall(operation, commit, max(until, boot), watch)
        if isinstance(answer, StoreReply):
            value = answer.value
            if isinstance(value, Held):
                self._checker.record_grant(node, value.grant, sent=boot, by=request.by, margin=self.state.timing.margin)
            return lease_state.Answered(value if isinstance(value, Held | Seen | Vacant | Unreadable) else None)
        if isinstance(answer, StoreRefusal):
            return lease_state.RequestFailed(answer.detail)
        return (
            lease_state.WatchCancelled()
            if cut is not None and cut < request.by
            else lease_state.RequestFailed("no answer in time")
        )

    def _prepare(self, request: Request) -> tuple[str, Callable[[], Observation | None]]:
        store = self.store
        match request:
            case Acquire(me, ttl, nonce, over):
                return "acquire", lambda: store.commit_acquire(me, ttl, nonce, over)
            case Renew(grant, nonce):
                return "renew", lambda: store.commit_renew(grant, nonce)
            case Observe():
                return "observe", store.lease.look
            case Release(grant):
                return "release", lambda: self._commit_release(grant)
            case _:
                assert_never(request)

    def _commit_release(self, grant: Grant) -> None:
        self.store.commit_release(grant, self.given_back)
        self._checker.record_release(self._process, self.state.me, is_orderly=self.claims_settled)

    def _step(self, event: lease_state.Event) -> tuple[lease_state.Command, ...]:
        before = self.state
        self.state, commands = lease.step(before, event, self._process.now())
        for command in commands:
            match command:
                case lease_state.Gained(fence):
                    self._world.log(self._process.node.name, f"leads, term {fence}")
                    self._checker.check_single_leader()
                case lease_state.Lost(reason):
                    self._world.log(self._process.node.name, f"loses leadership: {reason}")
        if (before.grant is None) != (self.state.grant is None) or before.quorate != self.state.quorate:
            self._on_change()
        return commands
