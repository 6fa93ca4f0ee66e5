"""Passes the hooks that a mute has suppressed during an outage of the store on to the node's next daemon.

That takes an orderly stop. The reserve has the rows of the failures, from which ``unreported.py`` builds the reports.
"""

from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable_daemon.engine.reporting.hook_incidents import HookIncidents
from cronstable_daemon.engine.reporting.incidents import IncidentStore
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.node_copy import NodeCopy

PART: Final = "held"  # The name is stored, so it keeps its spelling.


class _Part(Struct, frozen=True):
    hooks: tuple[tuple[str, str], ...] = ()  # pairs of a job and a hook


@define(kw_only=True, eq=False, repr=False, slots=False)
class SuppressedCopier:
    """Connects the incidents that the store lacks with the node's copy."""

    _loaded: LoadedConfig
    _state: StateClient
    _copy: NodeCopy
    _incidents: IncidentStore
    _hooks: HookIncidents

    async def run(self) -> None:
        """Store the copied hooks, once the store is open. An earlier change would replace the stored incident."""
        if not (copied := self._read().hooks):
            return
        await self._state.wait_open()
        for name, hook in copied:
            if (job := self._loaded.find_job(name)) is not None:
                self._hooks.suppress(job, hook, lambda: None)
        self._copy.put(PART, _Part())

    async def finish(self) -> None:
        """Add the suppressed hooks that the store lacks to the copy, at shutdown."""
        unsaved = filter(None, map(self._incidents.known.get, self._incidents.unsaved))
        if suppressed := {(incident.job, hook) for incident in unsaved for hook in incident.suppressed}:
            await self._copy.read()
            self._copy.put(PART, _Part(tuple(sorted(suppressed.union(self._read().hooks)))))
            await self._copy.write()

    def _read(self) -> _Part:
        return self._copy.get(PART, _Part) or _Part()
