"""The content of a node's file, and which of several files a daemon continues.

Several clusters can start from one path, if a variable chooses the store. One cluster can also change its address, and
its nodes their names. So no key names the right file, and a daemon takes the best of those that are not in use.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from cronstable.election.rules.rollback import Version
from cronstable.model.clock import EpochSeconds


class SeenWrite(Struct, frozen=True):
    """The newest write of the lease that a node has seen. The files of 2.7 have neither ``store`` nor ``node``."""

    version: Version
    at: EpochSeconds  # the wall time at which the write was first seen
    store: str = ""  # a hash of the backend's settings
    node: str = ""  # a hash of the node's name


def choose_file(files: Mapping[str, SeenWrite], *, store: str, node: str, fence: int | None) -> str | None:
    """Return the key of the file that fits best. ``fence`` is the one in the store, if that is known."""

    def rank(key: str) -> tuple[bool, bool, bool, EpochSeconds]:
        seen = files[key]
        return seen.store in (store, ""), seen.node in (node, ""), seen.version.fence == fence, seen.at

    return max(files, key=rank, default=None)


def may_replace(seen: SeenWrite, *, store: str, fence: int | None) -> bool:
    """Return False for an empty store at another address. It may be a second cluster, and the first needs its file."""
    return bool(fence) or seen.store == store
