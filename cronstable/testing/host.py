"""A deterministic in-memory ``Host`` for plugin tests."""

import hashlib
import logging
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextvars import ContextVar
from itertools import islice
from types import MappingProxyType
from typing import Literal
lazy import ssl

from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import DecisionRecord, DecisionRing
from cronstable.model.events import Event
from cronstable.model.runs import Line, RunRecord
from cronstable.plugin.contract.commands import Actor, Command, CommandOutcome, Done
from cronstable.plugin.contract.election import ElectionContext
from cronstable.plugin.contract.host import FleetReport, HostSnapshot, ReloadHealth
from cronstable.plugin.contract.system import FileSystem, Http, HttpResponse, ProcessEnd, Processes, Threads
from cronstable.system.http import HttpxClient
from cronstable.system.mounts import FILE_LANE

THREADS_OVERRIDE: ContextVar[Threads | None] = ContextVar("threads", default=None)
"""The threads that replace all ``InlineThreads`` in the current task. See ``races.real_threads``."""


class SeededRng:
    """An ``Rng`` that returns the same numbers for the same seed on every platform and Python version."""

    def __init__(self, seed: str = "") -> None:
        self._seed = seed
        self._drawn = 0

    def random(self) -> float:
        """Return a number in [0, 1)."""
        self._drawn += 1
        digest = hashlib.sha256(f"{self._seed}/{self._drawn}".encode()).digest()
        return int.from_bytes(digest[:6], "big") / 2**48


class SeededIds:
    """An ``Ids`` that returns a repeatable sequence of distinct tokens for each seed."""

    def __init__(self, seed: str = "") -> None:
        self._seed = seed
        self._count = 0

    def token(self, nbytes: int = 6) -> str:
        """Return ``nbytes`` bytes as lower-case hex."""
        self._count += 1
        return hashlib.sha256(f"{self._seed}#{self._count}".encode()).hexdigest()[: 2 * nbytes]


class InlineThreads:
    """A ``Threads`` that runs blocking calls directly on the event loop. Calls on the lanes in ``hang`` time out."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.hang: set[str] = set()

    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        if lane.partition(FILE_LANE)[0] in self.hang:
            await self._clock.sleep(timeout)
            raise TimeoutError(f"a call on lane {lane} hangs")
        if (threads := THREADS_OVERRIDE.get()) is not None:
            return await threads.run(call, timeout=timeout, lane=lane)
        return call()


class NoHttp:
    """An ``Http`` that refuses every connection."""

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> HttpResponse:
        raise ConnectionRefusedError(f"{method} {url}: this FakeHost has no http")


class RealHttp:
    """The daemon's ``Http``, for tests with a real server. It keeps no connection open, so it needs no cleanup."""

    def __init__(self) -> None:
        self._client = HttpxClient()

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> HttpResponse:
        headers = {**headers, "connection": "close"}
        return await self._client.request(method, url, headers=headers, content=content, timeout=timeout, tls=tls)


class NoProcesses:
    """A ``Processes`` that raises ``FileNotFoundError`` for every program."""

    async def run(
        self, argv: Sequence[str], *, env: Mapping[str, str] = MappingProxyType({}), timeout: Seconds
    ) -> ProcessEnd:
        raise FileNotFoundError(f"{argv[0]}: this FakeHost has no processes")


class FakeHost:
    """A ``Host`` to pass to a plugin's factory in a test. It is an idle daemon without jobs, events, output or state.

    ``name`` is the node name and the random seed. Pass ``fs``, ``http`` or ``processes`` if the plugin uses them.
    ``log_lines`` has the (level, text) of each log line. ``commands``, ``published`` and ``expiries`` record the calls
    of ``do``, ``publish`` and ``certificates``. Each command succeeds.
    A test can add decisions to ``ring`` and runs, oldest first, to ``history``.
    """

    def __init__(
        self,
        clock: Clock,
        name: str = "node-a",
        *,
        fs: FileSystem | None = None,
        http: Http | None = None,
        processes: Processes | None = None,
    ) -> None:
        self.name = name
        self.clock = clock
        self.rng = SeededRng(name)
        self.ids = SeededIds(name)
        self.http: Http = http if http is not None else NoHttp()
        self.threads = InlineThreads(clock)
        self.processes: Processes = processes if processes is not None else NoProcesses()
        self.log_lines: list[tuple[str, str]] = []
        self.log = logging.Logger(f"cronstable.testing.{name}")
        self.log.addHandler(_ListHandler(self.log_lines))
        self.commands: list[tuple[Command, Actor]] = []
        self.published: list[FleetReport] = []
        self.expiries: dict[str, tuple[tuple[str, float], ...]] = {}
        self.ring = DecisionRing()
        self.history: dict[str, tuple[RunRecord, ...]] = {}
        self._fs = fs

    @property
    def fs(self) -> FileSystem:
        if self._fs is None:
            raise LookupError("this FakeHost was made without a file system: FakeHost(clock, fs=...)")
        return self._fs

    def snapshot(self) -> HostSnapshot:
        wall = self.clock.now().wall
        return HostSnapshot(
            version="2.0.0",
            node_name=self.name,
            at=wall,
            started_at=wall,
            jobs=MappingProxyType({}),
            live=MappingProxyType({}),
            next_fires=MappingProxyType({}),
            history=MappingProxyType({}),
            job_set_id="0" * 64,
            reload=ReloadHealth(ok=True, at=wall, last_success=wall),
        )

    async def events(self, *kinds: type[Event]) -> AsyncIterator[Event]:
        nothing: tuple[Event, ...] = ()
        for event in nothing:
            yield event

    async def output(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        nothing: tuple[Line, ...] = ()
        for line in nothing:
            yield line

    def decisions(self, job: str, limit: int = 100) -> Sequence[DecisionRecord]:
        return tuple(islice(self.ring.iter_job(job), max(0, limit)))

    async def runs(self, job: str, limit: int = 100) -> Sequence[RunRecord]:
        return tuple(reversed(self.history.get(job, ())))[: max(0, limit)]

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        self.commands.append((command, by))
        return Done()

    def publish(self, fleet: FleetReport) -> None:
        self.published.append(fleet)

    def certificates(self, use: str, ends: Sequence[tuple[str, float]]) -> None:
        self.expiries[use] = tuple(ends)

    async def stored(self, kind: Literal["streams", "documents"], prefix: str = "") -> Sequence[str] | None:
        return None

    def logged(self, text: str) -> list[str]:
        """Return the log lines that contain ``text``."""
        return [line for _, line in self.log_lines if text in line]

    def context(self, backend: str = "memory", settings: object = None, job_set_id: str = "0" * 64) -> ElectionContext:
        """Return an ``ElectionContext`` for this node with an empty cluster section."""
        return ElectionContext(
            backend=backend,
            node_name=self.name,
            settings=settings,
            cluster=MappingProxyType({}),
            job_set_id=lambda: job_set_id,
        )


class _ListHandler(logging.Handler):
    def __init__(self, lines: list[tuple[str, str]]) -> None:
        super().__init__()
        self._lines = lines

    def emit(self, record: logging.LogRecord) -> None:
        self._lines.append((record.levelname, record.getMessage()))
