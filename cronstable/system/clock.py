"""The real clocks, randomness and identifiers. All other modules get them injected."""

import os
import random
import time
lazy import asyncio

from cronstable.model.clock import Instant, Seconds


def _find_boot_clock() -> int | None:
    """Return the clock that keeps counting during suspend, or the monotonic one if Python or the kernel lacks it."""
    try:
        time.clock_gettime(time.CLOCK_BOOTTIME)
    except AttributeError, OSError:
        # On macOS, this clock counts during suspend too.
        return getattr(time, "CLOCK_MONOTONIC", None)
    return time.CLOCK_BOOTTIME


_BOOT_CLOCK = _find_boot_clock()


def read_boot_clock() -> Seconds:
    """Read the seconds since the kernel's boot, from which /proc counts the start of a process."""
    return time.clock_gettime(_BOOT_CLOCK) if _BOOT_CLOCK is not None else time.monotonic()


class SystemClock:
    """The clocks of this machine."""

    def now(self) -> Instant:
        """Read the wall clock and the boot clock."""
        return Instant(boot=read_boot_clock(), wall=time.time())

    async def sleep(self, seconds: Seconds) -> None:
        """Sleep on the event loop's clock. It stops during suspend, so callers must read the time again."""
        await asyncio.sleep(seconds if seconds > 0 else 0)  # NaN counts as 0: it would corrupt the timer heap.


def read_monotonic() -> Seconds:
    """Read CLOCK_MONOTONIC, which systemd uses for its timestamps."""
    return time.monotonic()


class SystemRng:
    """Randomness for jitter."""

    def __init__(self) -> None:
        self._random = random.Random(os.urandom(16))

    def random(self) -> float:
        """Return a number in [0, 1)."""
        return self._random.random()


class SystemIds:
    """Unguessable identifiers from the operating system."""

    def token(self, nbytes: int = 6) -> str:
        """Return ``nbytes`` random bytes as lower-case hex."""
        return os.urandom(nbytes).hex()
