"""Stores on virtual time, whose files are real."""

import runpy
import time
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

import pytest
from cronstable_logs.settings import parse
from cronstable_logs.store import open_store

from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock, VirtualLoop
from cronstable.testing.host import FakeHost

START = 1_800_000_000


@pytest.fixture
def anyio_backend():
    return "asyncio", {"loop_factory": VirtualLoop}


class Node:
    """An open store with its host, and shortcuts for a test."""

    def __init__(self, store, host):
        self.store, self.host = store, host

    def start(self, job="job", run_id="run", texts=(), at=START):
        writer = self.store.open(job, run_id, START)
        writer.write("stdout", 1, texts, at)
        return writer

    async def print(self, writer, first, last, width=100):
        """Write lines that begin with their numbers, as a job would."""
        for start in range(first, last + 1, 100):
            numbers = range(start, min(last + 1, start + 100))
            writer.write("stdout", start, [f"{number:<{width}}" for number in numbers], START)
            await writer.ready()

    async def read(self, job="job", run_id="run", after=0):
        if (log := await self.store.find(job, run_id)) is None:
            return None
        async with aclosing(self.store.read(log, after)) as batches:
            return [line async for batch in batches for line in batch]

    async def read_ranges(self, after=0):
        """Return the first and the last number of each stretch of lines that ``print`` wrote."""
        ranges = []
        for line in await self.read(after=after) or ():
            assert int(line.text) == line.number
            if ranges and ranges[-1][1] + 1 == line.number:
                ranges[-1] = ranges[-1][0], line.number
            else:
                ranges.append((line.number, line.number))
        return ranges


@pytest.fixture
def open_node():
    """Return a function that opens a store with the given keys. ``ahead`` is the error of the node's clock."""

    @asynccontextmanager
    async def open_node(ahead=0, hang=(), **section):
        host = FakeHost(VirtualClock.of_loop(wall=time.time() + ahead), fs=SystemFiles())
        host.threads.hang.update(hang)
        section = {key: str(value) if isinstance(value, Path) else value for key, value in section.items()}
        async with open_store(parse(section), host) as store:
            await host.clock.sleep(0.001)
            yield Node(store, host)

    return open_node


@pytest.fixture(scope="module")
def server(tmp_path_factory, free_ports):
    """Return a real S3 server."""
    server_class = runpy.run_path(str(Path(__file__).with_name("server.py")))["Server"]
    with pytest.MonkeyPatch.context() as patch, server_class(tmp_path_factory.mktemp("s3"), free_ports) as server:
        for name, value in server.ENVIRON.items():
            patch.setenv(name, value)
        yield server
