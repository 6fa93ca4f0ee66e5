"""Detects changed configuration files and loads them in a worker thread."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable

import anyio
from attrs import define

from cronstable.config import LoadResult, format_findings
from cronstable.config.watch import FileSnapshot, take_snapshot
from cronstable.model.clock import Clock, Seconds
from cronstable.model.finding import Severity
from cronstable.plugin.contract.host import ReloadHealth
from cronstable.plugin.contract.system import Threads

LOAD_DEADLINE: Seconds = 120.0
STAT_DEADLINE: Seconds = 20.0
CHECK_LEAD_TIME: Seconds = 2.0
"""How long before each full minute the files are checked, so that an edit applies to that minute's jobs."""
CALENDAR_REFRESH: Seconds = 7 * 86_400.0
"""How often a configuration with calendars is loaded unasked, to extend them and to warn of dates that run out."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class Reloader:
    """Checks the configuration for changes once a minute and on request."""

    _first: LoadResult
    _load: Callable[[], LoadResult]
    _clock: Clock
    _threads: Threads
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._seen: FileSnapshot | None = None
        self._watched = self._first.watched
        self._forced = False
        self._refresh_at = self._plan_refresh(self._first)
        self._sleep = anyio.CancelScope()
        at = self._clock.now().wall
        self.health = ReloadHealth(ok=True, at=at, last_success=at)
        self._previous_success = at
        self._postponed: ReloadHealth | None = None

    def postpone(self, why: str | None) -> None:
        """Report the last reload as only partly applied, or as complete if ``why`` is None.

        A newer load failure takes precedence in ``health``.
        """
        if why is not None and (self.health.ok or self.health is self._postponed):
            self._postponed = ReloadHealth(ok=False, at=self.health.at, last_success=self._previous_success, error=why)
            self.health = self._postponed
        elif why is None and self.health is self._postponed:
            wall = self._clock.now().wall
            self.health = ReloadHealth(ok=True, at=wall, last_success=wall)

    def force(self) -> None:
        """Reload now even if no file changed, and again each minute until a load succeeds."""
        self._forced = True
        self._sleep.cancel()

    async def prime(self) -> None:
        """Record the current state of the files as the baseline for detecting changes."""
        self._seen = await self._read_signature(self._watched)

    async def wait_and_check(self) -> LoadResult | None:
        """Wait until the next check is due, then return the result of ``check``."""
        # A scope that is already cancelled does not sleep, so a request between two checks is not lost.
        with self._sleep:
            await self._clock.sleep(self._compute_delay())
        self._sleep = anyio.CancelScope()
        return await self.check()

    def _compute_delay(self) -> Seconds:
        wall = self._clock.now().wall
        return (60.0 - CHECK_LEAD_TIME - wall % 60.0) % 60.0 or 60.0

    async def check(self) -> LoadResult | None:
        """Return the new configuration if it changed and is valid, or else None."""
        watched = self._watched
        seen = await self._read_signature(watched)
        is_old = self._clock.now().boot >= self._refresh_at
        if not self._forced and (seen is None or (seen == self._seen and not is_old)):
            return None
        if is_old:
            self._refresh_at = self._clock.now().boot + CALENDAR_REFRESH
        self._seen = seen
        try:
            result = await self._threads.run(self._load, timeout=LOAD_DEADLINE, lane="config")
        except TimeoutError:
            self._record_failure(f"the configuration could not be read within {LOAD_DEADLINE:g} s")
            return None
        except Exception as error:  # noqa: BLE001 - a reload must never end the daemon, whatever it meets
            self._log.exception("reading the configuration failed; the old job set stays in force")
            self._record_failure(f"{type(error).__name__}: {error}")
            return None
        self._watched = tuple(dict.fromkeys((*result.watched, *(self._watched if result.config is None else ()))))
        if result.config is None:
            errors = [f for f in result.findings if f.severity is Severity.ERROR]
            text = format_findings(errors, "text")
            self._log.error("the edited configuration is not valid; the old job set stays in force:\n%s", text)
            self._record_failure(text)
            return None
        # A request or an edit that arrived during the load may not be in its result, so it causes another load.
        self._forced = self._sleep.cancel_called
        if self._watched != watched:
            self._forced = await self._read_signature(watched) != seen or self._sleep.cancel_called
            self._seen = await self._read_signature(self._watched)
        self._refresh_at = self._plan_refresh(result)
        wall = self._clock.now().wall
        self._previous_success = self.health.last_success
        self.health = ReloadHealth(ok=True, at=wall, last_success=wall)
        return result

    def _plan_refresh(self, result: LoadResult) -> Seconds:
        has_calendars = result.config is not None and any(job.schedule.calendars for job in result.config.jobs)
        return self._clock.now().boot + CALENDAR_REFRESH if has_calendars else math.inf

    def _record_failure(self, error: str) -> None:
        self.health = ReloadHealth(
            ok=False, at=self._clock.now().wall, last_success=self.health.last_success, error=error
        )

    async def _read_signature(self, paths: tuple[str, ...]) -> FileSnapshot | None:
        try:
            return await self._threads.run(lambda: take_snapshot(paths), timeout=STAT_DEADLINE, lane="config")
        except TimeoutError:
            self._log.warning("the configuration files could not be checked within %g s", STAT_DEADLINE)
            return None
