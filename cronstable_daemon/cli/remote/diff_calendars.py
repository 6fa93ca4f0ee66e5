"""Rebuilds the calendars that the jobs have before an edit, from their definitions."""

from collections.abc import Mapping

from msgspec import Struct, field

from cronstable.cron.exclusions import UNREAD_HORIZON, NamedCalendar, Outside
from cronstable.model.definition import read_calendar
from cronstable.model.job import Json
from cronstable_daemon.model.decoding import decode_as


class _Dates(Struct, frozen=True):
    dates: list[str]
    horizon: str | None = None


class OldCalendars(Struct):
    """``defined`` is the result of ``define_calendars``. Each calendar is built once, because many jobs share it."""

    defined: Mapping[str, Json]
    _named: dict[str, NamedCalendar] = field(default_factory=dict)
    _outsides: dict[tuple[str, ...], Outside] = field(default_factory=dict)

    def select(self, keys: Mapping[str, Json]) -> list[NamedCalendar]:
        """Return the calendars for the ``except`` and ``onlyOn`` in a job's definition."""
        found = [self._find(name) for name in decode_as(list[str], keys.get("except")) or ()]
        only_on = keys.get("onlyOn")
        # A child can have several lists: its own, and those of its ancestors.
        limits = decode_as(list[tuple[str, ...]], only_on) or [decode_as(tuple[str, ...], only_on) or ()]
        for names in filter(None, limits):
            if names not in self._outsides:
                self._outsides[names] = Outside.of([self._find(name) for name in names])
            found.append(self._outsides[names])
        return found

    def _find(self, name: str) -> NamedCalendar:
        if name not in self._named:
            self._named[name] = self._read(name) or NamedCalendar(name, (), UNREAD_HORIZON)
        return self._named[name]

    def _read(self, name: str) -> NamedCalendar | None:
        if (found := decode_as(_Dates, self.defined.get(name))) is None:
            return None
        try:
            return read_calendar(name, found.dates, found.horizon)
        except ValueError:
            return None
