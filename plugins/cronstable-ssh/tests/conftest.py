"""A daemon's side of the runner. Each job has a ``configFile``, so no test reads the machine's own SSH files."""

import itertools
import os
import runpy
import shutil
import time
from collections import defaultdict
from pathlib import Path

import anyio
import pytest
from cronstable_ssh.logins import open_logins
from cronstable_ssh.runner import SshRunner
from cronstable_ssh.settings import parse

from cronstable.api import Instant, JobOptions, Occurrence, StartRequest
from cronstable.testing.host import FakeHost

TARGETS = runpy.run_path(str(Path(__file__).with_name("targets.py")))
NUMBERS = itertools.count()
SYSTEMS = {
    "dash": {"system": "dash"},
    "bash": {"system": "bash"},
    "busybox": {"system": "busybox"},
    "fish": {"shell": "/usr/bin/fish"},
}


class Clock:
    """Real time, plus the seconds that a test has ``skipped``."""

    skipped = 0.0
    sleep = staticmethod(anyio.sleep)

    def now(self):
        return Instant(time.time() + self.skipped, time.monotonic() + self.skipped)


class Node:
    def __init__(self, targets):
        self.targets, self.host, self.logins = targets, FakeHost(Clock()), None
        self.environ = {"PATH": os.environ["PATH"], "SHELL": "/usr/sbin/nologin"}

    def runner(self, command="true", hosts=("db1",), **keys):
        return SshRunner(parse(self.targets.section(command, hosts, **keys)), self.host, self.logins)

    def request(self, attempt=0, options=(), **variables):
        occurrence = Occurrence("backup", f"{next(NUMBERS):032x}", attempt)
        return StartRequest(occurrence, variables, options=JobOptions(capture_stdout=True, **dict(options)))

    def request_night(self, site, run_id):
        """Return a site's request for the one night that all sites have."""

        async def read_site():
            return site

        occurrence = Occurrence("backup", "f" * 32, 0, 1_800_000_000, run_id)
        return StartRequest(occurrence, {"CRONSTABLE_RUN_ID": run_id}, read_site=read_site)

    async def start(self, target, command, request=None):
        """Return the runner and the handle, once the command has created the file ``began``."""
        runner = self.runner(command)
        handle = await runner.start(request or self.request())
        await self.wait_for((target.home / "began").exists)
        (target.home / "began").unlink()
        return runner, handle

    async def follow(self, runner, handle, output=None):
        """Return the run's end and its output by stream."""
        output = defaultdict(bytes) if output is None else output

        async def write(stream, data):
            output[stream] += data

        with anyio.fail_after(60):
            return await runner.follow(handle, write), output

    async def run(self, command, hosts=("db1",), request=None):
        runner = self.runner(command, hosts)
        return await self.follow(runner, await runner.start(request or self.request()))

    async def wait_for(self, condition):
        with anyio.fail_after(60):
            while not condition():
                await self.host.clock.sleep(0.05)


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
def targets():
    with TARGETS["open_targets"]() as targets:
        yield targets


@pytest.fixture
def db1(targets):
    return targets.add("db1")


@pytest.fixture
def db2(targets):
    return targets.add("db2")


@pytest.fixture(params=[*SYSTEMS, pytest.param("uutils", marks=pytest.mark.release)])
def any_system(request, targets):
    if request.param == "uutils":
        return targets.add("db1", system="uutils")
    if not shutil.which(request.param):
        pytest.skip(f"needs another shell: apt-get install {request.param}")
    return targets.add("db1", **SYSTEMS[request.param])


@pytest.fixture
async def node(targets):
    node = Node(targets)
    async with open_logins(node.host, node.environ) as node.logins:
        yield node
