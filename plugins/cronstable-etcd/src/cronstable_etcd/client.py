"""etcd transactions and leases. Every failure is raised as ``StoreUnavailable``."""

import math
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Final

from cronstable.api import Json, Seconds, StoreUnavailable
from cronstable_etcd import wire
from cronstable_etcd.gateway import DENIED_CODES, NOT_FOUND, Denied, Gateway, Refused, Reply
from cronstable_etcd.wire import Answer, Comparison, KeyValue, Operation
lazy from cronstable.api import Host

PAGE_SIZE: Final = 1000
"""Maximum number of keys listed or removed per request."""


class Client:
    """Typed etcd calls over a ``Gateway``."""

    def __init__(self, host: Host, gateway: Gateway) -> None:
        self._host = host
        self.gateway = gateway

    async def transact(
        self, compare: Sequence[Comparison], success: Sequence[Operation], failure: Sequence[Operation] = ()
    ) -> Answer:
        """Atomically run ``success`` if all comparisons hold, else ``failure``."""
        parts = {"compare": compare, "success": success, "failure": failure}
        reply = await self._request("/v3/kv/txn", {name: [dict(item) for item in part] for name, part in parts.items()})
        try:
            answer = wire.decode_answer(reply.body, reply.at)
        except wire.Malformed as error:
            raise StoreUnavailable(f"etcd's answer to a transaction is invalid: {error}", ambiguous=True) from None
        if not compare and not answer.succeeded:
            raise StoreUnavailable("etcd reported a failed comparison in a transaction that has none", ambiguous=True)
        ranges = sum("request_range" in operation for operation in (success if answer.succeeded else failure))
        if len(answer.found) < ranges:
            raise StoreUnavailable("etcd returned an incomplete answer to a transaction", ambiguous=True)
        return answer

    async def get(self, key: bytes) -> KeyValue | None:
        """Read one key. Return None if it does not exist."""
        return (await self.transact((), (wire.get(key),))).entries[0]

    async def list_keys(self, prefix: bytes) -> AsyncIterator[bytes]:
        """Yield the keys that start with ``prefix``, in order."""
        start, stop = prefix, wire.increment_prefix(prefix)
        while True:
            page = (await self.transact((), (wire.scan(start, stop, limit=PAGE_SIZE, keys_only=True),))).found[0]
            for entry in page:
                yield entry.key
            if len(page) < PAGE_SIZE:
                return
            start = page[-1].key + b"\0"

    async def grant_lease(self, ttl: Seconds) -> tuple[int, Seconds]:
        """Create an etcd lease. Return its id and its granted ttl, capped at ``ttl``."""
        lease = _decode_lease((await self._request("/v3/lease/grant", {"TTL": str(math.ceil(ttl))})).body)
        if lease.id == 0 or lease.ttl <= 0:
            raise StoreUnavailable("etcd granted no lease")
        return lease.id, min(float(lease.ttl), ttl)

    async def keep_alive(self, lease: int, ttl: Seconds) -> Seconds:
        """Extend ``lease``. Return its remaining seconds, capped at ``ttl``, or 0 if it has expired."""
        try:
            body = await self.gateway.call("/v3/lease/keepalive", {"ID": str(lease)})
        except Refused as error:
            if error.code == NOT_FOUND:
                return 0.0
            raise StoreUnavailable(f"keepalive: {error}") from None
        return max(0.0, min(float(_decode_lease(body).ttl), ttl))

    async def revoke_lease(self, lease: int) -> bool:
        """Try to revoke ``lease``. Return True if it and its keys are gone. Otherwise it expires on its own."""
        try:
            await self.gateway.call("/v3/lease/revoke", {"ID": str(lease)})
        except (Refused, StoreUnavailable) as error:
            if isinstance(error, Refused) and error.code == NOT_FOUND:
                return True
            self._host.log.debug("an etcd lease could not be revoked and will expire: %s", error)
            return False
        return True

    async def _request(self, path: str, body: Mapping[str, Json]) -> Reply:
        try:
            return await self.gateway.send(path, body)
        except Refused as error:
            error_type = Denied if error.code in DENIED_CODES else StoreUnavailable
            raise error_type(f"{path.removeprefix('/v3/')}: {error}") from None


def _decode_lease(body: Mapping[str, Json]) -> wire.Lease:
    try:
        return wire.convert(body, wire.Lease)
    except wire.Malformed as error:
        raise StoreUnavailable(f"etcd's answer to a lease request is invalid: {error}") from None
