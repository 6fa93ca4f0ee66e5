"""Finds damage in a state store, using the store's own inspection, the record envelopes and the fences."""

import json
from collections.abc import AsyncIterator
from typing import Final

from cronstable.model.lease import Seen, Vacant
from cronstable.plugin.contract.state_store import Damage, Inspectable, StateStore
from cronstable_daemon.cli.state.items import read_records
from cronstable_daemon.engine.state.rules.records import SCHEMA_VERSION, decode

FENCED_PREFIX: Final = "slots/"
"""The prefix of streams whose records hold fences of the lease with the same name."""


async def find_damage(store: StateStore, *, repair: bool) -> AsyncIterator[Damage]:
    """Yield all damage in the store, and repair it where possible if asked. Raises ``StoreUnavailable``."""
    damaged: list[str] = []
    if isinstance(store, Inspectable):
        async for damage in store.inspect(repair=repair):
            if not damage.repaired:
                damaged.append(damage.what)
            yield damage
    for name in await store.streams():
        # Reading a stream quarantines its torn records, so read a damaged stream only after its repair.
        if not any(repr(name) in what for what in damaged):
            async for damage in _check_stream(store, name, repair):
                yield damage


async def _check_stream(store: StateStore, name: str, repair: bool) -> AsyncIterator[Damage]:
    highest = 0
    async for record in read_records(store, name):
        data = decode(record.data)
        if data is None:
            if repair:
                await store.put_aside(name, record.name)
            yield Damage(f"stream {name!r}, {record.name}", _explain_bad_record(record.data), repaired=repair)
            continue
        fence = data.get("fence")
        if isinstance(fence, int) and not isinstance(fence, bool):
            highest = max(highest, fence)
    if name.startswith(FENCED_PREFIX) and highest:
        observation = await store.lease(name).observe()
        fence = _get_fence(observation)
        if fence is not None and fence < highest:
            detail = f"its fence is {fence}, but its records reach {highest}: was the lease restored from an old copy?"
            yield Damage(f"lease {name!r}", detail)


def _get_fence(observation: object) -> int | None:
    match observation:
        case Seen(record):
            return record.fence
        case Vacant(fence):
            return fence or 0
    return None


def _explain_bad_record(data: bytes) -> str:
    """Explain why an intact record cannot be decoded."""
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
        return "it is not JSON"
    version = document.get("schemaVersion") if isinstance(document, dict) else None
    if version is None:
        return "it is not a cronstable record: there is no schemaVersion"
    if version != SCHEMA_VERSION:
        return f"its version is {version!r}, and this cronstable reads {SCHEMA_VERSION!r}"
    return "its data is not an object"
