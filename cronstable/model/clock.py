"""Time types and the injectable clock."""

from typing import NamedTuple, Protocol

Seconds = float
"""A duration in seconds."""

EpochSeconds = int
"""A scheduled time in whole seconds since the Unix epoch."""


class Instant(NamedTuple):
    """A reading of a node's two clocks.

    ``wall``: seconds since the Unix epoch. This clock can jump in either direction.
    ``boot``: seconds on a monotonic clock that includes suspend (CLOCK_BOOTTIME where available). Its origin is
    arbitrary, so readings from different hosts cannot be compared.
    """

    wall: float
    boot: float


def time_until_next_tick(every: Seconds, now: Instant) -> Seconds:
    """Return the seconds until the boot clock reaches the next multiple of ``every``. The result is never 0.

    Periodic polls use this to align with each other, so that an idle daemon wakes once for all of them.
    """
    # A timer below the resolution of the event loop fires at once, which would keep virtual time from advancing.
    return max(1e-6, every - now.boot % every)


class Clock(Protocol):
    """The only source of time."""

    def now(self) -> Instant:
        """Read both clocks at once."""

    async def sleep(self, seconds: Seconds) -> None:
        """Wait at least ``seconds`` on the boot clock. A negative value returns at once."""
