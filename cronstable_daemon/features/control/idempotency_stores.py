"""Chooses where idempotency keys are kept: beside the claim log, in the state store, or in memory."""

from typing import Final, Literal

from cronstable.config.loaded import LoadedConfig
from cronstable.election.claim_log_access import FencedClaimLog
from cronstable.election.manager import ClusterManager
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.lease_store import StartKeys
from cronstable.plugin.descriptors import Capability
from cronstable_daemon.engine.state.client import Absent, StateClient, Stored, Unavailable

SHARD_BYTES: Final = 32 * 1024

type Scope = Literal["cluster", "node"]


class MemoryKeys:
    """``StartKeys`` that last as long as this process."""

    start_keys_limit = SHARD_BYTES

    def __init__(self) -> None:
        self._shards: dict[int, bytes] = {}

    async def read_start_keys(self, shard: int) -> bytes:
        return self._shards.get(shard, b"")

    async def swap_start_keys(self, shard: int, before: bytes, after: bytes) -> bool:
        if self._shards.get(shard, b"") != before:
            return False
        self._shards[shard] = after
        return True


class StateKeys:
    """``StartKeys`` in the documents ``start-keys/<shard>`` of the state store."""

    start_keys_limit = SHARD_BYTES

    def __init__(self, state: StateClient) -> None:
        self._state = state

    async def read_start_keys(self, shard: int) -> bytes:
        return (await self._read(shard))[0]

    async def swap_start_keys(self, shard: int, before: bytes, after: bytes) -> bool:
        data, version = await self._read(shard)
        if data != before:
            return False
        written = await self._state.put(f"start-keys/{shard}", {"shard": after.decode()}, version)
        if isinstance(written, Unavailable):
            raise StoreUnavailable("the state store does not answer", ambiguous=True)
        return isinstance(written, Stored)

    async def _read(self, shard: int) -> tuple[bytes, str | None]:
        found = await self._state.get(f"start-keys/{shard}")
        if isinstance(found, Unavailable):
            raise StoreUnavailable("the state store does not answer")
        if isinstance(found, Absent):
            return b"", None
        return str(found.data.get("shard")).encode("utf-8", "replace"), found.version


class KeyStores:
    """The stores that a node can keep its keys in."""

    def __init__(self, loaded: LoadedConfig, cluster: ClusterManager, state: StateClient) -> None:
        self._loaded = loaded
        self._cluster = cluster
        self._state = state
        self._memory = MemoryKeys()

    def choose(self) -> tuple[StartKeys, Scope]:
        """Return the store to use, and whether its keys hold for the cluster or only for this node.

        Raises ``StoreUnavailable`` if that store is not open. A fallback would hide the key from the other nodes.
        """
        claims = self._cluster.claims
        wanted = self._loaded.cluster
        state = self._state
        if wanted and Capability.OCCURRENCE_CLAIMS in wanted.backend.capabilities and self._cluster.view() is None:
            raise StoreUnavailable("the cluster backend is not running")
        beside_log = claims.start_keys if isinstance(claims, FencedClaimLog) else None
        if beside_log is not None and beside_log.start_keys_limit >= SHARD_BYTES:
            return beside_log, "cluster"
        if state.configured and state.info is None:
            raise StoreUnavailable("the state store is not open")
        if state.shared:
            return StateKeys(state), "cluster"
        if beside_log is not None:
            return beside_log, "cluster"
        return StateKeys(state) if state.configured else self._memory, "node"
