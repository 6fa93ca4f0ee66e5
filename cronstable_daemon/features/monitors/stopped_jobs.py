"""Finds the jobs that do not run because the nodes differ, and that all of them run again."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final

from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock
from cronstable_daemon.features.cluster_view.rules.job_sets import MAX_NAME_LENGTH, MAX_NAMES
from cronstable_daemon.features.cluster_view.rules.node_status import DIFFERENT_JOBS, Duties, NodeStatus, Notice
from cronstable_daemon.features.cluster_view.statuses.differences import DifferenceFinder
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.monitors.rules.problems import Causes, DeploymentFault, Problem, Verdict
from cronstable_daemon.features.monitors.rules.stopped_jobs import Lead, Peer, Plan, describe, find_lead


class StoppedJobFinder:
    """Compares this node's files with what the other nodes start, and shares the result in the node status."""

    def __init__(
        self, loaded: LoadedConfig, cluster: ClusterManager, differences: DifferenceFinder, statuses: StatusExchange
    ) -> None:
        self._loaded = loaded
        self._cluster = cluster
        self._differences = differences
        self._statuses = statuses
        self._inputs: object = None
        self._stopped: dict[str, str] = {}
        self.duties: Duties | None = None
        """None while all nodes have the same jobs."""
        statuses.readers.append(self._update)

    def get_lasting(self) -> Mapping[str, str]:
        """Return the value of ``HostSnapshot.stopped_jobs``."""
        return self._stopped if self._differences.lasting else {}

    def collect(self, others: Sequence[NodeStatus]) -> dict[str, Duties]:
        """Return what this node and the others have found, by node."""
        found = {each.node: each.duties for each in others} | {self._loaded.node: self.duties}
        return {node: duties for node, duties in found.items() if duties is not None}

    def _update(self) -> None:
        job_set = self._loaded.config.job_set_id
        others = [each.status for each in self._statuses.list_received() if each.is_alive]
        peers = [_describe_peer(each) for each in others if each.job_set != job_set]
        peers.sort(key=lambda peer: peer.node)
        lead = Lead()
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            lead = find_lead(self._cluster.view(), others)
        inputs = job_set, self._cluster.elects, peers, lead
        if inputs == self._inputs:
            return
        self._inputs = inputs
        self._stopped, self.duties = {}, None
        if peers:
            plan = Plan(self._loaded.node, self._loaded.jobs.values(), elects=self._cluster.elects)
            self._stopped = plan.find_stopped(peers, lead)
            shared = {name[:MAX_NAME_LENGTH]: cause for name, cause in islice(self._stopped.items(), MAX_NAMES)}
            is_leader = self._loaded.node in lead.nodes
            unfit = tuple(plan.list_unfit(peers, lead))
            self.duties = replace(plan.duties, is_leader=is_leader, stopped=shared, unfit=unfit)
        self._statuses.share_duties(self.duties)


def _describe_peer(status: NodeStatus) -> Peer:
    if status.duties is None:
        return Peer(status.node, status.is_candidate, as_leader=None, as_follower=None)
    return Peer(status.node, status.is_candidate, status.duties.as_leader, status.duties.as_follower)


class StoppedJobs:
    """Watches what the nodes' finders share. ``get_notice`` returns this node's last notice about any difference."""

    topic: Final = "stopped-jobs"
    events: Final = ("job_set_difference", "job_set_recovery")

    def __init__(
        self, loaded: LoadedConfig, finder: StoppedJobFinder, get_notice: Callable[[], Notice | None], clock: Clock
    ) -> None:
        self._loaded = loaded
        self._finder = finder
        self._get_notice = get_notice
        self._clock = clock
        self._stops = DeploymentFault()
        self._risks = DeploymentFault()
        self._causes = Causes()

    def check(self, now: float, others: Sequence[NodeStatus], *, is_in_contact: bool) -> Verdict:
        found = self._finder.collect(others)
        stopped = {node: each.stopped for node, each in found.items() if each.stopped}
        # The problem lasts while a takeover would bring it back. Otherwise each restart could send two messages.
        involved = set(stopped)
        for node, each in found.items():
            if each.unfit:
                involved.update([node, *each.unfit])
        heard = {self._loaded.node, *(each.node for each in others)}
        is_in_contact = is_in_contact or bool(others)  # Gossip nodes that differ have no quorum.
        self._stops.record(now, stopped, heard - stopped.keys(), is_in_contact=is_in_contact)
        self._risks.record(now, involved, heard - involved, is_in_contact=is_in_contact)
        if self._risks.is_over(now):
            self._causes = Causes()
            return Verdict(is_over=True)
        names = {name for causes in stopped.values() for name in causes}
        self._causes.record(now, names.union(self._causes.told or ()))  # A job is told once until the recovery.
        min_duration = self._loaded.config.min_problem_duration
        if not self._stops.is_lasting(now, min_duration):
            return Verdict()
        has_new_cause = self._causes.take_new(now, min_duration)
        is_told = not has_new_cause and self._is_told_by_notify(now, others)
        return Verdict(problem=Problem(min(stopped), describe(stopped)), has_new_cause=has_new_cause, is_told=is_told)

    def _is_told_by_notify(self, now: float, others: Sequence[NodeStatus]) -> bool:
        """Return True if ``DifferentJobs`` sends a message on some node, or has sent it since the jobs stopped."""
        notices = [self._get_notice(), *(each.get_notice(DIFFERENT_JOBS) for each in others)]
        last = max(filter(None, notices), default=None)
        if last is None:
            return False
        stopped_at = self._clock.now().wall - (now - self._stops.present_since)
        return not last.is_open or last.order >= stopped_at
