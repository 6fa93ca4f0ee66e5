"""What a calendar source receives and returns. It runs when the configuration is loaded, and at no other time."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date
from typing import Protocol

from cronstable.cron.exclusions import Exclusion
from cronstable.model.finding import Problem


class CalendarContext(Protocol):
    """The calendar that is being loaded."""

    @property
    def name(self) -> str:
        """The calendar's key in the section ``calendars``."""

    @property
    def now(self) -> float:
        """The Unix time of the load."""

    def resolve_path(self, path: str) -> str:
        """Return the path of a file that is named relative to the configuration file."""

    def read_text(self, path: str, limit: int) -> str:
        """Read such a file of at most ``limit`` bytes, or raise ``OSError``. A change to it causes a reload.

        Bytes that are not UTF-8 become lone surrogates, as with ``surrogateescape``.
        """


@dataclass(frozen=True, slots=True)
class CalendarDates:
    """The times that a source excludes.

    ``horizon``: the first day that an endless source has not computed, or None if the list is complete. No job that
    uses the calendar is due from that day on, so it must lie years ahead.
    ``advisories``: warnings, with paths that start below the source's key.
    """

    exclusions: Sequence[Exclusion]
    horizon: date | None = None
    advisories: Sequence[Problem] = ()
