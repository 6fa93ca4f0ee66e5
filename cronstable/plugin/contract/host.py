"""The daemon as a plugin sees it."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import TYPE_CHECKING, Literal, Protocol, TypeAlias

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_view import ClusterView
from cronstable.model.daily_counts import Day
from cronstable.model.decision import DecisionRecord
from cronstable.model.events import Event
from cronstable.model.hooks import Lateness
from cronstable.model.job import Job, Json
from cronstable.model.last_run import LastRun
from cronstable.model.metrics import Tally
from cronstable.model.runs import Line, LiveRun, PendingRetry, Resources, RunRecord
from cronstable.plugin.contract.commands import (
    Actor,
    Command,
    CommandOutcome,
    Pause,
)
from cronstable.plugin.contract.system import (
    FileSystem,
    Http,
    Ids,
    Processes,
    Rng,
    Started,
    Threads,
)

if TYPE_CHECKING:
    from cronstable.plugin.contract.state_store import LockCount, StoreInfo


@dataclass(frozen=True, slots=True)
class ReloadHealth:
    """How the last read of the configuration went. ``at``, ``last_success``: wall seconds."""

    ok: bool
    at: float
    last_success: float
    error: str | None = None


@dataclass(frozen=True, slots=True)
class OpCount:
    """How often an operation of the state store was asked for, how often in vain, and the seconds that it took."""

    count: int
    errors: int
    seconds: Seconds


@dataclass(frozen=True, slots=True)
class StateStatus:
    """The durable state of a node, as far as its daemon can tell. Counts are since its start.

    ``info``: what the store said of itself, None until it opened. ``error``: why it does not answer, None while it
    does. ``pending``: writes that wait. ``dropped``: writes that were given up, by kind. ``throttled``: operations
    that waited for ``maxOpsPerSecond``, and ``throttle_wait`` how many seconds together. ``workers``: writes that may
    be under way at once; ``inflight``: operations under way, ``peak``: how many there were at most. ``locks``: those
    that the store took, None when it takes none.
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


@dataclass(frozen=True, slots=True)
class SlotView:
    """The cluster-wide slot of a job, as this node knows it. ``held``: by this node, for ``refs`` runs of its own.

    ``holder``: the node that runs the job, by name, None when nobody is known to.
    """

    held: bool
    holder: str | None
    refs: int


@dataclass(frozen=True, slots=True)
class HostSnapshot:
    """The daemon at one instant. All mappings are immutable; ``jobs`` is in configuration order.

    ``next_fires``: job name to T of the next occurrence, None when there is none; @reboot and disabled jobs are absent.
    ``history``: finished runs and skips of a job, oldest first, at most 20.
    ``last_runs``: the last run of each job that had any, however many skips there were since.
    ``days``: what ended here in the last 24 hours, of each job of which anything did.
    ``cluster_configured``: the configuration has a ``cluster`` section; ``election_configured``: and it elects.
    ``cluster``: the view, None when there is no section or its backend failed to start (then ``cluster_error``).
    ``retries``: jobs whose last run failed and is to be tried again.
    ``late``: jobs that trip limits of their ``sla``, and what was found at the last look.
    ``resources``: what living runs used so far, by run id, where that is sampled.
    ``queued``: jobs of which a run waits for another one to end (``concurrencyPolicy: Queue``).
    ``ready``: configuration loaded and every configured backend started or given up on.
    ``stopping``: a shutdown is under way.
    ``fleet``: what was last published of all nodes, None when there is no channel between them.
    ``state``: the durable state, None without a ``state`` section.
    ``tally``: how often things happened here since the daemon started.
    ``certificates``: use and file of each certificate that somebody told of, and its end in wall seconds.
    ``slots``: what is known of cluster-wide slots (``concurrencyScope: cluster``), by job.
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
    tally: Tally = field(default_factory=Tally)
    certificates: Mapping[tuple[str, str], float] = field(default_factory=lambda: MappingProxyType({}))
    slots: Mapping[str, SlotView] = field(default_factory=lambda: MappingProxyType({}))
    last_runs: Mapping[str, LastRun] = field(default_factory=lambda: MappingProxyType({}))
    days: Mapping[str, Day] = field(default_factory=lambda: MappingProxyType({}))


class Host(Protocol):
    """What every factory is given. A wish for a private door is a change to this list and an ADR."""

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
        """The daemon as it is now. Cheap: no I/O and no waiting."""
        ...

    def events(self, *kinds: type[Event]) -> AsyncIterator[Event]:
        """Events of these kinds (none named: all), from the moment iteration begins.

        A consumer that falls behind by more than 1,000 events loses the oldest, which is logged.
        """
        ...

    def output(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        """Lines of a run with ``number`` above ``after``, live, ending when the run's output ends."""
        ...

    def decisions(self, job: str, limit: int = 100) -> Sequence[DecisionRecord]:
        """Why ``job`` ran, was skipped or waits on this node: the newest ``limit`` decisions, newest first.

        The node remembers 10,000 over all jobs, those of jobs that are configured no more among them, and none from
        before its start. Cheap: no I/O and no waiting.
        """
        ...

    async def runs(self, job: str, limit: int = 100) -> Sequence[RunRecord]:
        """The newest ``limit`` finished runs and skips of ``job``, newest first, without their output.

        From the durable state, as far as ``maxRunsPerJob`` keeps them; without one, or when it does not answer within
        ten seconds, those that the node remembers, 20 at most.
        """
        ...

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        """Carry out a command; it is logged with its actor."""
        ...

    def publish(self, fleet: FleetReport) -> None:
        """Replace what is known of the other nodes (gossip and the observability mesh)."""
        ...

    def certificates(self, use: str, ends: Sequence[tuple[str, float]]) -> None:
        """Replace what is known of the certificates in ``use``: their files and ends, in wall seconds; none: no more.

        For whoever watches over them; nothing else comes of it.
        """
        ...

    async def stored(self, kind: Literal["streams", "documents"], prefix: str = "") -> Sequence[str] | None:
        """Names in the durable state that begin with ``prefix``, sorted; never what they contain.

        None without a state store, and when it does not answer within ten seconds.
        """
        ...


@dataclass(frozen=True, slots=True)
class NodeDecisions:
    """What another node answered when it was asked for its decisions on a job, or why there is no answer.

    ``node``: its name, None when it is not known. ``host``: where it was asked. ``decisions``: newest first, each as in
    GET /jobs/{name}/decisions but without ``node``, which is this one. Display only: nothing is decided on them.
    ``problem``: why there is no data, in words for people; None when it answered.
    """

    node: str | None
    host: str
    decisions: tuple[Mapping[str, Json], ...] = ()
    problem: str | None = None


AskDecisions: TypeAlias = Callable[[str, int], Awaitable[Sequence[NodeDecisions]]]
"""Asks every other node for its newest decisions on a job, so many at most; a line for each node, within 2 seconds.

Never raises for what a node answers or does not. However often it is called, it bounds what that costs the nodes.
"""


@dataclass(frozen=True, slots=True)
class FleetReport:
    """Run summaries of the nodes that ``source`` knows, this one first, each as in GET /fleet; display only.

    ``interval``: seconds between two looks at a node. No nodes: there is nothing to tell any more. ``decisions``: how
    the other nodes are asked why a job ran or did not, None where that cannot be asked.
    """

    source: str
    nodes: tuple[Mapping[str, Json], ...]
    interval: Seconds | None = None
    decisions: AskDecisions | None = None


class Service(Protocol):
    """A long-running companion of the daemon: web API, metrics, a mesh."""

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Serve until cancelled; ``task_status.started()`` once ready. An exception is logged, never fatal."""
        ...
