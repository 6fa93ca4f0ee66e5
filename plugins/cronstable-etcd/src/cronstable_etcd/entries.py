"""Unfinished-runs entries. Each process has one key on its own etcd lease, because a release revokes the term's."""

from collections.abc import Sequence

from cronstable.api import Seconds
from cronstable_etcd import wire
from cronstable_etcd.client import Client
from cronstable_etcd.record import Keys
lazy from cronstable.api import Host


class EntryKeys:
    """The entries of one election. Each expires ``ttl`` seconds after its last write. Raises ``StoreUnavailable``."""

    def __init__(self, host: Host, client: Client, keys: Keys, ttl: Seconds) -> None:
        self._host = host
        self._client = client
        self._keys = keys
        self._ttl = ttl
        self._name = b""
        self._lease = 0

    async def put(self, data: bytes) -> None:
        """Replace this process's entry and extend its ttl, or remove it if ``data`` is empty."""
        if not data:
            await self._remove()
            return
        if self._lease and await self._client.keep_alive(self._lease, self._ttl) <= 0:
            self._lease = 0
        if not self._lease:
            self._lease, _ = await self._client.grant_lease(self._ttl)
        self._name = self._name or self._host.ids.token(6).encode("ascii")
        await self._client.transact((), (wire.put(self._keys.runs + self._name, data, self._lease),))

    async def _remove(self) -> None:
        if self._name:
            await self._client.transact((), (wire.delete(self._keys.runs + self._name),))
            self._name = b""
        lease, self._lease = self._lease, 0
        if lease:
            await self._client.revoke_lease(lease)

    async def read_all(self) -> Sequence[bytes]:
        """Return the entries of all processes."""
        runs = self._keys.runs
        answer = await self._client.transact((), (wire.scan(runs, wire.increment_prefix(runs)),))
        return [entry.value for entry in answer.found[0]]
