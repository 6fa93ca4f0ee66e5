"""Garbage collection for ``cronstable state gc``. It applies ``state.rules.retention`` to a store."""

from __future__ import annotations

from collections.abc import AsyncIterator

from cronstable.engine.state.rules.records import decode
from cronstable.engine.state.rules.retention import Manifest, Retention, decode_manifest
from cronstable.model.clock import Seconds
from cronstable.plugin.contract.state_store import StateStore


async def read_retention(store: StateStore, grace: Seconds, now: float) -> Retention:
    """Read the nodes' manifests and compute what to retain at the Unix time ``now``. Raises ``StoreUnavailable``."""
    manifests: list[Manifest] = []
    for name in await store.streams("manifests/"):
        for record in await store.read(name):
            row = decode(record.data)
            manifest = decode_manifest(row) if row is not None else None
            if manifest is not None:
                manifests.append(manifest)
    return Retention.from_manifests(manifests, grace, now)


async def collect(store: StateStore, retention: Retention, *, dry_run: bool = False) -> AsyncIterator[str]:
    """Delete expired streams, unless ``dry_run`` is set, and yield their names.

    Each stream's newest record is checked just before deletion, in case its job has returned. It is safe to run again
    after ``StoreUnavailable``.
    """
    for name in await store.streams():
        if not retention.is_candidate(name):
            continue
        newest = await store.read(name, limit=1)
        if newest and retention.is_expired(decode(newest[-1].data)):
            if not dry_run:
                await store.trim(name, 0)
            yield name
