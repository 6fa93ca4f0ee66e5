"""Cancels a stored retry that no node in contact holds, and finds those that a cancellation has left open."""

from collections.abc import Set
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable_daemon.engine.retry.ends import END_MESSAGES, RetryEnds
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.ownership import ChangeResult
from cronstable_daemon.engine.retry.rules.records import SettleReason, get_writer, list_open
from cronstable_daemon.engine.retry.saved.closing import RetryClosing

STORE_TIMEOUT: Final[Seconds] = 3.0
POLL_INTERVAL: Final[Seconds] = 0.1


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoredRetryCanceller:
    """Stores the cancellation. A daemon that still holds the retry drops it, but only if it can read the store."""

    _retry_log: RetryLog
    _closing: RetryClosing
    _retry_ends: RetryEnds
    _clock: Clock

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

    async def wait_until_closed(self, name: str, nodes: Set[str]) -> Set[str]:
        """Wait briefly until the store has no open retry of ``nodes``. Return those for which it may still have one."""
        state = self._retry_log.state
        unstored = nodes if state.shared else nodes & {self._retry_log.node}
        with anyio.move_on_after(STORE_TIMEOUT):
            while unstored:
                if (holders := await self._read_holders(name)) is not None:
                    unstored = unstored & holders
                if unstored:
                    await self._clock.sleep(POLL_INTERVAL)
        return unstored

    async def list_holders(self, name: str) -> Set[str]:
        """Return the nodes that have a stored retry of the job. The result is empty if the store does not answer."""
        with anyio.move_on_after(STORE_TIMEOUT):
            return await self._read_holders(name) or set()
        return set()

    async def _read_holders(self, name: str) -> set[str] | None:
        if not self._retry_log.state.configured:
            return set()
        tail = await self._retry_log.read_tail(name)
        return None if tail is None else {get_writer(record) for record in list_open(tail.records)}
