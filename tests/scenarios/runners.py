"""A runner whose runs outlive the daemon, and its jobs."""

from dataclasses import dataclass, field, replace
from functools import partial
from itertools import pairwise

import anyio
from msgspec import structs

from cronstable.api import Occurrence, RunEnd, RunnerBackend, RunnerUnavailable
from cronstable.testing.memory_runner import MemoryEngine
from tests.daemons import DUE, REPORT

RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}}


@dataclass
class Run:
    occurrence: Occurrence
    start: float
    end: float
    exit_code: int
    params: dict
    cancelled: anyio.Event = field(default_factory=anyio.Event)


class Engine:
    """Executes runs for ``lasts`` seconds, which may be a list by attempt. Calls arrive after ``delay`` seconds."""

    def __init__(self, fleet):
        self.fleet, self.runs, self.delay = fleet, {}, 0.01
        self.declare()

    def declare(self, **keys):
        schema = {"type": "object", "properties": {key: {} for key in ("lasts", "exit")}}
        backend = RunnerBackend(
            name="engine",
            factory="operator:call",
            schema=schema,
            parse=lambda keys: partial(Runner, self, keys),
            idempotent=True,
        )
        provided = structs.replace(next(iter(self.fleet.plugins.runners.values())), descriptor=replace(backend, **keys))
        self.fleet.plugins = structs.replace(self.fleet.plugins, runners={"engine": provided})
        self.fleet.work = {"engine": {}, "onSuccess": REPORT}

    def now(self):
        return self.fleet.clock.now().wall - DUE

    def list_runs(self, job="job"):
        return [run for run in self.runs.values() if run.occurrence.job == job]

    def has_overlap(self, job="job"):
        return any(later.start < earlier.end for earlier, later in pairwise(self.list_runs(job)))


class Runner:
    def __init__(self, engine, settings, host):
        self.engine, self.settings = engine, settings

    async def reach(self):
        if self.engine.delay is None:
            raise RunnerUnavailable("the engine is down")
        await anyio.sleep(self.engine.delay)
        return self.engine.runs

    async def start(self, request):
        runs, occurrence, now = await self.reach(), request.occurrence, self.engine.now()
        lasts = self.settings.get("lasts", 30)
        end = now + float(lasts[occurrence.attempt] if isinstance(lasts, list) else lasts)
        runs.setdefault(repr(occurrence), Run(occurrence, now, end, int(self.settings.get("exit", 0)), request.params))
        return repr(occurrence)

    async def follow(self, handle, write):
        run = (await self.reach())[handle]
        await write("stdout", b"begun\n")
        with anyio.move_on_after(run.end - self.engine.now()):
            await run.cancelled.wait()
        await write("stdout", b"ended\n")
        return RunEnd(run.exit_code)

    async def cancel(self, handle, grace):
        run = (await self.reach())[handle]
        if self.engine.now() < run.end:
            run.end, run.exit_code = self.engine.now(), 143
            run.cancelled.set()

    async def find(self, occurrence):
        return repr(occurrence) if repr(occurrence) in await self.reach() else None


def make_job(name, seconds="0", *, lasts=30, exit_code=0, retry=False, **keys):
    hooks = {"onSuccess": REPORT, "onFailure": REPORT | (RETRY if retry else {})}
    work = {"engine": {"lasts": lasts, "exit": exit_code}}
    return {"name": name, "schedule": f"{seconds} 0 * * * * *", **work, **hooks, **keys}


def list_reports(fleet, job="job"):
    """Return the scheduled second, the attempt and the exit code, or else the reason, of each report."""
    rows = [row for row in fleet.reports if row.key.job == job]
    return [
        (
            r.key.scheduled_at and r.key.scheduled_at - DUE,
            r.key.attempt,
            r.fail_reason if r.interrupted else r.exit_code,
        )
        for r in rows
    ]


THREE_FAILURES = [(0, 0, 3), (0, 1, 3), (0, 2, 3)]


def add_engine(fleet, **declared):
    engine = MemoryEngine()
    provided = structs.replace(fleet.plugins.runners["http"], descriptor=replace(engine.backend, **declared))
    fleet.plugins, fleet.work = (
        structs.replace(fleet.plugins, runners={"memory": provided}),
        {"memory": {}, "captureStdout": True},
    )
    return engine
