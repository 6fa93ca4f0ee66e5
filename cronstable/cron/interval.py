"""The times of ``every``."""

from datetime import tzinfo

from msgspec import Struct

from cronstable.cron.clock_changes import find_reached_wall, to_instant


class Interval(Struct, frozen=True):
    """The instant ``origin`` and one every ``step`` seconds after it.

    With ``wall``, the local time of ``origin``, the steps are taken on the clock of ``zone``. Without it, they are
    elapsed time.
    """

    step: int
    origin: int
    zone: tzinfo
    wall: int | None = None

    def next_after(self, t: int) -> int:
        """Return the first time strictly after ``t``."""
        return self._find_time(self.count_through(t))

    def prev_before(self, t: int) -> int | None:
        """Return the last time strictly before ``t``, or None."""
        return self._find_time(count - 1) if (count := self.count_through(t - 1)) else None

    def count_through(self, t: int) -> int:
        """Return the number of times up to and including ``t``."""
        if t < self.origin:
            return 0
        passed = t - self.origin if self.wall is None else find_reached_wall(t, self.zone) - self.wall
        return passed // self.step + 1

    @property
    def uses_seconds(self) -> bool:
        """True if a time can fall on a second other than :00."""
        return bool(self.step % 60 or (self.origin if self.wall is None else self.wall) % 60)

    def _find_time(self, steps: int) -> int:
        if self.wall is None or not steps:
            return self.origin + steps * self.step
        return to_instant(self.wall + steps * self.step, self.zone)
