"""Decides when a leader counts as blocked, and when it gives way: it releases the lease for another node."""

import math
from typing import Final

from cronstable.model.clock import Seconds
from cronstable.model.cluster_view import Blocked

LOG_FULL: Final = "log-full"
MAX_GIVE_WAY_DELAY: Final[Seconds] = 600.0
SLOW_OPENING: Final = Blocked(
    "log-slow",
    "the claim log is still being read",
    "check why the store answers slowly, or shorten cluster.catchUp.window",
)


def describe_silence(detail: str) -> Blocked:
    """Describe a claim log that does not answer although the lease does."""
    text = "the claim log does not answer"
    if detail:
        text += f" ({detail})"
    return Blocked("log-unavailable", text, "check the store, and this node's connection and permissions")


def describe_full_log(detail: str) -> Blocked:
    """Describe a claim log that stays full."""
    text = "the claim log has no room"
    if detail:
        text += f" ({detail})"
    return Blocked(LOG_FULL, text, "free space in the store, or shorten cluster.catchUp.window")


def describe_slow_clock(lag: Seconds) -> Blocked:
    """Describe a clock that is behind the times that the log has decided."""
    text = f"the wall clock of this node is {lag:.0f} s behind the claim log"
    remedy = "correct this clock; if it is right, wait that long, or delete the claim log"
    return Blocked("clock-behind", text, remedy)


class LogHealth:
    """Follows the failures of one election's claim log. All times are boot times."""

    def __init__(self, ttl: Seconds) -> None:
        self._ttl = ttl
        self._problem: Blocked | None = None
        self._shown_until = 0.0
        self._since: float | None = None
        self._failed_at = 0.0
        self._resignations = 0
        self._opening_since: float | None = None
        self.outages = 0
        """The number of times that failures have begun. Those within one ttl of the last failure do not count."""

    def record_opening(self, boot: float) -> Blocked | None:
        """Record that the term is not open yet. Return ``SLOW_OPENING`` after one ttl without another problem.

        This is no reason to give way, because the next leader would have to begin again.
        """
        if self._opening_since is None:
            self._opening_since = boot
        if boot < self._opening_since + self._ttl or self.get_problem(boot) not in (None, SLOW_OPENING):
            return None
        self._problem = SLOW_OPENING
        self._shown_until = boot + self._ttl
        return SLOW_OPENING

    def record_failure(self, problem: Blocked, boot: float, *, is_definite: bool) -> None:
        """Record a failed call. Unless it ``is_definite``, it counts only if the failures last for a ttl."""
        if self._since is None:
            self._since = boot
            if boot > self._failed_at + self._ttl:
                self.outages += 1
        self._failed_at = boot
        if is_definite or boot >= self._since + self._ttl or self.get_problem(boot) not in (None, SLOW_OPENING):
            self._problem = problem
            self._shown_until = math.inf

    def record_success(self) -> None:
        """Record that this leader can claim again."""
        self._problem = None
        self._since = None
        self._resignations = 0
        self._opening_since = None

    def stop_leading(self) -> None:
        """Forget the problem, unless the node has given way because of it."""
        self._opening_since = None
        if self._since is not None or self._problem is SLOW_OPENING:
            self._problem = self._since = None

    def get_problem(self, boot: float) -> Blocked | None:
        """Return why this node cannot start jobs, while it leads or has just resigned for that reason."""
        return self._problem if boot < self._shown_until else None

    @property
    def is_failing(self) -> bool:
        """Whether a call has failed in this term, and none has succeeded since."""
        return self._since is not None

    def should_give_way(self, delay: Seconds) -> bool:
        """Return True once the failures have lasted for ``delay``, which doubles with each resignation in a row."""
        wait = min(delay * 2 ** min(self._resignations, 10), max(delay, MAX_GIVE_WAY_DELAY))
        return self._since is not None and self._failed_at >= self._since + wait

    def give_way(self, boot: float, seconds: Seconds) -> None:
        """Record that this node leaves the lease to others for ``seconds``."""
        self._since = None
        self._shown_until = boot + seconds + self._ttl
        self._resignations += 1
