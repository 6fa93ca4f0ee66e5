"""Exchanges handover notes, which tell the next leader about runs that outlive their node's term.

``claims.rules.handover`` decides what a note contains and which jobs it blocks.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol

from attrs import define

from cronstable.model.clock import Clock
from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.job import Job
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds

LOOKS_PER_REFRESH: Final = 10
"""How often a stopping daemon looks for ended runs between two refreshes of its note."""


class LocalRuns(Protocol):
    """The part of ``ActiveRuns`` that claims depend on."""

    @property
    def ends(self) -> DeferredEnds: ...
    def get_jobs(self) -> Mapping[str, Job]: ...
    def is_active(self, job: str) -> bool: ...
    def is_waiting(self, job: str, run_id: str) -> bool: ...
    def end(self, job: str, run_id: str, cause: EndCause) -> None: ...


class NoteStore(Protocol):
    """The part of ``Claims`` that holds the handover notes."""

    async def put_entry(self, entry: bytes) -> None: ...
    async def entries(self) -> Sequence[bytes] | None: ...


@define(eq=False, repr=False, slots=False)
class HandoverNotes:
    """Reads other nodes' handover notes and writes this node's own. ``is_unread`` is true while no node leads."""

    _store: NoteStore
    _session: Session
    _active: LocalRuns
    _is_unread: Callable[[], bool]
    _clock: Clock
    _ids: Ids

    def __attrs_post_init__(self) -> None:
        self._handover = self._session.handover

    async def read_if_due(self) -> bool:
        """Read the notes as leader if a read is due. Return False until they have been read in this term."""
        now = self._session.correct(self._clock.now())
        next_at = self._session.due.next_at
        boot = now.boot
        if not self._handover.is_read_due(boot, has_due_jobs=next_at is not None and next_at <= now.wall):
            return True
        notes = await self._store.entries()
        if notes is not None:
            to_end = self._handover.record_notes(notes, boot, self._clock.now().boot)
            self._session.take_returned(self._clock.now())
            if to_end is not None:
                await self._store.put_entry(self._handover.encode_note(self._ids.token(8), runs={}, cancel=to_end))
        return self._handover.has_read_notes

    async def publish(self) -> None:
        """Write which runs are still active here. Call this before the lease is released, and regularly after."""
        active = self._active.get_jobs()
        boot = self._clock.now().boot
        await self._store.put_entry(self._session.encode_note(self._ids.token(8), active, boot))

    async def drain(self) -> None:
        """Refresh this node's note until cancelled, and end the runs that the new leader wants to replace."""
        while True:
            for _ in range(LOOKS_PER_REFRESH):
                await self._clock.sleep(self._handover.refresh_interval / LOOKS_PER_REFRESH)
                if self._handover.lists_ended_run(self._active.get_jobs()):
                    break
            await self._refresh()

    async def refresh_if_due(self) -> None:
        """Refresh this node's note once if that is due. The log writer calls this while the node does not lead."""
        active = self._active.get_jobs()
        if self._session.begin_refresh_if_due(active, self._clock.now().boot) or self._handover.lists_ended_run(active):
            await self._refresh()

    async def _refresh(self) -> None:
        notes = await self._store.entries()
        if notes is not None:
            for job, run in self._handover.find_cancelled_runs(notes, self._active.get_jobs(), self._clock.now().boot):
                self._active.end(job.name, run, EndCause(EndKind.REPLACED, " by a run of the current leader"))
            if not self._is_unread():
                self._session.runs.count_announcement()
            await self.publish()
