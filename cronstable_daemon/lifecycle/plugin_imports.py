"""Imports the plugins that the configuration uses, so that a broken one is known before a job needs it."""

import logging
from collections.abc import Sequence
from functools import partial
from typing import Any

from cronstable.config.model import PluginUse
from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import Threads
from cronstable.plugin.factories import find_import_error
from cronstable.plugin.manager import Provided

IMPORT_TIMEOUT: Seconds = 20.0


class PluginImporter:
    """Imports in a thread while jobs run. ``faults`` has a message for each failure of the last check."""

    def __init__(self, threads: Threads, log: logging.Logger) -> None:
        self._threads = threads
        self._log = log
        self._imported: list[Provided[Any]] = []
        self.faults: tuple[str, ...] = ()

    async def check(self, uses: Sequence[PluginUse]) -> None:
        """Import what is new or has failed before. Log each fault once."""
        results = [await self._import(use.provided) for use in uses if use.provided not in self._imported]
        before, self.faults = self.faults, tuple(dict.fromkeys(filter(None, results)))
        for fault in self.faults:
            if fault not in before:
                self._log.error("%s", fault)
        if before and not self.faults:
            self._log.info("all plugins that the configuration uses are imported now")

    async def _import(self, provided: Provided[Any]) -> str | None:
        """Return why the import has failed, or None."""
        try:
            error = await self._threads.run(
                partial(find_import_error, provided), timeout=IMPORT_TIMEOUT, lane="imports"
            )
        except TimeoutError:
            target = provided.descriptor.factory
            return f"plugin {provided.plugin} cannot be used: {target} did not load within {IMPORT_TIMEOUT:g} s"
        if error is not None:
            return str(error)
        self._imported.append(provided)
        return None
