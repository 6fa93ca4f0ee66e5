"""Deletes the stored records of removed jobs and former nodes after their grace period."""

import logging
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, Literal, Protocol

from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable.plugin.contract.state_store import Document, StateStore
from cronstable.plugin.contract.system import Rng
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.queue_writer import NoAnswer
from cronstable_daemon.engine.state.rules import retention as rules
from cronstable_daemon.engine.state.rules.records import decode

FIRST_DELAY: Final[Seconds] = 3600.0
"""The minimum delay of the first collection. Jitter of the same size keeps nodes from collecting together."""
COLLECT_INTERVAL: Final[Seconds] = 86_400.0

Deleted = tuple[Literal["stream", "document"], str]


class StoreCaller(Protocol):
    """Makes one store call, as ``StateClient.call`` does."""

    def __call__[T](self, op: str, call: Callable[[StateStore], Awaitable[T]]) -> Awaitable[T]: ...


class GarbageScan:
    """One collection, by a daemon or by ``cronstable state gc``. A failed call ends it, and it is safe to repeat."""

    def __init__(self, call: StoreCaller, *, dry_run: bool) -> None:
        self._call = call
        self._dry_run = dry_run

    async def read_manifests(self) -> list[rules.Manifest]:
        """Return the manifests of all nodes."""
        names = await self._call("list", lambda store: store.streams("manifests/"))
        manifests = []
        for name in names:
            for record in await self._read(name):
                if manifest := rules.decode_manifest(record):
                    manifests.append(manifest)
        return manifests

    async def delete_jobs(self, retention: rules.Retention) -> AsyncIterator[Deleted]:
        """Delete and yield the streams of removed jobs. Each is read first, in case its job has returned."""
        for name in filter(retention.is_candidate, await self._call("list", lambda store: store.streams())):
            if any(map(retention.is_expired, await self._read(name, limit=1))):
                await self._delete_stream(name)
                yield "stream", name

    async def delete_nodes(
        self, former: set[str], manifests: Sequence[rules.Manifest], retention: rules.Retention
    ) -> AsyncIterator[Deleted]:
        """Delete and yield the streams and documents of each ``former`` node that has no recent record."""
        if not former:
            return
        all_streams = set(await self._call("list", lambda store: store.streams()))
        all_names = sorted(all_streams.union(await self._call("list", lambda store: store.documents())))
        for _, names in sorted(rules.group_by_former_node(all_names, former, manifests).items()):
            # The manifests go last, because the next collection needs them if this one is interrupted.
            streams = sorted(all_streams.intersection(names), key=lambda name: (name.startswith("manifests/"), name))
            documents = await self._get_documents([name for name in names if name not in all_streams])
            records = [decode(document.data) or {} for document in documents.values()]
            records += [record for name in streams for record in await self._read(name, limit=1)]
            if any(map(retention.is_recent, records)):
                continue
            for name, document in documents.items():
                if await self._delete_document(name, document.version):
                    yield "document", name
            for name in streams:
                await self._delete_stream(name)
                yield "stream", name

    async def _read(self, name: str, limit: int | None = None) -> list[Mapping[str, Json]]:
        """Return the newest records of a stream. A damaged record is empty."""
        records = await self._call("read", lambda store: store.read(name, limit=limit))
        return [decode(each.data) or {} for each in records]

    async def _get_documents(self, names: Sequence[str]) -> dict[str, Document]:
        documents = {}
        for name in names:
            if document := await self._get(name):
                documents[name] = document
        return documents

    async def _get(self, name: str) -> Document | None:
        return await self._call("get", lambda store: store.get(name))

    async def _delete_stream(self, name: str) -> None:
        if not self._dry_run:
            await self._call("trim", lambda store: store.trim(name, 0))

    async def _delete_document(self, name: str, version: str) -> bool:
        return self._dry_run or await self._call("delete", lambda store: store.delete(name, version))


class GarbageCollector:
    """Runs a daemon's daily collection. It is safe to run on every node."""

    def __init__(self, *, state: StateClient, clock: Clock, rng: Rng, log: logging.Logger) -> None:
        self._state = state
        self._clock = clock
        self._rng = rng
        self._log = log
        self._seen: set[tuple[str, float]] = set()  # node and time of each manifest at the last collection

    async def run(self) -> None:
        """Collect once a day until cancelled."""
        await self._clock.sleep(FIRST_DELAY * (1 + self._rng.random()))
        while True:
            await self._state.wait_open()
            if self._state.policy is not None and self._state.policy.gc_grace is not None:
                with suppress(NoAnswer):
                    await self._collect(self._state.policy.gc_grace)
            await self._clock.sleep(COLLECT_INTERVAL)

    async def _collect(self, grace: Seconds) -> None:
        scan = GarbageScan(self._state.call, dry_run=False)
        manifests = await scan.read_manifests()
        now = self._clock.now().wall
        retention = rules.Retention.from_manifests(manifests, grace, now)
        former = rules.find_former_nodes(manifests, grace, now)
        before, self._seen = self._seen, {(each.host, each.at) for each in manifests}
        if before:
            # A node with a new manifest is alive, even if its clock or ours is wrong.
            former -= {node for node, _ in self._seen - before}
        await self._log_deleted(scan.delete_jobs(retention), "removed jobs")
        await self._log_deleted(scan.delete_nodes(former, manifests, retention), "former nodes")

    async def _log_deleted(self, deleted: AsyncIterator[Deleted], owners: str) -> None:
        for kind, count in Counter([kind async for kind, _ in deleted]).items():
            self._log.info("state: deleted %s of %s", format_count(count, kind), owners)
