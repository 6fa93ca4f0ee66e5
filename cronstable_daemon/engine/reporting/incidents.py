"""Keeps the incidents of failing jobs in the state store, with a copy in memory for outages."""

from collections.abc import Awaitable, Callable
from typing import Final

from msgspec import to_builtins
from msgspec.structs import replace

from cronstable.model.clock import Clock
from cronstable_daemon.engine.reporting.rules.alerts import Incident
from cronstable_daemon.engine.state.client import Conflict, StateClient, Stored, Unavailable
from cronstable_daemon.engine.state.rules.records import make_stream_name
from cronstable_daemon.model.decoding import decode_as

PREFIX: Final = "alerts"
HOOKS_PREFIX: Final = "alerts/hooks"
"""The incidents of ``hook_incidents.py``. They have sent no alert."""
WRITE_TRIES: Final = 5

type Change = Callable[[Incident | None], Awaitable[Incident | None]]


def is_for_hooks(name: str) -> bool:
    """Return True if an incident is that of a job's hooks, and not that of its ``alert``."""
    return name.startswith(f"{HOOKS_PREFIX}/")


def is_of_a_node(name: str) -> bool:
    """Return True if an incident is about the runs on only one node."""
    return name.startswith((f"{PREFIX}/node/", f"{HOOKS_PREFIX}/node/"))


def is_of_node(name: str, node: str, job: str) -> bool:
    """Return True if an incident is about a job's runs on this ``node``."""
    return any(name == make_stream_name(f"{prefix}/node", node, job) for prefix in (PREFIX, HOOKS_PREFIX))


class IncidentStore:
    """One document per incident. ``known`` has the latest copies, and ``unsaved`` names those that the store lacks."""

    def __init__(self, *, state: StateClient, clock: Clock) -> None:
        self._state = state
        self._clock = clock
        self.known: dict[str, Incident] = {}
        self.unsaved: set[str] = set()
        self._stored_at: dict[str, float] = {}  # for an unsaved incident, ``changed_at`` of the copy that it came from

    async def list_outdated(self) -> set[str]:
        """Return the names of the incidents that are unsaved, or that another node has opened or closed."""
        stored = await self._state.names("documents", f"{PREFIX}/")
        return set() if stored is None else self.unsaved | (self.known.keys() ^ stored)

    async def update(self, name: str, change: Change) -> tuple[Incident | None, Incident | None]:
        """Apply ``change`` with compare-and-swap, and return the incident before and after it.

        Calls for one name must not overlap. If the store does not answer, only the copy in memory changes.
        """
        for _ in range(WRITE_TRIES):
            found = await self._state.get(name)
            stored = decode_as(Incident, found.data) if isinstance(found, Stored) else None
            before = self.known.get(name) if isinstance(found, Unavailable) else self._pick_newer(name, stored)
            after = await change(before)
            if after is not None and after != before:
                after = replace(after, changed_at=self._clock.now().wall)
            if isinstance(found, Unavailable):
                saved = after == before and name not in self.unsaved
                break
            answer = await self._write(name, after, stored, found.version if isinstance(found, Stored) else None)
            saved = not isinstance(answer, Conflict | Unavailable)
            if not isinstance(answer, Conflict):
                break
        self._remember(name, after, saved=saved)
        return before, after

    def _pick_newer(self, name: str, stored: Incident | None) -> Incident | None:
        if name not in self.unsaved:
            return stored
        own = self.known[name]
        now = self._clock.now().wall
        if stored is None or stored.changed_at == self._stored_at.get(name):
            return own
        # A change that is dated in the future was made before a wrong clock was corrected.
        is_newer = (stored.changed_at <= now, stored.changed_at) > (own.changed_at <= now, own.changed_at)
        return stored if is_newer else own

    async def _write(self, name: str, new: Incident | None, old: Incident | None, version: str | None) -> object:
        """Store or delete an incident. Return the store's answer, or None if it is up to date."""
        if new is None or new.closed:
            return None if version is None else await self._state.delete(name, version)
        return None if new == old else await self._state.put(name, to_builtins(new), version)

    def _remember(self, name: str, incident: Incident | None, *, saved: bool) -> None:
        if saved:
            self._stored_at.pop(name, None)
        elif name in self.known and name not in self.unsaved:
            self._stored_at[name] = self.known[name].changed_at
        self.unsaved.discard(name)
        needs_write = not saved and self._state.configured  # A closed incident stays until the store has deleted it.
        if incident is None or (incident.closed and not needs_write):
            self.known.pop(name, None)
            self._stored_at.pop(name, None)
            return
        self.known[name] = incident
        if not saved:
            self.unsaved.add(name)
