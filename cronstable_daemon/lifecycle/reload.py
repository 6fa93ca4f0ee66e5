"""Detects changed configuration files and loads them in a worker thread."""

import logging
import math
from collections.abc import Callable

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.config import Config, LoadResult, format_findings
from cronstable.model.clock import Clock, Seconds
from cronstable.model.config_faults import BEGINNINGS, ReloadCause
from cronstable.model.finding import Severity
from cronstable.plugin.contract.host import ReloadHealth
from cronstable.plugin.contract.system import Threads
from cronstable.plugin.descriptors import Section
from cronstable_daemon.lifecycle import reload_rules as rules
from cronstable_daemon.lifecycle.past_windows import keep_past_windows
from cronstable_daemon.loading.watch import FileSnapshot, take_snapshot

LOAD_DEADLINE: Seconds = 120.0
STAT_DEADLINE: Seconds = 20.0
CHECK_LEAD_TIME: Seconds = 2.0
"""How long before each full minute the files are checked, so that an edit applies to that minute's jobs."""
SHORT_QUIET: Seconds = 1.5
"""How long changed files must stay the same before they apply. It ends before the full minute."""
LONG_QUIET: Seconds = 5.0
"""How long they must stay the same after they were seen changing, or if they have lost a section."""
SETTLE_DEADLINE: Seconds = 30.0
"""How long a check waits for files that keep changing, before it counts as failed."""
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
        assert self._first.config is not None, "a daemon starts only with a valid configuration"
        self._config = self._first.config
        self._watched = self._first.watched
        self._seen: FileSnapshot = {}  # at the last check
        self._applied: FileSnapshot = {}  # when the configuration in force was loaded
        self._must_load = bool(self._first.unanswered)  # even if no file has changed
        self._unanswered = set(self._first.unanswered)  # at the last look
        self._is_unsettled = False  # the files were seen changing, and have not settled since
        self._refresh_at = self._plan_refresh(self._config)
        self._sleep = anyio.CancelScope()
        self._is_requested = self._is_idle = False
        at = self._clock.now().wall
        self.health = ReloadHealth(ok=True, at=at, last_success=at)
        self._previous_success = at
        self._postponed: ReloadHealth | None = None
        self.report_faults(self._config)
        self._first.on_applied()

    @property
    def has_faults_of_start(self) -> bool:
        """True while the daemon lacks a part of the configuration that it has started with."""
        return self._config is self._first.config and bool(self._config.faults)

    @property
    def reporters_of_start(self) -> tuple[Section, ...]:
        """The ``report`` blocks that can tell of the faults of the start, best first. Empty without such faults."""
        return self._first.reporters if self.has_faults_of_start else ()

    def report_faults(self, config: Config) -> None:
        """Report the parts of ``config`` that cannot be used, or the last reload as complete if there are none."""
        faults = config.explain_faults()
        if config.is_partly_usable:
            self.postpone(f"{BEGINNINGS[ReloadCause.PARTLY_USABLE]}{faults}", faults)
        else:
            self.postpone(faults)

    def postpone(self, why: str | None, faults: str | None = None) -> None:
        """Report the last reload as only partly applied, or as complete if ``why`` is None.

        A newer load failure takes precedence in ``health``. ``faults`` is as in ``ReloadHealth``.
        """
        if why is not None and (self.health.ok or self.health is self._postponed):
            self._postponed = ReloadHealth(
                ok=False, at=self.health.at, last_success=self._previous_success, error=why, faults=faults
            )
            self.health = self._postponed
        elif why is None and self.health is self._postponed:
            wall = self._clock.now().wall
            self.health = ReloadHealth(ok=True, at=wall, last_success=wall)

    def force(self) -> None:
        """Apply the files now, as they are. If they are invalid, each later check loads them until they are valid."""
        self._is_requested = True
        self._sleep.cancel()

    async def prime(self) -> None:
        """Record the current state of the files as the baseline for detecting changes."""
        self._seen = self._applied = await self._look() or {}
        if rules.is_outdated(self._first, self._seen):  # Seconds can pass between the first load and this call.
            self._must_load = True

    async def wait_and_check(self) -> LoadResult | None:
        """Wait until the next check is due, then return the result of ``check``."""
        self._is_idle = True
        await self._pause(self._compute_delay())
        self._is_idle = False
        return await self.check()

    async def check_early_if_changed(self) -> None:
        """Bring the next check forward if a file has changed since the last one."""
        seen = await self._look() if self._is_idle else None
        if self._is_idle and seen is not None and rules.list_changed(self._seen, seen):
            self._sleep.cancel()

    async def _pause(self, seconds: Seconds) -> None:
        """Sleep, but not beyond a request."""
        if seconds > 0 and not self._is_requested:
            with anyio.CancelScope() as self._sleep:
                await self._clock.sleep(seconds)

    def _compute_delay(self) -> Seconds:
        """Return the time until the next check, shortly before a full minute. It is never 0."""
        wall = self._clock.now().wall
        return (60.0 - CHECK_LEAD_TIME - wall % 60.0) % 60.0 or 60.0

    async def check(self) -> LoadResult | None:
        """Return a new configuration to apply, or None."""
        result = None if self._is_requested else await self._check_unasked()
        # A request ends the wait for settled files too.
        return await self._check_on_request() if result is None and self._is_requested else result

    async def _check_on_request(self) -> LoadResult | None:
        """Accept the files as they are. A request or an edit that arrives during the load causes another load."""
        self._is_requested = False
        self._is_unsettled = False
        self._must_load = True
        seen = self._seen = await self._look() or {}
        result = await self._read()
        if result is None:
            return None
        config = self._unpack(result)
        if config is None:
            return None
        if not seen.keys() >= set(result.watched):
            self._seen = {**(await self._look() or {}), **seen}
        return self._accept(result, config)

    async def _check_unasked(self) -> LoadResult | None:
        """Accept changed files once they have settled, unless the change looks like an accident."""
        if (seen := await self._look()) is None:
            return None
        before = self._seen
        is_old = self._clock.now().boot >= self._refresh_at
        if not (is_old or self._must_load or rules.list_changed(before, seen) or await self._has_other_faults()):
            return None
        if (result := await self._read_settled(seen)) is None:
            return None
        if is_old:
            # If this load fails, the repair of the files causes the next.
            self._refresh_at = self._clock.now().boot + CALENDAR_REFRESH
        if (config := self._unpack(result)) is None:
            return None
        loss = rules.explain_loss(self._config, config, self._seen)
        why = loss or rules.explain_emptied(self._applied, before, self._seen)
        if why is None:
            return self._accept(result, config)
        self._must_load = loss is None  # An emptied file applies at the next check. A lost section needs a signal.
        self._refuse(why)
        return None

    async def _has_other_faults(self) -> bool:
        """Return True if something that was missing may be back. No watched file shows that for a user."""
        if not self._config.faults or self.health is not self._postponed:
            return False
        result = await self._read()
        return result is None or result.config is None or result.config.faults != self._config.faults

    async def _read_settled(self, seen: FileSnapshot) -> LoadResult | None:
        """Load until the files are the same before a load and some seconds later. Return None if that fails."""
        deadline = self._clock.now().boot + SETTLE_DEADLINE
        while True:
            began = self._clock.now().boot
            result = await self._read()
            if result is None:
                self._must_load = True
                return None
            # A file that the load has found for the first time needs a snapshot from before it is read.
            is_covered = seen.keys() >= set(result.watched)
            if is_covered:
                await self._pause(began + self._choose_quiet(result) - self._clock.now().boot)
            if self._is_requested or (after := await self._look()) is None:
                return None
            changed = [path for path in rules.list_changed(seen, after) if path in seen]
            if changed:
                self._is_unsettled = True
            if is_covered and not changed:
                self._seen = after
                self._is_unsettled = False
                return result
            if changed and self._clock.now().boot >= deadline:
                self._seen = after
                self._must_load = True
                self._refuse(f"the files keep changing ({rules.join_names(changed)}); SIGHUP applies them as they are")
                return None
            seen = after

    def _choose_quiet(self, result: LoadResult) -> Seconds:
        """Return how long the files must stay the same. A half-written file looks like the removal of a section."""
        lost = rules.list_lost_keys(self._config, result.config) if result.config is not None else ()
        has_lost_section = any(key != "jobs" for key in lost)
        return LONG_QUIET if self._is_unsettled or has_lost_section else SHORT_QUIET

    async def _read(self) -> LoadResult | None:
        """Load the configuration and watch its files too. Record a failure if the load has no result."""
        try:
            result = await self._threads.run(self._load, timeout=LOAD_DEADLINE, lane="config")
        except TimeoutError:
            self._record_failure(f"the configuration could not be read within {LOAD_DEADLINE:g} s")
            return None
        except Exception as error:  # noqa: BLE001 - a reload must never end the daemon, whatever it meets
            self._log.exception("reading the configuration failed; the old job set stays in force")
            self._record_failure(f"{type(error).__name__}: {error}")
            return None
        self._watched = tuple(dict.fromkeys((*result.watched, *self._watched)))
        return result

    def _accept(self, result: LoadResult, config: Config) -> LoadResult:
        now = self._clock.now()
        jobs, switch_times = rules.keep_old_zones(self._config.jobs, config.jobs, int(now.wall))
        jobs = keep_past_windows(self._config.jobs, jobs, int(now.wall))
        self._config = replace(config, jobs=jobs)
        result.on_applied()
        self._watched = result.watched
        self._applied = self._seen
        self._must_load = bool(result.unanswered)
        self._refresh_at = self._plan_refresh(config)
        if switch_times:
            self._refresh_at = min(self._refresh_at, now.boot + min(switch_times.values()) - now.wall)
            text = "new time zone rules would skip or repeat a run of %s; the old rules apply until that run is past"
            self._log.warning(text, rules.join_names(list(switch_times)))
        self._previous_success = self.health.last_success
        self.health = ReloadHealth(ok=True, at=now.wall, last_success=now.wall)
        return replace(result, config=self._config)

    def _plan_refresh(self, config: Config) -> Seconds:
        has_calendars = any(job.schedule.calendars for job in config.jobs)
        return self._clock.now().boot + CALENDAR_REFRESH if has_calendars else math.inf

    def _unpack(self, result: LoadResult) -> Config | None:
        """Return the configuration, or else record why there is none."""
        if result.config is None:
            text = format_findings([f for f in result.findings if f.severity is Severity.ERROR], "text")
            self._log.error("the edited configuration is not valid; the old job set stays in force:\n%s", text)
            self._record_failure(text)
        return result.config

    def _refuse(self, why: str) -> None:
        if why != self.health.error:
            self._log.error("the configuration is not reloaded; the old one stays in force: %s", why)
        self._record_failure(why)

    def _record_failure(self, error: str) -> None:
        self.health = ReloadHealth(
            ok=False, at=self._clock.now().wall, last_success=self.health.last_success, error=error
        )

    async def _look(self) -> FileSnapshot | None:
        """Return the state of the files. A job's file on a share that hangs keeps its last state."""
        try:
            seen, unanswered = await self._threads.run(self._take_snapshot, timeout=STAT_DEADLINE, lane="config")
        except TimeoutError:
            why = f"the configuration files could not be checked within {STAT_DEADLINE:g} s"
        except OSError as error:
            why = f"the configuration files could not be checked: {error.strerror}"
        else:
            new = [path for path in unanswered if path not in self._unanswered]
            if new:
                self._log.warning("no answer from the mount of %s", rules.join_names(new))
            self._unanswered = set(unanswered)
            needed = [path for path in unanswered if path in self._config.file_keys]
            if not needed:
                return seen
            why = f"no answer from the mount of {rules.join_names(needed)}"
        self._must_load = True
        self._refuse(why)
        return None

    def _take_snapshot(self) -> tuple[FileSnapshot, list[str]]:
        with self._first.shares.limit() as unanswered:
            return take_snapshot(self._watched), list(unanswered)
