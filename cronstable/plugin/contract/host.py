"""The daemon as a plugin sees it."""

import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Literal, Protocol

from cronstable.cron.exclusions import NamedCalendar
from cronstable.model.account import Series
from cronstable.model.admission import PoolUse, RuleScope, WaitingAttempt
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_view import Blocked, ClusterView, JobDifference
from cronstable.model.daily_counts import Day
from cronstable.model.decision import DecisionRecord
from cronstable.model.events import Event, UndeliveredReport
from cronstable.model.hooks import Lateness
from cronstable.model.job import Job, Json
from cronstable.model.metrics import Metrics
from cronstable.model.results import LastRun
from cronstable.model.runs import Line, LiveRun, PendingRetry, Resources, RunRecord
from cronstable.plugin.contract.cluster_runs import ClusterRuns, Histories, PeerExchange, RunLogs
from cronstable.plugin.contract.commands import Actions, Actor, Command, CommandOutcome, Pause
from cronstable.plugin.contract.system import FileSystem, Http, Ids, Processes, Rng, Started, Threads
lazy from cronstable.plugin.contract.state_store import LockCount, StoreInfo


@dataclass(frozen=True, slots=True)
class ReloadHealth:
    """The result of the latest configuration load. ``at`` and ``last_success`` are Unix times.

    ``faults``: the errors that ``--keep-going`` has passed over, if ``error`` is about those.
    """

    ok: bool
    at: float
    last_success: float
    error: str | None = None
    faults: str | None = None


@dataclass(frozen=True, slots=True)
class OpCount:
    """The number of calls, number of errors and total duration of one state store operation."""

    count: int
    errors: int
    seconds: Seconds


@dataclass(frozen=True, slots=True)
class StateStatus:
    """The health of a node's state store. Counters start at zero when the daemon starts.

    ``info``: None until the store has opened. ``error``: the reason it is unavailable, or None.
    ``pending``: queued writes. ``dropped``: abandoned writes, by kind.
    ``throttled``: operations delayed by ``maxOpsPerSecond``. ``throttle_wait``: their total delay.
    ``workers``: the limit on concurrent writes. ``inflight``: operations in progress. ``peak``: their maximum.
    ``locks``: None if the store takes no locks.
    ``write_error``: why the latest write failed, or None. A full store can be open and still refuse writes.
    ``warning``: the latest result of the store's ``find_warning``, or None.
    ``max_runs_per_job``: the number of rows that a job's history keeps, or None if it keeps all.
    ``is_default``: the configuration has no ``state`` section, and the store is in the daemon's state directory.
    """

    backend: str
    info: StoreInfo | None
    error: str | None
    fail_closed: bool = False
    pending: int = 0
    dropped: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    operations: Mapping[str, OpCount] = field(default_factory=lambda: MappingProxyType({}))
    throttled: int = 0
    throttle_wait: Seconds = 0.0
    workers: int = 0
    inflight: int = 0
    peak: int = 0
    locks: LockCount | None = None
    write_error: str | None = None
    warning: str | None = None
    max_runs_per_job: int | None = None
    is_default: bool = False


@dataclass(frozen=True, slots=True)
class SlotView:
    """This node's view of a job's cluster-wide concurrency slot.

    ``held``: this node holds it. ``refs``: the local runs that use it. ``holder``: the holder's name, if known.
    """

    held: bool
    holder: str | None
    refs: int


@dataclass(frozen=True, slots=True)
class Maintenance:
    """A maintenance ``window`` that is open between two Unix times. Unless it ``pauses`` its jobs, it only mutes."""

    window: str
    since: int
    until: int
    pauses: bool


@dataclass(frozen=True, slots=True)
class Standby:
    """The wait of a daemon for another that uses its local state store. ``reason`` is None once it takes over."""

    reason: str | None
    is_overdue: bool = False


@dataclass(frozen=True, slots=True)
class HostSnapshot:
    """The immutable state of the daemon at one instant. ``jobs`` is in configuration order.

    ``next_fires``: each job's next scheduled time, or None. @reboot and disabled jobs are absent.
    ``history``: each job's latest 20 finished runs and skips, oldest first.
    ``last_runs``: each job's latest run, ignoring skips.
    ``days``: each job's outcomes on this node in the last 24 hours. Jobs without any are absent.
    ``cluster_configured``: there is a ``cluster`` section. ``election_configured``: that section elects a leader.
    ``cluster``: None without that section, or if the backend failed to start (see ``cluster_error``).
    ``late``: the ``sla`` limits that each job exceeded at the latest check.
    ``resources``: the resource usage of sampled active runs, by run id.
    ``queued``: jobs with a run that waits for another to end (``concurrencyPolicy: Queue``).
    ``ready``: the configuration is loaded, and every backend has either started or failed.
    ``stopping``: a shutdown is in progress.
    ``fleet``: the latest report on all nodes, or None if the nodes do not exchange reports.
    ``state``: the health of the state store, or None without a store.
    ``tally``: this node's metrics since the daemon started.
    ``certificates``: the expiry (Unix time) of each registered certificate, by use and file.
    ``slots``: cluster-wide concurrency slots (``concurrencyScope: cluster``), by job.
    ``cluster_runs``: access to the runs of all nodes. Unlike the other fields, it keeps changing.
    """

    version: str
    node_name: str
    at: float
    started_at: float
    jobs: Mapping[str, Job]
    live: Mapping[str, tuple[LiveRun, ...]]
    next_fires: Mapping[str, EpochSeconds | None]
    history: Mapping[str, tuple[RunRecord, ...]]
    job_set_id: str
    reload: ReloadHealth
    cluster_configured: bool = False
    election_configured: bool = False
    cluster: ClusterView | None = None
    cluster_error: str | None = None
    reboot_pending: frozenset[str] = frozenset()
    reboot_ran: frozenset[str] = frozenset()
    paused: Mapping[str, Pause] = field(default_factory=lambda: MappingProxyType({}))
    retries: Mapping[str, PendingRetry] = field(default_factory=lambda: MappingProxyType({}))
    late: Mapping[str, tuple[Lateness, ...]] = field(default_factory=lambda: MappingProxyType({}))
    resources: Mapping[str, Resources] = field(default_factory=lambda: MappingProxyType({}))
    queued: frozenset[str] = frozenset()
    ready: bool = True
    stopping: bool = False
    fleet: FleetReport | None = None
    state: StateStatus | None = None
    tally: Metrics = field(default_factory=Metrics)
    certificates: Mapping[tuple[str, str], float] = field(default_factory=lambda: MappingProxyType({}))
    slots: Mapping[str, SlotView] = field(default_factory=lambda: MappingProxyType({}))
    last_runs: Mapping[str, LastRun] = field(default_factory=lambda: MappingProxyType({}))
    days: Mapping[str, Day] = field(default_factory=lambda: MappingProxyType({}))
    cluster_runs: ClusterRuns | None = None
    blocked: Blocked | None = None
    """Why this node cannot start jobs, while it leads or has just resigned."""
    calendars: tuple[NamedCalendar, ...] = ()
    """The entries of the section ``calendars``."""
    clock_ahead: float | None = None
    """The seconds by which this leader's clock is ahead of the store's, if jobs therefore follow the store's."""
    drained: bool = False
    """Whether this node stays out of the election."""
    different_jobs: tuple[JobDifference, ...] = ()
    """The nodes whose jobs have differed from this node's for at least 30 seconds."""
    undelivered: tuple[UndeliveredReport, ...] = ()
    """The reports that this node could not deliver in the last 24 hours or is still trying, latest first."""
    scopes: Mapping[str, tuple[RuleScope, ...]] = field(default_factory=lambda: MappingProxyType({}))
    """The parents and pools of each job that has an admission rule."""
    waiting: Mapping[str, tuple[WaitingAttempt, ...]] = field(default_factory=lambda: MappingProxyType({}))
    """The attempts that wait for an admission rule on this node, by job, oldest first."""
    pools: Mapping[str, PoolUse] = field(default_factory=lambda: MappingProxyType({}))
    """The use of each pool. Only the leader sees the runs of other nodes."""
    histories: Histories | None = None
    """Access to the past of the jobs on all nodes."""
    undone: Mapping[str, Mapping[str | None, Sequence[Series]]] = field(default_factory=lambda: MappingProxyType({}))
    """What is undone from the times when a job or its ancestor had ``run-all``, by job and ``JobHistory.node``."""
    output_faults: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """A message for each place that takes no output now, by its name, such as ``stdout`` or ``stderr``."""
    run_logs: RunLogs | None = None
    """Access to the output of runs on all nodes."""
    blocked_jobs: Mapping[str, Mapping[str | None, Sequence[Series]]] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """Like ``undone``, for other jobs: the newest time that was blocked."""
    min_nodes: int = 0
    """The value of ``notify.minNodes``, or 0."""
    actions: Actions | None = None
    """Access to the record of actions of all nodes."""
    hidden_jobs: Mapping[str, Job] = field(default_factory=lambda: MappingProxyType({}))
    """The parents and children that ``jobs`` lacks, in a snapshot of only some jobs. Show only their names."""
    plugin_faults: tuple[str, ...] = ()
    """A message for each factory that the configuration uses, and that cannot be imported."""
    alerts: Mapping[str, Mapping[str | None, Sequence[Series]]] = field(default_factory=lambda: MappingProxyType({}))
    """Like ``undone``, for the alerts that this node knows as open: the latest row, and the newest failed time or 0."""
    unread_jobs: frozenset[str] = frozenset()
    """The jobs whose history this node has not read far enough to know what is to repair."""
    peer_faults: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """The messages about other nodes' broken plugins and undelivered reports, by the reason of their condition."""
    left_out_jobs: frozenset[str] | None = None
    """None, unless errors in the files have left out some jobs. It then has those whose names are known."""
    warnings: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """Further messages about this node that leave it healthy, by the reason of their condition."""
    stopped_jobs: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """The jobs that do not run because other nodes have different jobs, each with the cause."""
    muted: Mapping[str, Pause] = field(default_factory=lambda: MappingProxyType({}))
    """The mute of each job that has one. It has the fields of a pause, but the job runs."""
    user_jobs: Mapping[str, tuple[str, ...]] = field(default_factory=lambda: MappingProxyType({}))
    """The jobs that were imported from each user's own crontab on this machine, by the user's name."""
    standby: Standby | None = None
    """Set while the daemon waits for another that runs its jobs, and until it is ``ready`` after that."""
    maintenance: Mapping[str, Maintenance] = field(default_factory=lambda: MappingProxyType({}))
    """The open maintenance window of each job that has one. ``muted`` has its mute, which lasts longer."""
    nodes_muted_until: float | None = None
    """The Unix time until which a maintenance window mutes the events of nodes, if one does now."""
    predict_breach: Callable[[str], Lateness | None] | None = None
    """Returns the ``sla`` breach that a job gets if no run starts or ends, with its time in ``since``."""


class Host(Protocol):
    """The interface through which plugins use the daemon."""

    @property
    def clock(self) -> Clock: ...
    @property
    def rng(self) -> Rng: ...
    @property
    def ids(self) -> Ids: ...
    @property
    def log(self) -> logging.Logger: ...
    @property
    def fs(self) -> FileSystem: ...
    @property
    def http(self) -> Http: ...
    @property
    def threads(self) -> Threads: ...
    @property
    def processes(self) -> Processes: ...

    def snapshot(self) -> HostSnapshot:
        """Return the current state of the daemon, without I/O or waiting."""

    def events(self, *kinds: type[Event]) -> AsyncIterator[Event]:
        """Yield events of the given kinds (default: all) that occur after iteration begins.

        A consumer that falls more than 1,000 events behind loses the oldest ones. The loss is logged.
        """

    def output(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        """Yield a run's output lines numbered above ``after`` as they arrive, until the output ends."""

    def decisions(self, job: str, limit: int = 100) -> Sequence[DecisionRecord]:
        """Return this node's latest decisions to run, skip or defer ``job``, newest first, without I/O.

        The node keeps a limited number in memory, also of removed jobs. A restart clears them.
        """

    async def runs(self, job: str, limit: int = 100) -> Sequence[RunRecord]:
        """Return the latest finished runs and skips of ``job``, newest first, without their output.

        They come from the state store, which keeps ``maxRunsPerJob`` of them. If there is no store, or it does not
        answer within ten seconds, at most 20 come from memory.
        """

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        """Execute a command and log it with its actor."""

    def publish(self, fleet: FleetReport) -> None:
        """Replace the report on all nodes that ``GET /fleet`` shows."""

    def certificates(self, use: str, ends: Sequence[tuple[str, float]]) -> None:
        """Set the certificates monitored under the label ``use``, as (file, Unix expiry time) pairs."""

    async def stored(self, kind: Literal["streams", "documents"], prefix: str = "") -> Sequence[str] | None:
        """Return the sorted names of the stored streams or documents that begin with ``prefix``.

        Return None if there is no state store or it does not answer within ten seconds.
        """


@dataclass(frozen=True, slots=True)
class NodeDecisions:
    """Another node's decisions on one job, for display only.

    ``node``: its name, if known. ``host``: its address. ``problem``: the reason there is no data, or None.
    ``decisions``: newest first, in the format of ``GET /jobs/{name}/decisions`` without the ``node`` key.
    """

    node: str | None
    host: str
    decisions: tuple[Mapping[str, Json], ...] = ()
    problem: str | None = None


AskDecisions = Callable[[str, int], Awaitable[Sequence[NodeDecisions]]]
"""A function of (job, limit) that fetches every other node's latest decisions within 2 seconds.

It returns one entry per node, never raises because of a node, and limits the rate of its own requests.
"""


@dataclass(frozen=True, slots=True)
class FleetReport:
    """The run summaries of all known nodes, this node first, in the format of ``GET /fleet``. For display only.

    ``nodes``: empty to withdraw the report. ``interval``: seconds between two polls of a node.
    ``decisions``: fetches the decisions of the other nodes, or None if ``source`` cannot.
    ``exchange``: carries runs and their output between nodes, or None if ``source`` cannot.
    """

    source: str
    nodes: tuple[Mapping[str, Json], ...]
    interval: Seconds | None = None
    decisions: AskDecisions | None = None
    exchange: PeerExchange | None = None


class Service(Protocol):
    """A long-running task inside the daemon."""

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Serve until cancelled. Call ``task_status.started()`` when ready. Exceptions are logged, not fatal."""


class Reconfigurable(ABC):
    """The base class of a ``Service`` that can take new settings without a restart."""

    @abstractmethod
    async def reconfigure(self, settings: object) -> bool:
        """Apply the settings that a reload has changed, and return True.

        The host restarts the service if this returns False, raises an exception, or takes more than 30 seconds.
        """
