"""Tests which file a daemon continues, with real files for one path of the configuration."""

import logging
from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import ElectionContext
from cronstable.election.rules.rollback import RollbackWatch, Version
from cronstable.election.seen_writes import SeenWrites
from cronstable.system.node_files import StateDirectoryFiles
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import InlineThreads
from tests.daemons import virtual


class Machine:
    def __init__(self, folder):
        self.folder, self.clock = folder, VirtualClock.of_loop()

    @asynccontextmanager
    async def running(self, url, finds, writes, name="a"):
        """Run a daemon that finds one fence in its store and then sees another. Yield the fence that it recalls."""
        files = StateDirectoryFiles({"STATE_DIRECTORY": str(self.folder)}, "/etc/cronstable.d")
        seen = SeenWrites(files, InlineThreads(self.clock), self.clock, logging.getLogger())
        await seen.load(ElectionContext("postgres", name, None, {"postgres": {"url": url}}, str))
        recalled = seen.recall(finds)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(seen.file.run)
            seen.record(RollbackWatch(Version(writes, "token", 1)))
            await anyio.sleep(1)
            yield recalled and recalled.fence
            tasks.cancel_scope.cancel()

    async def run(self, *arguments, **keys):
        async with self.running(*arguments, **keys) as recalled:
            return recalled


@virtual
async def test_the_file_follows_new_addresses_and_names(tmp_path):
    machine = Machine(tmp_path)
    await machine.run("db1", None, 10)
    assert await machine.run("db2", 10, 20) == 10
    assert await machine.run("db2", 20, 30, name="b") == 20
    assert await machine.run("db1", 10, 40) == 30
    assert len(list(tmp_path.iterdir())) == 1


@virtual
async def test_a_new_cluster_leaves_a_stopped_one_its_file(tmp_path):
    machine = Machine(tmp_path)
    await machine.run("production", None, 10)
    await machine.run("staging", None, 20)
    assert await machine.run("production", 5, 30) == 10
    assert await machine.run("staging", 20, 40) == 20


@pytest.mark.parametrize("staging", ["staging", "production"], ids=["url", "PGDATABASE"])
@virtual
async def test_clusters_that_run_side_by_side_keep_their_own_files(tmp_path, staging):
    machine = Machine(tmp_path)
    async with machine.running("production", None, 10):
        assert await machine.run(staging, 10, 20) is None
    assert await machine.run("production", 10, 30) == 10
    assert await machine.run(staging, 20, 40) == 20
    assert await machine.run("moved", 30, 50) == 30


@pytest.mark.parametrize("finds", [None, 20, 30], ids=["state-restore", "older-dump", "dump-of-the-last-term"])
@pytest.mark.parametrize("between", ["b", "bc", "bab", "bcb"])
@virtual
async def test_a_cluster_that_returns_to_an_address_recalls_its_last_store(tmp_path, between, finds):
    machine = Machine(tmp_path)
    for fence, url in enumerate("a" + between, 10):
        await machine.run(url, None, fence)
    await machine.run(url, fence, 30)
    assert await machine.run("a", finds, 40) == 30
    assert await machine.run("b", None, 50) == 40


@virtual
async def test_a_file_of_2_7_counts_until_the_cluster_has_moved(tmp_path):
    machine = Machine(tmp_path)
    files = StateDirectoryFiles({"STATE_DIRECTORY": str(tmp_path)}, "/etc/cronstable.d")
    files.write("postgres a", b'{"version": {"fence": 10, "token": "token", "count": 1}, "at": 1}')
    files.unlock()
    assert await machine.run("db2", None, 20) == 10
    assert await machine.run("db3", None, 30) == 20


@pytest.mark.parametrize("began", ["side-by-side", "in-turns"])
@virtual
async def test_an_empty_store_does_not_recall_a_second_cluster(tmp_path, began):
    machine = Machine(tmp_path)
    async with machine.running("production", None, 10):
        if began == "side-by-side":
            await machine.run("staging", None, 20)
    if began == "in-turns":
        await machine.run("staging", None, 20)
    await machine.run("production", 10, 30)
    await machine.run("staging", 20, 40)
    assert await machine.run("production", None, 50) == 30
