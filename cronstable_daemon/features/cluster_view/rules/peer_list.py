"""Decides whether a node has left the configured peers of a gossip cluster."""

from cronstable.model.cluster_view import ClusterView


class PeerList:
    """The configuration lists addresses. A node learns the name at an address when that peer first answers."""

    def __init__(self) -> None:
        self._own_name = ""
        self._names: dict[str, str | None] = {}  # by the listed addresses
        self._ever_listed: set[str | None] = set()
        self._is_in_use = False

    def follow(self, view: ClusterView) -> None:
        """Take the present list. An edit starts a new election, whose view lacks the names of the silent peers."""
        self._own_name = view.node_name
        self._names = {peer.host: peer.node_name or self._names.get(peer.host) for peer in view.peers}
        self._ever_listed.update(self._names.values())
        self._is_in_use = view.lease is None and bool(self._ever_listed)

    def has_left(self, node: str) -> bool:
        """Return True if no listed address belongs to a node. With a lease there is no list, so no node leaves it."""
        listed = self._names.values()
        if not self._is_in_use or node == self._own_name or node in listed:
            return False
        # A node whose address was never known may be a peer that has not answered yet.
        return node in self._ever_listed or None not in listed
