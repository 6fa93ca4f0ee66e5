"""A base class for a server that can compare and swap only one value. That value holds all keys of an election."""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from compression import zstd

from msgspec import msgpack

from cronstable.api import StoreFull
from cronstable.leadership import CasStore

SMALL_RECORD = 2048


class OneValueStore(CasStore):
    """Implement ``load`` and ``save``, and set ``max_size`` to the bytes that your server accepts."""

    max_size = 1_000_000
    start_keys_limit = 4 * 1024  # The 16 shards share the value with the claim log.

    @abstractmethod
    async def load(self) -> tuple[bytes, int]:
        """Return the newest value and its revision, or ``(b"", 0)`` if there is none."""

    @abstractmethod
    async def save(self, value: bytes, revision: int) -> bool:
        """Replace the value if it has this revision, and otherwise return False. Raise if the outcome is unknown."""

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        value, _ = await self.load()
        table = unpack(value)
        return {key: table[key] for key in keys if key in table}

    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        # A write to another key changes the revision too, so a refused save starts again. The host sets the deadline.
        while True:
            value, revision = await self.load()
            table = unpack(value)
            if table.get(key) != old:
                return False
            value = pack({**table, key: new, **also})
            if len(value) > self.max_size * choose_share(also):
                raise StoreFull("the value of the election is full; allow larger values on the server")
            if await self.save(value, revision):
                return True


def pack(table: Mapping[str, bytes | None]) -> bytes:
    return zstd.compress(msgpack.encode({key: data for key, data in table.items() if data is not None}))


def unpack(value: bytes) -> dict[str, bytes]:
    if not value:
        return {}
    return msgpack.decode(zstd.decompress(value), type=dict[str, bytes])


def choose_share(also: Mapping[str, bytes | None]) -> float:
    """Return the share of ``max_size`` that a write may fill.

    A leader trims a full log only after it has appended a small record. It must also be able to renew its lease.
    """
    records = [data for key, data in also.items() if key.startswith("log/") and data is not None]
    if not records:
        return 1.0
    if sum(map(len, records)) <= SMALL_RECORD:
        return 0.9
    return 0.8
