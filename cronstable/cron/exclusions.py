"""Named calendars: the days and times in which a job with ``except`` or ``onlyOn`` is not due."""

import hashlib
from bisect import bisect_right
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, tzinfo
from typing import Final, override

from cronstable.cron.clock_changes import EARLIEST, LATEST, find_reached_wall, to_instant, to_wall

UNREAD_HORIZON: Final = date(1970, 1, 1)
"""The horizon of a calendar whose file has never answered. Any day may be excluded, so none counts as free."""

type _Edges = tuple[int, ...]
"""Ordered ranges that do not touch, as start, end, start, end and so on. An end is not part of its range."""


@dataclass(frozen=True, slots=True)
class Exclusion:
    """One entry of a calendar. As in iCalendar, ``end`` is not part of it. ``label`` names the holiday or event.

    Dates mean whole days in the job's zone. Times without a zone are in the job's zone too.
    """

    start: date | datetime
    end: date | datetime
    label: str = ""

    @property
    def is_gap(self) -> bool:
        """True for the time between two entries of the calendars in ``onlyOn``."""
        return isinstance(self, _Gap)

    def __str__(self) -> str:
        """Return the range for people to read. A range of days ends with its last day."""
        if isinstance(self.start, datetime) or isinstance(self.end, datetime):
            return f"{self.start.isoformat()} to {self.end.isoformat()}"
        return f"{self.start}..{self.end - timedelta(1)}" if (self.end - self.start).days > 1 else str(self.start)


class _Gap(Exclusion):
    __slots__ = ()


@dataclass(frozen=True, slots=True)
class NamedCalendar:
    """An entry of the section ``calendars``. Two are equal if they have one name and exclude the same times.

    ``horizon``: the first day whose dates are not known, or None. All times from that day on are excluded.
    """

    name: str
    exclusions: tuple[Exclusion, ...] = field(compare=False, repr=False)
    horizon: date | None = None
    digest: bytes = field(init=False, repr=False)
    _walls: _Edges = field(init=False, compare=False, repr=False)
    _instants: _Edges = field(init=False, compare=False, repr=False)
    searches: dict[Hashable, int | None] = field(init=False, compare=False, repr=False, default_factory=dict)
    """The results of long searches for an occurrence. They are kept here to be freed with the calendar."""

    def __post_init__(self) -> None:
        walls: list[tuple[int, int]] = []
        instants: list[tuple[int, int]] = []
        for entry in self._list_entries():
            ranges = instants if _is_absolute(entry) else walls
            ranges.append((_to_seconds(entry.start), _to_seconds(entry.end)))
        object.__setattr__(self, "_walls", _merge(walls))
        object.__setattr__(self, "_instants", _merge(instants))
        object.__setattr__(self, "digest", hashlib.sha256(repr((self._walls, self._instants)).encode()).digest())

    @property
    def only_on(self) -> tuple[str, ...]:
        """The names in an ``onlyOn``, if this calendar of a schedule stands for that key. It excludes all else."""
        return ()

    def find_range(self, t: int, zone: tzinfo) -> tuple[int, int] | None:
        """Return the start and the end of an excluded range around ``t``, or None if ``t`` is not excluded."""
        # A time is inside a range if an odd number of edges come before it.
        if (i := bisect_right(self._instants, t)) % 2:
            return self._instants[i - 1], self._instants[i]
        if self._walls and (i := bisect_right(self._walls, find_reached_wall(t, zone))) % 2:
            return to_instant(self._walls[i - 1], zone), to_instant(self._walls[i], zone)
        return None

    def find_free_end(self, t: int, zone: tzinfo) -> int | None:
        """Return the first excluded time from ``t`` on, or None."""
        if self.find_range(t, zone) is not None:
            return t
        i, k = bisect_right(self._instants, t), bisect_right(self._walls, find_reached_wall(t, zone))
        return min((*self._instants[i : i + 1], *(to_instant(w, zone) for w in self._walls[k : k + 1])), default=None)

    def find_free_start(self, t: int, zone: tzinfo) -> int:
        """Return where the free time around ``t`` begins. ``t`` must not be excluded."""
        ends = [min(t, EARLIEST)]
        if i := bisect_right(self._instants, t):
            ends.append(self._instants[i - 1])
        if i := bisect_right(self._walls, find_reached_wall(t, zone)):
            ends.append(to_instant(self._walls[i - 1], zone))
        return max(ends)

    def find_exclusions(self, t: int, zone: tzinfo) -> tuple[Exclusion, ...]:
        """Return the entries that exclude ``t``."""
        if self.find_range(t, zone) is None:
            return ()
        wall = find_reached_wall(t, zone)
        found = []
        for entry in self._list_entries():
            at = t if _is_absolute(entry) else wall
            if _to_seconds(entry.start) <= at < _to_seconds(entry.end):
                found.append(entry)
        return tuple(found)

    def _list_entries(self) -> Iterable[Exclusion]:
        yield from self.exclusions
        if self.horizon is not None:
            yield Exclusion(self.horizon, date.max, "beyond the dates that are known")


@dataclass(frozen=True, slots=True)
class Outside(NamedCalendar):
    """The calendar that stands for ``onlyOn``. It excludes all times that none of its ``sources`` has.

    So everything that follows ``except`` follows ``onlyOn`` too, also the stored versions and dates.
    """

    sources: tuple[NamedCalendar, ...] = field(default=(), compare=False, repr=False)
    _inside: NamedCalendar = field(init=False, compare=False, repr=False)
    _has_times: bool = field(init=False, compare=False, repr=False)

    @staticmethod
    def of(sources: Sequence[NamedCalendar]) -> Outside:
        """Return the calendar for an ``onlyOn`` with these calendars, which are sorted by name."""
        name = name_outside([each.name for each in sources])
        return Outside(name, (), find_horizon(sources), tuple(sources))

    def __post_init__(self) -> None:
        super().__post_init__()
        inside = NamedCalendar("", tuple(entry for each in self.sources for entry in each.exclusions))
        object.__setattr__(self, "_inside", inside)
        object.__setattr__(self, "_has_times", any(isinstance(entry.start, datetime) for entry in inside.exclusions))
        object.__setattr__(self, "digest", hashlib.sha256(self.digest + inside.digest).digest())

    @property
    @override
    def only_on(self) -> tuple[str, ...]:
        return tuple(each.name for each in self.sources)

    @override
    def find_range(self, t: int, zone: tzinfo) -> tuple[int, int] | None:
        return super().find_range(t, zone) or self._find_gap(t, zone)

    @override
    def find_free_end(self, t: int, zone: tzinfo) -> int | None:
        end = t
        # A range of days and a range of instants can overlap.
        while (found := self._inside.find_range(end, zone)) is not None:
            end = max(end + 1, found[1])
        unknown_from = super().find_free_end(t, zone)
        return end if unknown_from is None else min(end, unknown_from)

    @override
    def find_exclusions(self, t: int, zone: tzinfo) -> tuple[Exclusion, ...]:
        if super().find_range(t, zone) is not None:
            return super().find_exclusions(t, zone)
        if (gap := self._find_gap(t, zone)) is None:
            return ()
        start, end = (datetime.fromtimestamp(min(edge, LATEST), zone) for edge in gap)
        span = (start, end) if self._has_times else (start.date(), end.date())
        return (_Gap(*span, "not in `onlyOn`"),)

    def _find_gap(self, t: int, zone: tzinfo) -> tuple[int, int] | None:
        end = self._inside.find_free_end(t, zone)
        if end == t:
            return None
        return self._inside.find_free_start(t, zone), _to_seconds(date.max) if end is None else end


def name_outside(names: Sequence[str]) -> str:
    """Return the name of the calendar that stands for an ``onlyOn``.

    It is stored, in ``Schedule.text`` and with the dates. Release 3.0 reads it there as one more name in ``except``.
    """
    return f"outside {' or '.join(names)}"


def find_horizon(calendars: Iterable[NamedCalendar]) -> date | None:
    """Return the first day that one of the calendars does not know, or None."""
    return min((each.horizon for each in calendars if each.horizon is not None), default=None)


def _is_absolute(entry: Exclusion) -> bool:
    return isinstance(entry.start, datetime) and entry.start.tzinfo is not None


def _to_seconds(moment: date) -> int:
    """Return the instant of a time with a zone, or else the wall time."""
    offset = moment.utcoffset() if isinstance(moment, datetime) else None
    return to_wall(moment) - (int(offset.total_seconds()) if offset else 0)


def _merge(ranges: list[tuple[int, int]]) -> _Edges:
    edges: list[int] = []
    for start, end in sorted(ranges):
        if edges and start <= edges[-1]:
            edges[-1] = max(edges[-1], end)
        elif start < end:
            edges += start, end
    return tuple(edges)
