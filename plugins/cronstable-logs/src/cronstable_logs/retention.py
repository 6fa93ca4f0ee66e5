"""Removes old logs, by age and by total size. Every call here blocks."""

import heapq
from collections.abc import Callable, Container, Iterator
from typing import Final

from msgspec import Struct

from cronstable.api import Seconds
from cronstable_logs.location import HEARTBEAT, Entry, Location
from cronstable_logs.shares import compute_share

ACTIVE_FOR: Final[Seconds] = 6 * HEARTBEAT
"""How long after its last change a log without an end counts as that of an active run."""
KEEP_UNKNOWN: Final[Seconds] = 400 * 86_400
"""How long the newest log of a job that this node lacks is spared. Another node may run that job once a year."""
_ENTRIES_AT_ONCE: Final = 20_000


class Limits(Struct, frozen=True):
    """The age and the total size of logs. None is no limit. With ``spares_newest``, a job's newest log stays."""

    keep: Seconds | None
    max_size: int | None
    spares_newest: bool = False


class _Usage(Struct):
    """A job's latest finished log, and the bytes of its older and of its active ones."""

    latest: Entry | None = None
    older: int = 0
    active: int = 0

    def add_finished(self, entry: Entry) -> None:
        if self.latest is None or _get_order(entry) > _get_order(self.latest):
            self.older += self.latest.size if self.latest else 0
            self.latest = entry
        else:
            self.older += entry.size


class Sweep:
    """One pass over a location. ``now`` is None if the time is in doubt. Then no log is removed for its age.

    ``known`` has the folders of this node's jobs.
    Afterwards, ``size`` is the total that is left, and ``evicted`` the number of logs that were removed for space.
    """

    def __init__(
        self,
        location: Location,
        limits: Limits,
        now: float | None,
        is_stopped: Callable[[], bool],
        known: Container[str] = (),
    ) -> None:
        self._location, self._limits, self._now, self._is_stopped = location, limits, now, is_stopped
        self._known = known
        self.size = 0
        self.evicted = 0
        self.error: OSError | None = None

    def run(self) -> None:
        usages = {folder: self._remove_expired(folder) for folder in self._location.list_folders()}
        latest = [usage.latest for usage in usages.values() if usage.latest]
        older = [usage.older for usage in usages.values()]
        self.size = sum(older) + sum(entry.size for entry in latest) + sum(each.active for each in usages.values())
        if (limit := self._limits.max_size) is None or self.size <= limit:
            return
        # The jobs that take the most space give way. A tenth is freed, so that the next pass is not due at once.
        share = compute_share(older, sum(older) - (self.size - limit * 9 // 10))
        for folder, usage in usages.items():
            self._remove_oldest(folder, usage, usage.older - share)
        excess = sum(entry.size for entry in latest) - limit
        for entry in sorted(latest, key=lambda entry: (-entry.size, entry.changed_at)):
            if excess > 0:
                excess -= self._evict(entry)

    def _remove_expired(self, folder: str) -> _Usage:
        usage = _Usage()
        spared: list[Entry] = []
        for entry in self._scan(folder):
            if self._is_active(entry):
                usage.active += entry.size
            elif not self._is_older(entry, self._limits.keep):
                usage.add_finished(entry)
            elif self._may_spare(entry):
                spared = self._keep_newest_run(spared, entry)
            else:
                self._remove(entry)
        has_newer = usage.latest is not None
        for entry in spared:
            if has_newer:
                self._remove(entry)
            else:
                usage.add_finished(entry)
        return usage

    def _is_older(self, entry: Entry, age: Seconds | None) -> bool:
        return age is not None and self._now is not None and self._now - entry.changed_at > age

    def _may_spare(self, entry: Entry) -> bool:
        if not self._limits.spares_newest:
            return False
        return entry.name.folder in self._known or not self._is_older(entry, KEEP_UNKNOWN)

    def _keep_newest_run(self, spared: list[Entry], entry: Entry) -> list[Entry]:
        """Return the entries of the newer of two runs, and remove the other's. In a folder, a run can have several."""
        if not spared or spared[0].name == entry.name:
            return [*spared, entry]
        if _get_order(entry) < max(map(_get_order, spared)):
            self._remove(entry)
            return spared
        for each in spared:
            self._remove(each)
        return [entry]

    def _remove_oldest(self, folder: str, usage: _Usage, excess: int) -> None:
        while excess > 0 and usage.latest:
            newest, before = _get_order(usage.latest), excess
            older = (each for each in self._scan(folder) if _get_order(each) < newest and not self._is_active(each))
            for entry in heapq.nsmallest(_ENTRIES_AT_ONCE, older, key=_get_order):
                if excess > 0:
                    excess -= self._evict(entry)
            if excess == before:
                return

    def _scan(self, folder: str) -> Iterator[Entry]:
        """Yield the entries of a job. A folder that belongs to somebody else is no error."""
        if not self._is_stopped():
            try:
                yield from self._location.scan(folder)
            except PermissionError:
                return
            except OSError as error:
                self._note(error)

    def _is_active(self, entry: Entry) -> bool:
        is_recent = self._now is None or self._now - entry.changed_at < ACTIVE_FOR
        try:
            return is_recent and not self._location.has_ended(entry)
        except OSError as error:
            self._note(error)
            return True

    def _evict(self, entry: Entry) -> int:
        """Remove an entry for its size, and return the bytes that this freed."""
        if not self._remove(entry):
            return 0
        self.size -= entry.size
        self.evicted += 1
        return entry.size

    def _remove(self, entry: Entry) -> bool:
        if self._is_stopped():
            return False
        try:
            self._location.remove(entry)
        except OSError as error:
            self._note(error)
            return False
        return True

    def _note(self, error: OSError) -> None:
        """Go on after the error of one log or job. Raise if the whole location fails, which ends the pass."""
        self.error = error
        if not isinstance(error, PermissionError):
            self._location.list_folders()


def _get_order(entry: Entry) -> tuple[float, str]:
    return entry.changed_at, entry.name.stem
