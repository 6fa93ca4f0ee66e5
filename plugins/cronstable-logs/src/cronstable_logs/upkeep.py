"""Checks regularly that a location can be written, and removes its old logs."""

import math
from collections.abc import Awaitable, Callable
from typing import Final

from cronstable.api import Host, Seconds
from cronstable_logs.failures import describe
from cronstable_logs.location import Location
from cronstable_logs.names import encode_job
from cronstable_logs.retention import Limits, Sweep
from cronstable_logs.wakeup import Wakeup

PROBE_INTERVAL: Final[Seconds] = 60.0
RETRY_DELAY: Final[Seconds] = 3.0
PROBE_TIMEOUT: Final[Seconds] = 10.0
SWEEP_INTERVAL: Final[Seconds] = 3600.0
SWEEP_TIMEOUT: Final[Seconds] = 6 * 3600.0
CLOCK_JUMP: Final[Seconds] = 86_400.0
"""After the location's clock has jumped ahead by this much, no log is removed for its age for as long."""


class Health:
    """The result of the latest probe of a location. ``prepare`` is awaited before each, and may raise ``OSError``."""

    def __init__(
        self, host: Host, location: Location, lane: str, prepare: Callable[[], Awaitable[None]] | None
    ) -> None:
        self._host, self._location, self._lane, self._prepare = host, location, lane, prepare
        self._doubt = Wakeup()
        self._probed = Wakeup()
        self._offset: float | None = None  # the location's clock minus the boot clock
        self._in_doubt_until = -math.inf
        self.error: str | None = None

    def doubt(self) -> None:
        """Probe soon, because an operation has failed."""
        self._doubt.set()

    async def wait_until_working(self) -> None:
        while self.error or self._offset is None:
            await self._probed.wait_for_next()

    def estimate_time(self) -> float | None:
        """Return the earlier of this node's time and the location's, or None if it is in doubt."""
        now = self._host.clock.now()
        if self._offset is None or now.boot < self._in_doubt_until:
            return None
        return min(now.wall, now.boot + self._offset)

    async def run(self) -> None:
        """Probe until cancelled."""
        while True:
            try:
                await self._probe()
            except OSError as error:
                self.error = describe(error)
            else:
                self.error = None
            self._probed.set()
            await self._host.clock.sleep(RETRY_DELAY)
            if not self.error:
                await self._doubt.wait(PROBE_INTERVAL - RETRY_DELAY)

    async def _probe(self) -> None:
        if self._prepare is not None:
            await self._prepare()
        previous, current = await self._host.threads.run(self._location.probe, timeout=PROBE_TIMEOUT, lane=self._lane)
        boot = self._host.clock.now().boot
        if current - (previous if self._offset is None else boot + self._offset) > CLOCK_JUMP:
            self._in_doubt_until = boot + CLOCK_JUMP
        self._offset = current - boot


class Sweeper:
    """Removes old logs from time to time, and sooner when this node has added much.

    ``on_evicted`` gets the number of logs that a pass removed for space.
    """

    def __init__(
        self, host: Host, location: Location, limits: Limits, health: Health, on_evicted: Callable[[int], None]
    ) -> None:
        self._host, self._location, self._limits, self._health = host, location, limits, health
        self._on_evicted = on_evicted
        self._added = 0
        self._allowance = math.inf
        self._full = Wakeup()
        self._is_stopped = False

    def add(self, size: int) -> None:
        """Count a new log."""
        self._added += size
        if self._added > self._allowance:
            self._full.set()

    async def run(self) -> None:
        """Sweep until cancelled."""
        clock, keep = self._host.clock, self._limits.keep
        interval = min(SWEEP_INTERVAL, max(1.0, keep / 10)) if keep else SWEEP_INTERVAL
        try:
            while keep or self._limits.max_size:
                await self._health.wait_until_working()
                began = clock.now().boot
                await self._sweep()
                # A large location takes long to list, and a bucket charges for it.
                took = clock.now().boot - began
                await clock.sleep(min(SWEEP_INTERVAL, max(1.0, 10 * took)))
                if self._added <= self._allowance:
                    await self._full.wait(max(interval - 1, min(86_400.0, keep or math.inf, 200 * took)))
        finally:
            self._is_stopped = True

    async def _sweep(self) -> None:
        self._added = 0
        folders = {encode_job(job) for job in self._host.snapshot().jobs}
        sweep = Sweep(self._location, self._limits, self._health.estimate_time(), lambda: self._is_stopped, folders)
        try:
            await self._host.threads.run(sweep.run, timeout=SWEEP_TIMEOUT, lane="logs-sweep")
        except OSError as error:
            sweep.error = error
        if sweep.error:
            self._host.log.warning("logs: cannot remove old logs: %s", describe(sweep.error))
        if sweep.evicted:
            self._on_evicted(sweep.evicted)
        if (limit := self._limits.max_size) is not None:
            # Other nodes add logs too, so this one takes only a part of the room.
            self._allowance = max((limit - sweep.size) / 3, limit / 100)
