"""Keeps a node's event through a maintenance window, if no later check could find its cause again.

The other events need nothing of this: their monitors look again after the mute.
"""

from typing import Final

from attrs import define
from msgspec import Struct, to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.plugin.contract.notifier import HealthChange
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.state.client import Absent, StateClient, Stored, Unavailable
from cronstable_daemon.model.decoding import decode_as

DOCUMENT: Final = "deferred-events"
CHECK_INTERVAL: Final[Seconds] = 60.0
EVENTS_KEPT: Final = 10


class _Deferred(Struct, frozen=True):
    events: tuple[HealthChange, ...] = ()


@define(kw_only=True, eq=False, repr=False, slots=False)
class DeferredEvents:
    """Stores such events during the mute. After it, the node that deletes the document sends them."""

    _loaded: LoadedConfig
    _state: StateClient
    _mutes: Mutes
    _reports: ReportSender
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._unsaved: list[HealthChange] = []
        self._may_be_stored = False
        self._woken = EventWakeup()

    def load(self) -> None:
        """Check again, because an edit may have added or ended a window."""
        self._may_be_stored |= bool(self._loaded.config.site_windows)
        self._woken.set()

    def announce(self, message: HealthChange) -> None:
        """Send an event now, or at the end of the mute."""
        if self._mutes.covers_nodes:
            self._unsaved.append(message)
            self._woken.set()
        else:
            self._reports.announce(message)

    async def run(self) -> None:
        """Check until cancelled. Without a window for all jobs, only a reload wakes this loop."""
        while True:
            self._woken.clear()
            if self._mutes.covers_nodes:
                self._may_be_stored = True  # by another node too
                await self._save()
            else:
                await self._release()
            has_work = self._may_be_stored or self._loaded.config.site_windows
            await self._woken.wait(time_until_next_tick(CHECK_INTERVAL, self._clock.now()) if has_work else None)

    async def _save(self) -> None:
        if not self._unsaved or isinstance(found := await self._state.get(DOCUMENT), Unavailable):
            return
        count = len(self._unsaved)
        events = (*_read(found), *self._unsaved)[-EVENTS_KEPT:]
        version = found.version if isinstance(found, Stored) else None
        if isinstance(await self._state.put(DOCUMENT, to_builtins(_Deferred(events)), version), Stored):
            del self._unsaved[:count]

    async def _release(self) -> None:
        while self._unsaved:
            self._reports.announce(self._unsaved.pop(0))
        if not self._may_be_stored:
            return
        found = await self._state.get(DOCUMENT)
        if isinstance(found, Absent) or not self._state.configured:
            self._may_be_stored = False
        elif isinstance(found, Stored) and isinstance(await self._state.delete(DOCUMENT, found.version), Absent):
            for message in _read(found):
                self._reports.announce(message)


def _read(found: Stored | Absent) -> tuple[HealthChange, ...]:
    deferred = decode_as(_Deferred, found.data) if isinstance(found, Stored) else None
    return () if deferred is None else deferred.events
