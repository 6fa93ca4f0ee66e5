"""Passes the output of runs to the configured log store, and keeps that plugin's failures away from the runs."""

import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from itertools import groupby
from typing import Final, cast

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct, field

from cronstable.config.loaded import LoadedConfig
from cronstable.config.log_stores import list_log_stores
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.job import Job
from cronstable.model.runs import Line, RunKey, RunRecord
from cronstable.plugin.bugs import Bug, describe_bug, suppress_plugin_errors, unwrap_group
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.log_store import HasPlace, LogStore, LogWriter, StoredLog
from cronstable.plugin.descriptors import LogStoreBackend
from cronstable.plugin.errors import PluginError
from cronstable.plugin.manager import Plugins, Provided, load_factory
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_output import RecentOutput
from cronstable_daemon.system.bounded_dict import BoundedDict

START_TIMEOUT: Final[Seconds] = 60.0
"""How long a store may take to open. The check of the configuration then tries again, once a minute."""
OPEN_TIMEOUT: Final[Seconds] = 3.0
"""How long a start or a reload waits for a new store. A slower one gets the active runs once it is ready."""
CLOSE_TIMEOUT: Final[Seconds] = 5.0
WRITE_TIMEOUT: Final[Seconds] = 1.5
"""How long runs wait for a store that is behind. After that, no run waits for ``FAULT_TIME``."""
FAULT_TIME: Final[Seconds] = 60.0
READ_TIMEOUT: Final[Seconds] = 8.0
FAILING_READ_TIMEOUT: Final[Seconds] = 2.0
"""The limit of a read while the store has a problem. Another copy of the log may be at hand."""
SAVE_TIME: Final[Seconds] = 30.0
"""How long after a run's end its last lines may still be on their way into a working store."""
CHECK_INTERVAL: Final[Seconds] = 5.0
RUNS_REMEMBERED: Final = 256
MAX_PROBLEM: Final = 300


class _StoreLifetime(Struct, eq=False):
    """One entry into a plugin's context manager. It lasts until it is outdated and its last run has ended."""

    provided: Provided[LogStoreBackend]
    settings: object
    store: LogStore | None = None
    error: str | None = None
    """The latest failure that the host has seen. It is shown until a later run is stored without one."""
    waits_from: float = 0.0
    waited: Seconds = 0.0
    """How long ``ready`` has not answered. The end of a short run cancels its wait before the timeout."""
    writers: int = 0
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    settled: anyio.Event = field(default_factory=anyio.Event)
    unused: anyio.Event = field(default_factory=anyio.Event)
    ended: anyio.Event = field(default_factory=anyio.Event)


class _OpenLog(Struct, eq=False):
    lifetime: _StoreLifetime
    writer: LogWriter | None = None  # None if the store did not open it
    has_failed: bool = False


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogStores(RunObserver):
    """The configured log store, and the earlier ones in which active runs have their logs.

    Its reads raise ``OSError`` with a text for users.
    """

    _tasks: TaskGroup
    _plugins: Plugins
    _loaded: LoadedConfig
    _active: ActiveRuns
    _output: RecentOutput
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._latest: _StoreLifetime | None = None
        self._lifetimes: list[_StoreLifetime] = []
        self._logs: dict[str, _OpenLog] = {}
        self._saved_by: dict[str, float] = BoundedDict(RUNS_REMEMBERED)

    @property
    def section(self) -> str | None:
        """The key that configures the store, or None if there is no store."""
        return None if self._latest is None else self._latest.provided.descriptor.section

    @property
    def problem(self) -> str | None:
        """Why logs are not being saved, or None."""
        if (lifetime := self._latest) is None:
            return None
        problem: str | None
        if lifetime.store is None:
            problem = lifetime.error or "it has not started"
        else:
            problem = _read_problem(lifetime.store) or lifetime.error
        return problem and problem[:MAX_PROBLEM]

    @property
    def place(self) -> str | None:
        """See ``HasPlace``. It is None if there is no store, or if the store does not tell."""
        store: object = None if self._latest is None else self._latest.store
        with suppress_plugin_errors():
            if isinstance(store, HasPlace) and store.place:
                return str(store.place)[:MAX_PROBLEM]
        return None

    # -- the life of a store ------------------------------------------------------------------------------------------

    async def reconcile(self) -> None:
        """Open the store of the current configuration, unless it is open. Active runs keep the store that they have."""
        settings = self._loaded.config.settings
        old = self._latest
        wanted = [(each, settings[each.descriptor.section]) for each in list_log_stores(self._plugins, settings)]
        if old is not None and wanted == [(old.provided, old.settings)] and not old.ended.is_set():
            return
        new = _StoreLifetime(*wanted[0]) if wanted else None
        if new is not None:
            self._lifetimes.append(new)
            new.scope.deadline = anyio.current_time() + START_TIMEOUT
            self._tasks.start_soon(self._run, new)
        try:
            if new is not None:
                with anyio.move_on_after(OPEN_TIMEOUT):
                    await new.settled.wait()
        finally:
            self._latest = new
            if old is not None:
                self._release(old)

    async def finish(self) -> None:
        """End all logs, and give the stores a limited time to save them."""
        latest, self._latest = self._latest, None
        if latest is not None:
            self._release(latest)
        for run_id in list(self._logs):
            self._close(run_id)
        for lifetime in list(self._lifetimes):
            with anyio.move_on_after(CLOSE_TIMEOUT + 1):
                await lifetime.ended.wait()

    def _release(self, lifetime: _StoreLifetime) -> None:
        if lifetime is not self._latest and not lifetime.writers:
            lifetime.unused.set()
            lifetime.scope.deadline = anyio.current_time() + CLOSE_TIMEOUT
            if lifetime.store is None:
                lifetime.scope.cancel()

    async def _run(self, lifetime: _StoreLifetime) -> None:
        load = partial(load_factory, lifetime.provided.descriptor.factory, lifetime.provided)
        try:
            with lifetime.scope:
                factory = await self._host.threads.run(load, timeout=START_TIMEOUT, lane="config")
                async with cast(AbstractAsyncContextManager[LogStore], factory(lifetime.settings, self._host)) as store:
                    lifetime.store = store
                    lifetime.scope.deadline = math.inf
                    lifetime.settled.set()
                    async with anyio.create_task_group() as tasks:
                        tasks.start_soon(self._log_problems, store)
                        await lifetime.unused.wait()
                        tasks.cancel_scope.cancel()
            if lifetime.scope.cancelled_caught and lifetime.store is not None:
                self._host.log.warning("logs: the store did not save the last lines within %g s", CLOSE_TIMEOUT)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - a plugin can raise anything
            self._fail(lifetime, _describe(error))
        finally:
            lifetime.store = None
            lifetime.settled.set()
            lifetime.ended.set()
            self._lifetimes.remove(lifetime)

    async def _log_problems(self, store: LogStore) -> None:
        """Log each change of the store's problem, until cancelled. A store that flaps gets one warning a minute."""
        clock = self._host.clock
        logged = None
        quiet_until = -math.inf
        while True:
            await clock.sleep(time_until_next_tick(CHECK_INTERVAL, clock.now()))
            problem = _read_problem(store)
            if logged and not problem:
                logged = None
                self._host.log.info("logs are being saved again")
            elif problem and problem != logged and clock.now().boot >= quiet_until:
                logged = problem
                quiet_until = clock.now().boot + FAULT_TIME
                self._host.log.warning("logs are not being saved: %s", problem)

    def _fail(self, lifetime: _StoreLifetime, error: Bug) -> None:
        if error.summary != lifetime.error:
            self._host.log.error("logs: the store of plugin %s fails: %s", lifetime.provided.plugin, error)
        lifetime.error = error.summary
        lifetime.waits_from = self._host.clock.now().boot + FAULT_TIME

    # -- writing ------------------------------------------------------------------------------------------------------

    def write(self, batch: LineBatch) -> None:
        """Add masked lines to their run's log. Call this before the live log gets them."""
        key = batch.key
        if (log := self._logs.get(key.run_id)) is None:
            if self._latest is None or self._latest.store is None:
                return
            log = self._logs[key.run_id] = _OpenLog(self._latest)
            log.lifetime.writers += 1
            self._call(log, partial(self._open, log, self._latest.store, key))
        if log.writer is not None:
            self._call(log, partial(log.writer.write, batch.stream, batch.first, batch.texts, batch.at))

    def _open(self, log: _OpenLog, store: LogStore, key: RunKey) -> None:
        """Begin a log. If the run is older than the store, begin with what the live log has."""
        active = self._active.find(key.job, key.run_id)
        started_at = self._host.clock.now().wall if active is None else active.as_live().started_at
        log.writer = store.open(key.job, key.run_id, int(started_at))
        for (stream, at), group in groupby(self._output.get_live_lines(key.run_id), lambda x: (x.stream, x.at)):
            lines = list(group)
            log.writer.write(stream, lines[0].number, [line.text for line in lines], at)

    def _call(self, log: _OpenLog, call: Callable[[], None]) -> None:
        """Call the plugin. A log goes on after a failure, so that it has a gap and not a false end."""
        try:
            call()
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything
            self._fail(log.lifetime, _describe(error))
            log.has_failed = True

    async def ready(self, run_id: str) -> None:
        """Wait briefly while the store is behind a run."""
        log = self._logs.get(run_id)
        if log is None or log.writer is None or self._host.clock.now().boot < log.lifetime.waits_from:
            return
        lifetime = log.lifetime
        clock = self._host.clock
        since = clock.now().boot - lifetime.waited
        try:
            with anyio.move_on_after(WRITE_TIMEOUT - lifetime.waited) as limit:
                await log.writer.ready()
        except anyio.get_cancelled_exc_class():
            lifetime.waited = max(lifetime.waited, clock.now().boot - since)
            raise
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything
            self._fail(lifetime, _describe(error))
        lifetime.waited = 0.0
        if limit.cancelled_caught:
            self._fail(lifetime, Bug("it does not keep up with the output", place=None))

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        if key.run_id in self._logs:
            self._close(key.run_id)

    def _close(self, run_id: str) -> None:
        log = self._logs.pop(run_id)
        lifetime = log.lifetime
        writer = log.writer
        log.writer = None
        if writer is not None and lifetime.store is not None:
            if not log.has_failed and self._host.clock.now().boot >= lifetime.waits_from:
                lifetime.error = None
            self._call(log, writer.close)
            self._saved_by[run_id] = self._host.clock.now().boot + SAVE_TIME
        lifetime.writers -= 1
        self._release(lifetime)

    # -- reading ------------------------------------------------------------------------------------------------------

    def is_saving(self, run_id: str) -> bool:
        """Return True if the store may soon have more lines of a run."""
        is_written = run_id in self._logs or self._host.clock.now().boot < self._saved_by.get(run_id, -math.inf)
        return is_written and self.problem is None

    async def find(self, job: str, run_id: str) -> StoredLog | None:
        """Return a run's log, or None if there is no store or no such log."""
        if self._latest is None:
            return None
        for name in self._loaded.names.list_stored(job):
            log = await self._ask(partial(self._get_store(run_id).find, name, run_id))
            if log is not None and self._loaded.names.owns(job, name, log.started_at):
                return log
        return None

    async def count_lines(self, log: StoredLog) -> int:
        """See ``LogStore.count_lines``."""
        return await self._ask(partial(self._get_store(log.run_id).count_lines, log))

    async def list_logs(self, job: str, limit: int, before: StoredLog | None) -> Sequence[StoredLog]:
        """See ``LogStore.list_logs``. The logs of the job's former names follow those of its own, on later pages."""
        if self._latest is None:
            return ()
        names = self._loaded.names.list_stored(job)
        if before is not None and before.job in names:
            names = names[names.index(before.job) :]
        for name in names:
            while page := await self._ask(partial(self._get_store().list_logs, name, limit, before)):
                own = [log for log in page if self._loaded.names.owns(job, name, log.started_at)]
                if own:
                    return own
                before = page[-1]
            before = None
        return ()

    async def read(self, log: StoredLog, after: int, containing: str) -> AsyncGenerator[Sequence[Line]]:
        """Work like ``RunLog.read``. The store skips no line, because that would hide gaps. No batch is empty."""
        store = self._get_store(log.run_id)
        batches = None

        async def take() -> Sequence[Line] | None:
            nonlocal batches
            batches = batches or store.read(log, after, "")
            return await anext(batches, None)

        try:
            while (batch := await self._ask(take)) is not None:
                if batch:
                    yield batch
                await anyio.lowlevel.checkpoint()
        finally:
            if batches is not None:
                with anyio.move_on_after(FAILING_READ_TIMEOUT, shield=True), suppress_plugin_errors():
                    await batches.aclose()

    def _get_store(self, run_id: str = "") -> LogStore:
        lifetime = self._logs[run_id].lifetime if run_id in self._logs else self._latest
        if lifetime is None or lifetime.store is None:
            raise OSError(f"the log store cannot be read: {self.problem or 'it was closed'}")
        return lifetime.store

    async def _ask[T](self, call: Callable[[], Awaitable[T]]) -> T:
        try:
            with anyio.move_on_after(READ_TIMEOUT if self.problem is None else FAILING_READ_TIMEOUT):
                return await call()
        except OSError as error:
            raise OSError(f"the log store cannot be read: {str(error) or type(error).__name__}") from None
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything
            bug = _describe(error)
            if bug.place is not None:
                self._host.log.error("logs: the store cannot be read: %s", bug)
            raise OSError(f"the log store cannot be read: {bug.summary}") from None
        raise OSError("the log store does not answer")


def _read_problem(store: LogStore) -> str | None:
    try:
        return str(store.problem or "")[:MAX_PROBLEM] or None
    except Exception as error:  # noqa: BLE001 - a plugin can raise anything
        return _describe(error).summary


def _describe(error: BaseException) -> Bug:
    """Describe a plugin's error without its text, which may quote a secret."""
    member = unwrap_group(error)
    if isinstance(member, PluginError):
        return Bug(str(member), place=None)
    if isinstance(member, OSError):
        return Bug(f"the plugin raised {type(member).__name__}", place=None)
    bug = describe_bug(error, with_text=False)
    return Bug(f"the plugin raised {bug.summary}", bug.place)
