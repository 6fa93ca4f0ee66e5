"""Public cluster API: re-exports the cluster manager, the cluster view and the pure election functions."""

from cronstable.election.manager import ClusterManager
from cronstable.model.cluster_view import (
    AGREED,
    CONFLICT,
    DRIFTED,
    SELF,
    SYNCING,
    UNKNOWN,
    UNREACHABLE,
    UNTRUSTED,
    ClusterView,
    PeerStatus,
    elect_leader,
    quorum_size,
)

__all__ = [
    "AGREED",
    "CONFLICT",
    "DRIFTED",
    "SELF",
    "SYNCING",
    "UNKNOWN",
    "UNREACHABLE",
    "UNTRUSTED",
    "ClusterManager",
    "ClusterView",
    "PeerStatus",
    "elect_leader",
    "quorum_size",
]
