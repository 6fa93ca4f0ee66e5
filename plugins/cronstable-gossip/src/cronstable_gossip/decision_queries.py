"""Fetches the peers' decisions on a job when a user requests them, with limits on time and request rate.

Each request costs a TLS handshake. A query above the limits is refused, and not queued.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import anyio
from msgspec import Struct, field

from cronstable.api import Clock, NodeDecisions, Seconds
from cronstable_gossip.decisions import MAX_DECISIONS, MAX_JOB_BYTES, can_query, parse
from cronstable_gossip.model import Peer
from cronstable_gossip.payload import BadReport
from cronstable_gossip.wire import Transport

QUERY_TIMEOUT: Final[Seconds] = 2.0
MAX_ROUNDS: Final = 4
"""Maximum number of concurrent queries. Each query sends one request to every peer."""
REQUESTS_PER_SECOND: Final = 50.0
BURST_SECONDS: Final[Seconds] = 2.0
"""The burst allowance of the rate limit, in seconds' worth of requests."""
RATE_LIMIT_MESSAGE: Final = "not asked: too many queries; try again in a few seconds"


class _Round(Struct):
    """One query to all peers. ``answers`` stays None if the query is cancelled."""

    finished: anyio.Event = field(default_factory=anyio.Event)
    answers: tuple[NodeDecisions, ...] | None = None


class DecisionQueries:
    """A rate-limited client for ``GET /decisions``. Peers that share this node's ``name`` are not asked."""

    def __init__(self, clock: Clock, transport: Transport, peers: Callable[[], Sequence[Peer]], name: str) -> None:
        self._clock = clock
        self._transport = transport
        self._peers = peers
        self._name = name
        self._active: dict[tuple[str, int], _Round] = {}
        self._reserved_until = float("-inf")

    async def ask(self, job: str, limit: int) -> tuple[NodeDecisions, ...]:
        """Return one result per peer. Identical concurrent queries share their requests."""
        key = (job, max(1, min(limit, MAX_DECISIONS)))
        while (other := self._active.get(key)) is not None:
            await other.finished.wait()
            if other.answers is not None:
                return other.answers
        peers = self._list_peers()
        problems = self._find_skip_reasons(peers, job)
        asked = [index for index in peers if index not in problems]
        if asked and not self._reserve(len(asked)):
            problems |= dict.fromkeys(asked, RATE_LIMIT_MESSAGE)
            asked = []
        current = self._active[key] = _Round()
        try:
            found = await self._query_all(peers, asked, *key)
        finally:
            del self._active[key]
            current.finished.set()
        found |= {index: _build_failure(peers[index], reason) for index, reason in problems.items()}
        current.answers = tuple(found[index] for index in peers)
        return current.answers

    def _list_peers(self) -> dict[int, Peer]:
        """Return the peers by index. A peer that is configured under several addresses appears once."""
        found: dict[str, tuple[int, Peer]] = {}
        for index, peer in enumerate(self._peers()):
            if peer.is_self:
                continue
            key = peer.instance_id or f"host:{peer.host}"
            _, chosen = found.setdefault(key, (index, peer))
            if peer.fresh and not chosen.fresh:
                found[key] = (index, peer)
        return dict(sorted(found.values(), key=lambda entry: entry[0]))

    def _find_skip_reasons(self, peers: Mapping[int, Peer], job: str) -> dict[int, str]:
        """Return the reason for each peer that cannot be queried, by index."""
        names = Counter(peer.node_name for peer in peers.values() if peer.fresh)
        found: dict[int, str] = {}
        for index, peer in peers.items():
            if not peer.fresh:
                found[index] = f"not in contact: {peer.last_error}" if peer.last_error else "not in contact"
            elif peer.node_name == self._name or names[peer.node_name] > 1:
                found[index] = f"not asked: more than one node calls itself {peer.node_name}"
            elif not can_query(job):
                found[index] = f"not asked: the name of the job is longer than {MAX_JOB_BYTES} bytes"
        return found

    def _reserve(self, requests: int) -> bool:
        now = self._clock.now().boot
        if len(self._active) >= MAX_ROUNDS or self._reserved_until > now + BURST_SECONDS:
            return False
        self._reserved_until = max(self._reserved_until, now) + requests / REQUESTS_PER_SECOND
        return True

    async def _query_all(
        self, peers: Mapping[int, Peer], asked: Sequence[int], job: str, limit: int
    ) -> dict[int, NodeDecisions]:
        found: dict[int, NodeDecisions] = {}

        async def fetch(index: int) -> None:
            found[index] = await self._query_peer(index, peers[index], job, limit)

        async with anyio.create_task_group() as requests:
            for index in asked:
                requests.start_soon(fetch, index)
        return found

    async def _query_peer(self, index: int, peer: Peer, job: str, limit: int) -> NodeDecisions:
        try:
            body = await self._transport.fetch_decisions(index, job, limit, QUERY_TIMEOUT)
            rows = parse(body, peer.node_name or "", limit)
        except (OSError, BadReport) as error:
            return _build_failure(peer, str(error) or type(error).__name__)
        return NodeDecisions(peer.node_name, peer.host, rows)


def _build_failure(peer: Peer, reason: str) -> NodeDecisions:
    return NodeDecisions(peer.node_name, peer.host, problem=reason)
