"""The stored form of job metrics, which lets counters continue after a restart."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Annotated, Final

from msgspec import Meta, Struct, field
from msgspec.structs import asdict

from cronstable.model.job import Json
from cronstable.model.metrics import Histogram, JobMetrics
from cronstable_daemon.model.decoding import decode_as

SHARD_COUNT: Final = 16
"""The number of counter streams. One record for 10,000 jobs would be too large, and few jobs change at a time."""

type _Count = Annotated[int, Meta(ge=0)]


class _StoredMetrics(Struct):
    """One job's entry in a counter record. ``duration`` is (bounds, counts, total), and ``cpu`` is (user, system)."""

    success: _Count = 0
    failure: _Count = 0
    cancelled: _Count = 0
    skipped: _Count = 0
    unknown: _Count = 0
    retries: _Count = 0
    permanent_failures: _Count = 0
    start_failures: _Count = 0
    peak_rss: _Count = 0
    missed: _Count = 0
    last_success: float | None = None
    last_failure: float | None = None
    duration: tuple[tuple[float, ...], tuple[_Count, ...], float] | None = None
    breaches: dict[str, _Count] = field(default_factory=dict)
    cpu: tuple[float, float] = (0.0, 0.0)


_SCALAR_DEFAULTS: Final = tuple(
    (key, default) for key, default in asdict(_StoredMetrics()).items() if key not in ("duration", "breaches", "cpu")
)


def find_shard(job: str) -> int:
    """Return the number of the stream that holds the counters of ``job``."""
    return hashlib.sha256(job.encode("utf-8", "surrogatepass")).digest()[0] % SHARD_COUNT


def encode_counters(jobs: Mapping[str, JobMetrics]) -> dict[str, Json]:
    """Return the counter record for ``jobs``. Zero counts are omitted."""
    return {"jobs": {name: _encode_job(metrics) for name, metrics in jobs.items()}}


def keep_gauges(counts: JobMetrics) -> JobMetrics:
    """Return a job's metrics without its counts."""
    return JobMetrics(last_success=counts.last_success, last_failure=counts.last_failure, peak_rss=counts.peak_rss)


def _encode_job(metrics: JobMetrics) -> Json:
    data = {}
    for key, default in _SCALAR_DEFAULTS:
        value = getattr(metrics, key)
        if value != default:
            data[key] = value
    if metrics.duration is not None and any(metrics.duration.counts):
        data["duration"] = [list(metrics.duration.bounds), list(metrics.duration.counts), metrics.duration.total]
    if metrics.breaches:
        data["breaches"] = dict(metrics.breaches)
    if metrics.cpu_user or metrics.cpu_system:
        data["cpu"] = [metrics.cpu_user, metrics.cpu_system]
    return data


def decode_counters(data: Mapping[str, Json]) -> Mapping[str, JobMetrics]:
    """Parse a counter record, leaving out jobs whose entry is damaged."""
    entries = decode_as(dict[str, object], data.get("jobs")) or {}
    jobs = ((name, decode_as(_StoredMetrics, entry, lenient=("duration",))) for name, entry in entries.items())
    return MappingProxyType({name: _to_metrics(stored) for name, stored in jobs if stored is not None})


def _to_metrics(stored: _StoredMetrics) -> JobMetrics:
    bounds, counts, total = stored.duration or ((), (), 0.0)
    return JobMetrics(
        **{key: getattr(stored, key) for key, _ in _SCALAR_DEFAULTS},
        duration=Histogram(bounds, counts, total) if len(counts) == len(bounds) + 1 else None,
        breaches=MappingProxyType(stored.breaches),
        cpu_user=stored.cpu[0],
        cpu_system=stored.cpu[1],
    )


def group_by_shard(jobs: Iterable[str]) -> Mapping[int, Sequence[str]]:
    """Group job names by the number of their counter stream."""
    groups: dict[int, list[str]] = {}
    for name in jobs:
        groups.setdefault(find_shard(name), []).append(name)
    return groups
