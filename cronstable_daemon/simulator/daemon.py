"""A simulated daemon: one process with a scheduler, a lease driver and a claims driver."""

from collections.abc import Mapping

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.testing.memory import MemoryLeaseStore
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.simulator.claims import SimClaims
from cronstable_daemon.simulator.engine import FiberClock, FiberWakeup, Steps, pause
from cronstable_daemon.simulator.lease import SimLease
from cronstable_daemon.simulator.network import Network
from cronstable_daemon.simulator.node import DaemonProcess
from cronstable_daemon.simulator.runs import SimScheduler

RELEASE_ROUNDS = 3
"""The time that a stopping daemon allows for releasing its lease, in request timeouts."""
DRAIN_TIMEOUT: Seconds = 10.0
"""The time that a stopping daemon waits for its runs."""


class _State:
    """Implements ``DaemonState``."""

    def __init__(self, process: DaemonProcess, jobs: Mapping[str, Job]) -> None:
        self._process = process
        self.jobs = jobs

    @property
    def stopping(self) -> bool:
        return self._process.stopping


class SimDaemon:
    """Connects the drivers of one process and starts them. Without an election only the scheduler runs."""

    def __init__(self, process: DaemonProcess, network: Network, store: MemoryLeaseStore) -> None:
        self.process = process
        self.node = process.node
        world = network.world
        woken = FiberWakeup(self.node)
        self.lease = SimLease(process, network, store, on_change=woken.set)
        loaded = _State(process, world.jobs)
        local = ClaimLogClient(loaded=loaded, cluster=self.lease, woken=woken, clock=FiberClock(self.node))
        self.runs = SimScheduler(process, world, network.checker, self.lease, local)
        self.claims = SimClaims(process, network, self.lease, local, self.runs)
        self.lease_fiber = process.start(self.lease.run()) if world.elects else None
        self.claims_fiber = process.start(self.claims.run()) if world.elects else None
        self.schedule_fiber = process.start(self.runs.run_schedule())
        self.retries_fiber = process.start(self.runs.run_retries())
        self.runs.admissions.component.load()
        if world.setup.rules.by_job:
            process.start(self.runs.admissions.run(self.runs.is_open))

    def stop(self) -> Steps[None]:
        """Shut down in the real daemon's order: start no more runs, release the lease, wait for active runs."""
        process, claims = self.process, self.claims
        self.runs.stop_retries()
        if self.lease_fiber is None or self.claims_fiber is None:
            return
        self.claims_fiber.cancel()
        yield from claims.stop()
        self.lease_fiber.cancel()
        releasing = process.start(self.lease.release())
        until = process.now().boot + RELEASE_ROUNDS * self.lease.state.timing.op_timeout
        while not releasing.over and process.now().boot < until:
            yield from pause(self.node, 0.02)
        releasing.cancel()
        draining = process.start(claims.drain()) if claims.must_hand_over else None
        until = process.now().boot + DRAIN_TIMEOUT
        while self.runs.has_runs and process.now().boot < until:
            yield from pause(self.node, 0.1)
        if draining is not None:
            draining.cancel()
            process.start(claims.leave())
            yield from pause(self.node, 0.1)
