"""Logs changes in the cluster, once per change."""

import logging
from collections.abc import Collection, Iterable
from typing import Final

from cronstable.api import PeerStatus
from cronstable_gossip.cluster_state import ClusterState, describe_conflicts
from cronstable_gossip.model import LocalNode, Peer
from cronstable_gossip.payload import MAX_BODY_BYTES, Body

_LEVELS: Final = {
    PeerStatus.UNREACHABLE: logging.WARNING,
    PeerStatus.UNTRUSTED: logging.WARNING,
    PeerStatus.DRIFTED: logging.WARNING,
    PeerStatus.CONFLICT: logging.ERROR,
}


class ChangeLog:
    """A logger that remembers the previous cluster state and reports only differences.

    ``decides`` is False for the observability mesh, whose conflicts stop no jobs. ``elects`` is ``electLeader``.
    """

    def __init__(
        self, log: logging.Logger, prefix: str = "cluster", *, decides: bool = True, elects: bool = False
    ) -> None:
        self._log = log
        self._prefix = prefix
        self._decides = decides
        self._elects = elects
        self._status: dict[str, PeerStatus] = {}
        self._one_way: set[str] = set()
        self._conflicts: set[str] = set()
        self._truncated = False
        self._warned_two_nodes = False
        self._swapped: tuple[str, ...] = ()
        self._shed = False
        self._too_long = False
        self._logged_errors: set[tuple[str, str]] = set()

    def log_changes(self, peers: Iterable[Peer], me: LocalNode, state: ClusterState) -> None:
        """Log changes in peer status, conflicts and membership since the previous call."""
        peers = tuple(peers)
        self._warn_if_two_nodes([peer.host for peer in peers if peer.is_self], state.size)
        for peer in peers:
            if self._status.get(peer.host, PeerStatus.UNKNOWN) is not peer.status:
                self._status[peer.host] = peer.status
                self._log_peer(peer)
            self._log_way_back(peer)
        conflicts = set(describe_conflicts(peers, me, state)) if state.conflict else set()
        if new := conflicts - self._conflicts:
            rest = ", no Leader job runs here until it ends" if self._decides else ""
            self._log.error("%s: conflict%s: %s", self._prefix, rest, "; ".join(sorted(new)))
        elif self._conflicts and not conflicts:
            self._log.info("%s: the conflict is over", self._prefix)
        self._conflicts = conflicts
        if state.swapped != self._swapped:
            self._swapped = state.swapped
            for text in state.swapped:
                self._log.warning("%s: the member lists have the same size but different nodes: %s", self._prefix, text)
        if bool(state.truncated) != self._truncated:
            self._truncated = bool(state.truncated)
            if state.truncated:
                self._log.warning("%s: %d candidates are too many to advertise them all", self._prefix, state.truncated)

    def log_report_size(self, body: Body) -> None:
        """Log when this node's report starts to exceed the size limit."""
        if body.shed != self._shed:
            self._shed = body.shed
            if body.shed:
                self._log.warning("%s: run summaries are too long to send to peers", self._prefix)
        if body.too_long != self._too_long:
            self._too_long = body.too_long
            if body.too_long:
                self._log.error(
                    "%s: this node's report exceeds %d bytes, so peers will reject it", self._prefix, MAX_BODY_BYTES
                )

    def log_unexpected_error(self, host: str, error: Exception) -> None:
        """Log an unexpected exception from a poll with its traceback, once per peer and exception type."""
        kind = (host, type(error).__name__)
        if kind not in self._logged_errors:
            self._logged_errors.add(kind)
            self._log.error("%s: the answer of %s cannot be read because of a bug", self._prefix, host, exc_info=error)

    def _warn_if_two_nodes(self, own: Collection[str], size: int) -> None:
        """Warn about a two-node election that passed validation because ``peers`` includes this node."""
        if self._elects and size == 2 and own and not self._warned_two_nodes:
            self._warned_two_nodes = True
            self._log.warning(
                "%s: THIS CLUSTER HAS TWO NODES ONLY: %s under `peers` is this node itself. Both must be up, and any "
                "single failure stops all Leader jobs; add a third node, and take this one out of its own list",
                self._prefix,
                ", ".join(own),
            )

    def _log_way_back(self, peer: Peer) -> None:
        """Log when a peer that answers cannot reach this node, and when it can again."""
        if peer.report is None:
            return
        if peer.last_error and peer.host not in self._one_way:
            self._one_way.add(peer.host)
            self._log.warning("%s: %s (%s) %s", self._prefix, peer.host, peer.node_name, peer.last_error)
        elif peer.unaware_since is None and peer.host in self._one_way:
            self._one_way.remove(peer.host)
            self._log.info("%s: %s (%s) reaches this node now", self._prefix, peer.host, peer.node_name)

    def _log_peer(self, peer: Peer) -> None:
        level = _LEVELS.get(peer.status, logging.INFO)
        detail = f": {peer.last_error}" if peer.last_error else ""
        self._log.log(level, "%s: %s (%s) is %s%s", self._prefix, peer.host, peer.node_name or "?", peer.status, detail)
