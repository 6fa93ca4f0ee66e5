"""Tests that a daemon continues the unfinished work that each release since 2.2 left in each store.

The release's ``record.py`` recorded it; never edit ``data/``. The daemon was killed, but the single one of 2.2 stopped.
"""

import json
from pathlib import Path

import anyio
import pytest

from cronstable.api import DismissOccurrences, Resume, StartRun
from cronstable.testing.clock import until
from tests.compatibility.replay import (
    SERVERLESS,
    expect_backup,
    expect_logs,
    list_recordings,
    open_store,
    read_actions,
    read_time,
    run_daemon,
    run_state_command,
)
from tests.compatibility.stores import STORES, load_files
from tests.daemons import Fleet

pytestmark = pytest.mark.slow

RETRY_DELAY = 60
PARAMS = (("CITY", "Zürich"),)


@pytest.fixture
def data(release):
    return Path(__file__).with_name(release) / "data"


@pytest.fixture
def released(name, data):
    recording = json.loads((data / f"{name}.json").read_bytes())
    recording["config"].pop("state", None)  # Its short retention would trim the recorded rows.
    return recording


@pytest.fixture
def store(name, released, memory_path, free_ports):
    """The empty store ``name``, and the recorded configuration in the working directory."""
    with open_store(name, memory_path, free_ports) as store:
        store.add_state()
        store.write_config(released["config"])
        if "crontab" in released:
            Path("crontab").write_text(f"# This comment moves the job to line 2.\n{released['crontab']['text']}")
        yield store


def load_all_but_state(released):
    load_files({path: text for path, text in released["contents"].items() if not path.startswith("store/state/")})


def list_starts(fleet, job):
    return [start for start in fleet.starts if start.job == job]


def list_messages(fleet, job):
    return [message for message in fleet.messages if message.record.key.job == job]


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
    (report,) = list_messages(node.fleet, "reported")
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


async def expect_pool_wait(node, released):
    """The run that filled the pool has died with its daemon."""
    await until(
        lambda: list_starts(node.fleet, "queued"), within=60, every=0.1, what="the run that waited for the pool"
    )
    assert [start.at for start in list_starts(node.fleet, "queued")] == [released["due"] + 2]
    assert [row.outcome for row in await node.read_rows("busy")] == ["unknown"]


async def expect_free_slot(node, released):
    """The dead daemon's slot runs out."""
    assert not list_starts(node.fleet, "busy")
    with anyio.fail_after(30):
        while not list_starts(node.fleet, "busy"):
            await node.do(StartRun("busy"))
            await anyio.sleep(1)


async def expect_ended_hold(node, released):
    """A manual run delayed the retry, and has died with its daemon."""
    await until(lambda: list_starts(node.fleet, "repaired"), within=60, every=0.1, what="the retry that was delayed")
    assert [(start.at, start.attempt) for start in list_starts(node.fleet, "repaired")] == [(released["due"], 1)]


async def expect_incident(node, released):
    """The failure was announced, and only a success for a time that is not older ends it."""
    (failure,) = await node.read_rows("alerted")
    assert failure.param_values == (("REGION", "eu"),)
    await node.do(StartRun("alerted", scheduled_at=released["due"] - 1))
    await until(lambda: node.get_rows("alerted")[1:], within=30, every=0.1, what="the run for an older time")
    repair = await node.do(StartRun("alerted"))
    await until(lambda: list_messages(node.fleet, "alerted"), within=30, every=0.1, what="the recovery")
    (recovery,) = list_messages(node.fleet, "alerted")
    assert (recovery.event, recovery.record.key.run_id) == ("onSuccess", repair.detail)


async def expect_trimmed_success(node, released):
    """Later failures have pushed the job's only success out of its history."""
    success, first_failure = (row["run_id"] for row in released["trimmed"][:2])
    shown = {row.key.run_id for row in await node.read_rows("trimmed")}
    assert (success in shown, first_failure in shown) == (True, False)


async def expect_undone_work(node, released):
    """Two nights had failed, and the third had succeeded. The first was dismissed, so the incident waits for one."""
    dismissed, undone = released["due"] - 2, released["due"]
    (row,) = (row for row in await node.read_rows("nightly") if row.skip_reason == "dismissed")
    assert (row.key.scheduled_at, row.key.started_by, row.skip_detail) == (dismissed, "anonymous", "billed by hand")
    await until(lambda: node.snapshot().undone.get("nightly"), within=30, every=0.1, what="the undone night")
    (series,) = node.snapshot().undone["nightly"][None]
    assert (series.first, series.last, series.cause) == (undone, undone, "failure")
    assert not list_messages(node.fleet, "nightly")
    await node.do(DismissOccurrences("nightly", undone, undone, "not needed"))
    await until(lambda: list_messages(node.fleet, "nightly"), within=30, every=0.1, what="the end of the incident")
    assert [message.event for message in list_messages(node.fleet, "nightly")] == ["onSuccess"]
    assert not list_starts(node.fleet, "nightly")


async def expect_moved_line(node, released):
    """The pause and the history of a crontab's line follow it to its new name."""
    assert node.snapshot().paused["crontab:2"].note == "tapes"
    assert [row.key.run_id for row in await node.read_rows("crontab:2")] == [released["crontab"]["run"]["run_id"]]


async def expect_actions(node, released):
    """The release has listed its actions, and then started ``repaired``."""
    answer = await read_actions(node)
    last, *earlier = answer["actions"]
    assert (last["action"], last["jobs"]) == ("start", ["repaired"])
    assert answer | {"actions": earlier} == released["actions"]


SINCE_2_3 = (expect_pool_wait, expect_free_slot, expect_ended_hold, expect_incident, expect_trimmed_success)
SINCE_2_4 = (expect_undone_work, expect_moved_line, expect_logs)


def expect_continuation(name, released):
    # With a server the test really waits, so it begins shortly before the retries are due.
    fleet = Fleet(at=released["ended"] + 1 if name in SERVERLESS else released["due"] + RETRY_DELAY - 3, lasts=0.1)

    async def scenario(node):
        for job, count in ("backlog", 2), ("export", 1), ("child", 1):
            await until(lambda j=job, n=count: len(list_starts(fleet, j)) >= n, within=100, every=0.1, what=job)
        await until(lambda: list_messages(fleet, "reported"), within=60, every=0.1, what="the report")
        if "actions" in released:
            await expect_actions(node, released)
        # A trimmed success is shown only until its job succeeds again, which the end of the pause brings about.
        await expect_history(node, released)
        await expect_pause(node)
        for expect in expect_retries, expect_report, expect_backlog, expect_wait, expect_parameters:
            await expect(node, released)
        for expect in SINCE_2_3 if "pools" in released["config"] else ():
            await expect(node, released)
        for expect in SINCE_2_4 if "logs" in released["config"] else ():
            await expect(node, released)
        assert {message.record.key.job for message in fleet.messages} <= {"reported", "alerted", "nightly"}

    run_daemon(name, fleet, scenario)
    assert not {"done", "reported"} & {start.job for start in fleet.starts}
    run_state_command("check")


@pytest.mark.integration
@pytest.mark.parametrize(("release", "name"), list_recordings("2.2.0", STORES, older_on="directory"))
def test_a_daemon_continues_the_work_of_the_release(name, store, data, released):
    store.load(released["contents"])
    if name == "postgres":
        # Since 2.8, this key reveals that the tables were loaded from a dump. An upgrade keeps its tables.
        store.server.query("DELETE FROM cronstable_keys WHERE key = 'origin'")
    load_files(released["files"])
    expect_backup(data / f"{name}.backup.jsonl")
    expect_continuation(name, released)


@pytest.mark.parametrize(("release", "name"), list_recordings("2.2.0", SERVERLESS))
def test_a_daemon_continues_from_a_backup(name, store, data, released):
    load_all_but_state(released)
    run_state_command("restore", data / f"{name}.backup.jsonl")
    expect_continuation(name, released)


@pytest.mark.parametrize(("release", "name"), list_recordings("2.2.0", ["directory"]))
def test_the_claim_log_alone_continues_the_report_the_backlog_and_the_pause(name, store, released):
    load_all_but_state(released)
    del store.sections["state"]
    for job in released["config"]["jobs"]:
        job.pop("concurrencyScope", None)  # A slot needs a state store.
    store.write_config(released["config"])
    fleet = Fleet(at=released["ended"] + 1)

    async def scenario(node):
        await until(lambda: fleet.messages and list_starts(fleet, "backlog")[1:], within=60, every=0.1)
        await expect_pause(node)
        await expect_report(node, released)
        await expect_backlog(node, released)
        if "crontab" in released:
            assert node.snapshot().paused["crontab:2"].note == "tapes"

    run_daemon(name, fleet, scenario)


@pytest.mark.parametrize("name", ["directory"])
@pytest.mark.parametrize(("release", "source"), list_recordings("2.2.0", STORES, older_on="postgres"))
def test_each_backup_restores_whole(source, store, data):
    run_state_command("restore", data / f"{source}.backup.jsonl")
    expect_backup(data / f"{source}.backup.jsonl")
