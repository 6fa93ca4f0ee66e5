"""The kinds of lease records that real stores have.

- ``dated``: a record has a time of expiry, as in a directory.
- ``undated``: it has none, as with any ``CasStore``, such as PostgreSQL or Redis.
- ``vanishing``: it has none, and the store deletes it when its ttl has passed, as etcd does.
"""

from dataclasses import replace

from cronstable.api import Seen
from cronstable.builtin.memory_state import MemoryStateStore
from cronstable.leadership import CasStore, LeaseTiming

EXPIRIES = ("dated", "undated", "vanishing")


class DictStore(CasStore):
    """A third party's ``CasStore`` on a dictionary."""

    def __init__(self, host, values):
        super().__init__(host, LeaseTiming.for_ttl(15))
        self._values = values

    async def get(self, keys):
        return {key: self._values[key] for key in keys if key in self._values}

    async def swap(self, key, old, new, also):
        if self._values.get(key) != old:
            return False
        for name, value in {key: new, **also}.items():
            self._values[name] = value
            if value is None:
                del self._values[name]
        return True


class VanishingLease:
    """Deletes the record of a lease in memory once it has expired, and hides its time of expiry."""

    def __init__(self, name, contents, clock):
        self._name, self._leases, self._clock = name, contents.leases, clock
        self._inner = MemoryStateStore(clock, contents).lease(name)

    def __getattr__(self, method):
        async def call(*args, **keys):
            lease = self._leases.get(self._name)
            if lease and lease.record and lease.record.expires_at <= self._clock.now().wall:
                lease.record = None
            answer = await getattr(self._inner, method)(*args, **keys)
            return Seen(replace(answer.record, expires_at=None)) if isinstance(answer, Seen) else answer

        return call


def set_expiry(store, expiry, host, clock):
    """Give the leases of a ``MemoryStateStore`` one kind of records, and return the store."""
    contents = store.contents
    if expiry == "undated":
        store.lease = lambda name: DictStore(host, contents.leases.setdefault(name, {}))
    elif expiry == "vanishing":
        store.lease = lambda name: VanishingLease(name, contents, clock)
    return store
