"""Immutable snapshots of the cluster as one node sees it, and the rules for its quorum, leader and job owners."""

import hashlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final


class PeerStatus(StrEnum):
    """The status of a gossip peer."""

    UNKNOWN = "unknown"
    AGREED = "agreed"
    SYNCING = "syncing"
    DRIFTED = "drifted"
    UNREACHABLE = "unreachable"
    UNTRUSTED = "untrusted"
    SELF = "self"
    CONFLICT = "conflict"


UNKNOWN: Final = PeerStatus.UNKNOWN
AGREED: Final = PeerStatus.AGREED
SYNCING: Final = PeerStatus.SYNCING
DRIFTED: Final = PeerStatus.DRIFTED
UNREACHABLE: Final = PeerStatus.UNREACHABLE
UNTRUSTED: Final = PeerStatus.UNTRUSTED
SELF: Final = PeerStatus.SELF
CONFLICT: Final = PeerStatus.CONFLICT

SINGLE_LEADER: Final = "single-leader"
SPREAD: Final = "spread"


@dataclass(frozen=True, slots=True)
class PeerView:
    """A configured peer as last observed: an entry of ``peers`` in GET /cluster.

    ``last_seen``: wall time of the last successful exchange. ``node_stats``: the peer's load, None if not shared.
    """

    host: str
    status: PeerStatus
    node_name: str | None = None
    job_set_id: str | None = None
    last_seen: float | None = None
    last_error: str | None = None
    mismatch_streak: int = 0
    node_stats: Mapping[str, float] | None = None


@dataclass(frozen=True, slots=True)
class LeaseView:
    """The ``lease`` block of GET /cluster.

    ``identity``, ``holder``: display names of this node and of the lease holder, without their tokens.
    ``expiry``: wall seconds, if known. ``fence``: the highest that this node has seen, if the backend shows it.
    ``fields``: constant entries added by the backend, such as ``path``.
    """

    identity: str
    holder: str | None
    expiry: float | None
    fence: int | None
    fields: tuple[tuple[str, str | int | None], ...] = ()


@dataclass(frozen=True, slots=True)
class ClusterView:
    """A node's view of its cluster. It decides whether jobs may run here, and GET /cluster shows it.

    ``leader``: the leader's display name. None without quorum or in spread mode.
    ``available``: whether this node runs PreferLeader jobs in single-leader mode.
    ``settled``: False while a new gossip view converges. Lease views are always settled.
    ``owners``: in spread mode, the nodes among which Leader jobs are distributed. Empty without quorum.
    ``available_owners``: the same for PreferLeader jobs, regardless of quorum.
    ``deadline``: the boot time until which ``is_leader`` is valid, or None for no deadline.
    ``stale``: the view is being refreshed. It reports neither leadership nor quorum, and due jobs wait for one refresh.
    ``since``: the boot time at which the leader or the owners last changed. This node does not run occurrences that
    were due earlier. None if a claim log decides instead.
    ``owners_before``, ``since_before``: the previous ``owners`` and ``since`` (None if unknown). A job that this node
    owns under both sets did not move.
    ``twins``: one entry per node that shares this node's name and takes precedence for PreferLeader jobs. Each entry
    lists the nodes which that node agrees with.
    ``store_error``: why the lease or the claim log cannot be read or written, or None.
    ``store_warning``: a problem of a working store, such as a rollback, with its remedy, or None.
    ``restore_warning``: why a restore of the store could go unnoticed, with the remedy, or None.
    ``majority``: only for display, while this node has no quorum. The sorted names of the nodes that have one; without
    ``spread``, the first of them leads. Empty if no node has a quorum, and None if this node cannot tell.
    """

    backend: str
    node_name: str
    job_set_id: str
    cluster_size: int = 1
    quorum: int = 1
    elect_leader: bool = True
    distribution: str = SINGLE_LEADER
    quorate: bool = False
    leader: str | None = None
    is_leader: bool = False
    available: bool = False
    settled: bool = True
    conflict_names: tuple[str, ...] = ()
    conflicting_sizes: tuple[int, ...] = ()
    conflicting_policies: tuple[str, ...] = ()
    candidates_truncated: int = 0
    peers: tuple[PeerView, ...] = ()
    owners: tuple[str, ...] = ()
    available_owners: tuple[str, ...] = ()
    deadline: float | None = None
    stale: bool = False
    since: float | None = None
    owners_before: tuple[str, ...] = ()
    since_before: float | None = None
    twins: tuple[tuple[str, ...], ...] = ()
    lease: LeaseView | None = None
    store_error: str | None = None
    store_warning: str | None = None
    restore_warning: str | None = field(default=None, compare=False, repr=False)
    majority: tuple[str, ...] | None = field(default=None, repr=False)

    @property
    def conflict(self) -> bool:
        """True if nodes conflict over names, cluster size or policy. Leader jobs do not run then."""
        return bool(self.conflict_names or self.conflicting_sizes or self.conflicting_policies)


@dataclass(frozen=True, slots=True)
class Blocked:
    """Why a leader cannot start jobs. ``cause``: ``log-full``, ``log-unavailable``, ``log-slow``, ``clock-behind``."""

    cause: str
    text: str
    remedy: str


@dataclass(frozen=True, slots=True)
class JobDifference:
    """How the jobs of ``node`` differ from this node's. Unless ``is_complete``, the names are only examples.

    ``different``: jobs of this node that ``node`` defines differently. If the lists are incomplete, it may lack them.
    """

    node: str
    only_here: tuple[str, ...] = ()
    only_there: tuple[str, ...] = ()
    different: tuple[str, ...] = ()
    is_complete: bool = False

    def describe(self, here: str) -> str:
        """Return a sentence about the difference. ``here`` is the name of this node."""
        lists = (
            (f"only {here} has", self.only_here),
            (f"only {self.node} has", self.only_there),
            ("they differ in", self.different),
        )
        details = "; ".join(f"{words} {', '.join(names)}" for words, names in lists if names)
        sentence = f"{here} and {self.node} have different jobs"
        if not details:
            return sentence
        more = "" if self.is_complete else "; there may be more"
        return f"{sentence}: {details}{more}"


def quorum_size(n: int) -> int:
    """Return the strict majority of ``n`` nodes. Raise ValueError if ``n`` is below 1."""
    if n < 1:
        raise ValueError(f"a cluster has at least one node, not {n}")
    return n // 2 + 1


def elect_leader(me: str, live: Collection[str], eligible: Iterable[str], cluster_size: int) -> str | None:
    """Return the leader that node ``me`` elects: the lowest candidate name, or None without quorum.

    ``live``: the nodes that agree with each other, with or without ``me``. The candidates are ``me`` and ``eligible``,
    the nodes known to have quorum themselves. This keeps a majority from electing a node that would refuse to lead.
    """
    if len({me, *live}) < quorum_size(cluster_size):
        return None
    return min({me, *eligible})


def _weigh(job: str, node: str) -> int:
    """Return the rendezvous weight of ``node`` for ``job``: the first 8 bytes of SHA-256 over ``job NUL node``."""
    return int.from_bytes(hashlib.sha256(f"{job}\0{node}".encode()).digest()[:8], "big")


def hrw_owner(job: str, nodes: Iterable[str]) -> str | None:
    """Return the node that owns ``job`` by rendezvous hashing, or None if there are no nodes.

    The highest weight wins, then the greatest name. When a node leaves, only its own jobs move.
    """
    return max(nodes, key=lambda node: (_weigh(job, node), node), default=None)
