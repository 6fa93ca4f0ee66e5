"""The daemon's implementation of the ``Host`` protocol that plugins use."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from itertools import islice
from types import MappingProxyType
from typing import Literal

from msgspec import Struct

from cronstable.election.seen_writes import SeenWrites
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import DecisionRecord, DecisionRing, finalise_old_skip
from cronstable.model.events import Event
from cronstable.model.runs import Line, RunRecord
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable.plugin.contract.commands import Actor, Command, CommandOutcome
from cronstable.plugin.contract.host import FleetReport, HostSnapshot
from cronstable.plugin.contract.system import FileSystem, Http, Ids, Processes, Rng, Threads
from cronstable.system.event_bus import EventBus
from cronstable.system.node_files import NodeFiles
from cronstable.system.node_lock import NodeLock
from cronstable_daemon.engine.memory.recent_output import RecentOutput


class Seams(Struct, frozen=True):
    """The injected interfaces to the world outside the process. Tests replace them with fakes."""

    clock: Clock
    rng: Rng
    ids: Ids
    fs: FileSystem
    http: Http
    threads: Threads
    processes: Processes
    make_node_lock: Callable[[str], NodeLock | None]
    node_files: NodeFiles | None = None


class DaemonAccess(Struct, frozen=True):
    """The queries and commands of a running daemon that the host offers to plugins."""

    snapshot: Callable[[], HostSnapshot]
    do: Callable[[Command, Actor], Awaitable[CommandOutcome]]
    decisions: DecisionRing
    runs: Callable[[str, int], Awaitable[Sequence[RunRecord]]]
    stored: Callable[[Literal["streams", "documents"], str], Awaitable[Sequence[str] | None]]
    catch_up_window: Callable[[str], Seconds]
    request_stop: Callable[[], None]


class DaemonHost:
    """Implements ``cronstable.api.Host``, which documents the methods."""

    def __init__(self, *, seams: Seams, log: logging.Logger, bus: EventBus, hub: RecentOutput) -> None:
        self.clock = seams.clock
        self.rng = seams.rng
        self.ids = seams.ids
        self.fs = seams.fs
        self.http = seams.http
        self.threads = seams.threads
        self.processes = seams.processes
        self.make_node_lock = seams.make_node_lock
        self.seen_writes = SeenWrites(seams.node_files, seams.threads, seams.clock, log)
        self.log = log
        self._bus = bus
        self._hub = hub
        self._access: DaemonAccess | None = None
        self.fleet: dict[str, FleetReport] = {}
        self.expiries: Mapping[tuple[str, str], float] = MappingProxyType({})

    def bind(self, access: DaemonAccess) -> None:
        """Connect the host to its daemon. This comes last, because the daemon's own parts are built on the host."""
        self._access = access

    def _daemon(self) -> DaemonAccess:
        if self._access is None:
            raise RuntimeError("this host does not belong to a running daemon")
        return self._access

    def find_exchange(self) -> PeerExchange | None:
        """Return the connection to the other nodes that a plugin has published, if any."""
        return next(iter(self.fleet.values())).exchange if self.fleet else None

    def request_stop(self) -> None:
        """Stop the daemon, as SIGTERM does."""
        self._daemon().request_stop()

    def snapshot(self) -> HostSnapshot:
        return self._daemon().snapshot()

    def events(self, *kinds: type[Event]) -> AsyncIterator[Event]:
        return self._bus.subscribe(*kinds)

    def output(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        return self._hub.read(run_id, after)

    def decisions(self, job: str, limit: int = 100) -> Sequence[DecisionRecord]:
        daemon = self._daemon()
        wall = self.clock.now().wall
        window = daemon.catch_up_window(job)
        return tuple(
            finalise_old_skip(record, wall, window) for record in islice(daemon.decisions.iter_job(job), max(0, limit))
        )

    async def runs(self, job: str, limit: int = 100) -> Sequence[RunRecord]:
        return await self._daemon().runs(job, max(0, limit))

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        return await self._daemon().do(command, by)

    def publish(self, fleet: FleetReport) -> None:
        self.fleet.pop(fleet.source, None)
        if fleet.nodes:
            self.fleet[fleet.source] = fleet

    def certificates(self, use: str, ends: Sequence[tuple[str, float]]) -> None:
        others = {key: at for key, at in self.expiries.items() if key[0] != use}
        self.expiries = MappingProxyType({**others, **{(use, file): at for file, at in ends}})

    async def stored(self, kind: Literal["streams", "documents"], prefix: str = "") -> Sequence[str] | None:
        return await self._daemon().stored(kind, prefix)
