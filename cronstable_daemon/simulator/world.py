"""The state that all parts of a simulation share: settings, time, machines, the stored lease and the event log."""

from collections.abc import Callable
from dataclasses import replace

from cronstable.election.rules.lease_state import LeaseTiming
from cronstable.model.clock import Seconds
from cronstable.system.seeded_rng import SimRng
from cronstable.testing.memory import MemoryLease
from cronstable_daemon.engine.claims.rules.sweep import compute_auto_window
from cronstable_daemon.simulator.engine import Engine
from cronstable_daemon.simulator.faults import Moment
from cronstable_daemon.simulator.flavour import FLAVOURS
from cronstable_daemon.simulator.node import Node
from cronstable_daemon.simulator.rng import TimedRng
from cronstable_daemon.simulator.types import Setup

WATCH_INTERVAL: Seconds = 0.3
"""The longest pause before a node watches again after an immediate answer."""


class World:
    """The shared state of one simulation. A driver calls ``on_moment`` when its node reaches a ``Moment``."""

    def __init__(self, setup: Setup, on_moment: Callable[[Node, Moment], None]) -> None:
        self.setup = setup
        self.on_moment = on_moment
        self.rng = SimRng(f"{setup.seed}/{setup.backend}")
        self.engine = Engine(self.rng.fork("order"))
        self.jobs = {job.name: job for job in setup.jobs if job.options.enabled}
        self.elects = setup.backend != "none"
        self.flavour = FLAVOURS[setup.backend if self.elects else "filesystem"](
            setup.ttl, setup.connect_timeout, setup.renew_deadline, setup.retry_period
        )
        timing = self.flavour.timing
        self.window = compute_auto_window(self.flavour.worst_handover) if setup.window is None else setup.window
        self.idle_interval = 5.0 if setup.coarse else 0.0
        self.poll = timing.poll if self.flavour.polls else 0.0
        # A coarse watch lasts until the next renewal is visible, so in a healthy cluster it never times out.
        self.watch = 1.5 * timing.renew_every + self.poll if setup.coarse else timing.watch
        self.lease = MemoryLease(holds_all=self.flavour.holds_all)
        self.lines: list[str] = []
        rng = TimedRng(f"{setup.seed}/{setup.backend}/timed", lambda: self.engine.at)
        self.nodes = [Node(self.engine, rng, index, setup.start) for index in range(setup.nodes)]
        self.timings = {node: self._make_timing(setup.ttls.get(node.index)) for node in self.nodes}

    @property
    def wall(self) -> float:
        """The true Unix time. It is also the store's clock."""
        return self.setup.start + self.engine.at

    def log(self, source: str, text: str) -> None:
        """Add a line to the event log. Rewording a line changes the digests that users have recorded."""
        self.lines.append(f"{self.engine.at:12.3f} {source:<8} {text}")

    def _make_timing(self, ttl: Seconds | None) -> LeaseTiming:
        timing = self.flavour.timing
        if ttl is not None:
            timing = FLAVOURS[self.flavour.name](ttl, self.setup.connect_timeout, None, None).timing
        poll = min(timing.poll, WATCH_INTERVAL) if self.setup.coarse else timing.poll
        return replace(timing, watch=self.watch, poll=poll)
