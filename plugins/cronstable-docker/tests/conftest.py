"""A daemon's side of the runner. Its variables are always given, so that no test reaches the machine's own Docker."""

import itertools
import subprocess
import time
from collections import defaultdict
from dataclasses import replace

import anyio
import pytest
from cronstable_docker import client
from cronstable_docker.runner import DockerRunner
from cronstable_docker.settings import parse
from cronstable_docker.shared import open_shared

from cronstable.api import Instant, Occurrence, ProcessEnd, StartRequest
from cronstable.testing.host import FakeHost

NUMBERS = itertools.count()


class Clock:
    """Real time, which a test can move forward. ``sleeps`` has the length of each wait, which shows a poll."""

    def __init__(self):
        self.skipped, self.moved = 0.0, anyio.Event()
        self.sleeps = set()

    def now(self):
        return Instant(time.time() + self.skipped, anyio.current_time() + self.skipped)

    def skip(self, seconds):
        self.skipped += seconds
        self.moved.set()
        self.moved = anyio.Event()

    async def sleep(self, seconds):
        self.sleeps.add(seconds)
        until = self.now().boot + seconds
        while (left := until - self.now().boot) > 0:
            with anyio.move_on_after(left):
                await self.moved.wait()


class Processes:
    def __init__(self, environ):
        self.environ = environ

    async def run(self, argv, *, env=None, timeout):
        end = await anyio.run_process(argv, env=self.environ, check=False, stderr=subprocess.STDOUT)
        return ProcessEnd(end.returncode, output=end.stdout)


class Host(FakeHost):
    """``shown`` replaces fields of the snapshot, and the events in ``queued`` are delivered."""

    def __init__(self, environ):
        super().__init__(Clock(), f"node-{next(NUMBERS)}", processes=Processes(environ))
        self.shown, self.queued = {}, []

    def snapshot(self):
        return replace(super().snapshot(), **self.shown)

    async def events(self, *kinds):
        while True:
            await self.clock.sleep(0.05)
            while self.queued:
                yield self.queued.pop(0)


class Node:
    def __init__(self, host, shared):
        self.host, self.shared = host, shared

    def runner(self, **section):
        return DockerRunner(parse(section), self.host, self.shared)

    def request(self, **variables):
        return StartRequest(Occurrence("backup", f"{next(NUMBERS):032x}", 0, 1_800_000_000), variables)

    async def follow(self, runner, handle, output=None):
        """Return the run's end and its output by stream."""
        output = defaultdict(bytes) if output is None else output

        async def write(stream, data):
            output[stream] += data

        with anyio.fail_after(120):
            return await runner.follow(handle, write), {stream: data for stream, data in output.items() if data}

    async def run(self, request=None, **section):
        runner = self.runner(**section)
        return await self.follow(runner, await runner.start(request or self.request()))

    async def wait_for(self, condition):
        with anyio.fail_after(120):
            while not condition():
                await self.host.clock.sleep(0.05)


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
async def open_node(monkeypatch):
    monkeypatch.setattr(client, "OUTAGE_DELAY", 0.01)
    # A loaded machine must not look like an engine without an event log.
    monkeypatch.setattr(client, "EVENTS_TIMEOUT", 60)
    finished = anyio.Event()

    async def keep_open(environ, mounts, task_status):
        host = Host(environ)
        async with open_shared(host, environ, lambda: mounts) as shared:
            task_status.started(Node(host, shared))
            await finished.wait()

    async def open_node(environ, mounts=""):
        assert environ.keys() >= {"DOCKER_HOST", "DOCKER_CONFIG"}
        return await tasks.start(keep_open, environ, mounts)

    async with anyio.create_task_group() as tasks:
        yield open_node
        finished.set()
