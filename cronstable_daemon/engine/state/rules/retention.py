"""Decides when the records of a removed job or a former node may be deleted.

Every six hours, each node lists its jobs in ``manifests/<host>``. A job's records are deleted when neither a manifest
nor a record within the grace period mentions it. The manifests must also cover that whole period. Otherwise the first
node back after a long shutdown would delete the jobs of nodes that have not started yet.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from itertools import pairwise
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable_daemon.engine.state.rules.counters import SHARD_COUNT
from cronstable_daemon.engine.state.rules.records import make_stream_name
from cronstable_daemon.model.decoding import decode_as

MANIFEST_INTERVAL: Final[Seconds] = 6 * 3600.0
MAX_MANIFEST_GAP: Final[Seconds] = 24 * 3600.0
"""The longest time without a manifest from any node that still counts as covered."""
JOB_STREAM_PREFIXES: Final = (
    "runs",
    "results",
    "logs",
    "catchup",
    "retries",
    "reboot",
    "inflight",
    "slots",
    "paused",
    "muted",
    "undone",
)
"""The prefixes of the streams that belong to a job."""

_TIME_KEYS: Final = ("finishedAt", "at", "startedAt", "armedAt", "notBefore", "until", "decidedAt", "scheduledAt")


class Manifest(Struct, frozen=True):
    """The names of the jobs that a node had at wall time ``at``."""

    host: str
    job_set_id: str
    names: frozenset[str]
    at: float

    def encode(self) -> Mapping[str, Json]:
        """Return the record for the stream ``manifests/<host>``."""
        names: list[Json] = [*sorted(self.names)]
        return {"host": self.host, "jobSetId": self.job_set_id, "names": names, "at": self.at}


def decode_manifest(row: Mapping[str, Json]) -> Manifest | None:
    """Parse a stored manifest. Return None if it is damaged."""
    return decode_as(Manifest, {**row, "host": str(row.get("host", "")), "job_set_id": str(row.get("jobSetId", ""))})


def count_manifests_to_keep(grace: Seconds | None) -> int:
    """Return how many manifests a node must keep to cover the grace period. Each restart uses a spare one."""
    return 12 + math.ceil((grace or 0.0) / MANIFEST_INTERVAL)


class Retention(Struct, frozen=True):
    """The jobs ``named`` by manifests in the ``grace`` seconds before ``now``, and whether that period is covered."""

    grace: Seconds
    now: float
    named: frozenset[str]
    covered: bool

    @classmethod
    def from_manifests(cls, manifests: Iterable[Manifest], grace: Seconds, now: float) -> Retention:
        """Summarise the manifests of all nodes. A manifest dated in the future counts as recent."""
        found = list(manifests)
        recent = [manifest for manifest in found if manifest.at > now - grace]
        named = frozenset(name for manifest in recent for name in manifest.names)
        times = sorted(manifest.at for manifest in found)
        return cls(grace, now, named, covered=_is_covered(times, now - grace, now))

    def is_candidate(self, name: str) -> bool:
        """Return True if the stream ``name`` belongs to a job that no manifest listed during the whole grace period."""
        prefix, _, rest = name.partition("/")
        if not self.covered or not rest or prefix not in JOB_STREAM_PREFIXES:
            return False
        if prefix == "catchup" and rest.startswith("~"):
            # This name is a hash of job and node, so its job cannot be determined.
            return False
        return not any(
            name == make_stream_name(prefix, job) or name.startswith(f"{prefix}/{job}/")
            for job in self._find_possible_owners(rest)
        )

    def is_expired(self, newest: Mapping[str, Json] | None) -> bool:
        """Return True if a stream's newest record is older than the grace period. A record without a time is not."""
        at = None if newest is None else find_latest_time(newest)
        return at is not None and at <= self.now - self.grace

    def is_recent(self, record: Mapping[str, Json]) -> bool:
        """Return True if a record or an incident has a time within the grace period, or in the future."""
        at = find_latest_time({"at": record.get("changedAt"), **record})
        return at is not None and at > self.now - self.grace

    def _find_possible_owners(self, rest: str) -> Iterable[str]:
        """Return the listed jobs that could own a stream whose name ends in ``rest``. A hash could belong to any."""
        if rest.startswith("~"):
            return self.named
        parts = rest.split("/")
        prefixes = ("/".join(parts[:end]) for end in range(1, len(parts) + 1))  # A job's name may have slashes.
        return [job for job in prefixes if job in self.named]


def find_former_nodes(manifests: Sequence[Manifest], grace: Seconds, now: float) -> set[str]:
    """Return the nodes that have been silent while others ran for the grace period. Long gaps do not count.

    The manifest at the start of that period always stays, so ``Retention.covered`` does not change.
    """
    remaining = grace + MANIFEST_INTERVAL  # a node runs for up to one interval after its last manifest
    newest_first = sorted((each.at for each in manifests if each.at <= now), reverse=True)
    for later, at in pairwise(newest_first):
        if later - at <= MAX_MANIFEST_GAP:
            remaining -= later - at
        if remaining <= 0:
            present = {each.host for each in manifests if each.at >= at}
            return {each.host for each in manifests} - present
    return set()


def group_by_former_node(names: Iterable[str], former: set[str], manifests: Iterable[Manifest]) -> dict[str, list[str]]:
    """Return the stream or document names of each ``former`` node. Omit those that another node could also own."""
    jobs: dict[str, set[str]] = {}
    for manifest in manifests:
        jobs.setdefault(manifest.host, set()).update(manifest.names)
    # A name can be a hash, or ambiguous because of slashes. So the names are built, and those of present nodes win.
    owners = {name: node for node in sorted(former) for name in _list_names(node, jobs[node])}
    for node in sorted(jobs.keys() - former):
        common = [make_stream_name("catchup", job) for job in jobs[node]]
        owners |= dict.fromkeys(common + _list_names(node, jobs[node]), node)
    groups: dict[str, list[str]] = {node: [] for node in sorted(former)}
    for name in names:
        possible_owners = [owners[name]] if name in owners else _parse_nodes(name)
        if found := former.intersection(possible_owners):
            groups[min(found)].append(name)
    return groups


def _list_names(node: str, jobs: set[str]) -> list[str]:
    """Return the names of the streams and documents that a node with these jobs writes for itself."""
    return [
        *(make_stream_name(prefix, node) for prefix in ("manifests", "roster/node", "roster/versions")),
        *(make_stream_name("counters", node, str(shard)) for shard in range(SHARD_COUNT)),
        *(make_stream_name("catchup", job, node) for job in jobs),
        *(make_stream_name(prefix, node, job) for prefix in ("alerts/node", "alerts/hooks/node") for job in jobs),
    ]


def _parse_nodes(name: str) -> list[str]:
    """Return the possible nodes in a name that no manifest explains, as when a reload has added its job."""
    match name.split("/"):
        case ["catchup", *parts]:
            return ["/".join(parts[start:]) for start in range(1, len(parts))]
        case ["alerts", "node", *parts] | ["alerts", "hooks", "node", *parts] | ["fleet", "answers", *parts]:
            return ["/".join(parts[:end]) for end in range(1, len(parts))]
    return []


def find_latest_time(data: Mapping[str, Json]) -> float | None:
    """Return the latest wall time in a record, or None. Stored times are numbers or RFC 3339 text."""
    times = (_parse_time(data.get(key)) for key in _TIME_KEYS)
    return max((at for at in times if at is not None), default=None)


def _parse_time(value: Json) -> float | None:
    if not isinstance(value, str):
        return None if value is None else decode_as(float, value)
    try:
        at = datetime.fromisoformat(value)
    except ValueError:
        return None
    return at.timestamp() if at.tzinfo is not None else None


def _is_covered(times: list[float], start: float, end: float) -> bool:
    """Return True if the sorted ``times`` cover the period from ``start`` to ``end`` without a long gap."""
    if not times or times[0] > start:
        return False
    for earlier, later in pairwise(times):
        gap_within_period = min(later, end) - max(earlier, start)
        if gap_within_period > MAX_MANIFEST_GAP:
            return False
    return end - max(times[-1], start) <= MAX_MANIFEST_GAP
