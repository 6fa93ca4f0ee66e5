"""Keeps each waiting attempt that no claim log holds as a document in the state store, so that a kill loses none.

An attempt starts only after its document is deleted. Of several daemons that know it, only one can do that.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

import anyio
from attrs import define
from msgspec import Struct, to_builtins

from cronstable.model.admission import ActiveAttempt, ParentOccurrence
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.plugin.contract.system import Ids
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.client import Absent, StateClient, Stored, Unavailable
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.system.concurrency import TASKS, for_each

PREFIX: Final = "waits/"
RETRY_DELAY: Final[Seconds] = 1.0
FLUSH_INTERVAL: Final[Seconds] = 0.02
FLUSH_TIMEOUT: Final[Seconds] = 20.0

STORE_AWAY: Final = Decision(Verdict.DEFER, Reason.STORE_UNAVAILABLE)


class StoredWait(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """An attempt that waits on ``node``. ``is_late``: it is a catch-up or a rerun. See ``Waiter`` for the rest."""

    node: str
    job: str
    at: EpochSeconds
    attempt: int = 0
    is_late: bool = False
    deadline: float | None = None
    awaited: tuple[ParentOccurrence, ...] = ()
    by: str | None = None  # who asked for a rerun
    left_at: float | None = None  # the time of the stop, for a late start that was still in `LateStartQueue`

    @property
    def key(self) -> ActiveAttempt:
        """The attempt's key in the admission queue."""
        return ActiveAttempt(self.job, self.at, self.attempt)


class WaitDocument(Struct, eq=False):
    """The document of a wait. ``is_unsure``: the last call got no answer. ``on_deleted`` is set to have it deleted."""

    name: str
    wait: StoredWait
    version: str | None = None
    stored: StoredWait | None = None
    is_unsure: bool = False
    is_busy: bool = False
    on_deleted: Callable[[Decision | None], None] | None = None

    @property
    def may_exist(self) -> bool:
        """False if the store is certain not to have it."""
        return self.version is not None or self.is_unsure or self.is_busy


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoredWaits:
    """Writes and deletes the documents in the background. Deletions go first, because a start waits for them."""

    _state: StateClient
    _clock: Clock
    _ids: Ids

    def __attrs_post_init__(self) -> None:
        self._documents: dict[ActiveAttempt, WaitDocument] = {}
        self._changed: OrderedDict[WaitDocument, None] = OrderedDict()
        self._woken = EventWakeup()
        self._workers = 0

    def get(self, key: ActiveAttempt) -> StoredWait | None:
        """Return what is kept of an attempt."""
        document = self._documents.get(key)
        return None if document is None else document.wait

    def is_stuck(self, key: ActiveAttempt) -> bool:
        """Return True if the attempt's document cannot be deleted now."""
        is_away = self._state.configured and not self._state.is_open
        return is_away and key in self._documents and self._documents[key].may_exist

    def keep(self, wait: StoredWait) -> None:
        """Have a new or changed wait stored, if there is a state store."""
        if (document := self._documents.get(wait.key)) is None:
            document = self._documents[wait.key] = WaitDocument(PREFIX + self._ids.token(8), wait)
        document.wait = wait
        document.on_deleted = None
        self._queue(document)

    def take(self, key: ActiveAttempt, on_deleted: Callable[[Decision | None], None]) -> None:
        """Delete a document. ``on_deleted`` gets None if the attempt may start, ``STORE_AWAY``, or a final skip."""
        document = self._documents.get(key)
        if document is not None and document.may_exist and self._state.configured:
            document.on_deleted = on_deleted
            self._queue(document)
            return
        if document is not None:
            self._forget(document)
        on_deleted(None)

    def drop(self, key: ActiveAttempt) -> None:
        """Have the document of an attempt deleted that will not start."""
        if (document := self._documents.pop(key, None)) is not None:
            self.discard(document)

    def discard(self, document: WaitDocument) -> None:
        """Have a document deleted that stands for no attempt of this daemon."""
        document.on_deleted = lambda _: None
        self._queue(document)

    async def read_all(self) -> list[WaitDocument] | None:
        """Return the documents of all daemons, oldest attempt first, or None if the store did not answer."""
        found: list[WaitDocument] = []

        async def read(name: str) -> None:
            answer = await self._state.get(name)
            if isinstance(answer, Stored) and (wait := decode_as(StoredWait, answer.data)) is not None:
                found.append(WaitDocument(name, wait, answer.version, wait))

        own = {document.name for document in (*self._documents.values(), *self._changed)}
        names = await self._state.names("documents", PREFIX)
        listed = names or ()
        await for_each((name for name in listed if name not in own), read)
        if names is None or not self._state.is_open:
            return None
        return sorted(found, key=lambda each: each.wait.at)

    def adopt(self, document: WaitDocument) -> None:
        """Take on a document from ``read_all``."""
        self._documents[document.wait.key] = document

    async def flush(self) -> None:
        """Wait until the store is up to date, or has failed."""
        with anyio.move_on_after(FLUSH_TIMEOUT):
            while (self._changed or self._workers) and self._state.is_open:
                await self._clock.sleep(FLUSH_INTERVAL)

    async def finish(self) -> list[StoredWait]:
        """Wait for the calls that are left at the stop. Return the waits that are not known to be stored."""
        await self.flush()
        self._changed.clear()
        return [document.wait for document in self._documents.values() if document.version is None]

    # -- the store ----------------------------------------------------------------------------------------------------

    def _queue(self, document: WaitDocument) -> None:
        """Have a worker write or delete the document, if the store needs that. Deletions go to the front."""
        is_needed = document.may_exist if document.on_deleted else document.wait != document.stored
        if not (is_needed and self._state.configured):
            self._changed.pop(document, None)
        elif not document.is_busy:
            self._changed[document] = None
            self._changed.move_to_end(document, last=document.on_deleted is None)
            self._woken.set()

    def _forget(self, document: WaitDocument) -> None:
        self._changed.pop(document, None)
        if self._documents.get(document.wait.key) is document:
            del self._documents[document.wait.key]

    async def run(self) -> None:
        """Bring the store up to date until cancelled."""
        async with anyio.create_task_group() as tasks:
            while True:
                if not self._state.is_open:
                    self._refuse_deletions()
                self._woken.clear()
                if self._state.is_open:
                    for _ in range(min(len(self._changed), TASKS - self._workers)):
                        self._workers += 1
                        tasks.start_soon(self._work)
                awaits_store = bool(self._changed) and not self._state.is_open
                await self._woken.wait(RETRY_DELAY if awaits_store else None)

    def _refuse_deletions(self) -> None:
        """Tell each attempt that waits for the deletion of its document that the store is away."""
        for document in tuple(self._changed):
            if document.on_deleted:
                document.on_deleted(STORE_AWAY)

    async def _work(self) -> None:
        while self._changed and self._state.is_open:
            document, _ = self._changed.popitem(last=False)
            document.is_busy = True
            if document.on_deleted:
                is_answered = await self._delete(document)
            else:
                is_answered = await self._write(document)
            document.is_busy = False
            if not is_answered and document.on_deleted:
                document.on_deleted(STORE_AWAY)
            self._queue(document)
            if not is_answered and self._state.is_open:
                await self._clock.sleep(RETRY_DELAY)
        self._workers -= 1
        self._woken.set()

    async def _write(self, document: WaitDocument) -> bool:
        """Store the document's wait. Return False if the store did not answer."""
        if document.is_unsure and not await self._read_version(document):
            return False
        wait = document.wait
        answer = await self._state.put(document.name, to_builtins(wait), document.version)
        document.is_unsure = isinstance(answer, Unavailable)
        if isinstance(answer, Stored):
            document.version = answer.version
        if not document.is_unsure:
            # After a conflict, another daemon has the wait, and the deletion will fail.
            document.stored = wait
            document.version = document.version or ""
        return not document.is_unsure

    async def _read_version(self, document: WaitDocument) -> bool:
        """Find out what an unanswered call has done. Return False if the store does not answer."""
        answer = await self._state.get(document.name)
        if isinstance(answer, Stored):
            document.version = answer.version
        elif isinstance(answer, Absent) and not self._state.shared:
            # In a shared store, another daemon may have deleted it.
            document.version = None
        return not isinstance(answer, Unavailable)

    async def _delete(self, document: WaitDocument) -> bool:
        """Delete the document, and tell its attempt whether it may start. Return False if the store did not answer."""
        was_unsure = document.is_unsure
        refusal = None
        if was_unsure and not await self._read_version(document):
            return False
        if document.version is not None:
            answer = await self._state.delete(document.name, document.version)
            if isinstance(answer, Unavailable):
                document.is_unsure = True
                return False
            if not isinstance(answer, Absent):
                refusal = Decision(Verdict.SKIP, Reason.FATE_UNKNOWN if was_unsure else Reason.CLAIM_TAKEN)
        document.is_unsure = document.is_busy = False
        if refusal is None:
            document.version = document.stored = None
        if (on_deleted := document.on_deleted) is not None:
            document.version = None
            self._forget(document)
            on_deleted(refusal)
        return True
