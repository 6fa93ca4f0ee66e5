"""Records in a shared state store whether the last leader stopped in order.

If it did, every run that it started has a row or is in a run list. A cluster that moves to another election store
therefore knows what did not run, although its claim log is new.
"""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final

import anyio
from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.job import Json
from cronstable_daemon.engine.state.client import FLUSH_TIMEOUT, Absent, StateClient, Stored
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.rules.records import WriteKind
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.model.decoding import decode_as

DOCUMENT: Final = "roster/leader"


class Announcement(Enum):
    """Whether this term has stored that this daemon leads."""

    PENDING = auto()
    """The store is not open yet, or the document is still to be replaced. The answer of ``get_proof`` may change."""
    STORED = auto()
    """This term has read the document and replaced it."""
    NOT_NEEDED = auto()
    """There is no state store, or it is not shared."""


class _Mark(Struct, frozen=True, rename="camel"):
    """The content of the document.

    ``daemon``: the token of the last leader. ``since``: no leader has been lost after this time.
    ``stopped_at``: when ``daemon`` stopped in order, or None while it may start runs.
    """

    daemon: str
    since: EpochSeconds
    stopped_at: EpochSeconds | None = None


def describe_orderly_stop(since: EpochSeconds, stopped_at: EpochSeconds) -> Mapping[str, Json]:
    """Return the document for a daemon that has run alone between these times, and whose jobs a cluster continues."""
    document: Mapping[str, Json] = to_builtins(_Mark("", since, stopped_at))
    return document


def shows_orderly_stop(document: Mapping[str, Json] | None) -> bool:
    """Return True if the content of the document says that the last leader has stopped in order."""
    mark = decode_as(_Mark, document)
    return mark is not None and mark.stopped_at is not None


class LastLeader:
    """The document about the last leader. A leader replaces it when its term begins, and marks it when it stops."""

    def __init__(self, *, state: StateClient, history: RunHistory, lists: RunLists, clock: Clock) -> None:
        self._state = state
        self._history = history
        self._lists = lists
        self._clock = clock
        self._before: _Mark | None = None  # the document as this term found it; None if its leader was lost
        self._mine: tuple[_Mark, str] | None = None  # what this daemon has written, and its version
        self._is_announced = False
        self._dropped = 0  # the number of rows that this daemon had lost when it wrote the document
        self.earlier_since: EpochSeconds | None = None
        """``since`` of the document that this term found. None if the state store knows of no earlier leader."""

    @property
    def announcement(self) -> Announcement:
        """How far ``announce`` has come in this term."""
        if self._is_announced:
            return Announcement.STORED
        if not self._state.configured:
            return Announcement.NOT_NEEDED
        if self._state.is_open and not self._state.shared:
            return Announcement.NOT_NEEDED
        return Announcement.PENDING

    def get_proof(self, last_start: EpochSeconds) -> EpochSeconds | None:
        """Return the time since which every start has a row or a listed run, or None if a leader was lost.

        ``last_start`` is the job's latest occurrence that another daemon started. If it is after the recorded stop,
        there has been another leader, which did not update the document.
        """
        before = self._before
        if before is None or (before.stopped_at is not None and last_start > before.stopped_at):
            return None
        return before.since

    def has_stopped_since(self, at: EpochSeconds) -> bool:
        """Return True if the last leader stopped in order, at that time or later."""
        return self._before is not None and self._before.stopped_at is not None and self._before.stopped_at >= at

    async def is_unknown(self) -> bool:
        """Return True if the store knows of no leader before this term, or has lost the document since."""
        found = await self._state.get(DOCUMENT)
        if isinstance(found, Stored) and self._mine is not None and found.version == self._mine[1]:
            return self.earlier_since is None
        return isinstance(found, Absent)

    def begin_term(self) -> None:
        """Have ``announce`` replace the document again."""
        self._is_announced = False
        self._before = None
        self.earlier_since = None

    async def announce(self) -> bool:
        """Store that this daemon leads. Return False if that has to be tried again."""
        if self.announcement is not Announcement.PENDING:
            return True
        found = await self._state.get(DOCUMENT)
        if not isinstance(found, Stored | Absent):
            return False
        now = int(self._clock.now().wall)
        token = self._lists.me.token
        before = decode_as(_Mark, found.data) if isinstance(found, Stored) else None
        self.earlier_since = None if before is None else before.since
        if before is not None:
            was_lost = before.stopped_at is None and before.daemon != token
            if was_lost or before.since > now:
                before = None
        mark = _Mark(token, now if before is None else before.since)
        written = await self._state.put(
            DOCUMENT, to_builtins(mark), found.version if isinstance(found, Stored) else None
        )
        if isinstance(written, Stored):
            self._is_announced = True
            self._before = before
            self._mine = (mark, written.version)
            self._dropped = self._count_dropped()
        return self._is_announced

    async def finish(self) -> None:
        """Store that this daemon has stopped leading, unless another has led since or a row is lost."""
        if self._mine is None:
            return
        mark, version = self._mine
        self._mine = None
        with anyio.move_on_after(FLUSH_TIMEOUT):
            is_stored = self._state.is_open and await self._history.wait_stored(FLUSH_TIMEOUT)
            if is_stored and self._count_dropped() == self._dropped:
                stopped = replace(mark, stopped_at=int(self._clock.now().wall))
                await self._state.put(DOCUMENT, to_builtins(stopped), version)

    def _count_dropped(self) -> int:
        return self._state.dropped.get(WriteKind.RUN_RECORD.value, 0)
