"""Maintenance windows, and the times that they cover. A node needs only its files and its clock for that."""

import math
from collections.abc import Iterable
from functools import cached_property
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds

MUTE_TAIL: Final = 600
"""The seconds after the end of a window in which its jobs stay muted."""
MAX_JOINS: Final = 2000
"""The most steps by which a span grows in each direction. Validation refuses the windows that need more."""


class Window(Struct, frozen=True):
    """An item of ``maintenance``. It begins at each time of its ``schedule``, and lasts ``length`` elapsed seconds.

    ``pauses`` is false if it only mutes. ``covers_all``: it has ``jobs: ["*"]``. ``source``: its ``file:line``.
    ``digest`` identifies when it begins and which jobs it covers.
    ``is_removed``: the files no longer have it, and it only stands for a time in which the jobs were held.
    """

    name: str
    schedule: Schedule
    length: int
    pauses: bool = True
    covers_all: bool = False
    source: str = ""
    digest: str = ""
    is_removed: bool = False

    def find_start(self, at: EpochSeconds) -> EpochSeconds | None:
        """Return the latest beginning that covers the time ``at``, or None."""
        start = self.schedule.prev_before(at + 1)
        return start if start is not None and at < start + self.length else None


class Span(Struct, frozen=True):
    """The times from ``start`` to just before ``end``, which ``windows`` cover without a break."""

    start: EpochSeconds
    end: EpochSeconds
    windows: tuple[Window, ...]
    is_cut: bool = False  # it goes on beyond ``MAX_JOINS``

    @property
    def name(self) -> str:
        """The names of the windows, as one text."""
        return ", ".join(window.name for window in self.windows)


class _Lookup(Struct, frozen=True):
    """The answer for all times from ``start`` to just before ``end``."""

    start: float
    end: float
    span: Span | None


_NO_LOOKUP: Final = _Lookup(0, 0, None)


class WindowSet:
    """The windows of a job. Jobs with the same windows share one set, and thus its last two lookups."""

    def __init__(self, members: Iterable[Window] = ()) -> None:
        self.members = tuple(members)
        self._last = self._before_last = _NO_LOOKUP

    def __bool__(self) -> bool:
        return bool(self.members)

    @cached_property
    def written(self) -> tuple[Window, ...]:
        """The windows that the files have now."""
        return tuple(window for window in self.members if not window.is_removed)

    @cached_property
    def pausing(self) -> WindowSet:
        """The windows in which nothing starts."""
        return WindowSet(window for window in self.members if window.pauses)

    @cached_property
    def muting(self) -> WindowSet:
        """The windows of the files, each for as long as it mutes."""
        return WindowSet(replace(window, length=window.length + MUTE_TAIL) for window in self.written)

    def find_span(self, at: float) -> Span | None:
        """Return the span that covers the wall time ``at``, or None. Windows that overlap or adjoin are one span."""
        return self._look_up(at).span if self.members else None

    def find_next(self, after: float) -> Span | None:
        """Return the span that covers the wall time ``after``, or else the next one."""
        found = self._look_up(after)
        if found.span is not None or found.end == math.inf:
            return found.span
        return self._look_up(found.end).span

    def list_spans(self, after: float, until: float) -> list[Span]:
        """Return the whole spans that cover any time from ``after`` to ``until``, oldest first."""
        spans = []
        while after <= until:
            found = self._look_up(after)
            if found.span is not None:
                spans.append(found.span)
            if found.end == math.inf:
                break
            after = found.end
        return spans

    def _look_up(self, at: float) -> _Lookup:
        for known in (self._last, self._before_last):
            if known.start <= at < known.end:
                return known
        found = self._search(math.floor(at))
        self._before_last, self._last = self._last, found
        return found

    def _search(self, at: EpochSeconds) -> _Lookup:
        if self._list_starts(at):
            span = self._join(at)
            return _Lookup(span.start, span.end, span)
        free_from, free_until = -math.inf, math.inf
        for window in self.members:
            if (last := window.schedule.prev_before(at + 1)) is not None:
                free_from = max(free_from, last + window.length)
            free_until = min(free_until, window.schedule.next_after(at) or math.inf)
        return _Lookup(free_from, free_until, None)

    def _list_starts(self, at: EpochSeconds) -> list[tuple[Window, EpochSeconds]]:
        """Return the windows that cover the time ``at``, each with its latest beginning."""
        return [(window, start) for window in self.members if (start := window.find_start(at)) is not None]

    def _join(self, at: EpochSeconds) -> Span:
        """Grow the covered second ``at`` to its span."""
        start = at + 1
        for _ in range(MAX_JOINS):
            firsts = (window.schedule.next_after(start - 1 - window.length) for window in self.members)
            earlier = [first for first in firsts if first is not None and first < start]
            if not earlier:
                break
            start = min(earlier)
        end = at
        is_cut = True
        for _ in range(MAX_JOINS):
            if not (covering := self._list_starts(end)):
                is_cut = False
                break
            end = max(begin + window.length for window, begin in covering)
        return Span(start, end, self._list_members(start, end), is_cut)

    def _list_members(self, start: EpochSeconds, end: EpochSeconds) -> tuple[Window, ...]:
        """Return the windows that have a part in a span, in the order of their beginning."""
        firsts = ((window.schedule.next_after(start - window.length), window) for window in self.members)
        inside = [(first, window) for first, window in firsts if first is not None and first < end]
        return tuple(window for _, window in sorted(inside, key=lambda each: each[0]))


NO_WINDOWS: Final = WindowSet()
