"""Reads what the store of a single server and the store of a cluster know, and decides which jobs the server brings."""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from cronstable.model.job import Json
from cronstable.plugin.contract.state_store import StateStore, StoreInfo, Topology
from cronstable_daemon.cli.state.items import locate_item
from cronstable_daemon.engine.missed import last_leader
from cronstable_daemon.engine.missed.job_snapshots import COMMON_STREAM
from cronstable_daemon.engine.missed.rules.job_snapshot import JobSetSnapshot
from cronstable_daemon.engine.state import job_versions
from cronstable_daemon.engine.state.rules.records import decode
from cronstable_daemon.engine.state.rules.retention import Manifest, decode_manifest
from cronstable_daemon.engine.state.rules.versions import JobVersion, StoredVersions
from cronstable_daemon.model.decoding import decode_as


class JoiningServer(Struct, frozen=True):
    """A server that has run alone.

    ``is_first``: no other node has used the target. ``jobs``: the names whose records the server brings.
    ``clashing``: its jobs whose names the other nodes have too. ``foreign``: the jobs that only other servers run.
    """

    node: str
    snapshot: JobSetSnapshot
    versions: StoredVersions
    is_first: bool
    jobs: frozenset[str]
    clashing: frozenset[str]
    foreign: frozenset[str]


async def find_joining_server(
    source: StateStore, source_info: StoreInfo, target: StateStore, target_info: StoreInfo
) -> JoiningServer | None:
    """Return the server whose store ``source`` is, or None if the migration is a plain copy."""
    manifests = await _read_manifests(source)
    snapshot = JobSetSnapshot.decode(await read_newest(source, COMMON_STREAM))
    if target_info.topology is not Topology.SHARED or not manifests or snapshot is None:
        return None
    has_several_nodes = len({each.host for each in manifests}) > 1
    if source_info.topology is Topology.SHARED and (has_several_nodes or await source.get(last_leader.DOCUMENT)):
        return None
    node = max(manifests, key=lambda each: each.at).host
    versions = await read_versions(source)
    others = [each for each in await _read_manifests(target) if each.host != node]
    if not others and not any(each.nodes for each in versions.versions):
        return None
    own = _index_latest(versions)
    known = _index_latest(await read_versions(target))
    with_rows = {name.removeprefix("runs/") for name in await source.streams("runs/")}
    names = with_rows.union(own, *(each.names for each in manifests))
    foreign = {name for name in own.keys() - with_rows if _is_for_other_nodes(own[name], node)}
    names -= foreign
    pinned = {name for name, version in own.items() if version.nodes == known.get(name, version).nodes == (node,)}
    clashing = (names - pinned) & set().union(*(each.names for each in others))
    jobs = names - clashing
    return JoiningServer(node, snapshot, versions, not others, *map(frozenset, (jobs, clashing, foreign)))


def _is_for_other_nodes(version: JobVersion, node: str) -> bool:
    return bool(version.nodes) and not version.make_job((), lambda _: None).options.runs_on(node)


def _index_latest(stored: StoredVersions) -> dict[str, JobVersion]:
    """Return the latest version under each name that a job has had."""
    oldest_first = sorted(stored.versions, key=lambda each: (each.until is None, each.until or 0))
    return {each.stored_name: each for each in oldest_first}


async def _read_manifests(store: StateStore) -> list[Manifest]:
    records = [record for name in await store.streams("manifests/") for record in await read_all(store, name)]
    return [*filter(None, map(decode_manifest, records))]


async def read_versions(store: StateStore) -> StoredVersions:
    """Return the versions of the jobs. A new store has none."""
    return decode_as(StoredVersions, await read_newest(store, job_versions.STREAM)) or StoredVersions([])


async def read_all(store: StateStore, stream: str) -> Sequence[Mapping[str, Json]]:
    """Return the intact records of a short stream, oldest first."""
    records = [decode(data) async for data in locate_item(store, ("stream", stream)).read()]
    return [record for record in records if record is not None]


async def read_newest(store: StateStore, stream: str) -> Mapping[str, Json] | None:
    """Return the last intact record of a short stream, or None."""
    records = await read_all(store, stream)
    return records[-1] if records else None


async def read_document[T](store: StateStore, name: str, kind: type[T]) -> T | None:
    """Return a document's content, or None if it is missing or damaged."""
    found = await store.get(name)
    return None if found is None else decode_as(kind, decode(found.data))
