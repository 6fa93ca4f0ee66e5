"""Adds the store of a single server to the store of a cluster, which may be running. No other node's record changes."""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from functools import partial
from typing import Final

from attrs import define
from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import StateStore
from cronstable_daemon.cli.state import copy as copying
from cronstable_daemon.cli.state.items import Item, list_items, locate_item
from cronstable_daemon.cli.state.join_pauses import convert_pauses, read_group_changes
from cronstable_daemon.cli.state.joining_server import JoiningServer, read_document, read_newest, read_versions
from cronstable_daemon.engine.gate.rules.pause_streams import MUTES, PAUSES, PauseStreams
from cronstable_daemon.engine.missed import last_leader
from cronstable_daemon.engine.missed.rules.job_snapshot import JobSetSnapshot, hash_definition
from cronstable_daemon.engine.reporting.rules.alerts import Incident
from cronstable_daemon.engine.state import job_versions
from cronstable_daemon.engine.state.rules.earlier_versions import add_earlier_versions
from cronstable_daemon.engine.state.rules.late_rows import STORED_AT, add_stored_at_if_late
from cronstable_daemon.engine.state.rules.records import decode, encode, make_stream_name
from cronstable_daemon.engine.state.rules.retention import JOB_STREAM_PREFIXES, find_latest_time
from cronstable_daemon.engine.state.rules.versions import shorten

MARK_PREFIX: Final = "roster/joined"
_CONVERTED: Final = (
    "pauses", "pause-set", "paused/", "mutes", "mute-set", "muted/",
    "manifests/", "roster/versions", "roster/node/", MARK_PREFIX,
)  # fmt: skip
_OF_THE_STORE: Final = (
    "roster/",
    "fleet/",
    "site",
    "forgotten",
    "interrupted",
    "silent-nodes",
    "deferred-events",
    "actions/rollbacks",
)
"""What describes a whole store, so that only the first server brings it."""
_LOGS: Final = ("runs/", "logs/", "reboot/", "actions/", "paused/", "muted/", "roster/clock")
"""The streams in which each record counts. In the others, the newest record decides."""


class _Mark(Struct, frozen=True):
    """The document about a completed join. The times are those of the server's last snapshot."""

    began: int
    at: float


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoreJoiner:
    """Carries out one join. Each step can be repeated after an interruption."""

    _server: JoiningServer
    _source: StateStore
    _target: StateStore
    _now: float

    async def is_name_taken(self) -> bool:
        """Return True if another store has joined under the server's node name."""
        mark = await read_document(self._target, self._name(MARK_PREFIX), _Mark)
        return mark is not None and mark.began != self._server.snapshot.began

    async def is_done(self) -> bool:
        """Return True if the target has all that the server has stored. A repeat could revive an alert or a retry."""
        snapshot = self._server.snapshot
        mark = await read_document(self._target, self._name(MARK_PREFIX), _Mark)
        if mark is None or mark.at != snapshot.at:
            return False
        return snapshot.through is not None or await self._has_started()

    async def list_items(self) -> list[Item]:
        """Return the streams and documents that the server brings, under their names in the cluster."""
        server = self._server
        prefixes = {*JOB_STREAM_PREFIXES, "alerts/job", "alerts/hooks/job"} - {"reboot"}  # A marker names its node.
        left_out = {make_stream_name(prefix, job) for job in server.clashing | server.foreign for prefix in prefixes}
        items = [locate_item(self._source, ("stream", self._name("manifests")))]
        for item in await list_items(self._source):
            if item.name in left_out or item.name.startswith(_CONVERTED):
                continue
            if item.name.startswith("waits/") and await self._is_clashing_wait(item):
                continue
            if server.is_first or item.name.startswith(_LOGS) or not item.name.startswith(_OF_THE_STORE):
                items.append(self._rename(item))
        items += self._list_checkpoints({item.name for item in items})
        return items + await self._list_pauses(PAUSES) + await self._list_pauses(MUTES)

    async def join(self, items: Sequence[Item], copied: copying.CopyResult, step: Callable[[], None]) -> None:
        """Write everything but the mark. ``copied.conflicts`` then names the items that the target has kept."""
        await self._add_versions(copied)
        await copying.copy_all(items, self._target, copied, step, replace=False)
        by_text = {str(item): item for item in items}
        copied.conflicts = [text for text in copied.conflicts if not await self._merge(by_text[text], copied)]
        await self._add_snapshot(copied)
        await self._add_last_leader()

    async def mark_done(self) -> None:
        """Store that the join is complete."""
        snapshot = self._server.snapshot
        await self._put(self._name(MARK_PREFIX), _Mark(snapshot.began, snapshot.at))

    def _name(self, prefix: str) -> str:
        return make_stream_name(prefix, self._server.node)

    async def _has_started(self) -> bool:
        """Return True if the node has run on the target since it has last run alone."""
        own = JobSetSnapshot.decode(await read_newest(self._target, self._name("roster/node")))
        return own is not None and own.at > self._server.snapshot.at

    async def _is_clashing_wait(self, item: Item) -> bool:
        waits = [decode(data) or {} async for data in item.read()]
        return any(wait.get("job") in self._server.clashing for wait in waits)

    def _rename(self, item: Item) -> Item:
        """Give a further server's actions their own streams, so that they push none of the cluster's out."""
        if item.name.startswith("actions/") and not self._server.is_first:
            return replace(item, name=self._name(item.name))
        return item

    def _list_checkpoints(self, names: set[str]) -> Iterator[Item]:
        """In a cluster, the checkpoint of an ``EveryNode`` job has its node in its name."""
        for job in sorted({each.job for each in self._server.versions.versions if each.nodes is not None}):
            common, own = make_stream_name("catchup", job), make_stream_name("catchup", job, self._server.node)
            if common in names and own not in names:
                yield replace(locate_item(self._source, ("stream", common)), name=own)

    async def _list_pauses(self, streams: PauseStreams) -> list[Item]:
        groups = await read_group_changes(self._source, streams)
        of_cluster = [] if await self._has_started() else await read_group_changes(self._target, streams)
        outdated = [each for each in of_cluster if not each.is_in_force(self._now)]
        items = []
        for job in sorted(self._server.jobs):
            read = partial(convert_pauses, self._source, streams, job, groups, outdated, self._now)
            items.append(Item("stream", streams.name_own(job), read))
        return items

    async def _merge(self, item: Item, copied: copying.CopyResult) -> bool:
        """Add an item that the target has with other content. Return False if no rule says how."""
        if item.kind == "document":
            return item.name.startswith("alerts/") and await self._merge_incident(item.name, copied)
        if not item.name.startswith(_LOGS):
            ours = await _find_last_time(item)
            theirs = await _find_last_time(locate_item(self._target, item.key))
            if ours is None or theirs is None:
                return False
            if ours <= theirs:
                return True
        async for data in self._iter_missing(item):
            await self._append(item.name, add_stored_at_if_late(item.name, data, self._now), copied)
        return True

    async def _iter_missing(self, item: Item) -> AsyncIterator[bytes]:
        present = {_identify(data) async for data in locate_item(self._target, item.key).read()}
        async for data in item.read():
            if _identify(data) not in present:
                yield data

    async def _merge_incident(self, name: str, copied: copying.CopyResult) -> bool:
        """Keep the incident whose alert was sent, or else the newer one. The cluster opens one for an absent node."""
        ours = await read_document(self._source, name, Incident)
        theirs = await read_document(self._target, name, Incident)
        if ours is None or theirs is None:
            return False
        if (bool(ours.messages), ours.changed_at) > (bool(theirs.messages), theirs.changed_at):
            await self._put(name, ours)
            copied.written += 1
        return True

    async def _add_versions(self, copied: copying.CopyResult) -> None:
        """Give the cluster's record the past of the server's jobs."""
        server = self._server
        stored = await read_versions(self._target)
        merged = server.versions
        if stored.versions:
            ours = [each for each in server.versions.versions if each.job in server.jobs]
            known = {each.job for each in stored.versions}
            now = int(self._now)
            earlier = [each for each in ours if each.job in known]
            versions = add_earlier_versions(stored.versions, earlier, now, now)
            versions += (each for each in ours if each.job not in known)
            dated = {(each.name, each.zone) for each in stored.calendars}
            calendars = (each for each in server.versions.calendars if (each.name, each.zone) not in dated)
            merged = replace(stored, versions=shorten(versions), calendars=(*stored.calendars, *calendars))
        if set(merged.versions) != set(stored.versions):
            await self._append(job_versions.STREAM, encode(to_builtins(merged)), copied)

    async def _add_snapshot(self, copied: copying.CopyResult) -> None:
        """Store where the node's downtime begins. A job whose rows are left out counts as new there."""
        server = self._server
        clashing = (each for each in server.versions.versions if each.job in server.clashing)
        new = {hash_definition(each.job, each.schedule, each.nodes is not None) for each in clashing}
        since = {job: at for job, at in server.snapshot.since.items() if job not in new}
        name = self._name("roster/node")
        own = JobSetSnapshot.decode(await read_newest(self._target, name))
        if own is None or own.at < server.snapshot.at:
            await self._append(name, encode(replace(server.snapshot, since=since).encode()), copied)

    async def _add_last_leader(self) -> None:
        """Tell a new cluster that the first server has stopped in order. Otherwise a time of the join may have run."""
        snapshot = self._server.snapshot
        if self._server.is_first and snapshot.through is not None:
            document = last_leader.describe_orderly_stop(snapshot.running_since, int(snapshot.at))
            await self._target.put(last_leader.DOCUMENT, encode(document), None)  # A leader's own document stays.

    async def _append(self, stream: str, data: bytes, copied: copying.CopyResult) -> None:
        await self._target.append(stream, data)
        copied.written += 1

    async def _put(self, name: str, value: Struct) -> None:
        found = await self._target.get(name)
        if await self._target.put(name, encode(to_builtins(value)), None if found is None else found.version) is None:
            raise StoreUnavailable(f"a node has changed {name!r} meanwhile; repeat the command")


def _identify(data: bytes) -> int:
    """Return a hash of a record that ignores when it was stored."""
    if (record := decode(data)) is None:
        return hash(data)
    return hash(encode({key: value for key, value in record.items() if key != STORED_AT}))


async def _find_last_time(item: Item) -> float | None:
    times = [find_latest_time(decode(data) or {}) async for data in item.read()]
    return times[-1] if times else None
