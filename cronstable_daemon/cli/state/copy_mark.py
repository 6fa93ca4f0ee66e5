"""Marks the copy of a cluster's state store, so that even a leader without the node's file notices a restore.

The mark is a key of the stamp, which only a cluster with a claim log has. The leader's next stamp lacks the key.
"""

from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from cronstable_daemon.cli.state.items import Item
from cronstable_daemon.engine.missed import last_leader
from cronstable_daemon.engine.state import stamps
from cronstable_daemon.engine.state.rules.records import decode, encode

_STAMP: Final = ("document", stamps.DOCUMENT)
_LEADER: Final = ("document", last_leader.DOCUMENT)


async def add_mark(items: Sequence[Item]) -> Sequence[Item]:
    """Return the items with the mark, unless their last leader has stopped in order."""
    return _set_mark(items, is_copy=True) if await needs_mark(items) else items


def remove_mark(items: Sequence[Item]) -> Sequence[Item]:
    """Return the items without the mark, so that the backup of a restored store equals the first backup."""
    return _set_mark(items, is_copy=False)


async def needs_mark(items: Sequence[Item]) -> bool:
    """Return True if the items have a stamp, and their last leader has not stopped in order."""
    return any(item.key == _STAMP for item in items) and not await _has_leader_stopped(items)


def has_leader(items: Sequence[Item]) -> bool:
    """Return True if the items come from a cluster with a claim log."""
    return any(item.key == _LEADER for item in items)


async def _has_leader_stopped(items: Sequence[Item]) -> bool:
    for item in items:
        if item.key == _LEADER:
            return any([last_leader.shows_orderly_stop(decode(data)) async for data in item.read()])
    return False


def _set_mark(items: Sequence[Item], *, is_copy: bool) -> list[Item]:
    return [replace(item, read=partial(_read_stamp, item, is_copy)) if item.key == _STAMP else item for item in items]


async def _read_stamp(item: Item, is_copy: bool) -> AsyncIterator[bytes]:
    async for data in item.read():
        if (stamp := decode(data)) is None:
            yield data  # `state check` reports the damage.
        elif is_copy:
            yield encode({**stamp, stamps.COPY_KEY: True})
        else:
            yield encode({key: value for key, value in stamp.items() if key != stamps.COPY_KEY})
