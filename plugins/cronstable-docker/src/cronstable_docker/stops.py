"""The state of a run that is being ended."""

import math
from typing import Final

import anyio

from cronstable.api import Clock, Seconds

STEP: Final[Seconds] = 0.1
MAX_DELAY: Final[Seconds] = 10.0


class Stop:
    """A request to end a run. ``done`` is set once the engine has confirmed that nothing of the run is left.

    ``has_signalled`` stays False if the run ends by itself. ``kill_at`` is the boot time at which SIGKILL is due.
    """

    def __init__(self, clock: Clock) -> None:
        self.done = anyio.Event()
        self.has_signalled = False
        self.kill_at = math.inf
        self._clock = clock
        self._delay = STEP

    def limit(self, grace: Seconds) -> None:
        """Ask for SIGKILL after ``grace`` seconds. The earliest deadline applies."""
        self.kill_at = min(self.kill_at, self._clock.now().boot + grace)

    @property
    def is_due(self) -> bool:
        """Whether the grace period is over."""
        return self._clock.now().boot >= self.kill_at

    async def pause(self) -> None:
        """Wait before the next look at the run. The waits grow, and begin anew when the grace period ends."""
        was_due, until = self.is_due, self._clock.now().boot + self._delay
        self._delay = min(self._delay * 1.5, MAX_DELAY if was_due else 1.0)
        while self._clock.now().boot < until:
            if self.is_due and not was_due:
                self._delay = STEP
                return
            await self._clock.sleep(STEP)
