"""Limits how long the result of a remote run waits for the rest of its output."""

from typing import Final

from cronstable.model.clock import Seconds

MAX_LAG: Final[Seconds] = 10.0
BYTES_PER_SECOND: Final = 1 << 20


class TransferLimit:
    """Tells a runner when to skip to the last lines of a run's output, and to set ``RunEnd.missing_output``.

    After the run's end, the transfer may fall 10 s behind a rate of 1 MiB/s. So a fast transfer is never cut.
    """

    def __init__(self) -> None:
        self._lag: Seconds | None = None

    def start(self) -> None:
        """Note that the run has ended. Calls may be repeated."""
        self._lag = self._lag or 0.0

    def count(self, size: int, waited: Seconds) -> None:
        """Count a piece of ``size`` bytes, and the wait for it. Leave out the time spent in ``write``."""
        if self._lag is not None and not self.is_exceeded:
            self._lag = max(0.0, self._lag + waited - size / BYTES_PER_SECOND)

    @property
    def is_exceeded(self) -> bool:
        """Whether the transfer has been too slow."""
        return self._lag is not None and self._lag > MAX_LAG
