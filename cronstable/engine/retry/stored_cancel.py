"""Cancels a retry that waits in a shared state store, and that no node in contact holds."""

from __future__ import annotations

from attrs import define

from cronstable.engine.retry.ends import END_MESSAGES, RetryEnds
from cronstable.engine.retry.record_log import RetryLog
from cronstable.engine.retry.rules.ownership import ChangeResult
from cronstable.engine.retry.rules.records import SettleReason, get_writer, list_open
from cronstable.engine.retry.saved.closing import RetryClosing


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoredRetryCanceller:
    """Stores the cancellation. A daemon that still holds the retry drops it, but only if it can read the store."""

    _retry_log: RetryLog
    _closing: RetryClosing
    _retry_ends: RetryEnds

    async def cancel(self, name: str) -> list[str]:
        """Cancel the job's stored retries. Return the nodes that last had them, once the store has confirmed it."""
        if not self._retry_log.can_move(name):
            return []
        nodes = []
        async with self._retry_log.get_lock(name):
            if (tail := await self._retry_log.read_tail(name)) is None:
                return []
            for record in list_open(tail.records):
                planned = record.planned
                end = self._retry_log.make_closing_record(SettleReason.CANCELLED, planned)
                if await self._closing.close_if_open(name, planned, end, report=None) is ChangeResult.DONE:
                    self._retry_ends.announce(name, planned.attempt, END_MESSAGES[SettleReason.CANCELLED])
                    nodes.append(get_writer(record))
        return nodes
