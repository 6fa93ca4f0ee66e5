"""Copies the most important queued writes into a reserve, while the store refuses them or lags behind a burst.

The next daemon appends them before it reads anything. So a full disk and a restart repeat no run, and an outage and a
restart lose no row and no pause. A store without a reserve of its own uses that of the node.
"""

import json
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import RESERVE_BYTES, HasReserve, StateStore
from cronstable.plugin.errors import InvalidSettings
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.rules.late_rows import add_stored_at_if_late
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.engine.state.write_queue import Write, WriteQueue

KINDS: Final = (WriteKind.PAUSE, WriteKind.CHECKPOINT, WriteKind.RETRY, WriteKind.RUN_RECORD)
"""The kinds of writes that are copied, the most important first."""
NODE_KINDS: Final = (WriteKind.PAUSE, WriteKind.RUN_RECORD)
"""The kinds for the node's reserve. Their records carry their order, so they may follow newer ones of other nodes."""
SAVE_PAUSE: Final[Seconds] = 0.1
WRITES_PER_SECOND: Final = 5000
"""The pause after a copy grows by a second for every so many queued writes, because sorting them takes long."""
RESERVE_TIMEOUT: Final[Seconds] = 2.0
"""The timeout of a copy. It is short, because a stopping daemon waits for it."""
RESTORE_CALL_TIMEOUT: Final[Seconds] = 10.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class Reserve:
    """The copy for one store. Each of its lines has a stream's name as JSON, a tab, and a record."""

    _store: StateStore
    _node_reserve: HasReserve | None
    _queue: WriteQueue
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        own = self._store if isinstance(self._store, HasReserve) else None
        self.is_in_store = own is not None
        """False for the node's reserve. Another node, or a new container, does not get its writes."""
        self._space = own or self._node_reserve
        self._kinds = KINDS if self.is_in_store else NODE_KINDS
        self._inherited: list[bytes] | None = None  # the lines of earlier daemons, or None until they are read
        self._content: bytes | None = None
        self._lock = anyio.Lock()
        self._woken = EventWakeup()
        self.saved: frozenset[Write] = frozenset()
        """The queued writes that the reserve has."""
        self.restored: set[str] = set()
        """The streams to which ``restore`` has appended."""

    def wake(self) -> None:
        """Bring the copy up to date soon."""
        self._woken.set()

    async def add(self, kind: WriteKind) -> None:
        """Copy the queued writes of a kind now, if this reserve takes that kind. They leave it once they are stored."""
        if kind in self._kinds:
            await self.save(lambda write: write.kind is kind or write in self.saved)
            self.wake()

    async def run(self, is_failing: Callable[[], bool]) -> None:
        """Keep the copy up to date until cancelled. Once the store works again, the stored writes leave it."""
        while self._space is not None:
            await self._woken.wait(SAVE_PAUSE if self.saved and not is_failing() else None)
            self._woken.clear()
            if is_failing():
                await self.save(lambda write: True)
            else:
                await self.save(lambda write: write in self.saved)
            await self._clock.sleep(SAVE_PAUSE + len(self._queue) / WRITES_PER_SECOND)

    async def restore(self) -> None:
        """Append what earlier daemons have left. The store must not be read until this returns.

        A failed append raises, and the next call goes on with that line. A reserve that cannot be read is given up.
        """
        if self._space is None:
            return
        async with self._lock:
            lines = await self._read(RESTORE_CALL_TIMEOUT)
            if lines is None:
                # Waiting could keep a sound store closed for ever. A later append would put old records after new ones.
                self._log.warning("state: the reserve cannot be read; after a full disk, a run may be repeated")
                self._inherited = []
            if not lines:
                return
            self._log.info("state: storing the writes that an earlier daemon left in the reserve: %d", len(lines))
            while lines:
                name, _, data = lines[0].partition(b"\t")
                stream = json.loads(name)
                with anyio.fail_after(RESTORE_CALL_TIMEOUT):
                    await self._store.append(stream, add_stored_at_if_late(stream, data, self._clock.now().wall))
                self.restored.add(stream)
                del lines[0]  # This list is `_inherited`, so no later copy has the line.
        await self.save(lambda write: True)

    async def save(self, is_wanted: Callable[[Write], bool]) -> None:
        """Replace the copy with the wanted writes that fit. If that fails, ``saved`` keeps its value."""
        if (space := self._space) is None:
            return
        async with self._lock:
            if (inherited := await self._read(RESERVE_TIMEOUT)) is None:
                return
            room = RESERVE_BYTES - sum(len(line) + 1 for line in inherited)
            wanted = ([*filter(is_wanted, writes)] for writes in self._queue.list_streams())
            chosen = _choose(wanted, self._kinds, room)
            content = b"\n".join([*inherited, *map(_format_line, chosen)])

            async def write() -> bool:
                self._content = None  # A write that times out may still arrive, and must then be replaced.
                await space.write_reserve(content)
                return True

            if content == self._content or await self._call(write, RESERVE_TIMEOUT):
                self._content = content
                self.saved = frozenset(chosen)

    async def _read(self, timeout: Seconds) -> list[bytes] | None:
        """Return the lines of earlier daemons, which are read only once. Return None if the read fails."""
        if self._inherited is None and self._space is not None:
            found = await self._call(self._space.read_reserve, timeout)
            self._inherited = None if found is None else found.splitlines()
        return self._inherited

    async def _call[T](self, call: Callable[[], Awaitable[T]], timeout: Seconds) -> T | None:
        try:
            with anyio.move_on_after(timeout):
                return await call()
        except (StoreUnavailable, InvalidSettings) as error:
            self._log.debug("state: the reserve cannot be used: %s", error)
        except Exception:  # noqa: BLE001 - the store comes from a plugin
            self._log.exception("state: unexpected store error in the reserve, which is not used again")
            self._space = None
        return None


def _choose(streams: Iterable[list[Write]], kinds: Sequence[WriteKind], room: int) -> list[Write]:
    """Return the writes that fit, in the order of their streams. Each stream's newest write goes before any older one.

    An urgent write is left out, because its caller does not act unless it is stored.
    """
    ranked = []
    for writes in streams:
        wanted = [write for write in writes if write.kind in kinds and not write.is_urgent]
        ranked += [(age, kinds.index(write.kind), write) for age, write in enumerate(reversed(wanted))]
    chosen = []
    for _, _, write in sorted(ranked, key=lambda each: each[:2]):
        room -= len(_format_line(write)) + 1
        if room < 0:
            break
        chosen.append(write)
    return chosen[::-1]


def _format_line(write: Write) -> bytes:
    return json.dumps(write.stream).encode() + b"\t" + write.data
