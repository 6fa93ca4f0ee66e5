"""Counts and times the calls to the state store, and limits them to ``maxOpsPerSecond``."""

from collections.abc import Mapping
from types import MappingProxyType

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.host import OpCount

BURST_WINDOW: Seconds = 1.0
"""How many seconds of unused rate may be spent at once."""


class OperationCounter:
    """Counts per operation since the start of the daemon."""

    def __init__(self) -> None:
        self._totals: dict[str, OpCount] = {}
        self.inflight = 0
        self.peak = 0

    def begin(self) -> None:
        """Count the start of a call."""
        self.inflight += 1
        self.peak = max(self.peak, self.inflight)

    def end(self, op: str, seconds: Seconds, *, failed: bool) -> None:
        """Count the end of a call."""
        self.inflight -= 1
        before = self._totals.get(op) or OpCount(0, 0, 0.0)
        errors = before.errors + 1 if failed else before.errors
        self._totals[op] = OpCount(before.count + 1, errors, before.seconds + seconds)

    def counts(self) -> Mapping[str, OpCount]:
        """Return the current counts by operation."""
        return MappingProxyType(dict(self._totals))


class Throttle:
    """A token bucket that allows ``rate`` operations per second. A rate of 0 means no limit."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._due = float("-inf")
        self.rate = 0.0
        self.throttled = 0
        self.waited: Seconds = 0.0

    async def wait(self) -> None:
        """Wait until one more operation is allowed."""
        if self.rate <= 0:
            return
        now = self._clock.now().boot
        due = max(self._due, now)
        self._due = due + 1 / self.rate
        delay = due - now - BURST_WINDOW
        if delay > 0:
            self.throttled += 1
            self.waited += delay
            await self._clock.sleep(delay)
