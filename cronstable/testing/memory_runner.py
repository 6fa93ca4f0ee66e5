"""The reference runner on an engine in memory, and runners with planted bugs that ``RunnerContract`` must catch."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import anyio
from msgspec import Struct, field

from cronstable.api import Occurrence, RunEnd, RunnerBackend, RunnerUnavailable, Seconds, StartRequest, WriteOutput

BUGS: Final = (
    "ignores the attempt",
    "names runs by their time",
    "starts again",
    "does not wait",
    "ends the run with its follower",
    "hides failures",
    "consumes the output",
    "ignores cancel",
    "finds only active runs",
    "finds nothing in an outage",
    "calls an ended run alive",
    "discards the result",
)


class _Run(Struct):
    ended: anyio.Event = field(default_factory=anyio.Event)
    exit_code: int = 0
    output: bytes = b""


class MemoryEngine:
    """A ``RunnerHarness``. Its runners have ``bug``, which is None or one of ``BUGS``."""

    def __init__(self, bug: str | None = None) -> None:
        self.backend = RunnerBackend(
            name="memory",
            factory=f"{__name__}:MemoryRunner",
            schema={"type": "object"},
            parse=lambda section: self,
            idempotent=True,
        )
        self.bug = bug
        self.runs: dict[str, _Run] = {}
        self.is_down = False

    def runner(self) -> MemoryRunner:
        """Return a new runner."""
        return MemoryRunner(self)

    async def finish(self, handle: str, exit_code: int, output: bytes) -> None:
        """End a run, unless it has ended."""
        run = self.runs[handle]
        if not run.ended.is_set():
            run.exit_code, run.output = exit_code, output
            run.ended.set()

    async def count_running(self) -> int:
        """Return the number of runs that have not ended."""
        return sum(not run.ended.is_set() for run in self.runs.values())

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Fail all calls inside the block."""
        self.is_down = True
        try:
            yield
        finally:
            self.is_down = False


class MemoryRunner:
    """Implements ``Runner``, which documents the methods."""

    def __init__(self, engine: MemoryEngine, host: object = None) -> None:
        self._engine = engine
        self._bug = engine.bug

    def _reach(self) -> dict[str, _Run]:
        if self._engine.is_down:
            raise RunnerUnavailable("the engine is down")
        return self._engine.runs

    def _name(self, occurrence: Occurrence) -> str:
        by_time = self._bug == "names runs by their time"
        name = (by_time and occurrence.scheduled_at) or occurrence.id
        return f"{name}-{0 if self._bug == 'ignores the attempt' else occurrence.attempt}"

    async def start(self, request: StartRequest) -> str:
        runs, handle = self._reach(), self._name(request.occurrence)
        if handle not in runs or self._bug == "starts again":
            runs[handle] = _Run()
        return handle

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        if (run := self._reach().get(handle)) is None:
            return RunEnd(1, "the engine does not know the run")
        try:
            if self._bug != "does not wait":
                await run.ended.wait()
        finally:
            if self._bug == "ends the run with its follower":
                run.ended.set()
        await write("stdout", run.output)
        self._reach()
        if self._bug == "consumes the output":
            run.output = b""
        return RunEnd(0 if self._bug == "hides failures" else run.exit_code)

    async def cancel(self, handle: str, grace: Seconds) -> None:
        if handle in self._reach() and self._bug != "ignores cancel":
            await self._engine.finish(handle, 143, b"")

    async def find(self, occurrence: Occurrence) -> str | None:
        if self._engine.is_down and self._bug == "finds nothing in an outage":
            return None
        runs = self._reach()
        handle = self._name(occurrence)
        if handle not in runs:
            return None
        if runs[handle].ended.is_set() and self._bug == "finds only active runs":
            return None
        return handle

    async def is_run_alive(self, handle: str) -> bool:
        run = self._reach().get(handle)
        return run is not None and (not run.ended.is_set() or self._bug == "calls an ended run alive")

    async def discard_output(self, handle: str) -> None:
        self._reach()[handle].output = b""
        if self._bug == "discards the result":
            del self._engine.runs[handle]
