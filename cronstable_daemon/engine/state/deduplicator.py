"""Picks one daemon for an action that must happen once per cluster, such as reporting an interrupted run."""

from collections.abc import Collection
from typing import Final

from cronstable_daemon.engine.state.client import Conflict, StateClient, Stored, Unavailable

DOCUMENT: Final = "interrupted"
KEYS_KEPT: Final = 4000
WRITE_TRIES: Final = 10


def make_reported_key(run_id: str) -> str:
    """Return the key which says that a run's failure was reported, although its claim is still open."""
    return f"{run_id}/told"


def make_repeat_key(run_id: str) -> str:
    """Return the key that a daemon must win before it repeats an interrupted run."""
    return f"{run_id}/rerun"


class ActionDeduplicator:
    """Keeps one document that maps each key to the ``token`` of the daemon that won it."""

    def __init__(self, state: StateClient, token: str) -> None:
        self._state = state
        self._token = token
        self._won: dict[str, None] = {}

    async def win(self, key: str) -> bool | None:
        """Return True for the first call with this key on any node, or None if the store did not answer."""
        won = await self.win_all([key])
        return None if won is None else bool(won)

    async def win_all(self, keys: Collection[str]) -> set[str] | None:
        """Return the keys for which this is the first call on any node, or None if the store did not answer."""
        for _ in range(WRITE_TRIES):
            found = await self._state.get(DOCUMENT)
            if isinstance(found, Unavailable):
                return None
            winners, version = (found.data, found.version) if isinstance(found, Stored) else ({}, None)
            new = [(key, self._token) for key in keys if key not in winners]
            winners = dict([*winners.items(), *new])
            kept = dict([*winners.items()][-KEYS_KEPT:])
            if new and isinstance(await self._state.put(DOCUMENT, kept, version), Conflict | Unavailable):
                continue
            # The token identifies this daemon's own write after a lost answer.
            own = [key for key in keys if winners[key] == self._token]
            won = [key for key in own if key not in self._won]  # An earlier call has returned the others.
            self._won = dict.fromkeys([*self._won, *won][-KEYS_KEPT:])
            return set(won)
        return None

    async def read_keys(self) -> Collection[str] | None:
        """Return the keys that any node has won, or None if the store did not answer."""
        found = await self._state.get(DOCUMENT)
        if isinstance(found, Unavailable):
            return None
        return found.data if isinstance(found, Stored) else ()
