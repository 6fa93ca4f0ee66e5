"""Tests that what release 2.1.0 left in each store opens whole, and that a daemon goes on from it.

``record.py`` recorded it; never edit ``data/``. The release was killed just after its last run of ``tick``.
"""

import json
from pathlib import Path

import pytest
import yaml

from cronstable.api import StartRun
from cronstable.testing.clock import until
from cronstable_daemon.engine.state.rules import records
from cronstable_daemon.features.cluster_view.rules import messages
from tests.compatibility.replay import expect_backup, open_store, read_time, run_daemon, run_state_command
from tests.compatibility.stores import STORES
from tests.daemons import Fleet

pytestmark = pytest.mark.integration

DATA = Path(__file__).with_name("data")
WITH_STATE = ["single", "directory", "etcd", "postgres"]
BOOT_ID = "f486e9aa-baa5-4997-a8da-5bfefb06b2fd"
RETRY_DELAY = 10


def keep_in_ci(chosen, names):
    return [name if name == chosen else pytest.param(name, marks=pytest.mark.release) for name in names]


@pytest.fixture
def store(name, memory_path, free_ports):
    """The empty store ``name``, and its configuration in the working directory."""
    with open_store(name, memory_path, free_ports) as store:
        store.write_config(yaml.safe_load(DATA.with_name("jobs.yaml").read_bytes()))
        yield store


@pytest.fixture
def released(name):
    return json.loads((DATA / f"{name}.json").read_bytes())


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


# PostgreSQL has the oldest tables that a daemon must still open.
@pytest.mark.parametrize("name", keep_in_ci("postgres", STORES))
def test_a_daemon_goes_on_where_the_release_was_killed(name, store, released):
    store.load(released["contents"])
    if name in WITH_STATE:
        expect_backup(DATA / f"{name}.backup.jsonl")
    last = int(read_time(released["runs"]["tick"][0]["scheduled_at"]))
    fleet = Fleet(at=last + 5)
    fleet.boot_id = BOOT_ID
    # With a claim log, the two occurrences in the gap start late.
    due = [at for at in range(last + 2, last + 11, 2) if name != "single" or at > fleet.at]

    def list_ticks():
        return sorted(run.at for run in fleet.starts if run.job == "tick" and run.at <= due[-1])

    async def scenario(node):
        await until(lambda: set(list_ticks()) >= set(due), within=60, every=0.1, what="the starts of tick")
        again = await node.do(StartRun("invoice", idempotency_key="invoice-1"))
        assert (again.detail, again.duplicate) == (released["started"]["invoice"], True)
        if name in WITH_STATE:
            await expect_state(fleet, node, released)

    run_daemon(name, fleet, scenario)
    assert list_ticks() == due
    assert not {"greet", "invoice", "slow"} & {run.job for run in fleet.starts}
    if name != "single":
        # The release's fence is the time at which its term began.
        assert min(int(run.fence) for run in fleet.starts if run.job == "tick") > last
    if name in WITH_STATE:
        run_state_command("check")


@pytest.mark.parametrize("name", ["directory"])
@pytest.mark.parametrize("source", keep_in_ci("postgres", WITH_STATE))
def test_each_backup_restores_whole(source, store):
    run_state_command("restore", DATA / f"{source}.backup.jsonl")
    expect_backup(DATA / f"{source}.backup.jsonl")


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
