"""Opens the observers of plugins, and keeps their failures away from the daemon."""

from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import cast

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct, field

from cronstable.model.clock import Seconds
from cronstable.model.end_cause import EndCause
from cronstable.model.runs import Resources, RunKey
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.observer import Deliveries, Observer, ObserverContext
from cronstable.plugin.descriptors import ObserverProvider
from cronstable.plugin.manager import Provided, load_factory
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import Observers
from cronstable_daemon.system.delivery_queue import DeliveryQueue

START_TIMEOUT: Seconds = 5.0
"""How long the start waits for observers. A slower one receives events once it is ready."""
IMPORT_TIMEOUT: Seconds = 60.0
STOP_TIMEOUT: Seconds = 10.0
"""How long a stopping daemon waits for all observers together."""


class DaemonContext(Struct, frozen=True):
    """Implements ``ObserverContext``, which documents the methods."""

    host: Host
    environ: Mapping[str, str]
    _tasks: TaskGroup
    _active: ActiveRuns

    def make_queue(self, label: str, deadline: Seconds) -> Deliveries:
        return DeliveryQueue(label, tasks=self._tasks, clock=self.host.clock, log=self.host.log, deadline=deadline)

    def set_usage(self, key: RunKey, usage: Resources) -> None:
        self._active.set_usage(key, usage)

    def fail_run(self, key: RunKey, reason: str) -> None:
        if (active := self._active.find(key.job, key.run_id)) is not None:
            active.is_failed = active.is_failed or not active.cancellation.requested
            active.cancellation.request(EndCause.parse(reason), grace=0.0)


class _Lifetime(Struct, frozen=True):
    """The task that stays inside one observer's context manager. ``settled`` is set once it is ready or has failed."""

    provided: Provided[ObserverProvider]
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    settled: anyio.Event = field(default_factory=anyio.Event)
    ended: anyio.Event = field(default_factory=anyio.Event)


class PluginObservers:
    """Keeps each plugin's observer subscribed between ``start`` and ``finish``. One that fails stays off."""

    def __init__(
        self,
        *,
        tasks: TaskGroup,
        providers: Mapping[str, Provided[ObserverProvider]],
        context: ObserverContext,
        observers: Observers,
    ) -> None:
        self._tasks = tasks
        self._context = context
        self._observers = observers
        self._log = context.host.log
        self._lifetimes = {name: _Lifetime(provided) for name, provided in providers.items()}
        self._stop = anyio.Event()

    async def start(self) -> None:
        """Open all observers at once, and wait a limited time for them."""
        for name, lifetime in self._lifetimes.items():
            self._tasks.start_soon(self._run, name, lifetime)
        with anyio.move_on_after(START_TIMEOUT):
            for lifetime in self._lifetimes.values():
                await lifetime.settled.wait()
        for name, lifetime in self._lifetimes.items():
            if not lifetime.settled.is_set():
                self._log.warning("observer %s is not ready after %g s; starting without it", name, START_TIMEOUT)

    async def finish(self) -> None:
        """Let all observers flush at once, and cancel those that take too long."""
        self._stop.set()
        with anyio.move_on_after(STOP_TIMEOUT):
            for lifetime in self._lifetimes.values():
                if not lifetime.settled.is_set():
                    lifetime.scope.cancel()
                await lifetime.ended.wait()
        for name, lifetime in self._lifetimes.items():
            if not lifetime.ended.is_set():
                self._log.warning("observer %s did not stop within %g s", name, STOP_TIMEOUT)
                lifetime.scope.cancel()

    async def _run(self, name: str, lifetime: _Lifetime) -> None:
        try:
            with lifetime.scope:
                await self._observe(lifetime)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - a plugin can raise anything
            # Omit the error's text, which may quote a secret.
            is_outage = isinstance(error, OSError)
            reason = type(error).__name__ if is_outage else describe_bug(error, with_text=False)
            self._log.error("observer %s of plugin %s failed: %s", name, lifetime.provided.plugin, reason)
        finally:
            lifetime.settled.set()
            lifetime.ended.set()

    async def _observe(self, lifetime: _Lifetime) -> None:
        load = partial(load_factory, lifetime.provided.descriptor.factory, lifetime.provided)
        factory = await self._context.host.threads.run(load, timeout=IMPORT_TIMEOUT, lane="observers")
        async with cast(AbstractAsyncContextManager[object], factory(self._context)) as observer:
            if observer is None:
                return
            if not isinstance(observer, Observer):
                raise TypeError("the factory did not provide an Observer")
            self._observers.subscribe(observer)
            lifetime.settled.set()
            try:
                await self._stop.wait()
            finally:
                self._observers.unsubscribe(observer)
