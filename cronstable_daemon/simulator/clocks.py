"""The wall and boot clocks of a simulated node. They can step, drift and freeze."""

import math

from cronstable.model.clock import Instant, Seconds
from cronstable_daemon.simulator.rng import GRID


class NodeClock:
    """A node's clocks as functions of simulation time. At time 0, wall is ``start`` and boot is ``origin``."""

    def __init__(self, start: float, origin: Seconds) -> None:
        self._start = start
        self._since = 0.0
        self._boot = origin
        self._offset = 0.0
        self.rate = 1.0
        self.frozen = False
        self._last: Instant | None = None
        self._read_at = 0.0

    def read(self, at: float) -> Instant:
        if at == self._read_at and self._last is not None:
            return self._last
        passed = 0.0 if self.frozen else self.rate * (at - self._since)
        reading = Instant(self._start + self._since + self._offset + passed, self._boot + passed)
        self._last = reading
        self._read_at = at
        return reading

    def seconds_until(self, boot: float, at: float) -> Seconds:
        """Return the simulation seconds from ``at`` until the boot clock reaches ``boot`` at its current rate."""
        ahead = boot - self.read(at).boot
        if ahead <= 0:
            return 0.0
        return math.inf if math.isinf(ahead) else ahead / self.rate

    def measure_error(self, at: float) -> Seconds:
        """Return how far the wall clock is ahead of the true time."""
        return self.read(at).wall - (self._start + at)

    def step(self, seconds: Seconds) -> None:
        """Step the wall clock only."""
        self._offset += seconds
        self._last = None

    @property
    def has_normal_rate(self) -> bool:
        return self.rate == 1.0 and not self.frozen

    def set_rate(self, rate: float, at: float) -> None:
        self._rebase(at)
        self.rate = rate

    def freeze(self, frozen: bool, at: float) -> None:
        """Stop or restart both clocks, as when a hypervisor suspends the machine."""
        self._rebase(at)
        self.frozen = frozen

    def _rebase(self, at: float) -> None:
        # Round to whole ticks, so that readings are exact again at the normal rate.
        now = self.read(at)
        self._boot = round(now.boot * GRID) / GRID
        self._offset = round((now.wall - self._start - at) * GRID) / GRID
        self._since = at
        self._last = None
