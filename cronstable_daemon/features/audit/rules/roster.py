"""Decides up to which time the rows of a cluster with a store on each node may have left with a member."""

from collections.abc import Collection

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds


class Roster(Struct, frozen=True):
    """What the store of ``node`` knows of the members' stores.

    ``created_at``: when it was empty, or 0 if it is older than its roster.
    ``seen``: by peer, a time at which that peer already had its present store.
    ``lost_until``: when a member last left or came back with an empty store, or 0.
    """

    node: str
    created_at: EpochSeconds = 0
    seen: dict[str, EpochSeconds] = {}
    lost_until: EpochSeconds = 0


def add_peer(own: Roster, peer: Roster, now: EpochSeconds) -> Roster:
    """Return ``own`` with a member and the losses that its roster shows."""
    seen_at = max(own.seen.get(peer.node, now), peer.created_at)
    lost_until = max(own.lost_until, peer.lost_until, _find_emptying(peer, own), _find_emptying(own, peer))
    return replace(own, seen=own.seen | {peer.node: seen_at}, lost_until=lost_until)


def _find_emptying(roster: Roster, witness: Roster) -> EpochSeconds:
    """Return when a node's store was created, if the witness has seen that node earlier. Otherwise return 0."""
    seen_at = witness.seen.get(roster.node, roster.created_at)
    return roster.created_at if seen_at < roster.created_at else 0


def remove_peers(own: Roster, left: Collection[str], now: EpochSeconds) -> Roster:
    """Return ``own`` without the members that have ``left``."""
    if not left:
        return own
    seen = {node: at for node, at in own.seen.items() if node not in left}
    return replace(own, seen=seen, lost_until=max(own.lost_until, now))
