"""Rate-limits warnings that any client can cause."""

import logging
from typing import Final

from cronstable.api import Clock

LOG_INTERVAL_SECONDS: Final = 60.0


class ThrottledWarning:
    """A warning that is logged at most once a minute, with the number of suppressed repeats."""

    def __init__(self, clock: Clock, log: logging.Logger) -> None:
        self._clock = clock
        self._log = log
        self._suppress_until = float("-inf")
        self._suppressed = 0

    def log(self, message: str) -> None:
        """Log ``message``, or only count it if the last one was logged less than a minute ago."""
        now = self._clock.now().boot
        if now < self._suppress_until:
            self._suppressed += 1
            return
        self._log.warning("%s (%d more since the last such line)", message, self._suppressed)
        self._suppressed = 0
        self._suppress_until = now + LOG_INTERVAL_SECONDS
