"""Uses leases of the state store as short locks and as concurrency slots.

The leader's lease has its own state machine in ``election.rules.lease``.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final

import anyio
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.election.rules.lease_state import ObservedRecord
from cronstable.model.clock import Clock, Seconds
from cronstable.model.lease import Grant, Held, Holder, Observation, Seen, StoreUnavailable, Vacant
from cronstable.plugin.contract.lease_store import LeaseStore
from cronstable.plugin.contract.system import Ids
from cronstable.plugin.errors import InvalidSettings
from cronstable_daemon.engine.state.rules.slots import is_dead, make_grant, note_record

CALL_TIMEOUT: Final[Seconds] = 10.0
"""The timeout of one lease call."""
NONCES_KEPT: Final = 16
"""The number of recent nonces kept per lease, to recognize our own writes after lost answers."""

FindLease = Callable[[str], LeaseStore | None]
"""Returns the named lease, or None while the store is not open."""


class Lock(Struct, frozen=True):
    """A lock that this process holds until the boot time ``until``."""

    name: str
    grant: Grant
    until: float


class Busy(Struct, frozen=True):
    """The lock appears to be taken by another process."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoreLeases:
    """Acquires, renews and releases leases of the state store for this process. No method raises."""

    _find: FindLease
    _loaded: LoadedConfig
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._token = self._ids.token(8)
        self._nonces: dict[str, tuple[str, ...]] = {}
        self._observed: dict[str, ObservedRecord] = {}

    async def acquire(self, name: str, ttl: Seconds, over: Seen | None = None) -> Observation | None:
        """Try to acquire the lease. Return None if the store did not answer, although the call may have succeeded."""
        holder = Holder(self._loaded.node, self._token)
        nonce = self._make_nonce(name)
        return await self._call(name, lambda lease: lease.acquire(holder, ttl, nonce=nonce, over=over))

    async def renew(self, name: str, grant: Grant) -> Observation | None:
        """Renew the lease. Return None if the store did not answer."""
        known = self.add_nonces(name, grant)
        nonce = self._make_nonce(name)
        return await self._call(name, lambda lease: lease.renew(known, nonce=nonce))

    def add_nonces(self, name: str, grant: Grant) -> Grant:
        """Return ``grant`` with the nonces of all writes that may have taken effect."""
        return replace(grant, tried=self._nonces.get(name, ()))

    async def observe(self, name: str) -> Observation | None:
        """Read the lease. Return None if the store did not answer."""
        return await self._call(name, lambda lease: lease.observe())

    async def release(self, name: str, grant: Grant, run_ids: Sequence[str] = ()) -> bool:
        """Release the lease, and leave ``run_ids`` in its record. Return False if the store did not answer."""
        known = self.add_nonces(name, grant)

        async def release(lease: LeaseStore) -> bool:
            await lease.release(known, run_ids)
            return True

        return bool(await self._call(name, release))

    async def release_own(self, name: str) -> None:
        """Release the lease if an unanswered call acquired it, ignoring failures."""
        found = await self.observe(name)
        if isinstance(found, Seen) and found.record.nonce in self.get_nonces(name):
            await self.release(name, make_grant(found.record))

    def get_nonces(self, name: str) -> AbstractSet[str]:
        """Return the nonces that identify this process's writes to the lease."""
        return frozenset(self._nonces.get(name, ()))

    async def lock(self, name: str, ttl: Seconds) -> Lock | Busy | None:
        """Acquire the lease as a lock, also from a dead holder. Return None if its state is unknown."""
        over: Seen | None = None
        while True:
            sent = self._clock.now().boot
            found = await self.acquire(name, ttl, over)
            if isinstance(found, Seen) and found.record.nonce in self.get_nonces(name):
                sent = self._clock.now().boot
                found = await self.renew(name, make_grant(found.record))
            match found:
                case Held(grant):
                    self._observed.pop(name, None)
                    return Lock(name, grant, sent + min(ttl, grant.ttl))
                case Seen() if over is None and self._is_dead(name, found, ttl):
                    over = found
                case Seen() | Vacant():
                    return Busy()
                case _:
                    return None

    def _is_dead(self, name: str, found: Seen, ttl: Seconds) -> bool:
        now = self._clock.now()
        self._observed[name] = note_record(self._observed.get(name), found.record, now.boot)
        return is_dead(self._observed[name], ttl, now)

    def _make_nonce(self, name: str) -> str:
        nonce = self._ids.token(8)
        self._nonces[name] = (*self._nonces.get(name, ()), nonce)[-NONCES_KEPT:]
        return nonce

    async def _call[Answer](self, name: str, call: Callable[[LeaseStore], Awaitable[Answer]]) -> Answer | None:
        lease = self._find(name)
        if lease is None:
            return None
        with anyio.move_on_after(CALL_TIMEOUT):
            try:
                return await call(lease)
            except (StoreUnavailable, InvalidSettings) as error:
                self._log.debug("state: the lease %s did not answer: %s", name, error)
            except Exception:  # noqa: BLE001 - a plugin's store may cost a start, never the daemon
                self._log.exception("state: unexpected store error in the lease %s", name)
        return None
