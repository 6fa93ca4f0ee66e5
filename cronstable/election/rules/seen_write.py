"""The content of a node's file, and which of several files a daemon continues.

Several clusters can start from one path, if a variable chooses the store. One cluster can also change its address, and
its nodes their names. So no key names the right file, and a daemon takes the best of those that are not in use.

An empty store at a new address may be a second cluster or a move. The daemon begins a new file for it, in the same
group as the old file. If the cluster later returns to the old address, the group's newest file counts.
"""

from collections.abc import Mapping

from msgspec import Struct

from cronstable.election.rules.rollback import Version
from cronstable.model.clock import EpochSeconds


class SeenWrite(Struct, frozen=True):
    """The newest write of the lease that a node has seen. The files of 2.7 have only ``version`` and ``at``."""

    version: Version
    at: EpochSeconds  # the wall time at which the write was first seen
    store: str = ""  # a hash of the backend's settings
    node: str = ""  # a hash of the node's name
    group: str = ""  # the same in all files that may belong to one cluster


def choose_file(files: Mapping[str, SeenWrite], *, store: str, node: str, fence: int | None) -> str | None:
    """Return the key of the file that fits best. ``fence`` is the one in the store, if that is known."""

    def rank(key: str) -> tuple[bool, bool, bool, EpochSeconds]:
        seen = files[key]
        return seen.store in (store, ""), seen.node in (node, ""), seen.version.fence == fence, seen.at

    return max(files, key=rank, default=None)


def find_last_seen(files: Mapping[str, SeenWrite], chosen: SeenWrite, *, fence: int | None) -> SeenWrite:
    """Return ``chosen``, or the newest file of its group if the store may be a copy of that file's store."""
    newest = _find_newest_of_group(files, chosen)
    if not fence:
        return newest  # `state restore` copies no lease.
    return newest if chosen.version.fence < fence <= newest.version.fence else chosen


def leaves_group(files: Mapping[str, SeenWrite], chosen: SeenWrite, *, fence: int | None) -> bool:
    """Return True if the store goes on where ``chosen`` ends. A newer file then belongs to a second cluster."""
    return fence == chosen.version.fence and _find_newest_of_group(files, chosen).version.fence != fence


def _find_newest_of_group(files: Mapping[str, SeenWrite], chosen: SeenWrite) -> SeenWrite:
    newer = (seen for seen in files.values() if seen.group == chosen.group and seen.at > chosen.at)
    return max(newer, key=lambda seen: seen.at, default=chosen)


def may_replace(seen: SeenWrite, *, store: str, fence: int | None) -> bool:
    """Return False for an empty store at another address. It may be a second cluster, and the first needs its file."""
    return bool(fence) or seen.store == store
