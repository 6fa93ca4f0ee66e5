"""Builds what the daemon runs beside the engine: the plugins' observers and services, and the reloader."""

from cronstable.config import LoadResult
from cronstable_daemon.engine.memory.events import RunEvents
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.dependencies import Dependencies
from cronstable_daemon.lifecycle.handover import Handover
from cronstable_daemon.lifecycle.plugin_observers import DaemonContext, PluginObservers
from cronstable_daemon.lifecycle.reload import Reloader
from cronstable_daemon.lifecycle.services import ServiceSupervisor
from cronstable_daemon.lifecycle.standby import StandbyWait


def build_services(parts: Components, first: LoadResult, deps: Dependencies) -> None:
    """Build what shows runs to plugins, runs their services, and watches the configuration files."""
    parts.run_events = RunEvents(parts.event_bus)
    daemon_context = DaemonContext(parts.daemon_host, deps.environ, parts.tasks, parts.active_runs)
    parts.plugin_observers = PluginObservers(
        tasks=parts.tasks, providers=deps.plugins.observers, context=daemon_context, observers=parts.observers
    )
    parts.service_supervisor = ServiceSupervisor(
        tasks=parts.tasks,
        providers=deps.plugins.services,
        make=deps.make_service,
        host=parts.daemon_host,
        log=parts.log,
    )
    parts.reloader = Reloader(first=first, load=deps.load, clock=parts.clock, threads=deps.seams.threads, log=parts.log)


def build_succession(parts: Components, first: LoadResult, deps: Dependencies) -> None:
    """Build the wait for the last daemon on a local store, and the handover to the next one."""
    parts.standby_wait = StandbyWait(
        loaded=parts.loaded_config,
        lock=deps.instance_lock,
        reports=parts.report_sender,
        mutes=parts.mutes,
        reporters=first.reporters,
        clock=parts.clock,
        log=parts.log,
    )
    parts.handover = Handover(
        loaded=parts.loaded_config,
        lock=deps.instance_lock,
        state=parts.state_client,
        active=parts.active_runs,
        durable_runs=parts.durable_runs,
        lists=parts.run_lists,
        snapshots=parts.job_set_snapshots,
        scheduler=parts.scheduler,
        retry_leaving=parts.retry_leaving,
        clock=parts.clock,
    )
