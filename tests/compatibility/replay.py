"""Runs today's daemon and state commands on a store that holds a recording."""

import asyncio
import json
from contextlib import ExitStack, chdir, contextmanager
from datetime import datetime
from functools import cached_property
from itertools import product
from pathlib import Path
from unittest.mock import patch

import anyio
import pytest
from click.testing import CliRunner
from msgspec import convert

from cronstable.api import Document, LeaseRecord
from cronstable.builtin.memory_state import Contents
from cronstable.config import load
from cronstable.leadership import CasBackend
from cronstable.plugin.manager import load_factory
from cronstable.system.http import HttpxClient
from cronstable.testing.clock import VirtualLoop
from cronstable.testing.memory import MemoryLease
from cronstable_daemon.cli.state.commands import state_command
from cronstable_daemon.engine.claims.rules import clocks
from tests.compatibility.stores import STORES
from tests.conftest import RELEASES, IdleTimeLoop
from tests.daemons import Fleet, Node
from tests.terminal import _request

CONFIG = "cronstable.yaml"
SERVERLESS = ("single", "directory")


def list_releases(since):
    """Return the name of each release's folder, from the version ``since`` to the last."""
    versions = [*RELEASES]
    return ["release_{}_{}".format(*version.split(".")) for version in versions[versions.index(since) :]]


def list_repeats(since):
    """Return the releases as parameters. CI takes only the last, because the older ones repeat its formats."""
    *older, last = list_releases(since)
    return [*(pytest.param(release, marks=pytest.mark.release) for release in older), last]


def list_recordings(since, names, *, older_on=None):
    """Return the parameters (release, store). CI opens the last release on each store, the others on ``older_on``."""
    releases, cases = list_releases(since), []
    for release, name in product(releases, names):
        is_in_ci = release == releases[-1] or name == older_on
        cases.append(pytest.param(release, name, marks=() if is_in_ci else pytest.mark.release))
    return cases


@contextmanager
def open_store(name, directory, free_ports):
    """Yield the empty store ``name``, with ``directory`` as the working directory."""
    with chdir(directory), ExitStack() as stack:
        yield STORES[name](stack, free_ports)


def load_contents(stored):
    streams = {name: {key: text.encode() for key, text in texts.items()} for name, texts in stored["streams"].items()}
    documents = {name: Document(text.encode(), version) for name, (text, version) in stored["documents"].items()}
    return Contents(streams, documents, written=stored["written"])


def load_lease(stored):
    lease = MemoryLease(**stored)
    lease.record = convert(stored["record"], LeaseRecord | None)
    lease.returned = tuple(stored["returned"])
    lease.records = {int(number): text.encode() for number, text in stored["records"].items()}
    lease.entries = {int(slot): text.encode() for slot, text in stored["entries"].items()}
    return lease


def load_story(released, kind=Fleet, **keys):
    """Return a fleet with the jobs and the stores of a story, one second after its end."""
    fleet = kind(*released["jobs"], at=released["ended"] + 1, **keys)
    fleet.stores = {node: load_contents(stored) for node, stored in released["stores"].items()}
    fleet.lease = load_lease(released["lease"])
    return fleet


def read_time(text):
    return datetime.fromisoformat(text).timestamp()


def run_state_command(command, *arguments):
    result = CliRunner().invoke(state_command, [command, "-c", CONFIG, *map(str, arguments)])
    assert result.exit_code == 0, result.output


def expect_backup(path):
    run_state_command("check")
    run_state_command("backup", "new.jsonl")
    assert Path("new.jsonl").read_bytes() == path.read_bytes()


async def expect_logs(node, released):
    """Check that the daemon reads the lines that the release has shown. Only the log of a finished run is complete."""
    assert released["logs"]
    for job, page in released["logs"].items():
        log = await node.snapshot().run_logs.open(job, page["run_id"], page["node"])
        lines = [line async for lines in log.read(0, "") for line in lines]
        shown = [(line["stream"], line["number"], line["line"]) for line in page["lines"]]
        assert [(line.stream, line.number, line.text) for line in lines] == shown
        assert log.is_complete is not page["active"]


async def read_actions(node):
    status, body = await _request(node, "GET", "/actions", b"", None)
    assert status == 200
    return json.loads(body)


class ReleasedNode(Node):
    """A daemon with the real filesystem election and store, on the working copy."""

    def load(self):
        return load(CONFIG, plugins=self.fleet.plugins, environ={}, hostname=self.name, now=0)

    def make_election(self, config, context, host):
        provided = self.fleet.plugins.election_backends[config.backend.name]
        return load_factory(provided.descriptor.factory, provided)(context, host)

    def make_store(self, config, host):
        provided = self.fleet.plugins.state_stores[config.backend.name]
        return load_factory(provided.descriptor.factory, provided)(config.settings, host)


class ConnectedNode(ReleasedNode):
    """A daemon that reaches real servers."""

    election = None

    @cached_property
    def _http(self):
        return HttpxClient()

    async def request(self, *arguments, **keys):
        return await self._http.request(*arguments, **keys)

    def make_election(self, *arguments):
        self.election = super().make_election(*arguments)
        return self.election

    async def exit(self):
        """Stop, and close the connections that a daemon leaves to the end of its process."""
        await self.stop()
        if isinstance(self.election, CasBackend):
            await self.election._close_store()
        for transport in list(asyncio.get_running_loop()._transports.values()):
            transport.abort()
        await anyio.lowlevel.checkpoint()


def run_daemon(name, fleet, scenario, hostname="node-a"):
    """Start one daemon on the store ``name``, and await ``scenario(node)``. Without a server, time is virtual."""

    async def main():
        fleet.node_class = ConnectedNode
        async with fleet.running():
            node = await fleet.start(hostname)
            await scenario(node)
            assert not node.logged("damage")
            await node.exit()

    # A server's clock cannot be set back to the recording, so its readings are.
    record_time = clocks.record_store_time
    with patch.object(clocks, "record_store_time", lambda state, at, now: record_time(state, at and now.wall, now)):
        anyio.run(main, backend_options={"loop_factory": VirtualLoop if name in SERVERLESS else IdleTimeLoop})
