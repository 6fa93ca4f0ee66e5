"""Finds that the nodes have different jobs, and that they agree again."""

from collections.abc import Sequence
from typing import Final

from cronstable.config.loaded import LoadedConfig
from cronstable_daemon.features.cluster_view.rules.node_status import DIFFERENT_JOBS, NodeStatus
from cronstable_daemon.features.cluster_view.statuses.differences import DifferenceFinder
from cronstable_daemon.features.monitors.rules.different_jobs import describe
from cronstable_daemon.features.monitors.rules.problems import DeploymentFault, Problem, Verdict
from cronstable_daemon.features.monitors.rules.stopped_jobs import describe as describe_stopped
from cronstable_daemon.features.monitors.stopped_jobs import StoppedJobFinder


class DifferentJobs:
    """Watches the nodes that ``status`` shows with different jobs."""

    topic: Final = DIFFERENT_JOBS
    events: Final = ("job_set_difference", "job_set_recovery")

    def __init__(self, loaded: LoadedConfig, differences: DifferenceFinder, finder: StoppedJobFinder) -> None:
        self._loaded = loaded
        self._differences = differences
        self._finder = finder
        self._fault = DeploymentFault()

    def check(self, now: float, others: Sequence[NodeStatus], *, is_in_contact: bool) -> Verdict:
        me, differences = self._loaded.node, self._differences.current
        same = {each.node for each in others if each.job_set == self._loaded.config.job_set_id}
        self._fault.record(now, [each.node for each in differences], same, is_in_contact=is_in_contact)
        if not self._fault.is_lasting(now, self._loaded.config.min_problem_duration):
            return Verdict(is_over=self._fault.is_over(now))
        is_in_minority = len(same | {me}) < len(differences)
        detail = describe(me, differences)
        if stopped := {node: each.stopped for node, each in self._finder.collect(others).items() if each.stopped}:
            detail = f"{detail}. {describe_stopped(stopped)}"
        return Verdict(problem=Problem(me if is_in_minority else differences[0].node, detail))
