"""Builds what operators see of the runs, and what carries out their commands."""

from __future__ import annotations

from cronstable.daemon.components.components import Components
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.plugin_observers import DaemonContext, PluginObservers
from cronstable.engine.commands.dismissing import Dismissing
from cronstable.engine.commands.draining import Draining
from cronstable.engine.commands.late_successes import LateSuccesses
from cronstable.engine.commands.pausing import Pausing
from cronstable.engine.commands.pool_permits import PoolPermits
from cronstable.engine.commands.repairs import Repairs
from cronstable.engine.commands.rerunning import Rerunning
from cronstable.engine.journal.events import RunEvents
from cronstable.engine.reporting.lateness import LatenessWatch
from cronstable.engine.reporting.pinned_jobs import PinnedJobs
from cronstable.engine.reporting.silent_nodes import SilentNodes
from cronstable.engine.reporting.stream_watch import StreamWatch
from cronstable.engine.reporting.stuck_runs import StuckRuns


def build_monitoring(parts: Components, deps: Dependencies) -> None:
    """Build what shows runs to plugins, and alerts about late jobs, stuck runs and silent nodes."""
    parts.run_events = RunEvents(parts.event_bus)
    parts.lateness_watch = LatenessWatch(
        current=parts.current,
        gate=parts.gate,
        pauses=parts.pauses,
        active=parts.active_runs,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )
    parts.silent_nodes = SilentNodes(
        current=parts.current,
        cluster=parts.cluster_manager,
        state=parts.state_client,
        cluster_runs=parts.run_sharing,
        reports=parts.reports,
        clock=parts.clock,
    )
    parts.stuck_runs = StuckRuns(
        tasks=parts.tasks,
        current=parts.current,
        cluster_runs=parts.run_sharing,
        admissions=parts.admissions,
        alerts=parts.alerts,
        log=parts.log,
    )
    parts.stream_watch = StreamWatch(
        streams=deps.streams,
        current=parts.current,
        active=parts.active_runs,
        cluster_runs=parts.run_sharing,
        alerts=parts.alerts,
        clock=parts.clock,
        log=parts.log,
    )
    parts.pinned_jobs = PinnedJobs(
        current=parts.current,
        gate=parts.gate,
        pauses=parts.pauses,
        cluster=parts.cluster_manager,
        state=parts.state_client,
        cluster_runs=parts.run_sharing,
        alerts=parts.alerts,
        clock=parts.clock,
    )
    parts.daemon_context = DaemonContext(parts.daemon_host, deps.environ, parts.tasks, parts.active_runs)
    parts.plugin_observers = PluginObservers(
        tasks=parts.tasks, providers=deps.plugins.observers, context=parts.daemon_context, observers=parts.observers
    )


def build_commands(parts: Components) -> None:
    """Build what pauses jobs, drains nodes, checks manual starts, and reruns and dismisses occurrences."""
    parts.pausing = Pausing(
        current=parts.current,
        cluster=parts.cluster_manager,
        claims=parts.local_claims,
        state=parts.state_client,
        pauses=parts.pauses,
        status_exchange=parts.status_exchange,
        clock=parts.clock,
        ids=parts.ids,
    )
    parts.draining = Draining(
        current=parts.current,
        cluster=parts.cluster_manager,
        driver=parts.claims_driver,
        guard=parts.lease_guard,
        status_exchange=parts.status_exchange,
        ids=parts.ids,
    )
    parts.pool_permits = PoolPermits(
        current=parts.current,
        claims=parts.local_claims,
        admissions=parts.admissions,
        status_exchange=parts.status_exchange,
        calls=parts.leader_calls,
    )
    parts.repairs = Repairs(
        tasks=parts.tasks,
        current=parts.current,
        scopes=parts.job_scopes,
        recent=parts.recent_runs,
        admissions=parts.admissions,
        retries=parts.retries,
        planned=parts.retry_lookup,
        occurrences=parts.occurrence_lookup,
        lookups=parts.status_lookups,
        runs=parts.run_sharing,
        undone=parts.undone_list,
        status_exchange=parts.status_exchange,
        calls=parts.leader_calls,
        clock=parts.clock,
    )
    parts.rerunning = Rerunning(
        current=parts.current,
        gate=parts.gate,
        claims=parts.local_claims,
        admissions=parts.admissions,
        lookups=parts.status_lookups,
        retries=parts.retries,
        repairs=parts.repairs,
        runs=parts.run_sharing,
        histories=parts.cluster_histories,
        undone=parts.undone_list,
        dispatcher=parts.dispatcher,
        calls=parts.leader_calls,
        clock=parts.clock,
        log=parts.log,
    )
    parts.dismissing = Dismissing(
        current=parts.current,
        gate=parts.gate,
        state=parts.state_client,
        history=parts.run_history,
        journal=parts.journal,
        undone=parts.undone_list,
        runs=parts.run_sharing,
        histories=parts.cluster_histories,
        clock=parts.clock,
    )
    parts.late_successes = LateSuccesses(
        tasks=parts.tasks,
        current=parts.current,
        gate=parts.gate,
        claims=parts.local_claims,
        run_claims=parts.run_claims,
        state=parts.state_client,
        once=parts.once_per_cluster,
        occurrences=parts.occurrence_lookup,
        rerunning=parts.rerunning,
        journal=parts.journal,
        clock=parts.clock,
        log=parts.log,
    )
