"""A simulated machine and the process that runs on it."""

from collections.abc import Callable

from cronstable.model.clock import Instant, Seconds
from cronstable_daemon.simulator.clocks import NodeClock
from cronstable_daemon.simulator.engine import Engine, Fiber, Send, Signal, Steps
from cronstable_daemon.simulator.faults import FaultType
from cronstable_daemon.simulator.rng import TimedRng


class Node:
    """A machine with its own clocks, active faults and at most one process. Implements ``engine.Machine``."""

    def __init__(self, engine: Engine, rng: TimedRng, index: int, start: float) -> None:
        self.engine = engine
        self.index = index
        self.name = f"node-{index + 1}"
        self.rng = rng.fork(self.name)
        self.clock = NodeClock(start, 1000.0 + 100_000.0 * index)
        self.partitions: list[FaultType] = []
        self.pauses: list[FaultType] = []
        self.process: DaemonProcess | None = None
        self._stepped = 0.0
        self.clock_stepped = Signal()
        self._postponed: list[Callable[[], None]] = []

    def step_clock(self, seconds: Seconds) -> None:
        self.clock.step(seconds)
        self._stepped += seconds
        self.clock_stepped.set()

    def sync_clock(self) -> None:
        """Correct the wall clock as NTP would, but keep the steps of faults that are still active."""
        self.clock.step(self._stepped - self.clock.measure_error(self.engine.at))
        self.clock_stepped.set()

    @property
    def stopped(self) -> bool:
        return bool(self.pauses)

    def now(self) -> Instant:
        return self.clock.read(self.engine.at)

    def seconds_until(self, boot: float) -> float:
        return self.clock.seconds_until(boot, self.engine.at)

    def postpone(self, action: Callable[[], None]) -> None:
        self._postponed.append(action)

    def resume(self) -> None:
        """Run the postponed actions in random order."""
        postponed = self._postponed
        self._postponed = []
        for action in self.rng.shuffled(postponed):
            self.engine.call_soon(action)

    def kill(self) -> None:
        if self.process is not None:
            self.process.end()
            self.process = None
            self._postponed.clear()


class DaemonProcess:
    """One process of the daemon: a group of fibers that end together."""

    def __init__(self, node: Node, number: int, send: Send) -> None:
        self.node = node
        self.now = node.now
        self.number = number
        self.rng = node.rng.fork(str(number))
        self.stopping = False
        self.over = False
        self._send = send
        self._fibers: list[Fiber] = []

    def start(self, steps: Steps[None]) -> Fiber:
        if len(self._fibers) > 64:
            self._fibers = [fiber for fiber in self._fibers if not fiber.over]
        fiber = Fiber(self.node.engine, self.node, steps, self._send)
        self._fibers.append(fiber)
        if self.over:
            # The process was killed during the calling step. That step runs to its next wait, but starts nothing.
            fiber.end()
        return fiber

    def end(self) -> None:
        self.over = True
        for fiber in self._fibers:
            fiber.end()
