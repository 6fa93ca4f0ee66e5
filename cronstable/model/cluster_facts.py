"""What a node knows at one instant, as far as health and repairs depend on it."""

from collections.abc import Callable, Collection, Mapping, Sequence

from msgspec import Struct

from cronstable.model.account import Series
from cronstable.model.admission import RuleScope
from cronstable.model.cluster_runs import JobRuns, Member
from cronstable.model.cluster_view import ClusterView
from cronstable.model.job import Job
from cronstable.model.policies import ClusterPolicy, OnMissed

type SeriesByJob = Mapping[str, Mapping[str | None, Sequence[Series]]]
"""Series by job and node. The node is None unless each node runs the job for itself."""


class ClusterFacts(Struct, frozen=True, kw_only=True):
    """The input of the rules. ``HostSnapshot`` documents the fields that it has too. A default stands for unknown."""

    node: str
    members: Sequence[Member]  # this node has its waiting attempts and retries too
    now: int = 0
    jobs: Mapping[str, Job] = {}
    hidden: Collection[str] = ()  # those of the jobs that the reader may not repair
    scopes: Mapping[str, Sequence[RuleScope]] = {}
    paused: Collection[str] = ()
    undone: SeriesByJob = {}
    blocked_jobs: SeriesByJob = {}
    alerts: SeriesByJob = {}
    get_runs: Callable[[Job, str | None], JobRuns] = lambda _job, _node: JobRuns()  # only on the event loop
    cluster: ClusterView | None = None
    source: str = "none"  # that of ``Coverage``
    only_elsewhere: Collection[str] = ()  # the jobs that other nodes have, and this one lacks
    left_out: Collection[str] = ()  # the jobs that errors in the files have left out
    stopped_jobs: Mapping[str, str] = {}
    stopped_policies: Mapping[ClusterPolicy, str] = {}  # those whose jobs no node can start, each with the cause
    has_history: bool = False  # this node's state store has the rows of all nodes
    rows_kept: int | None = None

    def list_parents(self, job: str) -> list[str]:
        """Return the jobs for whose end a job waits."""
        return [name for scope in self.scopes.get(job, ()) for name in scope.parents]

    def list_required(self, job: str) -> list[str]:
        """Return the parents that must succeed."""
        return [name for scope in self.scopes.get(job, ()) for name in scope.required]

    def needs_each(self, job: str) -> bool:
        """Return True if the job or an ancestor has ``onMissed: run-all`` now."""
        chain = [job]
        for name in chain:  # The list grows by the parents of each job.
            if name in self.jobs and self.jobs[name].options.on_missed is OnMissed.RUN_ALL:
                return True
            chain += [parent for parent in self.list_parents(name) if parent not in chain]
        return False
