"""Supervises services such as the web API. Each follows the changes of its section, and fails independently."""

import logging
from collections.abc import Callable, Mapping

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.host import Host, Reconfigurable, Service
from cronstable.plugin.descriptors import ServiceProvider
from cronstable.plugin.manager import Provided

START_TIMEOUT: Seconds = 30.0
STOP_TIMEOUT: Seconds = 5.0

MakeService = Callable[[Provided[ServiceProvider], object, Host], Service]


class _RunningService(Struct, eq=False):
    settings: object
    scope: anyio.CancelScope
    ended: anyio.Event
    service: object = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class ServiceSupervisor:
    """Keeps one task per configured service. A failed service is logged, and the next ``reconcile`` restarts it."""

    _tasks: TaskGroup
    _providers: Mapping[str, Provided[ServiceProvider]]
    _make: MakeService
    _host: Host
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._running: dict[str, _RunningService] = {}

    async def reconcile(self, settings: Mapping[str, object]) -> None:
        """Start, stop and restart services so that they match ``settings`` (section name to parsed settings)."""
        wanted = self._select_enabled(settings)
        for name, running in tuple(self._running.items()):
            if name not in wanted or not await self._update(name, running, wanted[name]):
                await self._stop(name, running)
        for name, value in wanted.items():
            if name not in self._running:
                await self._start(name, value)

    async def _update(self, name: str, running: _RunningService, settings: object) -> bool:
        """Offer changed settings to a running service. Return False if it needs a restart."""
        if running.settings == settings:
            return True
        if not isinstance(running.service, Reconfigurable):
            return False
        running.settings = settings
        try:
            with anyio.fail_after(START_TIMEOUT):
                return await running.service.reconfigure(settings)
        except Exception:  # noqa: BLE001 - a service comes from a plugin and never takes the daemon down
            self._log.exception("service %s has not taken its new settings, and is restarted", name)
            return False

    def _select_enabled(self, settings: Mapping[str, object]) -> dict[str, object]:
        """Return the settings of each service whose section is configured or that needs no section."""
        wanted: dict[str, object] = {}
        for name, provided in self._providers.items():
            section = provided.descriptor.section
            if not section or section in settings:
                wanted[name] = settings.get(section)
        return wanted

    async def _start(self, name: str, settings: object) -> None:
        running = _RunningService(settings, anyio.CancelScope(), anyio.Event())
        with anyio.move_on_after(START_TIMEOUT) as late:
            await self._tasks.start(self._run, name, running)
        if late.cancelled_caught:
            running.scope.cancel()
            self._log.error("service %s: not ready within %g s; retrying at the next pass", name, START_TIMEOUT)

    async def _run(self, name: str, running: _RunningService, *, task_status: anyio.abc.TaskStatus[None]) -> None:
        self._running[name] = running
        ready = False

        class Ready:
            def started(self, value: None = None) -> None:
                nonlocal ready
                if not ready:
                    ready = True
                    task_status.started(value)

        try:
            with running.scope:
                running.service = service = self._make(self._providers[name], running.settings, self._host)
                await service.run(self._host, task_status=Ready())
        except Exception:  # noqa: BLE001 - a service comes from a plugin and never takes the daemon down
            self._log.exception("service %s failed; retrying at the next pass", name)
        finally:
            running.ended.set()
            if self._running.get(name) is running:
                del self._running[name]
            if not ready:
                task_status.started()

    async def _stop(self, name: str, running: _RunningService) -> None:
        self._running.pop(name, None)  # It may have failed in the meantime.
        running.scope.cancel()
        with anyio.move_on_after(STOP_TIMEOUT) as late:
            await running.ended.wait()
        if late.cancelled_caught:
            self._log.warning("service %s did not stop within %g s", name, STOP_TIMEOUT)
