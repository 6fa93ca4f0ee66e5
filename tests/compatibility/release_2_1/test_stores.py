"""Tests that what release 2.1.0 left in each store opens whole, and that a daemon goes on from it.

``record.py`` recorded it; never edit ``data/``. The release was killed just after its last run of ``tick``.
"""

import asyncio
import gc
import json
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

import anyio
import pytest
from click.testing import CliRunner

from cronstable.api import StartRun
from cronstable.claims.rules import clocks
from cronstable.cli.state.commands import state_command
from cronstable.fleet.rules import messages
from cronstable.leadership import CasBackend
from cronstable.state.rules import records
from cronstable.testing.clock import VirtualLoop, until
from cronstable.testing.host import RealHttp
from tests.compatibility.release_2_1.stores import STORES
from tests.compatibility.test_released_data import CONFIG, ReleasedNode
from tests.conftest import IdleTimeLoop
from tests.daemons import Fleet

pytestmark = pytest.mark.integration

DATA = Path(__file__).with_name("data")
WITH_STATE = ["single", "directory", "etcd", "postgres"]
BOOT_ID = "f486e9aa-baa5-4997-a8da-5bfefb06b2fd"
RETRY_DELAY = 10


@pytest.fixture
def store(name, memory_path, monkeypatch, free_ports):
    """The empty store ``name``, and its configuration in the working directory."""
    monkeypatch.chdir(memory_path)
    with ExitStack() as stack:
        store = STORES[name](stack, free_ports)
        store.write_config()
        yield store
    gc.collect()


@pytest.fixture
def released(name):
    return json.loads((DATA / f"{name}.json").read_bytes())


def read_time(text):
    return datetime.fromisoformat(text).timestamp()


def run_state_command(command, *arguments):
    result = CliRunner().invoke(state_command, [command, "-c", CONFIG, *map(str, arguments)])
    assert result.exit_code == 0, result.output


def expect_released_backup(name):
    run_state_command("check")
    run_state_command("backup", "new.jsonl")
    assert Path("new.jsonl").read_bytes() == (DATA / f"{name}.backup.jsonl").read_bytes()


class ConnectedNode(ReleasedNode):
    """A daemon that reaches real servers."""

    election = None

    async def request(self, *arguments, **keys):
        return await RealHttp().request(*arguments, **keys)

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


async def expect_state(fleet, node, released):
    """Check the pending retry, the interrupted run, the history and the pause."""
    await until(lambda: node.get_rows("slow") and node.get_rows("failing")[1:], within=60, every=0.1, what="the rows")
    (retry,) = [run for run in fleet.starts if run.job == "failing"]
    assert retry.attempt == 1
    assert retry.when >= read_time(released["runs"]["failing"][0]["finished_at"]) + RETRY_DELAY
    (row,) = await node.read_rows("slow")
    assert (row.key.run_id, row.outcome) == (released["started"]["slow"], "unknown")
    for job, shown in released["runs"].items():
        oldest = (await node.read_rows(job))[-len(shown) :]
        assert [(row.key.run_id, row.outcome, row.exit_code, row.node) for row in oldest] == [
            (row["run_id"] or "", row["outcome"], row["exit_code"], "node-a") for row in shown
        ]
    assert "paused" not in {run.job for run in fleet.starts}


# The state commands leave their connections to etcd to the end of the process. The `store` fixture collects them.
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("name", STORES)
def test_a_daemon_goes_on_where_the_release_was_killed(name, store, released, monkeypatch):
    store.load(released["contents"])
    if name in WITH_STATE:
        expect_released_backup(name)
    # A server's clock cannot be set back to the recording, so its readings are.
    record_time = clocks.record_store_time
    monkeypatch.setattr(clocks, "record_store_time", lambda state, at, now: record_time(state, at and now.wall, now))
    last = int(read_time(released["runs"]["tick"][0]["scheduled_at"]))
    fleet = Fleet(at=last + 5)
    fleet.node_class, fleet.boot_id = ConnectedNode, BOOT_ID
    # With a claim log, the two occurrences in the gap start late.
    due = [at for at in range(last + 2, last + 11, 2) if name != "single" or at > fleet.at]

    def list_ticks():
        return sorted(run.at for run in fleet.starts if run.job == "tick" and run.at <= due[-1])

    async def main():
        async with fleet.running():
            node = await fleet.start("node-a")
            await until(lambda: set(list_ticks()) >= set(due), within=60, every=0.1, what="the starts of tick")
            again = await node.do(StartRun("invoice", idempotency_key="invoice-1"))
            assert (again.detail, again.duplicate) == (released["started"]["invoice"], True)
            if name in WITH_STATE:
                await expect_state(fleet, node, released)
            assert not node.logged("damage")
            await node.exit()

    anyio.run(main, backend_options={"loop_factory": VirtualLoop if name in ("single", "directory") else IdleTimeLoop})
    assert list_ticks() == due
    assert not {"greet", "invoice", "slow"} & {run.job for run in fleet.starts}
    if name != "single":
        # The release's fence is the time at which its term began.
        assert min(int(run.fence) for run in fleet.starts if run.job == "tick") > last
    if name in WITH_STATE:
        run_state_command("check")


@pytest.mark.parametrize("name", ["directory"])
@pytest.mark.parametrize("source", WITH_STATE)
def test_each_backup_restores_whole(source, store):
    run_state_command("restore", DATA / f"{source}.backup.jsonl")
    expect_released_backup(source)


@pytest.mark.parametrize("name", ["directory", "etcd", "postgres"])
def test_the_cluster_updates_tell_of_every_run(name, released):
    items = map(json.loads, (DATA / f"{name}.backup.jsonl").read_bytes().splitlines())
    stored = [text for item in items if item.get("stream") == "fleet/updates" for text in item["data"]]
    updates = [messages.decode(json.dumps(records.decode(text.encode())).encode(), messages.Update) for text in stored]

    assert {(update.sender.name, update.sender.version) for update in updates} == {("node-a", "2.1.0")}
    assert [run.key.run_id for run in updates[-1].running] == [released["started"]["slow"]]
    changes = [change for update in updates for change in update.changes]
    told = {records.decode_run(change.job, row).key.run_id for change in changes for row in change.rows}
    assert told == {row["run_id"] or "" for rows in released["runs"].values() for row in rows}
