"""Reboot marks: one immutable key per job set and job records that an ``@reboot`` job has run."""

from collections.abc import Sequence
from typing import Final

from cronstable.api import Grant
from cronstable_etcd import wire
from cronstable_etcd.client import Client
from cronstable_etcd.record import Keys, TermHandle, decode, decode_nonce, encode_mark

MAX_MARKS: Final = 512
"""Number of marks kept across all job sets."""

PRUNE_BATCH: Final = 100
"""Keys deleted in one transaction; etcd allows 128 operations."""


class RebootMarkKeys:
    """The reboot marks of one election."""

    def __init__(self, keys: Keys, client: Client) -> None:
        self._keys = keys
        self._transact = client.transact
        self._prune_due = False

    async def list_jobs(self, job_set_id: str) -> frozenset[str]:
        """Return the marked jobs of a job set. Also prune old marks if one was created since the last call."""
        prefix = self._keys.locate_marks(job_set_id)
        marks = [entry.key for entry in (await self._transact((), (wire.list_by_age(self._keys.marks),))).found[0]]
        if self._prune_due:
            await self._prune(marks, prefix)
            self._prune_due = False
        jobs = (decode(key.removeprefix(prefix)) for key in marks if key.startswith(prefix))
        return frozenset(name for name in jobs if name is not None)

    async def create(self, handle: TermHandle, grant: Grant, job_set_id: str, job: str, nonce: str) -> bool:
        """Create the mark if the term is current. Return True if the stored mark has ``nonce``."""
        key = self._keys.locate_mark(job_set_id, job)
        answer = await self._transact(
            (wire.compare_absent(key), *handle.compare_term(self._keys)),
            (wire.put(key, encode_mark(grant, job_set_id, job, nonce)),),
            (wire.get(key),),
        )
        if answer.succeeded:
            # Prune later: a timeout here would leave the job marked but never run.
            self._prune_due = True
            return True
        existing = answer.entries[0]
        return existing is not None and decode_nonce(existing.value) == nonce

    async def _prune(self, marks: Sequence[bytes], prefix: bytes) -> None:
        """Remove the oldest marks beyond ``MAX_MARKS``, but none below ``prefix``."""
        surplus = max(0, len(marks) - MAX_MARKS)
        old = [key for key in marks if not key.startswith(prefix)][:surplus]
        if old:
            await self._transact((), [wire.delete(key) for key in old[:PRUNE_BATCH]])
