"""Builds a daemon from its layers, and lists its run observers and the calls of each phase."""

from __future__ import annotations

from functools import partial

from cronstable.config import Config, LoadResult
from cronstable.daemon.daemon import Daemon, Phases, Step
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.host import DaemonAccess
from cronstable.daemon.layers import Layers
from cronstable.daemon.reload import Reloader
from cronstable.daemon.services import Services
from cronstable.engine.commands.commands import Commands
from cronstable.engine.commands.idempotency_stores import KeyStores
from cronstable.engine.commands.idempotent_starts import IdempotentStarts
from cronstable.engine.journal.observer import RunObserver


def assemble(first: LoadResult, config: Config, deps: Dependencies) -> Daemon:
    """Build a daemon for ``config``. Call this on the event loop that will run the daemon."""
    layers = Layers(config, deps)
    base, log = layers.base, deps.log
    services = Services(
        tasks=base.tasks, providers=deps.plugins.services, make=deps.make_service, host=base.host, log=log
    )
    reloader = Reloader(first=first, load=deps.load, clock=base.clock, threads=deps.seams.threads, log=log)
    daemon = Daemon(deps, layers, list_phases(layers), services, reloader)
    keys = KeyStores(base.current, base.cluster, base.state)
    commands = Commands(
        current=base.current,
        gate=layers.admitting.gate,
        dispatcher=layers.dispatching.dispatcher,
        permits=layers.control.permits,
        repairs=layers.repairing.repairs,
        rerunning=layers.repairing.rerunning,
        pausing=layers.control.pausing,
        draining=layers.control.draining,
        cancelling=layers.monitoring.sharing.cancelling,
        pinned=layers.monitoring.pinned,
        active=base.active,
        idempotent=IdempotentStarts(
            choose_store=keys.choose, background=base.background, clock=base.clock, ids=base.ids, log=log
        ),
        shutdown=daemon.request_stop,
        ids=base.ids,
        log=log,
    )
    base.observers.subscribe(*list_observers(layers), commands)
    history, decisions = layers.storage.history, layers.storage.journal.decisions
    base.host.bind(
        DaemonAccess(daemon.snapshot, commands.do, decisions, history.runs, base.state.names, base.claims.get_window)
    )
    return daemon


def list_observers(layers: Layers) -> list[RunObserver]:
    """Return the engine's observers. Their order does not matter, and a test shuffles it."""
    return [
        layers.base.run_claims,
        layers.admitting.gate.rollout,
        layers.launching.guard,
        layers.retrying.retries,
        layers.retrying.scan,
        layers.admitting.admissions,
        layers.missed.checkpoints,
        layers.missed.early,
        layers.missed.logged,
        layers.missed.catch_up,
        layers.unstored,
        layers.storage.outbox,
        layers.storage.archive,
        layers.storage.lists,
        layers.storage.slots,
        layers.launching.lost,
        layers.launching.durable,
        layers.recovery.claimed,
        layers.recovery.listed,
        layers.dispatching.list_watch,
        layers.missed.runs,
        layers.monitoring.events,
        layers.reporting.outcomes,
        layers.base.metrics,
        layers.reporting.alerts,
        layers.reporting.reports,
        layers.monitoring.lateness,
        layers.monitoring.stuck,
        layers.monitoring.sharing,
        layers.succeeding.open,
        layers.repairing.repairs,
        layers.repairing.late_successes,
    ]


def list_phases(layers: Layers) -> Phases:
    """Return the methods that the daemon calls in each phase of its life."""
    return Phases(
        service_loops=_list_service_loops(layers),
        on_load=[
            layers.storage.pauses.load,
            layers.admitting.gate.load,
            layers.control.differences.load,
            layers.control.status_exchange.wake,
            layers.scheduling.scheduler.load,
            layers.scheduling.rollout_starts.load,
            layers.succeeding.open.load,
            layers.succeeding.lost.wake,
            layers.missed.checkpoints.load,
            layers.unstored.load,
            layers.missed.snapshots.wake,
            layers.missed.downtime.wake,
            layers.missed.logged.wake,
            layers.dispatching.driver.load,
            layers.retrying.retries.drop_changed_jobs,
            layers.admitting.admissions.load,
            layers.base.metrics.load,
            layers.reporting.reports.load,
            layers.scheduling.reboot.wake,
        ],
        restore_steps=[
            layers.storage.pauses.wait_restored,
            layers.storage.history.wait_restored,
            layers.succeeding.lost.restore,
            layers.dispatching.list_watch.restore,
            layers.dispatching.old_streams.wait_restored,
            layers.missed.early.restore,
            layers.storage.counters.wait_restored,
        ],
        scheduling_loops=_list_scheduling_loops(layers),
        on_leadership_change=[
            layers.base.claims.wake,
            layers.base.state.wake,
            layers.storage.history.wake,
            layers.launching.guard.wake,
            layers.scheduling.reboot.wake,
            layers.retrying.retries.follow_leadership,
            layers.missed.downtime.wake,
            layers.missed.logged.wake,
            layers.retrying.scan.wake,
            layers.dispatching.list_watch.wake,
            layers.succeeding.lost.wake,
        ],
        on_stop=[
            layers.admitting.admissions.stop,
            layers.missed.checkpoints.stop,
            layers.retrying.retries.stop,
            layers.storage.outbox.stop,
            layers.storage.slots.stop,
            layers.recovery.survivors.leave_all,
            layers.launching.durable.leave_all,
            layers.control.status_exchange.stop,
        ],
        flush_steps=_list_flush_steps(layers),
    )


def _list_service_loops(layers: Layers) -> list[Step]:
    """Return the loops that run for the whole life of the daemon."""
    return [
        layers.base.active.ends.run,
        layers.storage.lists.run,
        layers.dispatching.old_streams.run,
        layers.storage.history.run,
        layers.storage.pauses.run,
        layers.admitting.stored.run,
        layers.storage.counters.run,
        layers.storage.manifests.run,
        layers.missed.snapshots.run,
        layers.storage.collector.run,
        layers.storage.outbox.run,
        layers.reporting.cluster_events.run,
        layers.base.state.run,
        layers.base.metrics.run,
        layers.monitoring.sharing.run,
        layers.monitoring.sharing.serve,
        layers.monitoring.sharing.follow_term,
        layers.control.status_exchange.run_during_stop,
    ]


def _list_scheduling_loops(layers: Layers) -> list[Step]:
    """Return the loops that may start runs."""
    return [
        layers.dispatching.driver.run,
        layers.scheduling.rollout_starts.run,
        layers.admitting.admissions.run,
        layers.waiting.lookups.run,
        layers.control.status_exchange.run,
        layers.scheduling.reboot.run,
        partial(layers.retrying.retries.run, layers.dispatching.dispatcher, layers.repairing.repairs.holds_retry),
        layers.retrying.scan.run,
        layers.monitoring.lateness.run,
        layers.monitoring.pinned.run,
        layers.reporting.alerts.run,
        layers.reporting.cluster_events.watch_leader,
        layers.reporting.store_events.run,
        layers.monitoring.silent_nodes.run,
        layers.storage.counters.end_restore,
        layers.missed.downtime.resume_waits,
        layers.missed.downtime.run,
        layers.missed.logged.run,
        layers.missed.catch_up.run,
        layers.missed.early.run,
        layers.dispatching.list_watch.run,
        layers.succeeding.lost.run,
        layers.scheduling.warm_up.run,
    ]


def _list_flush_steps(layers: Layers) -> list[Step]:
    """Return the steps after the last run has ended."""
    return [
        layers.retrying.saved.finish,
        layers.missed.waits.finish,
        layers.monitoring.plugins.finish,
        layers.reporting.outcomes.finish,
        layers.unstored.finish,
        # Alerts are flushed twice: to queue their messages, and to store that these were delivered.
        layers.reporting.alerts.finish,
        layers.reporting.reports.finish,
        layers.reporting.alerts.finish,
        layers.reporting.outcomes.finish,
        layers.base.background.finish,
        layers.storage.lists.finish,
        layers.scheduling.scheduler.finish,
        layers.missed.last_leader.finish,
        layers.storage.counters.finish,
        layers.repairing.repairs.finish,
        layers.control.status_exchange.finish,
        layers.succeeding.lost.finish,
        layers.monitoring.sharing.finish,
        layers.base.state.finish,
    ]
