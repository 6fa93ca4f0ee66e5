"""Finds that fewer nodes than ``notify.minNodes`` are up, and that enough are up again."""

from collections.abc import Sequence
from typing import Final

from cronstable.config.loaded import LoadedConfig
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus
from cronstable_daemon.features.monitors.rules.node_count import RecentNodes
from cronstable_daemon.features.monitors.rules.problems import Verdict


class NodeCount:
    """Watches the number of nodes that ``status`` shows as up."""

    topic: Final = "node-count"
    events: Final = ("node_count_low", "node_count_recovery")

    def __init__(self, loaded: LoadedConfig, state: StateClient, cluster_runs: ClusterRuns) -> None:
        self._loaded = loaded
        self._state = state
        self._cluster_runs = cluster_runs
        self._recent = RecentNodes()

    def check(self, now: float, others: Sequence[NodeStatus], *, is_in_contact: bool) -> Verdict:
        if not (is_in_contact and self._hears_updates()):
            return Verdict()
        config = self._loaded.config
        return self._recent.check(now, self._cluster_runs.list_members(), config.min_nodes, config.min_problem_duration)

    def _hears_updates(self) -> bool:
        source, status = self._cluster_runs.get_coverage().source, self._state.status()
        if source == "store":
            return status is not None and not (status.error or status.write_error)
        return source == "peers"
