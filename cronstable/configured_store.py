"""Opens the state store of a configuration in a process that is not a daemon."""

import logging
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, cast

import anyio

from cronstable.config import format_findings, load
from cronstable.config.model import StateConfig
from cronstable.config.one_section import SectionReader
from cronstable.model.clock import Clock, Seconds
from cronstable.model.finding import Problem, Severity
from cronstable.offline_host import OfflineHost
from cronstable.plugin.contract.state_store import StateStore, StoreInfo
from cronstable.plugin.contract.system import Ids
from cronstable.plugin.errors import InvalidSettings, PluginError
from cronstable.plugin.manager import Plugins, load_factory, load_plugins
from cronstable.system.clock import SystemClock, SystemIds
from cronstable.system.node_files import SERVICE_DIRECTORY

CLOSE_TIMEOUT: Final[Seconds] = 5.0


class ConfiguredStore:
    """The state store that a configuration names, for commands and programs that run without a daemon.

    The constructor blocks while it reads the ``state`` section of the file or directory ``path``. It ignores the rest,
    so the caller needs no access to the jobs' users and secrets. It raises ``InvalidSettings`` unless the section is
    valid and names a durable store. The object holds no connection, so threads and forked processes can share it.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._clock = SystemClock()
        plugins = load_plugins(os.environ)
        path = os.fspath(path)
        state = _load_state(path, plugins, self._clock) or self._find_default(path)
        if state is None:
            raise _refuse(f"{path} has no state section (hint: state: {{path: {SERVICE_DIRECTORY}/state}})")
        self._state = state
        provided = plugins.state_stores[self._state.backend.name]
        try:
            self._factory = load_factory(provided.descriptor.factory, provided)
        except PluginError as error:
            raise _refuse(str(error)) from error

    def _find_default(self, path: str) -> StateConfig | None:
        """Return the store of a configuration without a ``state`` section, or None."""
        return None

    @property
    def clock(self) -> Clock:
        """The clock that the store uses."""
        return self._clock

    @property
    def ids(self) -> Ids:
        """A source of unique tokens."""
        return SystemIds()

    @property
    def gc_grace(self) -> Seconds | None:
        """The value of ``state.gcGraceSeconds``, or None if garbage collection is off."""
        return self._state.gc_grace

    @property
    def slot_ttl(self) -> Seconds:
        """The value of ``state.slotTtlSeconds``."""
        return self._state.slot_ttl

    @asynccontextmanager
    async def open(self, log: logging.Logger) -> AsyncIterator[tuple[StateStore, StoreInfo]]:
        """Open a new connection for an ``async with`` block on asyncio, or raise ``StoreUnavailable``.

        The store writes its warnings to ``log``. The caller sets the timeouts, also for entering the block.
        """
        host = OfflineHost(self._clock, log)
        store = cast(StateStore, self._factory(self._state.settings, host))
        try:
            yield store, await store.open()
        finally:
            with anyio.move_on_after(CLOSE_TIMEOUT, shield=True):
                await store.aclose()
                await host.http.close()


def _load_state(path: str, plugins: Plugins, clock: Clock) -> StateConfig | None:
    """Return the written ``state`` section, or None."""
    now, reader = clock.now().wall, partial(SectionReader, name="state", environ=os.environ)
    result = load(path, plugins=plugins, environ=os.environ, hostname=socket.gethostname(), now=now, make_reader=reader)
    if result.config is None:
        errors = [finding for finding in result.findings if finding.severity is Severity.ERROR]
        raise _refuse(f"{path} cannot be used:\n{format_findings(errors)}")
    state = result.config.state
    if state is None or state.is_default:
        return None
    if state.backend.name == "memory":
        raise _refuse(f"{path}: the store `memory` exists only inside its daemon")
    return state


def _refuse(message: str) -> InvalidSettings:
    return InvalidSettings([Problem((), message)])
