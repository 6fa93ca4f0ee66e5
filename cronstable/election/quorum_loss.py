"""Describes the cause of a lost quorum for the log and for reports."""

from typing import Final

from cronstable.model.cluster_view import ClusterView, PeerStatus, PeerView
from cronstable.system.connection import redact_urls

NAMED_PEERS: Final = 5


def explain_quorum_loss(view: ClusterView) -> str | None:
    """Return the store's error or the peers that are missing from the quorum. Return None if the view has neither."""
    if view.store_error or view.lease is not None:
        return describe_store_failure(view.backend, view.store_error)
    others = (peer for peer in view.peers if peer.status is not PeerStatus.SELF)
    missing = [peer for peer in others if peer.status is not PeerStatus.AGREED or peer.last_error]
    if not missing:
        return None
    texts = [_describe_peer(peer) for peer in missing[:NAMED_PEERS]]
    if len(missing) > NAMED_PEERS:
        texts.append(f"and {len(missing) - NAMED_PEERS} more")
    return redact_urls(f"fewer than {view.quorum} of {view.cluster_size} nodes agree; {'; '.join(texts)}")


def _describe_peer(peer: PeerView) -> str:
    """A peer that agrees has an error only if it cannot reach this node."""
    status = "" if peer.status is PeerStatus.AGREED else f" is {peer.status}"
    return f"{peer.node_name or peer.host}{status}{f': {peer.last_error}' if peer.last_error else ''}"


def describe_store_failure(backend: str, error: str | None) -> str:
    """Name the store and its error. Without an error, a request hangs or this process was frozen."""
    if error:
        return f"the {backend} store fails: {redact_urls(error).rstrip('.')}"
    return f"the {backend} store has not answered in time"
