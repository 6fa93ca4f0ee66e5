"""Keeps the nonces of this process's last lease writes in the node lock, for a restart after a crash."""

import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol, runtime_checkable

import anyio

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.election import ElectionContext
from cronstable.system.wakeup import EventWakeup
lazy from cronstable.plugin.contract.host import Host
lazy from cronstable.system.node_lock import NodeLock

LANE: Final = "node-lock"
"""A lane with one thread, so that the calls never overlap."""
TIMEOUT: Final[Seconds] = 2.0
REMOVE_TIMEOUT: Final[Seconds] = 0.5


@runtime_checkable
class HasNodeLocks(Protocol):
    """A host that can make node locks. A daemon's host can, and those of the test kit cannot."""

    def make_node_lock(self, name: str) -> NodeLock | None:
        """Return the lock with this file name, or None if there are none. Do no I/O."""


class OwnWrites:
    """The node lock of one election. A failure costs only the quick takeover, so no method raises."""

    def __init__(self, context: ElectionContext, host: Host) -> None:
        self._host = host
        self._lock = host.make_node_lock(_make_name(context)) if isinstance(host, HasNodeLocks) else None
        self._nonces: Sequence[str] = ()
        self._changed = EventWakeup()
        self._problem: str | None = None

    async def inherit(self) -> frozenset[str]:
        """Return the nonces of the last writes of this node's previous daemon, if that has provably died."""
        nonces = None if self._lock is None else await self._call(self._lock.take, TIMEOUT)
        return frozenset(nonces or ())

    def record(self, nonces: Sequence[str]) -> None:
        """Have ``run`` store these nonces. A write of the lease thus never waits for the local disk."""
        self._nonces = nonces
        self._changed.set()

    async def run(self) -> None:
        """Store the nonces after each change, until cancelled."""
        while self._lock is not None:
            await self._changed.wait()
            self._changed.clear()
            await self._call(partial(self._lock.write, self._nonces), TIMEOUT)

    async def remove(self) -> None:
        """Leave no proof at an orderly end, because this process may still have active runs."""
        if self._lock is not None:
            with anyio.CancelScope(shield=True):
                await self._call(self._lock.remove, REMOVE_TIMEOUT)

    async def _call[T](self, call: Callable[[], T], timeout: Seconds) -> T | None:
        try:
            return await self._host.threads.run(call, timeout=timeout, lane=LANE)
        except OSError as error:
            if repr(error) != self._problem:
                self._host.log.debug("cluster: no node lock, so a restart after a crash waits for the ttl: %r", error)
            self._problem = repr(error)
            return None


def _make_name(context: ElectionContext) -> str:
    """Return a file name that differs between the nodes, and between the clusters, of one machine."""
    key = ascii((context.node_name, context.backend, context.cluster.get(context.backend)))
    return f"{hashlib.sha256(key.encode()).hexdigest()[:16]}.lock"
