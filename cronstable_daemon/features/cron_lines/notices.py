"""Remembers what the messages have told, and limits their number."""

from collections.abc import Mapping, Set
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds

DAY: Final[Seconds] = 86_400.0
DAILY_MESSAGES: Final = 3
"""The limit for each crontab. A user who toggles a line thus delays no message about another user."""


class Notice(Struct, frozen=True):
    """What the messages have told of one crontab, and their Unix times. This is stored.

    ``jobs`` has the name of each job whose line is active, and the ``key`` of each change.
    """

    jobs: frozenset[str] = frozenset()
    sent_at: tuple[float, ...] = ()

    def keep_current(self, keys: Set[str], now: float) -> Notice:
        """Return the notice without the findings that are gone, and without the times before the last day."""
        return Notice(self.jobs.intersection(keys), tuple(at for at in self.sent_at if abs(now - at) < DAY))

    def select_news(self, keys: Set[str]) -> Set[str]:
        """Return the findings that need a message. At the limit, they wait."""
        if len(self.sent_at) >= DAILY_MESSAGES:
            return set()
        return keys - self.jobs

    def add_message(self, keys: Set[str], now: float) -> Notice:
        """Return the notice after a message about these findings."""
        return Notice(self.jobs.union(keys), (*self.sent_at, now))


class Notices(Struct, frozen=True):
    """The stored document of one machine."""

    by_crontab: Mapping[str, Notice] = {}
