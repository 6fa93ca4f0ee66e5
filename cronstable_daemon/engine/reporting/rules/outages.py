"""Decides when a condition that comes and goes counts as one outage, and when that outage is over."""

import math
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds

CHECK_INTERVAL: Final[Seconds] = 5.0
FAILED_CHECKS: Final = 3
"""The failed checks that begin an outage. They need not be consecutive."""
FORGET_AFTER: Final[Seconds] = 60.0
"""The time without a failed check after which earlier ones no longer count."""
FIRST_CALM: Final[Seconds] = 15.0
"""The time without a failed check that ends an outage."""
CALM_FACTOR: Final = 4
MAX_CALM: Final[Seconds] = 3600.0
"""An outage that begins within this time after the last one needs ``CALM_FACTOR`` times its calm, up to this time."""


class Outage(Struct):
    """The state of one condition. Times are boot times."""

    is_open: bool = False
    failures: int = 0
    failed_for: Seconds = 0.0  # since the first of those failures, without the calm between them
    failed_at: float = -math.inf
    ended_at: float = -math.inf
    calm: Seconds = FIRST_CALM

    def check(self, now: float, *, is_failing: bool, min_duration: Seconds) -> bool:
        """Take the result of a check. Return True if that has begun or ended the outage."""
        was_open = self.is_open
        if is_failing:
            self._count_failure(now)
            if self.failures >= FAILED_CHECKS and self.failed_for >= min_duration:
                self.begin(now)
        elif self.is_open and now >= self.failed_at + self.calm:
            self.is_open = False
            self.failures = 0
            self.ended_at = now
        return self.is_open != was_open

    def skip_check(self, now: float) -> None:
        """Note that the condition cannot be checked now. That time counts neither as failure nor as calm."""
        if not self.is_open and self._has_recent_failure(now):
            self.failed_at = now

    def _count_failure(self, now: float) -> None:
        if self._has_recent_failure(now):
            self.failures += 1
            self.failed_for += min(now - self.failed_at, CHECK_INTERVAL)
        else:
            self.failures = 1
            self.failed_for = 0.0
        self.failed_at = now

    def _has_recent_failure(self, now: float) -> bool:
        return self.failures > 0 and now < self.failed_at + FORGET_AFTER

    def begin(self, now: float) -> None:
        """Begin the outage at once, or prolong it."""
        if not self.is_open:
            self.calm = min(CALM_FACTOR * self.calm, MAX_CALM) if now < self.ended_at + MAX_CALM else FIRST_CALM
        self.is_open = True
        self.failed_at = now
