"""Pure functions for quorum size, leader election and job ownership by rendezvous hashing."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable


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
