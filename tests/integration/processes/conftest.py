"""Fixtures for running jobs as real processes."""

import logging
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
import yaml

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions
from cronstable.model.runs import RunKey, RunRecord
from cronstable.process.process_scan import ProcessScanner, create_scanner
from cronstable.process.spawn import PosixSpawner
from cronstable.system.clock import SystemClock
from cronstable.system.threads import ThreadLanes
from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import RunTools
from tests.commands import run_command
from tests.masks import make_secrets

Case = dict[str, Any]
JobOf = Callable[..., Job]


class RecordingSink:
    """An output sink that records the logged lines."""

    def __init__(self) -> None:
        self.batches: list[LineBatch] = []
        self.keep = True
        self.count = 0

    def write(self, batch: LineBatch) -> None:
        self.count += len(batch.texts)
        if self.keep:
            self.batches.append(batch)

    async def ready(self, run_id: str) -> None:
        return None

    def logged(self) -> str:
        return "".join(batch.format_text() for batch in self.batches)


@pytest.fixture
def sink() -> RecordingSink:
    return RecordingSink()


@pytest.fixture
def scanner() -> ProcessScanner:
    return create_scanner(ThreadLanes(), SystemClock())


@pytest.fixture
def spawner(scanner: ProcessScanner) -> PosixSpawner:
    return PosixSpawner(scanner)


@pytest.fixture(params=["posix_spawn", "Popen"])
def both_ways(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a test with the C library's ``posix_spawn``, and with the fallback."""
    if request.param == "Popen":
        monkeypatch.setattr("cronstable.process.posix_spawn.load_libc", lambda: None)
    return request.param


@pytest.fixture
def tools(sink: RecordingSink, spawner: PosixSpawner) -> RunTools:
    clock, threads = SystemClock(), ThreadLanes()
    return RunTools(
        spawner,
        clock,
        threads,
        sink,
        make_secrets(clock, threads),
        logging.getLogger("cronstable.test"),
        dict(os.environ),
        (),
        on_stuck=lambda key, now: None,
        render_uncaptured=None,
        relay_tasks=None,
    )


@pytest.fixture
def job_of() -> JobOf:
    """``job_of("echo hi", capture_stdout=True)``: a job with these options."""

    def build(command: str | tuple[str, ...], name: str = "job", **options: Any) -> Job:
        return Job(name, command, Schedule("* * * * *", ZoneInfo("UTC")), JobOptions(**options))

    return build


@pytest.fixture
def run(tools: RunTools, job_of: JobOf) -> Callable[..., Awaitable[RunRecord]]:
    """``await run("echo hi", capture_stdout=True)``: the record of one run."""

    async def go(command: str | tuple[str, ...], **options: Any) -> RunRecord:
        return await run_command(RunRequest(RunKey("run", "job", 60), job_of(command, **options)), tools)

    return go


@pytest.fixture
def case(repo: Path) -> Callable[[str], Case]:
    """``case("exec-env-precedence")``: a case file of the suite."""

    def load(name: str) -> Case:
        loaded: Case = yaml.safe_load((repo / "tests" / "cases" / f"{name}.yaml").read_text(encoding="utf-8"))
        return loaded

    return load


@pytest.fixture
def running() -> Callable[[str], list[int]]:
    """``running(marker)``: processes with ``marker`` in their command line, zombies left out (they have none)."""

    def find(marker: str) -> list[int]:
        found = []
        for entry in Path("/proc").iterdir():
            if not entry.name.isdigit():
                continue
            try:
                line = (entry / "cmdline").read_bytes()
            except OSError:
                continue
            if marker.encode() in line:
                found.append(int(entry.name))
        return found

    return find
