"""Runs one simulation: starts the daemons, injects the faults and collects the result."""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from cronstable.model.clock import Seconds
from cronstable.testing.memory import MemoryLeaseStore
from cronstable_daemon.engine.claims.rules.sweep import is_claimable
from cronstable_daemon.simulator.checker import Checker
from cronstable_daemon.simulator.daemon import SimDaemon
from cronstable_daemon.simulator.engine import FiberClock, Steps
from cronstable_daemon.simulator.faults import Fault, FaultProfile, FaultType, Moment, draw_plan
from cronstable_daemon.simulator.network import Network
from cronstable_daemon.simulator.node import DaemonProcess, Node
from cronstable_daemon.simulator.skip import skip_idle_time
from cronstable_daemon.simulator.types import Result, Setup
from cronstable_daemon.simulator.world import World

RECOVERY_FRACTION = 0.25
"""The minimum fraction at the end of each span that has no faults. Liveness is checked there."""


def simulate(setup: Setup) -> Result:
    """Run the simulation that ``setup`` describes."""
    return Simulation(setup).run()


class Simulation:
    """The owner of a simulation's world, checker, network and running daemons."""

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.world = World(setup, self.on_moment)
        self.engine = self.world.engine
        self.daemons: dict[Node, SimDaemon] = {}
        self.checker = Checker(self.world, self._is_leader)
        self.network = Network(self.world, self.checker)
        self._armed: list[tuple[Fault, Seconds]] = []  # faults that wait for a moment, each with its deadline
        self._stores: list[MemoryLeaseStore] = []  # kept alive, because handover notes are keyed by id(store)
        self._claimable = [job for job in self.world.jobs.values() if is_claimable(job)]
        self._longest_ttl = max((setup.ttl, *setup.ttls.values()))
        # This long after the last fault, exactly one node must lead and have opened its term.
        slack = 2 * self.world.flavour.timing.op_timeout + 10.0
        self._recovery_time = (self.world.flavour.takeover + self._longest_ttl - setup.ttl) * 1.05 + slack

    def run(self) -> Result:
        setup = self.setup
        world = self.world
        engine = self.engine
        checker = self.checker
        periods = self._list_fault_periods()
        profile = FaultProfile(setup.kinds, setup.every, setup.spell, setup.nodes, setup.ttl, self._find_next_due)
        plan = draw_plan(world.rng.fork("faults"), profile, periods) if setup.plan is None else setup.plan
        for node in world.nodes:
            engine.call_fixed(world.rng.uniform(0.0, 1.0), partial(self._boot, node))
        for fault in plan:
            end = next((to for _, to in periods if fault.at < to), setup.seconds)
            engine.call_fixed(fault.at, partial(self._arm, fault, end))
        if world.elects:
            for _, end in periods:
                engine.call_fixed(end + self._recovery_time, self._check_recovery)
        engine.run(setup.seconds, self._skip_idle_time if setup.coarse and setup.skip_idle else None)
        if world.elects and not engine.halted:
            until = int(setup.start + (setup.seconds - world.window / 4))
            due = {job.name: job.schedule.fires(int(setup.start), until, until) for job in self._claimable}
            checker.check_all_decided(due, setup.seconds)
            checker.check_all_ended()
        return Result(setup, plan, tuple(checker.violations), checker.counts, tuple(world.lines), engine.events)

    def _list_fault_periods(self) -> list[tuple[Seconds, Seconds]]:
        total = self.setup.seconds
        periods = []
        at = 0.0
        while at < total - 1:
            length = min(self.setup.span, total - at)
            recovery = max(RECOVERY_FRACTION * length, min(self._recovery_time + 30.0, 0.6 * length))
            periods.append((at + (min(30.0, length / 10) if at == 0 else 0.0), at + length - recovery))
            at += length
        return periods

    def _find_next_due(self, after: Seconds) -> Seconds | None:
        """Return the simulation time of the next occurrence that needs a claim."""
        fires = (job.schedule.next_after(math.floor(self.setup.start + after)) for job in self._claimable)
        return min((fire - self.setup.start for fire in fires if fire is not None), default=None)

    def _is_leader(self, node: Node) -> bool:
        return node in self.daemons and self.daemons[node].lease.is_leader()

    def _check_recovery(self) -> None:
        self.checker.check_recovery(is_term_open=any(daemon.claims.can_claim() for daemon in self.daemons.values()))

    def _skip_idle_time(self) -> float:
        if any(fault.moment is Moment.RENEWING for fault, _ in self._armed):
            return self.engine.at
        return skip_idle_time(self.network, self.daemons.values())

    # -- faults -------------------------------------------------------------------------------------------------------

    def on_moment(self, node: Node, moment: Moment) -> None:
        """Inject on ``node`` the first fault that waits for ``moment``, if there is one."""
        for fault, until in self._armed:
            # A fault period may end in this very instant, before or after this call.
            if fault.moment is moment and self.engine.at < until:
                self._armed.remove((fault, until))
                counts = self.checker.counts.moments
                counts[moment] = counts.get(moment, 0) + 1
                # A fault that had to wait still ends with its fault period.
                seconds = min(fault.seconds, max(0.1, until - self.engine.at))
                self._inject(replace(fault, node=node.index, seconds=seconds))
                return

    def _arm(self, fault: Fault, until: Seconds) -> None:
        if fault.moment is None:
            self._inject(fault)
        else:
            self._armed.append((fault, until))
            self.engine.call_fixed(until - self.engine.at, partial(self._disarm, (fault, until)))

    def _disarm(self, armed: tuple[Fault, Seconds]) -> None:
        if armed in self._armed:
            self._armed.remove(armed)

    def _inject(self, fault: Fault) -> None:
        node = self.world.nodes[fault.node]
        self.world.log("fault", str(replace(fault, at=self.engine.at, moment=None)))
        self.checker.set_working(node.name, False)
        end = self._begin_fault(fault, node)
        if end is not None:
            self.engine.call_fixed(fault.seconds, end)

    def _begin_fault(self, fault: Fault, node: Node) -> Callable[[], None] | None:
        """Apply a fault. Return the function that ends it, if it needs one."""
        match fault.how:
            case FaultType.KILLED:
                if self._is_leader(node):
                    self.checker.record_leader_gone()
                if node in self.daemons:
                    self._kill(node, fault.seconds)
            case FaultType.STOPPED:
                if node.process is not None and not node.process.stopping:
                    node.process.stopping = True
                    node.process.start(self._stop(self.daemons[node], fault.seconds))
            case FaultType.PAUSED | FaultType.FROZEN:
                node.pauses.append(fault.how)
                if fault.how is FaultType.FROZEN:
                    node.clock.freeze(True, self.engine.at)
                return partial(self._end_pause, node, fault.how)
            case FaultType.STEPPED:
                node.step_clock(fault.value)
                return partial(node.step_clock, -fault.value)
            case FaultType.DRIFTS:
                node.clock.set_rate(fault.value, self.engine.at)
                return partial(self._end_drift, node)
            case FaultType.DELETED | FaultType.EXPIRED_EARLY:
                self.checker.allow_two_leaders(2 * self._longest_ttl)
                self.network.delete_lease(str(fault.how))
            case FaultType.CUT_SILENT | FaultType.CUT_REFUSED | FaultType.CUT_ANSWERS:
                node.partitions.append(fault.how)
                return partial(self._end_fault, node.partitions, fault.how)
            case _:
                self.network.faults.append(fault.how)
                return partial(self._end_fault, self.network.faults, fault.how)
        return None

    def _end_fault(self, active: list[FaultType], fault: FaultType) -> None:
        active.remove(fault)
        self.world.log("fault", f"ended: {fault}")

    def _end_drift(self, node: Node) -> None:
        node.clock.set_rate(1.0, self.engine.at)
        self.engine.call_fixed(2.0, node.sync_clock)

    def _end_pause(self, node: Node, fault: FaultType) -> None:
        node.pauses.remove(fault)
        if fault is FaultType.FROZEN and fault not in node.pauses:
            node.clock.freeze(False, self.engine.at)
            self.checker.record_thaw(node)
            self.engine.call_fixed(2.0, node.sync_clock)
        if not node.pauses:
            self.world.log(node.name, "resumes")
            self.checker.check_single_leader()
            node.resume()

    # -- daemons ------------------------------------------------------------------------------------------------------

    def _boot(self, node: Node) -> None:
        if node in self.daemons:
            return
        self.world.log(node.name, "starts")
        clock = FiberClock(node) if self.world.flavour.wall_expiry else None
        store = self.setup.store(self.world.lease, clock=clock, least_fence=lambda: int(node.now().wall))
        self._stores.append(store)
        node.process = DaemonProcess(node, len(self._stores), partial(self.network.send, node))
        self.daemons[node] = SimDaemon(node.process, self.network, store)

    def _stop(self, daemon: SimDaemon, downtime: Seconds) -> Steps[None]:
        yield from daemon.stop()
        self.world.log(daemon.node.name, "has stopped")
        self._kill(daemon.node, downtime)

    def _kill(self, node: Node, downtime: Seconds) -> None:
        if node.process is not None:
            self.checker.record_death(node.process)
        node.kill()
        self.daemons.pop(node, None)
        self.engine.call_fixed(downtime, partial(self._boot, node))
