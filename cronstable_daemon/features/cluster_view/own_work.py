"""Finds this node's active runs, waiting retries and waiting attempts."""

from collections.abc import Collection, Mapping
from contextlib import suppress

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_view import ClusterView
from cronstable.model.end_cause import REPLACED
from cronstable.model.job import Job
from cronstable.model.runs import PendingRetry, RunKey
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.missed.postponed import PostponedTimes
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.features.cluster_view.rules.waits import View


@define(kw_only=True, eq=False, repr=False, slots=False)
class OwnWork:
    """The runs, retries and waiting attempts of this node. Their job need not be in the configuration."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _scopes: JobScopes
    _active: ActiveRuns
    _retries: RetryManager
    _admissions: AdmissionController
    _late_starts: LateStartQueue
    _postponed: PostponedTimes

    def get_view(self) -> ClusterView | None:
        """Return the election's view, or None if there is none."""
        with suppress(Exception):  # The view comes from a plugin. The gate logs its failure.
            return self._cluster.view()
        return None

    def is_busy(self) -> bool:
        """Return True if this node has an active run, a waiting retry, or an attempt that waits for its turn.

        A job with an admission rule does not count, because ``LeaderCalls`` reaches its waiting attempts.
        """
        return not self._active.is_idle or bool(self._retries.pending) or self._has_turns()

    def _has_turns(self) -> bool:
        """Return True if an attempt of a job without admission rules waits, or a repeat or a postponed time does."""
        if self._postponed.list_oldest():
            return True
        admissions = self._admissions
        return not all(map(admissions.covers, admissions.queue.waiting_jobs)) or bool(admissions.logged.list_repeats())

    @property
    def is_drained(self) -> bool:
        """True if this node is drained."""
        return self._cluster.is_drained

    @property
    def retries(self) -> Mapping[str, PendingRetry]:
        """The retries that wait on this node, by job."""
        return self._retries.pending

    def list_keys(self, name: str) -> list[RunKey]:
        """Return the job's active runs."""
        return [run.key for run in self._active.list_runs(name)]

    def list_times(self, name: str) -> list[EpochSeconds]:
        """Return the job's occurrences that have an active run, or an attempt that waits or is about to start."""
        times = [key.scheduled_at for key in self.list_keys(name)]
        times += [each.key.scheduled_at for each in self._admissions.list_waiting(name)]
        times += self._admissions.list_starting(name)
        return [at for at in times if at is not None]

    def find_job(self, name: str) -> Job | None:
        """Return a job's configured definition, or else that of its active run."""
        return self._loaded.jobs.get(name) or next((run.job for run in self._active.list_runs(name)), None)

    def is_per_node(self, name: str) -> bool | None:
        """Return True if each node runs the job for itself, False if not, and None if this node cannot know."""
        if (job := self.find_job(name)) is None:
            return None if self._cluster.elects else True
        return not self._scopes.is_elected(job) and job.options.runs_on(self._loaded.node)

    def describe_waits(self) -> View:
        """Return the waiting attempts, the pools and the retries. A stopping node has left them to the next leader."""
        if self._loaded.stopping:
            return {}, {}, {}
        waiting, pools = self._admissions.describe()
        return self._postponed.add_waits(self._late_starts.add_waits(waiting)), pools, self._retries.pending

    def end_replaced(self, ids: Collection[str]) -> None:
        """End the runs with these ids, because their job's new owner replaces them."""
        if not ids:
            return
        for run in self._active.list_all():
            if run.key.run_id in ids:
                run.cancellation.request(REPLACED)
