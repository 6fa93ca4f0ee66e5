"""Compare-and-swap on Consul's key-value store."""

from collections.abc import Mapping, Sequence
from typing import Final

from cronstable.api import ElectionContext, Host, Seconds
from cronstable.leadership import CasBackend, CasStore, LeaseTiming
from cronstable_consul.client import Client, ConsulError, Operation, StaleIndex
from cronstable_consul.settings import Settings

KEPT_VERSIONS: Final = 32
"""How many keys a store remembers the modify index of. Swapping another key costs one more read."""


def make(context: ElectionContext, host: Host) -> CasBackend:
    """Create the election without accessing files or the network."""
    settings = context.settings
    assert isinstance(settings, Settings)
    return CasBackend(
        ConsulStore(host, LeaseTiming.for_ttl(settings.ttl, context.connect_timeout).with_watch(), settings),
        context,
        lease_fields=[("electionName", settings.election)],
        describe=lambda me: f"at {settings.url} (election={settings.election}, identity={me}, ttl={settings.ttl:g})",
    )


class ConsulStore(CasStore):
    """A ``CasStore`` below ``electionName/``. Consul compares modify indexes, so it maps values to their index."""

    errors = (ConsulError,)

    def __init__(self, host: Host, timing: LeaseTiming, settings: Settings) -> None:
        super().__init__(host, timing)
        self._client = Client(host, settings, timing.op_timeout)
        self._prefix = f"{settings.election}/"
        self._versions: dict[str, tuple[bytes, int]] = {}

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        # Consul silently omits keys that the token may not read. This check makes it report the missing permission.
        guard = Operation("check-not-exists", f"{self._prefix}never-written")
        # The verb "get" fails for an absent key.
        pairs = await self._client.transact([guard, *(Operation("get-tree", self._prefix + key) for key in keys)])
        found = {}
        for key in keys:
            self._versions.pop(key, None)
            if pair := pairs.get(self._prefix + key):
                found[key] = self._remember(key, pair.value, pair.modify_index)
        return found

    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        index = 0 if old is None else await self._take_index(key, old)
        if index is None:
            return False
        operations = [Operation("cas", self._prefix + key, new, index)]
        for name, value in also.items():
            operations.append(Operation("delete" if value is None else "set", self._prefix + name, value))
        try:
            pair = (await self._client.transact(operations)).get(self._prefix + key)
        except StaleIndex:
            return False
        if pair is None:
            raise ConsulError("Consul did not confirm the write")
        self._remember(key, new, pair.modify_index)
        return True

    async def watch(self, key: str, known: bytes | None, timeout: Seconds) -> bytes | None:
        if known is None:
            return await super().watch(key, known, timeout)
        index = await self._take_index(key, known)
        if index and (pair := await self._client.wait_for_change(self._prefix + key, index, timeout)):
            return self._remember(key, pair.value, pair.modify_index)
        return (await self.get([key])).get(key)

    async def read_time(self) -> float:
        return await self._client.read_time()

    async def _take_index(self, key: str, value: bytes) -> int | None:
        """Return the index at which ``key`` held ``value``, or None if it holds another one.

        The index is forgotten, so it is read again after a failed request. A rebuilt Consul reuses indexes.
        """
        seen, index = self._versions.pop(key, (None, 0))
        if seen != value:
            await self.get([key])
            seen, index = self._versions.pop(key, (None, 0))
        return index if seen == value else None

    def _remember(self, key: str, value: bytes | None, index: int) -> bytes:
        self._versions[key] = (value or b"", index)
        if len(self._versions) > KEPT_VERSIONS:
            del self._versions[next(iter(self._versions))]
        return value or b""
