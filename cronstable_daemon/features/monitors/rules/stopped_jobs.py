"""Decides which jobs do not run because the nodes differ, and words the message about them."""

import hashlib
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from cronstable.model.cluster_view import ClusterView
from cronstable.model.job import Job
from cronstable.model.policies import ClusterPolicy
from cronstable_daemon.features.cluster_view.rules import job_sets
from cronstable_daemon.features.cluster_view.rules.job_sets import Sketch
from cronstable_daemon.features.cluster_view.rules.node_status import Duties, NodeStatus

MAX_DESCRIBED: Final = 5
_NO_MAJORITY: Final = "no majority of the nodes has the same jobs, so none leads"


class Role(Enum):
    """Whether a node starts the jobs that follow the leader."""

    LEADER = auto()
    FOLLOWER = auto()


class Peer(Struct, frozen=True):
    """A node with another job set. Its sketches are None until it has noticed the difference."""

    node: str
    is_candidate: bool
    as_leader: Sketch | None
    as_follower: Sketch | None

    def get_sketch(self, role: Role) -> Sketch | None:
        return self.as_leader if role is Role.LEADER else self.as_follower


class Lead(Struct, frozen=True):
    """The nodes that start ``Leader`` jobs. Gossip does not say which node of another group that is."""

    nodes: frozenset[str] = frozenset()
    is_minority: bool = False  # gossip: this node's group has no quorum, but the nodes that are up would have one

    @property
    def is_split(self) -> bool:
        """True if no node leads, because no group with the same jobs has a quorum."""
        return self.is_minority and not self.nodes

    def get_role(self, node: str) -> Role:
        return Role.LEADER if node in self.nodes else Role.FOLLOWER


def find_lead(view: ClusterView | None, others: Sequence[NodeStatus]) -> Lead:
    """Return who leads, also if this node has lost its quorum only because its jobs differ."""
    if view is None:
        return Lead()
    if view.is_leader:
        return Lead(frozenset([view.node_name]))
    if view.leader is not None:
        leaders = (each.node for each in others if each.duties is not None and each.duties.is_leader)
        return Lead(frozenset(leaders) or frozenset([view.leader]))
    job_set_of = {each.node: each.job_set for each in others} | {view.node_name: view.job_set_id}
    sizes = Counter(job_set_of.values())
    if view.lease is not None or not sizes[view.job_set_id] < view.quorum <= len(job_set_of):
        return Lead()
    majority = frozenset(node for node, job_set in job_set_of.items() if sizes[job_set] >= view.quorum)
    return Lead(majority, is_minority=True)


class Plan:
    """Where one node's files want its jobs to run. Disabled and ``@manual`` jobs have no runs to lose."""

    def __init__(self, node: str, jobs: Iterable[Job], *, elects: bool) -> None:
        self._node = node
        self._elects = elects
        self._jobs = {job.name: job for job in jobs if job.options.enabled and not job.schedule.manual}
        self._names = {job_sets.shorten(hashlib.sha256(name.encode()).hexdigest()): name for name in self._jobs}
        as_leader = job_sets.make_sketch(self._list_duties(node, Role.LEADER))
        # Without an election, each node starts all its jobs.
        as_follower = job_sets.make_sketch(self._list_duties(node, Role.FOLLOWER)) if elects else as_leader
        self.duties = Duties(as_leader, as_follower)

    def find_stopped(self, peers: Sequence[Peer], lead: Lead) -> dict[str, str]:
        """Return the jobs that a node should start and does not, each with the cause."""
        stopped = {}
        for peer in peers:
            leader = "the majority" if lead.is_minority else f"the leader {peer.node}"
            for name in self._list_omitted(peer, lead.get_role(peer.node)):
                starter = leader if self._is_elected(name) else f"node {peer.node}"
                stopped[name] = f"{starter} should start it, but lacks it or defines it differently"
        if lead.is_split:
            stopped |= dict.fromkeys(filter(self._is_elected, self._jobs), _NO_MAJORITY)
        running = self._list_moved(peers, lead)
        if lead.is_minority:  # A minority starts its PreferLeader jobs itself.
            running.update(filter(self._prefers_leader, self._jobs))
        return {name: stopped[name] for name in sorted(stopped.keys() - running)}

    def list_unfit(self, peers: Sequence[Peer], lead: Lead) -> list[str]:
        """Return the nodes that stop one of these jobs, or would stop it after a takeover."""
        if lead.is_split and self.find_stopped(peers, lead):
            return [peer.node for peer in peers]
        unfit = []
        for peer in peers:
            roles = list(Role) if peer.is_candidate else [Role.FOLLOWER]
            if any(self._list_omitted(peer, role) for role in roles):
                unfit.append(peer.node)
        return unfit

    def _list_omitted(self, peer: Peer, role: Role) -> Collection[str]:
        sketch = peer.get_sketch(role)
        if sketch is None:
            return ()
        return job_sets.list_missing(self._list_duties(peer.node, role), sketch)

    def _list_moved(self, peers: Sequence[Peer], lead: Lead) -> set[str]:
        """Return the jobs that a node starts, although these files want them elsewhere. They lose no run."""
        moved: set[str] = set()
        for peer in peers:
            role = lead.get_role(peer.node)
            if (sketch := peer.get_sketch(role)) is not None:
                started = job_sets.list_shared(self._names, sketch)
                moved.update(name for name in started if not self._is_duty(name, peer.node, role))
        return moved

    def _list_duties(self, node: str, role: Role) -> dict[int, str]:
        """Return the jobs that a node with these files would start, by their hashes."""
        return {value: name for value, name in self._names.items() if self._is_duty(name, node, role)}

    def _is_duty(self, name: str, node: str, role: Role) -> bool:
        if self._is_elected(name):
            return role is Role.LEADER
        options = self._jobs[name].options
        if options.cluster_policy is ClusterPolicy.EVERY_NODE:
            return options.runs_on(node)
        return node == self._node

    def _is_elected(self, name: str) -> bool:
        return self._elects and self._jobs[name].options.cluster_policy is not ClusterPolicy.EVERY_NODE

    def _prefers_leader(self, name: str) -> bool:
        return self._jobs[name].options.cluster_policy is ClusterPolicy.PREFER_LEADER


def describe(stopped: Mapping[str, Mapping[str, str]]) -> str:
    """Return a sentence for each job, given the causes by node and job."""
    sentences: dict[str, str] = {}
    for node, causes in sorted(stopped.items()):
        for name, cause in causes.items():
            sentences.setdefault(name, f"Job {name} does not run as the files of {node} say: {cause}")
    shown = list(sentences.values())[:MAX_DESCRIBED]
    if len(sentences) > MAX_DESCRIBED:
        shown.append(f"`cronstable status` on {', '.join(sorted(stopped))} lists more such jobs")
    return ". ".join(shown)
