"""Tells the work that needs no claim whether a rollback may have removed its start from the state store.

Only a leader reads the claim log, which has that time too. A node that starts after the next term has begun does not
see the rollback itself. So the nodes that have seen it keep its time in a document.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import anyio
from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.election.seen_writes import SeenWrites
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.plugin.contract.lease_store import Claims
from cronstable_daemon.engine.state.client import StateClient, Stored
from cronstable_daemon.engine.state.stamps import read_stamp
from cronstable_daemon.model.decoding import decode_as

DOCUMENT: Final = "forgotten"
ELECTION_WAIT: Final[Seconds] = 15.0
"""How much later than the state store the election may reach a database that has returned."""
POLL_INTERVAL: Final[Seconds] = 0.5


@define(kw_only=True, eq=False, repr=False, slots=False)
class ForgottenPeriod:
    """The end of the last period that a shared state store may have forgotten."""

    _state: StateClient
    _cluster: ClusterManager
    _seen_writes: SeenWrites
    _find_logged_stamp: Callable[[Claims], Awaitable[int | None]]
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._compared_opening: float | None = None  # `opened_at` of the state store at the last comparison
        self._behind_at: EpochSeconds = 0
        self._comparing = anyio.Lock()

    async def read_end(self) -> EpochSeconds:
        """Return the end of the forgotten period, or 0. Work that was stored before that time may have started."""
        is_restarting = self._cluster.elects and self._cluster.view() is None
        if not self._state.shared or (self._cluster.claims is None and not is_restarting):
            return 0
        while self._awaits_election():
            await self._clock.sleep(POLL_INTERVAL)
        await self._compare_stamps()
        found = await self._state.get(DOCUMENT)
        stored = decode_as(EpochSeconds, found.data.get("until")) if isinstance(found, Stored) else None
        return max(stored or 0, self._seen_writes.forgot_until, self._behind_at)

    def awaits_stamp(self, logged: int) -> bool:
        """Return True if the state store is shared, and no leader has logged a count for it yet."""
        return self._state.shared and not logged

    async def is_behind(self, logged: int) -> bool:
        """Return True if the state store answers with a stamp that shows a loss, given the ``logged`` count."""
        if not self._state.shared:
            return False
        found = await read_stamp(self._state, logged)
        return found is not None and found.stamp.may_lack_work(logged)

    async def _compare_stamps(self) -> None:
        """Compare once for each opening of the state store, because no leader may have done so yet."""
        async with self._comparing:
            log = self._cluster.claims
            opening = self._state.opened_at
            if log is None or opening == self._compared_opening:
                return
            self._compared_opening = opening
            if await self.is_behind(await self._find_logged_stamp(log) or 0):
                self._behind_at = int(self._clock.now().wall)

    def _awaits_election(self) -> bool:
        """Return True if the state store has just been opened, and the election cannot yet rule out a rollback."""
        if not self._state.is_open or self._clock.now().boot >= self._state.opened_at + ELECTION_WAIT:
            return False
        view = self._cluster.view()
        return view is None or not view.quorate or self._seen_writes.is_undecided

    async def run(self) -> None:
        """Store the time of each rollback that this node finds, until cancelled."""
        while True:
            await self._seen_writes.wait_for_rollback()
            await self._state.wait_open()
            while self._state.shared and not await self.store(self._seen_writes.forgot_until):
                await self._clock.sleep(POLL_INTERVAL)

    async def store(self, until: EpochSeconds) -> bool:
        """Write the document. Return False if that has to be tried again."""
        found = await self._state.get(DOCUMENT)
        version = found.version if isinstance(found, Stored) else None
        return isinstance(await self._state.put(DOCUMENT, {"until": until}, version), Stored)
