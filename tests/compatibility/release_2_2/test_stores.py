"""Tests that a daemon continues the unfinished work that release 2.2.0 left in each store.

``record.py`` recorded it; never edit ``data/``. A leader was killed, and the single daemon was stopped.
"""

import json
from pathlib import Path

import pytest

from cronstable.api import Resume, StartRun
from cronstable.testing.clock import until
from tests.compatibility.replay import SERVERLESS, expect_backup, open_store, read_time, run_daemon, run_state_command
from tests.compatibility.stores import STORES, load_files
from tests.daemons import Fleet

DATA = Path(__file__).with_name("data")
NAMES = [name if name in SERVERLESS else pytest.param(name, marks=pytest.mark.integration) for name in STORES]
RETRY_DELAY = 60
PARAMS = (("CITY", "Zürich"),)


@pytest.fixture
def released(name):
    return json.loads((DATA / f"{name}.json").read_bytes())


@pytest.fixture
def store(name, released, memory_path, free_ports):
    """The empty store ``name``, and the recorded configuration in the working directory."""
    with open_store(name, memory_path, free_ports) as store:
        store.add_state()
        store.write_config(released["config"])
        yield store


def load_election(released):
    load_files({path: text for path, text in released["contents"].items() if path.startswith("store/election/")})


def list_starts(fleet, job):
    return [start for start in fleet.starts if start.job == job]


async def expect_history(node, released):
    assert released["runs"]["done"]
    for job, shown in released["runs"].items():
        rows = {(row.key.run_id, row.outcome, row.exit_code, row.node) for row in await node.read_rows(job)}
        assert rows >= {(row["run_id"] or "", row["outcome"], row["exit_code"], "node-a") for row in shown}


async def expect_retries(node, released):
    for job in ("parent", "export"):
        (retry,) = list_starts(node.fleet, job)
        assert retry.attempt == 1
        assert retry.when >= read_time(released["runs"][job][0]["finished_at"]) + RETRY_DELAY


async def expect_report(node, released):
    (report,) = node.fleet.messages
    (row,) = released["runs"]["reported"]
    assert (report.event, report.record.key.run_id, report.record.exit_code) == ("onFailure", row["run_id"], 4)


async def expect_backlog(node, released):
    """The release had started the first of three missed occurrences."""
    assert [start.at for start in list_starts(node.fleet, "backlog")] == released["missed"][1:]


async def expect_wait(node, released):
    """One parent had succeeded, and the other waited for its retry."""
    (parent,), (child,) = list_starts(node.fleet, "parent"), list_starts(node.fleet, "child")
    assert child.at == parent.at == released["due"]
    assert child.when >= parent.ended_at


async def expect_parameters(node, released):
    assert [start.env["CITY"] for start in list_starts(node.fleet, "export")] == ["Zürich"]
    assert {row.key.params for row in await node.read_rows("export")} == {PARAMS}
    again = await node.do(StartRun("export", idempotency_key="export-1", params=PARAMS))
    assert (again.detail, again.duplicate) == (released["runs"]["export"][0]["run_id"], True)


async def expect_pause(node):
    assert node.snapshot().paused["paused"].note == "maintenance"
    assert not list_starts(node.fleet, "paused")
    await node.do(Resume("paused"))
    await until(lambda: list_starts(node.fleet, "paused"), within=30, every=0.1, what="a start after the pause")


def expect_continuation(name, released):
    # With a server the test really waits, so it begins shortly before the retries are due.
    fleet = Fleet(at=released["ended"] + 1 if name in SERVERLESS else released["due"] + RETRY_DELAY - 3, lasts=0.1)

    async def scenario(node):
        for job, count in ("backlog", 2), ("export", 1), ("child", 1):
            await until(lambda j=job, n=count: len(list_starts(fleet, j)) >= n, within=100, every=0.1, what=job)
        await until(lambda: fleet.messages, within=60, every=0.1, what="the report")
        await expect_pause(node)
        for expect in expect_history, expect_retries, expect_report, expect_backlog, expect_wait, expect_parameters:
            await expect(node, released)

    run_daemon(name, fleet, scenario)
    assert not {"done", "reported"} & {start.job for start in fleet.starts}
    run_state_command("check")


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # See `open_store`.
@pytest.mark.parametrize("name", NAMES)
def test_a_daemon_continues_the_work_of_the_release(name, store, released):
    store.load(released["contents"])
    load_files(released["files"])
    expect_backup(DATA / f"{name}.backup.jsonl")
    expect_continuation(name, released)


@pytest.mark.parametrize("name", SERVERLESS)
def test_a_daemon_continues_from_a_backup(name, store, released):
    load_election(released)
    run_state_command("restore", DATA / f"{name}.backup.jsonl")
    expect_continuation(name, released)


@pytest.mark.parametrize("name", ["directory"])
def test_the_claim_log_alone_continues_the_report_the_backlog_and_the_pause(name, store, released):
    load_election(released)
    del store.sections["state"]
    store.write_config(released["config"])
    fleet = Fleet(at=released["ended"] + 1)

    async def scenario(node):
        await until(lambda: fleet.messages and list_starts(fleet, "backlog")[1:], within=60, every=0.1)
        await expect_pause(node)
        await expect_report(node, released)
        await expect_backlog(node, released)

    run_daemon(name, fleet, scenario)


@pytest.mark.parametrize("name", ["directory"])
@pytest.mark.parametrize("source", STORES)
def test_each_backup_restores_whole(source, store):
    run_state_command("restore", DATA / f"{source}.backup.jsonl")
    expect_backup(DATA / f"{source}.backup.jsonl")
