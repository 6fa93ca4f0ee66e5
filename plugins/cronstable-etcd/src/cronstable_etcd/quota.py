"""Measures how full etcd is and how fast it grows, and warns before it reaches its quota."""

import re
from collections import defaultdict, deque
from contextlib import suppress
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import Clock, Seconds, StoreUnavailable
from cronstable_etcd import wire
from cronstable_etcd.gateway import Gateway, Refused

CHECK_INTERVAL: Final[Seconds] = 30.0
METRICS_TIMEOUT: Final[Seconds] = 3.0
DEFAULT_QUOTA: Final = 2 << 30
IN_USE_LIMIT: Final = 0.5
"""The share of the quota from which the data causes a warning."""
FILE_LIMIT: Final = 0.8
"""The same for the database file. It counts against the quota, but etcd reuses its free pages before it grows."""
NOTICE: Final[Seconds] = 14 * 86_400.0
"""Growth that would fill the quota within this time causes a warning."""
GROWTH_WINDOW: Final[Seconds] = 3 * 3600.0
"""The time over which growth is measured. With a retention of an hour, the data grows for two hours before it falls."""
MIN_WINDOW: Final[Seconds] = 120.0
"""The shortest time that gives a rate. Such a rate counts only if it would fill the quota within ``GROWTH_WINDOW``."""
NOISE: Final = 1 << 20
"""The bytes by which the data can shrink without a compaction."""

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


class Growth:
    """The recent sizes of one member's data, since its last compaction."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int]] = deque()  # boot time and bytes

    def add(self, now: float, size: int) -> None:
        """Record a measurement."""
        samples = self._samples
        if samples and size < samples[-1][1] - NOISE:
            samples.clear()
        samples.append((now, size))
        while len(samples) > 1 and samples[1][0] <= now - GROWTH_WINDOW:
            samples.popleft()

    def predict(self, quota: int) -> Seconds | None:
        """Return the time until the data reaches the quota. Return None if that is far away or not known yet."""
        (began, first), (now, size) = self._samples[0], self._samples[-1]
        if now - began < MIN_WINDOW or size <= first:
            return None
        left = (quota - size) / (size - first) * (now - began)
        return left if left < (NOTICE if now - began >= GROWTH_WINDOW else GROWTH_WINDOW) else None


class QuotaCheck:
    """Warns before etcd reaches its quota. ``warning`` is the result of the latest check that got an answer."""

    def __init__(self, gateway: Gateway, clock: Clock) -> None:
        self._gateway = gateway
        self._clock = clock
        self._growth: defaultdict[str, Growth] = defaultdict(Growth)
        self.warning: str | None = None

    async def run(self) -> str | None:
        """Measure the members and return ``warning``. One full member stops the writes of all."""
        if usages := await self._measure():
            for member, usage in usages.items():
                self._growth[member].add(self._clock.now().boot, usage.in_use)
            fullest = sorted(usages, key=lambda member: -usages[member].in_use)
            self.warning = next(filter(None, (_describe(usages[each], self._growth[each]) for each in fullest)), None)
        return self.warning

    async def _measure(self) -> dict[str, Usage]:
        """Return the sizes by endpoint."""
        # Before 3.6, only /metrics has the quota. It also needs no role.
        pages: dict[str, bytes] = {}

        async def fetch(endpoint: str) -> None:
            with suppress(OSError):
                pages[endpoint] = await self._gateway.fetch_metrics(endpoint, METRICS_TIMEOUT)

        async with anyio.create_task_group() as tasks:
            for endpoint in self._gateway.endpoints:
                tasks.start_soon(fetch, endpoint)
        usages = {endpoint: usage for endpoint, page in pages.items() if (usage := _parse_metrics(page))}
        if pages and not usages:
            # A proxy may pass on only the API.
            with suppress(StoreUnavailable, Refused, wire.Malformed):
                usages[""] = wire.convert(await self._gateway.call("/v3/maintenance/status", {}), Usage)
        return usages


def _parse_metrics(page: bytes) -> Usage | None:
    sizes = {_GAUGES[name]: int(float(value)) for name, value in _SAMPLE.findall(page)}
    # etcd's gRPC proxy has these gauges too, but they are 0.
    return wire.convert(sizes, Usage) if sizes.get("dbSize") else None


def _describe(usage: Usage, growth: Growth) -> str | None:
    quota = usage.quota or DEFAULT_QUOTA
    if quota < 0:
        return None
    left = growth.predict(quota)
    if left is not None or usage.in_use >= IN_USE_LIMIT * quota:
        remedy = "turn on compaction (--auto-compaction-retention=1h), or raise --quota-backend-bytes"
    elif usage.file >= FILE_LIMIT * quota:
        remedy = "run `etcdctl defrag` on each member to release the free pages"
    else:
        return None
    limit = f"its quota of {quota / 2**20:.0f} MiB" if usage.quota else "the default quota of 2 GiB"
    when = "" if left is None else f", which it reaches {_format_time_left(left)} at the current rate"
    return f"etcd has used {usage.file / quota:.0%} of {limit}, and refuses all writes at 100%{when}; {remedy}"


def _format_time_left(left: Seconds) -> str:
    for size, unit in ((86_400, "days"), (3600, "hours")):
        if left >= 2 * size:
            return f"in {left // size:.0f} {unit}"
    return "within 2 hours"
