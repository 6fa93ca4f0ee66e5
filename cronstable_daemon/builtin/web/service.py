"""The ``web`` service: runs one aiohttp application on the configured listeners."""

from typing import Final, cast

import anyio
from aiohttp import web

from cronstable.api import Host, Reconfigurable, Reloaded, Service, Started
from cronstable_daemon.builtin.web.server.app import Api
from cronstable_daemon.builtin.web.server.auth import AccessControl
from cronstable_daemon.builtin.web.server.listeners import ListenerManager
from cronstable_daemon.builtin.web.server.revocation import AccessRevoker
from cronstable_daemon.builtin.web.server.tls_contexts import TlsContexts
from cronstable_daemon.builtin.web.settings import WebSettings

MAINTENANCE_INTERVAL: Final = 60.0
"""Seconds between attempts to open failed listeners and to load renewed certificates."""
SHUTDOWN_TIMEOUT: Final = 0.5
"""Seconds that running requests may take to finish at shutdown. aiohttp may wait this long twice."""
CLEANUP_TIMEOUT: Final = 3.0


def make(settings: object, host: Host) -> Service:
    """Create the web service from the settings that ``parse`` returned."""
    if not isinstance(settings, WebSettings):
        raise TypeError(f"web: settings are {type(settings).__name__}, not WebSettings")
    return WebService(settings, host)


class WebService(Reconfigurable):
    """The HTTP API. It is ready once every listener was tried, even if none could be opened."""

    _listeners: ListenerManager  # set by ``run``

    def __init__(self, settings: WebSettings, host: Host) -> None:
        self._host = host
        self._first_settings = settings
        self._guard = AccessControl(settings.tokens, settings.anonymous, host)
        self._guard.hosts.configure(settings)
        self._tls_contexts = TlsContexts()
        self._api = Api(host, settings, self._guard, self._tls_contexts)
        self._revoker = AccessRevoker(host, self._guard, self._api.streams)

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Serve until cancelled."""
        api = self._api
        runner = web.AppRunner(api.create_application(), handle_signals=False, shutdown_timeout=SHUTDOWN_TIMEOUT)
        await runner.setup()
        self._listeners = ListenerManager(
            self._first_settings, cast("web.Server", runner.server), host, self._tls_contexts
        )
        try:
            await self._refresh()
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(api.events.run)
                tasks.start_soon(api.events.watch_cluster)
                tasks.start_soon(api.events.watch_other_nodes)
                tasks.start_soon(api.load.run)
                tasks.start_soon(api.leadership.run)
                tasks.start_soon(self._revoker.run)
                tasks.start_soon(self._refresh_at_reloads)
                task_status.started()
                while True:
                    # Align with the daemon's other timers, so that an idle daemon wakes up less often.
                    await host.clock.sleep(MAINTENANCE_INTERVAL - host.clock.now().boot % MAINTENANCE_INTERVAL)
                    await self._refresh()
        finally:
            with anyio.move_on_after(CLEANUP_TIMEOUT, shield=True):
                api.streams.end()
                await self._listeners.close()
                await runner.cleanup()
            self._listeners.remove_sockets()

    async def reconfigure(self, settings: object) -> bool:
        """Keep the listeners, and the streams of the callers whose rights stay the same."""
        assert isinstance(settings, WebSettings), "the host passes the result of parse"
        self._guard.configure(settings.tokens, settings.anonymous)
        self._guard.hosts.configure(settings)
        self._api.configure(settings)
        self._revoker.end_streams()
        return await self._listeners.configure(settings)

    async def _refresh_at_reloads(self) -> None:
        async for _ in self._host.events(Reloaded):
            await self._revoker.check()
            await self._refresh()

    async def _refresh(self) -> None:
        await self._guard.users.refresh()
        await self._listeners.refresh(self._guard.users.names.keys())
