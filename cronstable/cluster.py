"""What a program may ask of a cluster: the manager, the view, the pure election functions. Re-exports only."""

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
)
from cronstable.model.quorum import elect_leader, quorum_size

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
