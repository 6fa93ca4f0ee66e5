"""What the daemon asks of each feature. ``assembly.py`` builds the features."""

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from cronstable.model.account import Series
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_view import JobDifference
from cronstable.model.hooks import Lateness
from cronstable.plugin.contract.cluster_runs import ClusterRuns, Histories, RunLogs
from cronstable.plugin.contract.commands import Actions
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.lifecycle.phases import Phases


class SnapshotFields(Struct, kw_only=True):
    """The fields of ``HostSnapshot`` that features fill in. That class documents them."""

    next_fires: Mapping[str, EpochSeconds | None]
    late: Mapping[str, tuple[Lateness, ...]] = {}
    predict_breach: Callable[[str], Lateness | None] | None = None
    cluster_runs: ClusterRuns | None = None
    histories: Histories | None = None
    undone: Mapping[str, Mapping[str | None, Sequence[Series]]] = {}
    blocked_jobs: Mapping[str, Mapping[str | None, Sequence[Series]]] = {}
    alerts: Mapping[str, Mapping[str | None, Sequence[Series]]] = {}
    unread_jobs: frozenset[str] = frozenset()
    different_jobs: tuple[JobDifference, ...] = ()
    stopped_jobs: Mapping[str, str] = {}
    output_faults: Mapping[str, str] = {}
    peer_faults: Mapping[str, str] = {}
    warnings: Mapping[str, str] = {}
    run_logs: RunLogs | None = None
    actions: Actions | None = None


class Feature:
    """A group of components above the engine. Its constructor builds them."""

    def list_observers(self) -> Sequence[RunObserver]:
        """Return the components that react to the events of runs."""
        return ()

    def list_phases(self) -> Phases:
        """Return the feature's loops, and its calls at a load or a stop. ``assembly.py`` shows where they come."""
        return Phases()

    def fill_snapshot(self, fields: SnapshotFields) -> None:
        """Add the feature's values to a snapshot. This is called often, and must be quick."""
