"""Finds the run that a job's former owner is still finishing, where the nodes elect among themselves."""

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.policies import ConcurrencyPolicy
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.advisers import OverlapAdviser
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.messages import Update
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.replica import Replica, ReplicaObserver
from cronstable_daemon.features.leaseless.peer_runs import PeerRuns
from cronstable_daemon.features.leaseless.rules.departures import DepartureTracker
from cronstable_daemon.features.leaseless.rules.messages import OrphanedRun
from cronstable_daemon.model.open_run import OpenRun


@define(kw_only=True, eq=False, repr=False, slots=False)
class FormerOwners(OverlapAdviser, ReplicaObserver):
    """The peers' runs that a new start of their job must not overlap."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _admissions: AdmissionController
    _own: OwnWork
    _replica: Replica
    _feed: PeerFeed
    _departures: DepartureTracker
    _peer_runs: PeerRuns

    def __attrs_post_init__(self) -> None:
        self._fetched_for: object = None  # the last roles under which this node has fetched the peers' runs

    async def prepare(self) -> None:
        """Fetch the peers' runs if a job may have come to this node, so that its next start need not wait."""
        if self._fetched_for != (roles := self._describe_roles()):
            await self._feed.refresh()
            self._fetched_for = roles

    def on_update(self, update: Update) -> None:
        """Let an attempt start as soon as a stopping peer's run ends. That node may soon take its jobs back."""
        if update.sender.is_stopping:
            for name in self._admissions.queue.waiting_jobs:
                self._admissions.touch(name, None)

    def may_run(self, job: Job) -> bool:
        if not self._applies(job):
            return False
        return self._fetched_for != self._describe_roles() or self._find(job) is not None

    async def fetch(self, job: Job) -> OpenRun | None:
        if not self._applies(job):
            return None
        roles = self._describe_roles()
        await self._feed.refresh()
        self._fetched_for = roles
        return self._find(job)

    def is_unfinished(self, job: Job, at: EpochSeconds) -> bool:
        if not self._cluster.has_peers or self._own.is_per_node(job.name):
            return False
        running = self._replica.table.get(job.name).running
        if any(node != self._replica.node and run.key.scheduled_at == at for node, run in running):
            return True
        return any(each.key.nominal_time == at and not each.key.params for each in self._list_orphans(job))

    def replace(self, run: OpenRun) -> None:
        # A run from a run list names its daemon. It is taken over first, and then replaced here.
        if run.node is not None and run.daemon is None and not run.left:
            self._feed.replace(run.node, run.key.run_id)

    def _describe_roles(self) -> object:
        """Return a value that changes whenever a job may have come to this node."""
        view = self._own.get_view()
        return view and (view.since, view.available, view.available_owners)

    def _applies(self, job: Job) -> bool:
        """Return True if the peers elect the job's owner, and its ``concurrencyPolicy`` forbids an overlap."""
        is_exclusive = job.options.concurrency_policy is not ConcurrencyPolicy.ALLOW
        return is_exclusive and self._cluster.has_peers and not self._own.is_per_node(job.name)

    def _find(self, job: Job) -> OpenRun | None:
        """Return a run of a stopping peer, or of a peer in contact. ``concurrencyScope: node`` ignores a manual one.

        A dead node's run counts only if this node is going to adopt it.
        """
        running = self._replica.table.list_running(job.name)
        accepts_overlaps = job.options.raw.get("concurrencyScope") == "node"
        for node, run in running:
            counts = run.key.scheduled_at is not None or not accepts_overlaps
            if self._replica.is_stopping(node) or (counts and node in self._feed.list_peers()):
                return OpenRun(run.key, node, run.started_at)
        if not self._peer_runs.can_move(job):
            return None
        known = {self._replica.node, *self._feed.list_peers()}
        left = [OpenRun(run.key, node, run.started_at, left=True) for node, run in running if node not in known]
        left += [OpenRun(each.key, each.node, each.started_at, left=True) for each in self._list_orphans(job)]
        return next(iter(left), None)

    def _list_orphans(self, job: Job) -> list[OrphanedRun]:
        """Return the job's runs whose daemons are gone, also those under a former name."""
        names = self._loaded.names.list_all(job.name)
        return [each for name in names for each in self._departures.orphans.get(name, ()) if not each.has_failed]
