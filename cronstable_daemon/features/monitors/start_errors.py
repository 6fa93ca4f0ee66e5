"""Sends the message about the errors that a daemon has started with, in the order and limit of a refused start."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.config_faults import add_missing_files
from cronstable.plugin.contract.notifier import HealthChange
from cronstable.plugin.contract.system import Threads
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.lifecycle.refusal_record import RefusalRecord
from cronstable_daemon.lifecycle.reload import Reloader

RECORD_TIMEOUT: Final[Seconds] = 5.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class StartErrorSender:
    """Sends the messages of ``FailingReloads``. From the first applied reload on, they go the usual way."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _reloader: Reloader
    _reports: ReportSender
    _record: RefusalRecord
    _threads: Threads
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._is_repaired = False

    def load(self) -> None:
        """End the daily limit at the first configuration without errors."""
        if not self._is_repaired and not self._loaded.config.faults:
            self._is_repaired = True
            self._tasks.start_soon(self._write, self._record.clear)

    def is_selected(self, event: str, *, stops_jobs: bool = False) -> bool:
        """Return True if the event has a destination."""
        return bool(self._reloader.reporters_of_start) or self._reports.is_selected(event, stops_jobs=stops_jobs)

    def announce(self, message: HealthChange) -> None:
        """Queue a message, unless an earlier start has delivered it within a day."""
        if message.event == "reload_failure" and self._reloader.reporters_of_start:
            self._tasks.start_soon(self._send_if_due, message)
        else:
            self._reports.announce(message)

    async def _send_if_due(self, message: HealthChange) -> None:
        choices = self._reloader.reporters_of_start
        errors = add_missing_files(message.detail, (fault.file for fault in self._loaded.config.faults))
        is_due = True  # A second message is better than none.
        with suppress(TimeoutError):
            is_due = await self._threads.run(partial(self._record.is_due, errors, message.at), timeout=RECORD_TIMEOUT)
        if is_due:
            note = partial(self._note_delivery, errors)
            await self._reports.announce_to_first(replace(message, detail=errors), choices, note)

    def _note_delivery(self, errors: str) -> None:
        # Failed tries are not noted, because they end with this daemon. The next one must not wait.
        if not self._is_repaired:
            note = partial(self._record.note_attempt, errors, self._clock.now().wall, is_delivered=True)
            self._tasks.start_soon(self._write, note)

    async def _write(self, call: Callable[[], None]) -> None:
        with suppress(TimeoutError):
            await self._threads.run(call, timeout=RECORD_TIMEOUT)
