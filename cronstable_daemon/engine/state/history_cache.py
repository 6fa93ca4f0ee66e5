"""Keeps long histories in memory while a person repairs old occurrences.

Each rerun reads the history back to its night several times. Without this cache, the repair of N nights would fetch
and parse each of their N rows N times.
"""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Json
from cronstable_daemon.engine.state.rules.records import CachedRow, decode_run

MIN_ROWS: Final = 30
"""A shorter history is cheap to read again."""
MAX_ROWS: Final = 20_000
"""The most rows of all histories together."""
MAX_AGE: Final[Seconds] = 300.0
"""For so long a history is kept, and may show rows that the store has trimmed. A repair counts as going on as long."""

type Rows = Sequence[Mapping[str, Json]]
type NamedRows = Mapping[str, Mapping[str, Json]]
"""Records by their names in the store, oldest first."""


class _History(Struct, frozen=True):
    """The newest rows of a stream, at most ``limit``. ``last_names`` are the names of the last two."""

    rows: Sequence[CachedRow]
    limit: int
    last_names: Sequence[str]
    expires_at: float


class HistoryCache:
    """Each read still asks the store, but only for the new rows. So it misses no other node's success.

    ``fetch`` takes a stream, a limit and the name after which to read. It returns None if the store does not answer.
    """

    def __init__(self, fetch: Callable[[str, int, str], Awaitable[NamedRows | None]], clock: Clock) -> None:
        self._fetch = fetch
        self._clock = clock
        self._histories: dict[str, _History] = {}
        self._repair_ends_at = -math.inf

    def drop_expired(self) -> None:
        """Free the histories that are older than ``MAX_AGE``."""
        now = self._clock.now().boot
        self._histories = {stream: each for stream, each in self._histories.items() if now < each.expires_at}

    async def read(self, stream: str, limit: int) -> Rows | None:
        """Return the newest ``limit`` rows, oldest first, or None if the store does not answer."""
        known = self._histories.get(stream)
        if known is None or limit > known.limit:
            return await self._read_anew(stream, limit)
        previous, last = known.last_names
        if (found := await self._fetch(stream, known.limit, previous)) is None:
            return None
        # The last known row is read again. It is gone or differs if the store was restored or replaced.
        if next(iter(found.items()), None) != (last, known.rows[-1]):
            return await self._read_anew(stream, limit)
        _, *new = found.values()
        rows = [*known.rows, *map(CachedRow, new)][-known.limit :]
        self._keep(stream, replace(known, rows=rows, last_names=[previous, *found][-2:]))
        return rows[-limit:]

    async def _read_anew(self, stream: str, limit: int) -> Rows | None:
        self._histories.pop(stream, None)
        if (found := await self._fetch(stream, limit, "")) is None:
            return None
        rows = [*found.values()]
        if len(rows) < MIN_ROWS:
            return rows
        now = self._clock.now()
        if _is_recent_repair(rows[-1], now.wall):
            self._repair_ends_at = now.boot + MAX_AGE
        if now.boot < self._repair_ends_at:  # A repair also reads the histories of the job's parents.
            self._keep(stream, _History([*map(CachedRow, rows)], limit, [*found][-2:], now.boot + MAX_AGE))
        return rows

    def _keep(self, stream: str, history: _History) -> None:
        self._histories[stream] = history
        if sum(len(each.rows) for each in self._histories.values()) > MAX_ROWS:
            del self._histories[stream]


def _is_recent_repair(row: Mapping[str, Json], now: float) -> bool:
    """Return True if a person has just caused a row for a scheduled time."""
    run = decode_run("", row)
    if run is None or run.key.nominal_time is None:
        return False
    return run.key.started_by is not None and now - run.finished_at < MAX_AGE
