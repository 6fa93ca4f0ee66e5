"""Builds the daemon's features, and calls their hooks. The hooks are private, and may change in any release.

A feature is a class in ``FEATURES`` of ``plugin/builtins.py``. Its constructor builds its components. The types of its
parameters say what it needs: the core's ``Components``, the ``Dependencies``, or a feature before it in the list.
"""

# A hook specification has no body.
# mypy: disable-error-code="empty-body"

import pkgutil
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, get_type_hints

import pluggy
from msgspec import Struct

from cronstable.daemon.components.components import Components
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.phases import Phases
from cronstable.engine.advisers import Adviser
from cronstable.engine.journal.observer import RunObserver
from cronstable.model.account import Series
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_view import JobDifference
from cronstable.model.hooks import Lateness
from cronstable.plugin.builtins import FEATURES, is_installed
from cronstable.plugin.contract.cluster_runs import ClusterRuns, Histories, RunLogs
from cronstable.plugin.contract.commands import Actions

PROJECT = "cronstable.features"

_hookspec = pluggy.HookspecMarker(PROJECT)
feature_hook = pluggy.HookimplMarker(PROJECT)


class SnapshotFields(Struct, kw_only=True):
    """The fields of ``HostSnapshot`` that features fill in, with the core's own values. That class documents them."""

    next_fires: Mapping[str, EpochSeconds | None]
    late: Mapping[str, tuple[Lateness, ...]] = {}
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


class FeatureHooks:
    """The hooks that a feature may implement. It marks them with ``feature_hook``."""

    @_hookspec
    def list_observers(self) -> Iterable[RunObserver]:
        """Return the components that react to the events of runs."""

    @_hookspec
    def list_phases(self) -> Phases:
        """Return the feature's loops, and its calls at a load or a stop. ``assembly.py`` shows where they come."""

    @_hookspec
    def list_advisers(self) -> Iterable[Adviser]:
        """Return the components that answer questions of the core. A second adviser of one kind is an error."""

    @_hookspec
    def fill_snapshot(self, fields: SnapshotFields) -> None:
        """Add the feature's values to a snapshot. This is called often, and must be quick."""


def import_features() -> list[type]:
    """Return the classes of all features, or of none if their package is absent."""
    return [pkgutil.resolve_name(name) for name in FEATURES if is_installed(name)]


class Features:
    """The features of one daemon. As usual with pluggy, a hook reaches the last feature first."""

    def __init__(self, core: Components, deps: Dependencies) -> None:
        manager = pluggy.PluginManager(PROJECT)
        manager.add_hookspecs(FeatureHooks)
        built: dict[type, object] = {Components: core, Dependencies: deps}
        for feature in deps.features:
            needs = get_type_hints(vars(feature)["__init__"])
            built[feature] = feature(**{name: built[kind] for name, kind in needs.items() if name != "return"})
            manager.register(built[feature], feature.__name__)
        manager.check_pending()
        self._hook = manager.hook
        for advisers in reversed(self._hook.list_advisers()):
            for adviser in advisers:
                core.adviser_registry.install(adviser)

    def list_observers(self) -> list[RunObserver]:
        """Return the observers of all features."""
        return [observer for observers in reversed(self._hook.list_observers()) for observer in observers]

    def list_phases(self) -> Phases:
        """Return the calls of all features. A feature comes after those that it needs, but flushes before them."""
        joined: dict[str, list[Any]] = {name: [] for name in Phases.__struct_fields__}
        for phases in self._hook.list_phases():
            for name, calls in joined.items():
                # The hook answers for the last feature first.
                if name == "flush_steps":
                    calls.extend(phases.flush_steps)
                else:
                    calls[:0] = getattr(phases, name)
        return Phases(**joined)

    def fill_snapshot(self, fields: SnapshotFields) -> SnapshotFields:
        """Let the features add their values to ``fields``, and return it."""
        self._hook.fill_snapshot(fields=fields)
        return fields
