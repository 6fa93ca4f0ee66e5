"""Builds a daemon from the engine and the features. It lists the run observers, and the calls of each phase."""

from collections.abc import Sequence
from typing import Any

from cronstable.config import Config, LoadResult
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.audit.feature import AuditFeature
from cronstable_daemon.features.cluster_view.feature import ClusterViewFeature
from cronstable_daemon.features.control.feature import ControlFeature
from cronstable_daemon.features.cron_lines.feature import CronLinesFeature
from cronstable_daemon.features.leaseless.feature import LeaselessFeature
from cronstable_daemon.features.monitors.feature import MonitorsFeature
from cronstable_daemon.features.repairs.feature import RepairsFeature
from cronstable_daemon.lifecycle.components.build import build_components
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.daemon import Daemon
from cronstable_daemon.lifecycle.dependencies import Dependencies
from cronstable_daemon.lifecycle.features import Feature
from cronstable_daemon.lifecycle.host import DaemonAccess
from cronstable_daemon.lifecycle.phases import Phases, Step


def assemble(first: LoadResult, config: Config, deps: Dependencies) -> Daemon:
    """Build a daemon for ``config``. Call this on the event loop that will run the daemon."""
    parts = build_components(first, config, deps)
    view = ClusterViewFeature(parts)
    leaseless = LeaselessFeature(parts, view)
    monitors = MonitorsFeature(parts, deps, view)
    audit = AuditFeature(parts, view)
    repairs = RepairsFeature(parts, view, audit)
    control = ControlFeature(parts, view, monitors, repairs)
    cron_lines = CronLinesFeature(parts, deps)
    features = [view, leaseless, monitors, audit, repairs, control, cron_lines]
    parts.advisers.bind(
        occurrences=leaseless.rollout,
        overlap=leaseless.former_owners,
        results=leaseless.other_owners,
        streams=monitors.stream_watch,
        undone=audit.undone_list,
        retries=repairs.repairs,
        dates=repairs.dates,
        cron=cron_lines.ends,
        cron_starts=cron_lines.starts,
    )
    daemon = Daemon(deps, parts, features, list_phases(parts, join_phases(features)))
    parts.observers.subscribe(*list_observers(parts, features))
    access = DaemonAccess(
        daemon.snapshot,
        control.commands.do,
        parts.run_recorder.decisions,
        parts.run_history.runs,
        parts.state_client.names,
        parts.claim_log_client.get_window,
        daemon.request_stop,
    )
    parts.daemon_host.bind(access)
    return daemon


def list_observers(parts: Components, features: Sequence[Feature]) -> list[RunObserver]:
    """Return the observers of the engine and the features. Their order does not matter, and a test shuffles it."""
    return [
        parts.run_claims,
        parts.lease_guard,
        parts.retry_manager,
        parts.scan_agenda,
        parts.inherited_retries,
        parts.admission_controller,
        parts.checkpoint_store,
        parts.early_starts,
        parts.log_gap_detector,
        parts.catch_up,
        parts.late_start_queue,
        parts.unstored_runs,
        parts.longest_successes,
        parts.outbox,
        parts.archive,
        parts.log_stores,
        parts.run_lists,
        parts.slot_manager,
        parts.lost_runs,
        parts.durable_runs,
        parts.claimed_runs,
        parts.manual_runs,
        parts.listed_runs,
        parts.repeat_starter,
        parts.run_list_watch,
        parts.missed_runs,
        parts.run_events,
        parts.result_reporter,
        parts.metrics_collector,
        parts.alert_sender,
        parts.excused_miss_watch,
        parts.report_sender,
        *(observer for feature in features for observer in feature.list_observers()),
    ]


def join_phases(features: Sequence[Feature]) -> Phases:
    """Return the calls of all features. A feature comes after those that it needs, but flushes before them."""
    all_phases = [feature.list_phases() for feature in features]
    joined: dict[str, list[Any]] = {}
    for name in Phases.__struct_fields__:
        in_order = reversed(all_phases) if name == "flush_steps" else all_phases
        joined[name] = [call for phases in in_order for call in getattr(phases, name)]
    return Phases(**joined)


def list_phases(parts: Components, added: Phases) -> Phases:
    """Return the methods that the daemon calls in each phase of its life. ``added`` has those of the features."""
    return Phases(
        service_loops=[*_list_service_loops(parts), *added.service_loops],
        on_load=[
            lambda: parts.secret_reader.load(parts.loaded_config.config.jobs),
            parts.line_records.load,
            parts.job_versions.load,
            parts.run_history.follow_reload,
            parts.pause_tracker.load,
            parts.mute_tracker.load,
            parts.pause_copier.load,
            parts.gate.load,
            parts.scheduler.load,
            # The new jobs are in force now. The later calls may record rows, which the features observe.
            *added.on_load,
            parts.checkpoint_store.load,
            parts.unstored_runs.load,
            parts.job_set_snapshots.wake,
            parts.downtime_detector.wake,
            parts.log_gap_detector.wake,
            parts.catch_up.wake,
            parts.claims_driver.load,
            parts.retry_manager.follow_reload,
            parts.admission_controller.load,
            parts.metrics_collector.load,
            parts.report_sender.load,
            parts.alert_grouper.load,
            parts.alert_sender.keeper.edits.load,
            parts.unreported_finder.load,
            parts.deferred_events.load,
            parts.reboot_jobs.wake,
        ],
        restore_steps=[
            parts.pause_tracker.wait_restored,
            parts.mute_tracker.wait_restored,
            parts.job_versions.wait_current,
            parts.run_history.wait_restored,
            # The peers may know what became of the runs in this node's old run list.
            *added.restore_steps,
            parts.run_list_watch.restore,
            parts.old_streams.wait_restored,
            parts.early_starts.restore,
            parts.counter_store.wait_restored,
        ],
        scheduling_loops=_list_scheduling_loops(parts, added),
        on_leadership_change=[
            parts.claim_log_client.wake,
            parts.state_client.wake,
            parts.job_versions.follow_leader,
            parts.run_history.wake,
            parts.lease_guard.wake,
            parts.reboot_jobs.wake,
            parts.retry_manager.follow_leadership,
            parts.downtime_detector.wake,
            parts.log_gap_detector.wake,
            parts.retry_scan.wake,
            parts.run_list_watch.wake,
            parts.lost_group_finder.note_new_leader,
            parts.alert_sender.keeper.edits.wake,
            parts.unreported_finder.wake,
            *added.on_leadership_change,
        ],
        on_stop=[
            parts.admission_controller.stop,
            parts.checkpoint_store.stop,
            parts.retry_manager.stop,
            parts.outbox.stop,
            parts.slot_manager.stop,
            parts.process_adopter.leave_all,
            parts.predecessor_runs.leave_all,
            parts.durable_runs.leave_all,
            parts.lost_runs.leave_all,
            *added.on_stop,
        ],
        stop_steps=[parts.stop_recorder.begin, *added.stop_steps],
        handover_steps=_list_handover_steps(parts, added),
        leave_steps=added.leave_steps,
        flush_steps=_list_flush_steps(parts, added),
    )


def _list_service_loops(parts: Components) -> list[Step]:
    """Return the loops that run for the whole life of the daemon."""
    return [
        parts.deferred_ends.run,
        parts.run_lists.run,
        parts.start_saver.run,
        parts.forgotten_period.run,
        parts.old_streams.run,
        parts.run_history.run,
        parts.pause_tracker.run,
        parts.mute_tracker.run,
        parts.pause_copier.run,
        parts.node_copy.run,
        parts.stored_waits.run,
        parts.counter_store.run,
        parts.last_failure_store.run,
        parts.longest_successes.run,
        parts.manifest_writer.run,
        parts.job_set_snapshots.run,
        parts.garbage_collector.run,
        parts.outbox.run,
        parts.alert_sender.send_groups,
        parts.cluster_events.run,
        parts.state_client.run,
        parts.metrics_collector.run,
    ]


def _list_scheduling_loops(parts: Components, added: Phases) -> list[Step]:
    """Return the loops that may start runs."""
    return [
        parts.claims_driver.run,
        parts.admission_controller.run,
        parts.status_lookups.run,
        parts.job_versions.run,
        parts.job_versions.follow_store,
        # An adviser must have begun before the first downtime is decided.
        *added.scheduling_loops,
        parts.reboot_jobs.run,
        parts.retry_timer.run,
        parts.retry_scan.run,
        parts.alert_sender.keeper.run,
        parts.alert_sender.keeper.edits.run,
        parts.lost_group_finder.run,
        parts.unreported_finder.run,
        parts.deferred_events.run,
        parts.excused_miss_watch.run,
        parts.suppressed_copier.run,
        parts.cluster_events.watch_leader,
        parts.counter_store.end_restore,
        parts.job_visitor.resume_waits,
        parts.downtime_detector.run,
        parts.history_beginning.run,
        parts.log_gap_detector.run,
        parts.catch_up.run,
        parts.late_start_queue.run,
        parts.early_starts.run,
        parts.run_list_watch.run,
        parts.warm_up.run,
    ]


def _list_handover_steps(parts: Components, added: Phases) -> list[Step]:
    """Return the steps before the next daemon may read a local store."""
    return [
        parts.stored_waits.flush,
        # A retry can be offered only after a background task has stored it.
        parts.background_tasks.finish,
        parts.retry_leaving.offer_to_any_name,
        *added.handover_steps,
        # The snapshot says that each time up to the stop has a listed run or a row, so those come first.
        parts.run_lists.write,
        parts.state_client.flush,
        parts.scheduler.finish,
        parts.state_client.flush,
    ]


def _list_flush_steps(parts: Components, added: Phases) -> list[Step]:
    """Return the steps after the last run has ended."""
    return [
        parts.retry_leaving.finish,
        parts.saved_waits.finish,
        parts.stop_recorder.abandon_backlog,
        parts.plugin_observers.finish,
        parts.result_reporter.finish,
        parts.unstored_runs.finish,
        # Alerts are flushed twice: to queue their messages, and to store that these were delivered.
        parts.alert_sender.finish,
        parts.alert_grouper.finish,
        parts.report_sender.finish,
        parts.alert_sender.finish,
        parts.result_reporter.finish,
        parts.background_tasks.finish,
        parts.run_lists.finish,
        parts.handover.finish,
        parts.last_leader.finish,
        parts.counter_store.finish,
        parts.last_failure_store.finish,
        parts.longest_successes.finish,
        parts.suppressed_copier.finish,
        parts.pause_copier.finish,
        # The features may still write to the state store.
        *added.flush_steps,
        parts.state_client.finish,
        parts.log_stores.finish,
    ]
