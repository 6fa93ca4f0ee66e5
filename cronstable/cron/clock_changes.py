"""Converts matching local times to instants, following the Debian rule for clock changes.

A gap is a range of skipped local times, and a fold is a range that occurs twice. A fixed schedule (neither minute nor
hour starts with ``*``) runs once at the end of a gap, and only in the first pass of a fold. Other schedules skip a gap
and run in both passes.

Instants are whole epoch seconds. Wall times are defined in ``cronstable.cron.compiled``.
"""

from bisect import bisect_left
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from functools import lru_cache

from msgspec import Struct

from cronstable.cron.compiled import CompiledLine

UTC_NAMES = frozenset(f"{area}{name}" for area in ("", "Etc/") for name in ("UTC", "UCT", "Universal", "Zulu"))
"""The names that share the file of UTC. In a container, a mount of /etc/localtime puts another zone there."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_EPOCH_WALL = datetime(1970, 1, 1)
EARLIEST = -86_400
"""The earliest instant searched: a day before the epoch, because 1970 begins earlier east of UTC."""
LATEST = 253_000_000_000
"""The latest instant at which a search starts (year 9987)."""


class ClockChange(Struct, frozen=True):
    """A clock change: the first instant with the new offset, and both offsets in seconds east of UTC."""

    at: int
    before: int
    after: int

    @property
    def is_gap(self) -> bool:
        """True if the change skips wall times, False if it repeats them."""
        return self.after > self.before

    @property
    def wall_low(self) -> int:
        """The first wall time that is skipped or repeated."""
        return self.at + min(self.before, self.after)

    @property
    def wall_high(self) -> int:
        """The first wall time past the change."""
        return self.at + max(self.before, self.after)


def get_offset(instant: int, zone: tzinfo) -> int:
    """Return the zone's offset at ``instant``, in seconds east of UTC."""
    return _to_seconds((_EPOCH + timedelta(seconds=instant)).astimezone(zone).utcoffset())


def to_wall(moment: date) -> int:
    """Return the wall time of a date's midnight, or of a time. Its zone is ignored."""
    time = moment.hour * 3600 + moment.minute * 60 + moment.second if isinstance(moment, datetime) else 0
    return (moment.toordinal() - _EPOCH.toordinal()) * 86_400 + time


def to_instant(wall: int, zone: tzinfo) -> int:
    """Return when the clock first reaches ``wall``: at the end of a gap, or in the first pass of a fold."""
    if not 2 * EARLIEST <= wall <= LATEST - EARLIEST:
        return wall
    change = _resolve_wall(wall, zone)
    if not isinstance(change, ClockChange):
        return wall - change
    return change.at if change.is_gap else wall - change.before


def find_reached_wall(instant: int, zone: tzinfo) -> int:
    """Return the latest wall time that the clock has reached by ``instant``. It stands still in a second pass."""
    if not EARLIEST <= instant <= LATEST:
        return instant
    local = (_EPOCH + timedelta(seconds=instant)).astimezone(zone)
    wall = instant + _to_seconds(local.utcoffset())
    fold = find_change_at(wall, zone) if local.fold else None
    return wall if fold is None else fold.wall_high - 1


@lru_cache(maxsize=2048)  # An audit asks for each time of a full history, and then again for the next such job.
def find_next(line: CompiledLine, zone: tzinfo, fixed: bool, after: int) -> int | None:
    """Return the first occurrence strictly after ``after``. Cached, because many jobs share a schedule."""
    after = max(after, EARLIEST)
    if after > LATEST:
        return None
    if isinstance(zone, timezone):
        offset = _to_seconds(zone.utcoffset(None))
        found = line.next_wall(after + offset)
        return None if found is None else found - offset
    wall = after + get_offset(after, zone)
    match = line.next_wall(wall)
    fold = find_change_at(wall, zone)
    if fold is not None and not fold.is_gap:
        in_first_pass = after < fold.at
        if fixed:
            match = match if in_first_pass else line.next_wall(fold.wall_high - 1)
        elif match is not None and match < fold.wall_high:
            return match - (fold.before if in_first_pass else fold.after)
        elif in_first_pass:
            repeated = line.next_wall(fold.wall_low - 1)
            if repeated is not None and repeated < fold.wall_high:
                return repeated - fold.after
    while match is not None:
        change = _resolve_wall(match, zone)
        if not isinstance(change, ClockChange):
            return match - change
        if not change.is_gap:
            return match - change.before
        if fixed:
            return change.at
        match = line.next_wall(change.wall_high - 1)
    return None


def find_previous(line: CompiledLine, zone: tzinfo, fixed: bool, before: int) -> int | None:
    """Return the last occurrence strictly before ``before``."""
    before = min(before, LATEST)
    if before < EARLIEST:
        return None
    if isinstance(zone, timezone):
        offset = _to_seconds(zone.utcoffset(None))
        found = line.prev_wall(before + offset)
        return None if found is None else found - offset
    wall = before + get_offset(before, zone)
    match = line.prev_wall(wall)
    fold = find_change_at(wall, zone)
    if fold is not None and not fold.is_gap:
        in_first_pass = before < fold.at
        if fixed:
            match = match if in_first_pass else line.prev_wall(fold.wall_high)
        elif match is not None and match >= fold.wall_low:
            return match - (fold.before if in_first_pass else fold.after)
        elif not in_first_pass:
            earlier = line.prev_wall(fold.wall_high)
            if earlier is not None and earlier >= fold.wall_low:
                return earlier - fold.before
    while match is not None:
        change = _resolve_wall(match, zone)
        if not isinstance(change, ClockChange):
            return match - change
        if not change.is_gap:
            return match - (change.before if fixed else change.after)
        if fixed and change.at < before:
            return change.at
        match = line.prev_wall(change.wall_low)
    return None


@lru_cache(maxsize=64)
def find_changes(zone: tzinfo, start: int, end: int) -> tuple[ClockChange, ...]:
    """Return the zone's clock changes in (start, end]. The offset is sampled every six hours."""
    found = []
    low, old = start, get_offset(start, zone)
    while low < end:
        high = min(low + 21_600, end)
        new = get_offset(high, zone)
        if new != old:
            found.append(ClockChange(_bisect_change(low, high, old, zone), old, new))
        low, old = high, new
    return tuple(found)


def find_change_at(wall: int, zone: tzinfo) -> ClockChange | None:
    """Return the clock change that skips or repeats the wall time, or None."""
    change = _resolve_wall(wall, zone)
    return change if isinstance(change, ClockChange) else None


def _resolve_wall(wall: int, zone: tzinfo) -> ClockChange | int:
    """Return the UTC offset of a wall time, or the clock change if that time is skipped or repeated."""
    naive = _EPOCH_WALL + timedelta(seconds=wall)
    before = _to_seconds(zone.utcoffset(naive))
    after = _to_seconds(zone.utcoffset(naive.replace(fold=1)))
    if before == after:
        return before
    low, high = sorted((wall - before, wall - after))
    return ClockChange(_bisect_change(low, high, before, zone), before, after)


def _bisect_change(low: int, high: int, old: int, zone: tzinfo) -> int:
    """Return the first instant in (low, high] whose offset differs from ``old``."""
    return low + 1 + bisect_left(range(low + 1, high), True, key=lambda instant: get_offset(instant, zone) != old)


def _to_seconds(offset: timedelta | None) -> int:
    return 0 if offset is None else offset.days * 86_400 + offset.seconds
