"""Builds a daemon from its components, and lists its run observers and the calls of each phase."""

from __future__ import annotations

from cronstable.config import Config, LoadResult
from cronstable.daemon.components.build import build_components
from cronstable.daemon.components.components import Components
from cronstable.daemon.daemon import Daemon, Phases, Step
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.host import DaemonAccess
from cronstable.daemon.reload import Reloader
from cronstable.daemon.services import Services
from cronstable.engine.commands.commands import Commands
from cronstable.engine.commands.idempotency_stores import KeyStores
from cronstable.engine.commands.idempotent_starts import IdempotentStarts
from cronstable.engine.journal.observer import RunObserver


def assemble(first: LoadResult, config: Config, deps: Dependencies) -> Daemon:
    """Build a daemon for ``config``. Call this on the event loop that will run the daemon."""
    parts = build_components(config, deps)
    log = deps.log
    services = Services(
        tasks=parts.tasks, providers=deps.plugins.services, make=deps.make_service, host=parts.daemon_host, log=log
    )
    reloader = Reloader(first=first, load=deps.load, clock=parts.clock, threads=deps.seams.threads, log=log)
    daemon = Daemon(deps, parts, list_phases(parts), services, reloader)
    keys = KeyStores(parts.current, parts.cluster_manager, parts.state_client)
    commands = Commands(
        current=parts.current,
        gate=parts.gate,
        dispatcher=parts.dispatcher,
        permits=parts.pool_permits,
        repairs=parts.repairs,
        rerunning=parts.rerunning,
        dismissing=parts.dismissing,
        pausing=parts.pausing,
        draining=parts.draining,
        cancelling=parts.run_sharing.cancelling,
        pinned=parts.pinned_jobs,
        active=parts.active_runs,
        idempotent=IdempotentStarts(
            choose_store=keys.choose, background=parts.background_tasks, clock=parts.clock, ids=parts.ids, log=log
        ),
        shutdown=daemon.request_stop,
        ids=parts.ids,
        log=log,
    )
    parts.observers.subscribe(*list_observers(parts), commands)
    access = DaemonAccess(
        daemon.snapshot,
        commands.do,
        parts.journal.decisions,
        parts.run_history.runs,
        parts.state_client.names,
        parts.local_claims.get_window,
    )
    parts.daemon_host.bind(access)
    return daemon


def list_observers(parts: Components) -> list[RunObserver]:
    """Return the engine's observers. Their order does not matter, and a test shuffles it."""
    return [
        parts.run_claims,
        parts.rollout,
        parts.lease_guard,
        parts.retries,
        parts.scan_agenda,
        parts.inherited_retries,
        parts.admissions,
        parts.checkpoints,
        parts.early_starts,
        parts.log_gaps,
        parts.catch_up,
        parts.unstored_runs,
        parts.outbox,
        parts.archive,
        parts.log_stores,
        parts.run_lists,
        parts.slots,
        parts.lost_runs,
        parts.durable_runs,
        parts.claimed_runs,
        parts.listed_runs,
        parts.run_list_watch,
        parts.missed_runs,
        parts.run_events,
        parts.outcomes,
        parts.metrics_collector,
        parts.undone_list,
        parts.alerts,
        parts.reports,
        parts.lateness_watch,
        parts.stuck_runs,
        parts.run_sharing,
        parts.open_work_list,
        parts.repairs,
        parts.late_successes,
    ]


def list_phases(parts: Components) -> Phases:
    """Return the methods that the daemon calls in each phase of its life."""
    return Phases(
        service_loops=_list_service_loops(parts),
        on_load=[
            parts.line_records.load,
            parts.recent_runs.follow_lines,
            parts.run_history.follow_lines,
            parts.replica.follow_lines,
            parts.pauses.load,
            parts.gate.load,
            parts.differences.load,
            parts.status_exchange.wake,
            parts.scheduler.load,
            parts.rollout_starts.load,
            parts.open_work_list.load,
            parts.lost_work.wake,
            parts.checkpoints.load,
            parts.unstored_runs.load,
            parts.job_set_snapshots.wake,
            parts.downtime.wake,
            parts.log_gaps.wake,
            parts.claims_driver.load,
            parts.retries.drop_changed_jobs,
            parts.admissions.load,
            parts.metrics_collector.load,
            parts.reports.load,
            parts.store_events.load,
            parts.silent_nodes.load,
            parts.undone_list.load,
            parts.undone_watch.load,
            parts.reboot_jobs.wake,
        ],
        restore_steps=[
            parts.pauses.wait_restored,
            parts.run_history.wait_restored,
            parts.lost_work.restore,
            parts.run_list_watch.restore,
            parts.old_streams.wait_restored,
            parts.early_starts.restore,
            parts.counters.wait_restored,
        ],
        scheduling_loops=_list_scheduling_loops(parts),
        on_leadership_change=[
            parts.local_claims.wake,
            parts.state_client.wake,
            parts.run_history.wake,
            parts.lease_guard.wake,
            parts.reboot_jobs.wake,
            parts.retries.follow_leadership,
            parts.downtime.wake,
            parts.log_gaps.wake,
            parts.retry_scan.wake,
            parts.run_list_watch.wake,
            parts.lost_work.wake,
        ],
        on_stop=[
            parts.admissions.stop,
            parts.checkpoints.stop,
            parts.retries.stop,
            parts.outbox.stop,
            parts.slots.stop,
            parts.survivors.leave_all,
            parts.durable_runs.leave_all,
            parts.status_exchange.stop,
        ],
        flush_steps=_list_flush_steps(parts),
    )


def _list_service_loops(parts: Components) -> list[Step]:
    """Return the loops that run for the whole life of the daemon."""
    return [
        parts.deferred_ends.run,
        parts.run_lists.run,
        parts.old_streams.run,
        parts.run_history.run,
        parts.pauses.run,
        parts.stored_waits.run,
        parts.counters.run,
        parts.manifests.run,
        parts.job_set_snapshots.run,
        parts.garbage_collector.run,
        parts.outbox.run,
        parts.cluster_events.run,
        parts.stream_watch.run,
        parts.state_client.run,
        parts.metrics_collector.run,
        parts.run_sharing.run,
        parts.run_sharing.serve,
        parts.run_sharing.follow_term,
        parts.undone_watch.run,
        parts.status_exchange.run_during_stop,
    ]


def _list_scheduling_loops(parts: Components) -> list[Step]:
    """Return the loops that may start runs."""
    return [
        parts.claims_driver.run,
        parts.rollout_starts.run,
        parts.admissions.run,
        parts.status_lookups.run,
        parts.status_exchange.run,
        parts.reboot_jobs.run,
        parts.retry_timer.run,
        parts.retry_scan.run,
        parts.lateness_watch.run,
        parts.pinned_jobs.run,
        parts.undone_watch.plan,
        parts.alerts.run,
        parts.cluster_events.watch_leader,
        parts.store_events.run,
        parts.silent_nodes.run,
        parts.counters.end_restore,
        parts.downtime.resume_waits,
        parts.downtime.run,
        parts.log_gaps.run,
        parts.catch_up.run,
        parts.early_starts.run,
        parts.run_list_watch.run,
        parts.lost_work.run,
        parts.warm_up.run,
    ]


def _list_flush_steps(parts: Components) -> list[Step]:
    """Return the steps after the last run has ended."""
    return [
        parts.retry_leaving.finish,
        parts.saved_waits.finish,
        parts.downtime.abandon_backlog,
        parts.plugin_observers.finish,
        parts.outcomes.finish,
        parts.unstored_runs.finish,
        # Alerts are flushed twice: to queue their messages, and to store that these were delivered.
        parts.alerts.finish,
        parts.reports.finish,
        parts.alerts.finish,
        parts.outcomes.finish,
        parts.background_tasks.finish,
        parts.run_lists.finish,
        parts.scheduler.finish,
        parts.last_leader.finish,
        parts.counters.finish,
        parts.repairs.finish,
        parts.status_exchange.finish,
        parts.lost_work.finish,
        parts.run_sharing.finish,
        parts.state_client.finish,
        parts.log_stores.finish,
    ]
