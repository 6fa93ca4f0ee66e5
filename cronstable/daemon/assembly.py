"""Builds a daemon from its layers, and says which component hears of runs and works in which phase."""

from __future__ import annotations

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
        gate=layers.launching.gate,
        dispatcher=layers.dispatching.dispatcher,
        rooms=layers.control.rooms,
        rerunning=layers.control.rerunning,
        pausing=layers.control.pausing,
        draining=layers.control.draining,
        cancelling=layers.monitoring.sharing.cancelling,
        active=base.active,
        idempotent=IdempotentStarts(
            choose_store=keys.choose, background=base.background, clock=base.clock, ids=base.ids, log=log
        ),
        shutdown=daemon.request_stop,
        ids=base.ids,
        log=log,
    )
    base.observers.subscribe(*list_observers(layers), commands)
    history, decisions = layers.storage.history, base.journal.decisions
    base.host.bind(
        DaemonAccess(daemon.snapshot, commands.do, decisions, history.runs, base.state.names, base.claims.get_window)
    )
    return daemon


def list_observers(layers: Layers) -> list[RunObserver]:
    """Return the observers in the order in which they hear of each event. Those of plugins follow them."""
    gaps = layers.scheduling.gaps
    return [
        # Those that decide what runs next.
        layers.base.claims,
        layers.launching.guard,
        layers.repeating.retries,
        layers.repeating.scan,
        layers.dispatching.admissions,
        gaps.checkpoints,
        gaps.early,
        gaps.logged,
        gaps.catch_up,
        # Those that store. A run leaves its run list only after its row is queued.
        layers.storage.history,
        layers.monitoring.debts,
        layers.storage.archive,
        layers.storage.lists,
        layers.launching.lost,
        # Those that move runs between daemons.
        layers.launching.durable,
        layers.recovery.claimed,
        layers.recovery.listed,
        layers.repeating.list_watch,
        layers.recovery.old_streams,
        # Those that tell.
        gaps.missed,
        layers.monitoring.events,
        layers.monitoring.outcomes,
        layers.base.metrics,
        layers.monitoring.alerts,
        layers.monitoring.reports,
        layers.monitoring.lateness,
        layers.monitoring.sharing,
    ]


def list_phases(layers: Layers) -> Phases:
    """Return the methods that the daemon calls in each phase of its life."""
    base, storage, launching, recovery = layers.base, layers.storage, layers.launching, layers.recovery
    scheduling, repeating, monitoring = layers.scheduling, layers.repeating, layers.monitoring
    gaps = scheduling.gaps
    return Phases(
        service_loops=_list_service_loops(layers),
        on_load=[
            storage.pauses.load,
            launching.gate.load,
            layers.control.differences.load,
            layers.control.board.wake,
            scheduling.scheduler.load,
            gaps.checkpoints.load,
            gaps.rosters.wake,
            gaps.downtime.wake,
            gaps.logged.wake,
            layers.dispatching.driver.load,
            repeating.retries.drop_changed_jobs,
            layers.dispatching.admissions.load,
            base.metrics.load,
            monitoring.reports.load,
            scheduling.reboot.wake,
        ],
        restore_steps=[
            storage.pauses.wait_restored,
            storage.history.wait_restored,
            repeating.list_watch.restore,
            recovery.old_streams.wait_restored,
            gaps.early.restore,
        ],
        scheduling_loops=_list_scheduling_loops(layers),
        on_leadership_change=[
            base.claims.wake,
            base.state.wake,
            launching.guard.wake,
            scheduling.reboot.wake,
            repeating.retries.follow_leadership,
            gaps.downtime.wake,
            gaps.logged.wake,
            repeating.scan.wake,
            repeating.list_watch.wake,
        ],
        on_stop=[
            gaps.waits.stop,
            gaps.checkpoints.stop,
            repeating.retries.stop,
            monitoring.debts.stop,
            recovery.survivors.leave_all,
            launching.durable.leave_all,
        ],
        flush_steps=_list_flush_steps(layers),
    )


def _list_service_loops(layers: Layers) -> list[Step]:
    """Return the loops that run for the whole life of the daemon."""
    base, storage, recovery = layers.base, layers.storage, layers.recovery
    monitoring, gaps = layers.monitoring, layers.scheduling.gaps
    return [
        base.active.ends.run,
        storage.lists.run,
        recovery.old_streams.run,
        storage.history.run,
        storage.pauses.run,
        storage.counters.run,
        storage.manifests.run,
        gaps.rosters.run,
        storage.collector.run,
        monitoring.debts.run,
        monitoring.reports.run,
        base.state.run,
        base.metrics.run,
        monitoring.sharing.run,
        monitoring.sharing.serve,
        monitoring.sharing.follow_term,
    ]


def _list_scheduling_loops(layers: Layers) -> list[Step]:
    """Return the loops that may start runs."""
    scheduling, repeating, monitoring = layers.scheduling, layers.repeating, layers.monitoring
    gaps = layers.scheduling.gaps
    return [
        layers.dispatching.driver.run,
        layers.dispatching.admissions.run,
        layers.waiting.lookups.run,
        layers.control.board.run,
        scheduling.reboot.run,
        repeating.retries.run,
        repeating.scan.run,
        monitoring.lateness.run,
        monitoring.alerts.run,
        gaps.downtime.resume_waits,
        gaps.downtime.run,
        gaps.logged.run,
        gaps.catch_up.run,
        gaps.early.run,
        repeating.list_watch.run,
        scheduling.warm_up.run,
    ]


def _list_flush_steps(layers: Layers) -> list[Step]:
    """Return the steps after the last run has ended."""
    base, storage, scheduling = layers.base, layers.storage, layers.scheduling
    repeating, monitoring, gaps = layers.repeating, layers.monitoring, layers.scheduling.gaps
    return [
        repeating.saved.finish,
        monitoring.plugins.finish,
        monitoring.outcomes.finish,
        # Alerts are flushed twice: to queue their messages, and to store that these were delivered.
        monitoring.alerts.finish,
        monitoring.reports.finish,
        monitoring.alerts.finish,
        monitoring.outcomes.finish,
        base.background.finish,
        storage.archive.finish,
        storage.lists.finish,
        scheduling.scheduler.finish,
        gaps.last_leader.finish,
        storage.counters.finish,
        monitoring.sharing.finish,
        base.state.finish,
    ]
