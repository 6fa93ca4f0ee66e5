"""Remembers what the messages have told, and limits their number."""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable_daemon.system_cron.duplicates import Duplicate

DAY: Final[Seconds] = 86_400.0
DAILY_MESSAGES: Final = 3
"""The limit for each crontab. A user who toggles a line thus delays no message about another user."""


class Notice(Struct, frozen=True):
    """The ``jobs`` of one crontab that a message has named, and the Unix times of the messages. This is stored."""

    jobs: frozenset[str] = frozenset()
    sent_at: tuple[float, ...] = ()

    def keep_current(self, lines: Sequence[Duplicate], now: float) -> Notice:
        """Return the notice without the jobs whose lines are gone, and without the times before the last day."""
        jobs = self.jobs.intersection(each.job.name for each in lines)
        return Notice(jobs, tuple(at for at in self.sent_at if abs(now - at) < DAY))

    def select_news(self, lines: Sequence[Duplicate]) -> list[Duplicate]:
        """Return the lines that need a message. At the limit, they wait."""
        if len(self.sent_at) >= DAILY_MESSAGES:
            return []
        return [each for each in lines if each.job.name not in self.jobs]

    def add_message(self, lines: Sequence[Duplicate], now: float) -> Notice:
        """Return the notice after a message about these lines."""
        return Notice(self.jobs.union(each.job.name for each in lines), (*self.sent_at, now))


class Notices(Struct, frozen=True):
    """The stored document of one machine."""

    by_crontab: Mapping[str, Notice] = {}
