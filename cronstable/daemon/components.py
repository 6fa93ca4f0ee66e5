"""The inputs from which a daemon is assembled, and the components that it consists of."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Literal, Protocol, TypeAlias

from anyio.abc import TaskGroup
from msgspec import Struct, field

from cronstable.claims.driver import ClaimsDriver
from cronstable.config import LoadResult
from cronstable.daemon.host import DaemonHost, Seams
from cronstable.daemon.reload import Reloader
from cronstable.daemon.run_factory import LiveLogSink
from cronstable.daemon.services import MakeService, Services
from cronstable.election.manager import ClusterManager, MakeElection
from cronstable.fleet.sharing import RunSharing
from cronstable.model.clock import Seconds
from cronstable.monitoring.lateness import LatenessWatch
from cronstable.monitoring.metrics import MetricsCollector
from cronstable.monitoring.reports import MakeNotifier, Reports
from cronstable.monitoring.resources import ResourceMonitor
from cronstable.plugin.manager import Plugins
from cronstable.process.process_table import ProcessTable, ProcTable
from cronstable.process.reaper import Reaper
from cronstable.retry.retries import Retries
from cronstable.runs.capture import LineSink
from cronstable.runs.launcher import Execute, Launcher, Tracer
from cronstable.runs.lease_guard import LeaseGuard
from cronstable.runs.recent_output import RecentOutput
from cronstable.scheduler.reboot import RebootJobs
from cronstable.scheduler.scheduler import Scheduler
from cronstable.state.client import MakeStore, StateClient
from cronstable.state.in_flight import InFlight
from cronstable.state.slots import Slots
from cronstable.system.event_bus import EventBus
from cronstable.takeover.durable_runs import DurableRuns

Step: TypeAlias = Callable[[], Coroutine[object, object, object]]
Phase: TypeAlias = Literal["starting", "ready", "reloading", "stopping"]


class Supervisor(Protocol):
    """The link to a service manager that watches the daemon."""

    def enter(self, phase: Phase, parts: Components) -> None:
        """Report the daemon's phase. It must neither block nor raise."""

    async def run(self, parts: Components) -> None:
        """Report that the daemon is alive, until cancelled."""


class Dependencies(Struct, frozen=True):
    """Everything that a daemon needs from outside. ``cli/serve.py`` supplies the real implementations."""

    seams: Seams
    plugins: Plugins
    make_election: MakeElection
    make_service: MakeService
    make_notifier: MakeNotifier
    make_store: MakeStore
    make_execute: Callable[[DaemonHost, RecentOutput, Callable[[], str]], Execute]
    load: Callable[[], LoadResult]
    hostname: str
    log: logging.Logger
    configure_logging: Callable[[Mapping[str, object] | None], None]
    reaper: Reaper | None = None
    tracer: Tracer | None = None
    shutdown_grace: Seconds | None = None
    """How long a shutdown waits for runs before it ends them. None waits without limit."""
    environ: Mapping[str, str] = field(default_factory=dict)
    table: ProcessTable = field(default_factory=ProcTable)
    pid: int = 0
    supervisor: Supervisor | None = None
    make_sink: Callable[[RecentOutput], LineSink] = LiveLogSink
    """Creates the receiver of the output of remote runs."""


class Components(Struct, frozen=True, kw_only=True):
    """The connected components that the daemon starts, reloads, queries and stops."""

    bus: EventBus
    host: DaemonHost
    state: StateClient
    cluster: ClusterManager
    launcher: Launcher
    scheduler: Scheduler
    claims: ClaimsDriver
    guard: LeaseGuard
    reboot: RebootJobs
    retries: Retries
    in_flight: InFlight
    durable: DurableRuns
    slots: Slots
    sharing: RunSharing
    reports: Reports
    lateness: LatenessWatch
    metrics: MetricsCollector
    resources: ResourceMonitor
    services: Services
    reloader: Reloader
    service_tasks: TaskGroup
    """The task group for work that outlasts the last run. The daemon enters it."""
    run_tasks: TaskGroup
    """The task group of the runs. The daemon enters it."""
    service_loops: Sequence[Step]
    """Loops that run for the whole life of the daemon."""
    scheduling_loops: Sequence[Step]
    """Loops that may start runs. They are cancelled as soon as a shutdown begins."""
    restore_steps: Sequence[Step]
    """Waits for the stored state that the first scheduling decisions depend on."""
    flush_steps: Sequence[Step]
    """Steps that run in order after the last run has ended. Each has its own timeout."""
    on_leadership_change: Sequence[Callable[[], None]]
