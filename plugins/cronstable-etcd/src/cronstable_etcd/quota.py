"""Measures how full etcd is, and warns before it reaches its quota."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import Seconds, StoreUnavailable
from cronstable_etcd import wire
from cronstable_etcd.gateway import Gateway, Refused

CHECK_INTERVAL: Final[Seconds] = 30.0
METRICS_TIMEOUT: Final[Seconds] = 3.0
DEFAULT_QUOTA: Final = 2 << 30
IN_USE_LIMIT: Final = 0.5
"""The share of the quota from which the data causes a warning. One per-second job fills the rest in two weeks."""
FILE_LIMIT: Final = 0.8
"""The same for the database file. It counts against the quota, but etcd reuses its free pages before it grows."""

_GAUGES: Final = {
    b"etcd_mvcc_db_total_size_in_bytes": "dbSize",
    b"etcd_mvcc_db_total_size_in_use_in_bytes": "dbSizeInUse",
    b"etcd_server_quota_backend_bytes": "dbSizeQuota",
}
_SAMPLE: Final = re.compile(rb"^(%s) (-?[0-9]+(?:\.[0-9]+)?(?:e\+[0-9]{1,2})?)$" % b"|".join(_GAUGES), re.MULTILINE)


class Usage(Struct, frozen=True, rename={"file": "dbSize", "in_use": "dbSizeInUse", "quota": "dbSizeQuota"}):
    """One member's sizes in bytes. ``quota`` is 0 if it is unknown, and negative if the member has none."""

    file: int
    in_use: int = 0
    quota: int = 0


class QuotaCheck:
    """Warns before etcd reaches its quota. ``warning`` is the result of the latest check that got an answer."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self.warning: str | None = None

    async def run(self) -> str | None:
        """Measure the members and return ``warning``. One full member stops the writes of all."""
        if usages := await self._measure():
            self.warning = next(filter(None, map(_describe, sorted(usages, key=lambda usage: -usage.in_use))), None)
        return self.warning

    async def _measure(self) -> list[Usage]:
        # Before 3.6, only /metrics has the quota. It also needs no role.
        pages: list[bytes] = []

        async def fetch(endpoint: str) -> None:
            with suppress(OSError):
                pages.append(await self._gateway.fetch_metrics(endpoint, METRICS_TIMEOUT))

        async with anyio.create_task_group() as tasks:
            for endpoint in self._gateway.endpoints:
                tasks.start_soon(fetch, endpoint)
        usages = [usage for page in pages if (usage := _parse_metrics(page))]
        if pages and not usages:
            # A proxy may pass on only the API.
            with suppress(StoreUnavailable, Refused, wire.Malformed):
                usages.append(wire.convert(await self._gateway.call("/v3/maintenance/status", {}), Usage))
        return usages


def _parse_metrics(page: bytes) -> Usage | None:
    sizes = {_GAUGES[name]: int(float(value)) for name, value in _SAMPLE.findall(page)}
    # etcd's gRPC proxy has these gauges too, but they are 0.
    return wire.convert(sizes, Usage) if sizes.get("dbSize") else None


def _describe(usage: Usage) -> str | None:
    quota = usage.quota or DEFAULT_QUOTA
    if quota < 0:
        return None
    if usage.in_use >= IN_USE_LIMIT * quota:
        remedy = "turn on compaction (--auto-compaction-retention=1h), or raise --quota-backend-bytes"
    elif usage.file >= FILE_LIMIT * quota:
        remedy = "run `etcdctl defrag` on each member to release the free pages"
    else:
        return None
    limit = f"its quota of {quota / 2**20:.0f} MiB" if usage.quota else "the default quota of 2 GiB"
    return f"etcd has used {usage.file / quota:.0%} of {limit}, and refuses all writes at 100%; {remedy}"
