"""The ``web`` service: runs one aiohttp application on the configured listeners."""

from __future__ import annotations

from typing import Final, cast

import anyio
from aiohttp import web

from cronstable.api import Host, Reloaded, Service, Started
from cronstable_builtin.web.server.app import Api
from cronstable_builtin.web.server.auth import AccessControl
from cronstable_builtin.web.server.listeners import Listeners
from cronstable_builtin.web.server.revocation import Revocation
from cronstable_builtin.web.server.tls_contexts import TlsContexts
from cronstable_builtin.web.settings import WebSettings

MAINTENANCE_INTERVAL: Final = 60.0
"""Seconds between attempts to open failed listeners and to load renewed certificates."""
SHUTDOWN_TIMEOUT: Final = 0.5
"""Seconds that running requests may take to finish at shutdown. aiohttp may wait this long twice."""
CLEANUP_TIMEOUT: Final = 3.0


def make(settings: object, host: Host) -> Service:
    """Create the web service from the settings that ``parse`` returned."""
    if not isinstance(settings, WebSettings):
        raise TypeError(f"web: settings are {type(settings).__name__}, not WebSettings")
    return WebService(settings)


class WebService:
    """The HTTP API. It is ready once every listener was tried, even if none could be opened."""

    def __init__(self, settings: WebSettings) -> None:
        self._settings = settings

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Serve until cancelled. When a reload changes the settings, the host restarts the service."""
        settings = self._settings
        guard = AccessControl(settings.tokens, settings.anonymous, host.clock, host.log)
        tls_contexts = TlsContexts()
        api = Api(host, settings, guard, tls_contexts)
        runner = web.AppRunner(api.create_application(), handle_signals=False, shutdown_timeout=SHUTDOWN_TIMEOUT)
        await runner.setup()
        listeners = Listeners(settings, cast("web.Server", runner.server), host, tls_contexts)
        lock, revocation = anyio.Lock(), Revocation(host, settings.tokens, guard, api.streams)

        async def rotate_at_reloads() -> None:
            async for _ in host.events(Reloaded):
                await revocation.check()
                async with lock:
                    await listeners.rotate_tls()

        try:
            await listeners.open()
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(api.events.run)
                tasks.start_soon(api.events.watch_cluster)
                tasks.start_soon(api.events.watch_other_nodes)
                tasks.start_soon(api.load.run)
                tasks.start_soon(api.leadership.run)
                tasks.start_soon(revocation.run)
                tasks.start_soon(rotate_at_reloads)
                task_status.started()
                while True:
                    # Align with the daemon's other timers, so that an idle daemon wakes up less often.
                    await host.clock.sleep(MAINTENANCE_INTERVAL - host.clock.now().boot % MAINTENANCE_INTERVAL)
                    async with lock:
                        await listeners.rotate_tls()
                        await listeners.open()
        finally:
            listeners.close()
            with anyio.move_on_after(CLEANUP_TIMEOUT, shield=True):
                await runner.cleanup()
            listeners.remove_sockets()
