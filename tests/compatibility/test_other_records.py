"""Opens the records of ``cronstable once``, the reserve, the bucket of logs, the versions of jobs and a notice.

``test_unfinished_work.py`` and ``test_restored_store.py`` open the other recordings. Never edit ``data/``.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import anyio
import pytest

from cronstable.testing.clock import until
from tests.audits import ask, count
from tests.compatibility.replay import (
    expect_logs,
    list_recordings,
    list_repeats,
    open_store,
    run_daemon,
    run_state_command,
)
from tests.compatibility.stores import STORES, load_files
from tests.daemons import Fleet

RUN_COMMANDS = """
import json, sys
from cronstable_daemon.cli.main import run

for arguments in json.load(sys.stdin):
    assert run(["once", "eu/invoices", "-c", "cronstable.yaml", *arguments]) == 0
"""


@pytest.fixture(params=list_repeats("2.4.0"))
def release(request):
    return request.param


@pytest.fixture
def data(release):
    return Path(__file__).with_name(release) / "data"


def read_recording(data, name):
    return json.loads((data / f"{name}.json").read_bytes())


def call_once(*calls):
    """Run ``cronstable once`` with each list of arguments, and return all lines. One process saves the imports."""
    command = [sys.executable, "-c", RUN_COMMANDS]
    return subprocess.check_output(command, input=json.dumps(calls), text=True, timeout=120).splitlines()


@pytest.mark.integration
@pytest.mark.parametrize(("release", "name"), list_recordings("2.4.0", STORES))
def test_once_lists_the_records_and_starts_only_the_skipped_time(name, data, memory_path, free_ports):
    released = read_recording(data, name)
    skipped, killed, *earlier = released["once"]["listed"]["runs"]
    assert [row["outcome"] for row in (skipped, killed, *earlier)] == [
        "skipped", "running", "missed", "failure", "success"
    ]  # fmt: skip

    def make_call(row):
        """Return the arguments for the time of a listed row. The command prints that row's outcome, and its fence."""
        options = [*released["once"]["schedule"], "--scheduled-at", row["scheduled_at"], "--no-overlap"]
        return [*options, "--", "sh", "-c", f"echo {row['outcome']} $CRONSTABLE_FENCE"]

    with open_store(name, memory_path, free_ports) as store:
        store.add_state()
        store.write_config({})
        store.load(released["contents"])
        load_files(released["files"])
        started, listed = call_once(*map(make_call, (killed, earlier[-1], skipped)), ["--list", "--json"])
    outcome, fence = started.split()
    assert outcome == "skipped"
    assert int(fence) > killed["fence"]
    repeated, lost, *others = json.loads(listed)["runs"]
    assert (repeated["scheduled_at"], repeated["outcome"]) == (skipped["scheduled_at"], "success")
    assert (lost["run_id"], lost["outcome"], lost["lease_lost"]) == (killed["run_id"], "lost", True)
    assert [{key: row[key] for key in shown} for row, shown in zip(others, earlier, strict=True)] == earlier


@pytest.fixture
def released(name, data, memory_path, free_ports):
    """The recording ``name`` of a single daemon. Its files and configuration are in the working directory."""
    recording = read_recording(data, name)
    with open_store("single", memory_path, free_ports) as store:
        store.write_config(recording["config"])
        store.load(recording["contents"])
        yield recording


@pytest.mark.parametrize("name", ["full-disk"])
@pytest.mark.parametrize("has_reserve", [True, False])
def test_only_the_reserve_keeps_a_finished_run_from_being_repeated(released, data, has_reserve):
    if has_reserve:
        Path(released["reserve"]).parent.mkdir()
        shutil.copy(data / "full-disk.reserve", released["reserve"])
    fleet = Fleet(at=released["ended"] + 1)

    async def scenario(node):
        await anyio.sleep(120)
        rows = await node.read_rows("nightly")
        assert [(row.key.scheduled_at, row.outcome) for row in rows] == [(released["due"], "success")]

    run_daemon("single", fleet, scenario)
    assert [start.at for start in fleet.starts] == ([] if has_reserve else [released["due"]])
    run_state_command("check")


@pytest.mark.parametrize("name", ["bucket"])
def test_a_daemon_reads_the_logs_in_the_bucket(released):
    shutil.rmtree("store/spool")
    run_daemon("single", Fleet(at=released["ended"] + 1), lambda node: expect_logs(node, released))


@pytest.mark.parametrize("name", ["bucket"])
def test_a_daemon_uploads_the_log_in_the_spool(released):
    shutil.rmtree("store/bucket/unfinished")
    (spooled,) = Path("store/spool").rglob("*.log")

    async def scenario(node):
        await until(lambda: not spooled.exists(), within=120, every=0.1, what="the upload")
        await expect_logs(node, released)

    run_daemon("single", Fleet(at=released["ended"] + 1), scenario)


@pytest.mark.parametrize("name", ["edits"])
@pytest.mark.parametrize("release", list_repeats("2.5.0"))
def test_the_audit_keeps_the_work_of_edited_jobs_and_a_confirmation(released):
    def summarise(audit):
        counts = {job["name"]: count(job) for job in audit["jobs"]}
        return counts, {(each["job"], each["run_id"], each["repair"]["command"]) for each in audit["undone"]}

    async def scenario(node):
        await anyio.sleep(60)
        assert summarise(await ask(node, "/audit", {"from": released["due"]})) == summarise(released["audit"])

    assert count(released["audit"]) == {"done": 1, "not_done": 3}
    run_daemon("single", fleet := Fleet(at=released["ended"] + 1), scenario)
    assert fleet.starts == []


@pytest.fixture(params=list_repeats("2.6.0"))
def deployment(request, memory_path, free_ports):
    """The recording of a cluster in which node-b has missed the job ``added``, and its store."""
    recording = read_recording(Path(__file__).with_name(request.param) / "data", "missed-deployment")
    with open_store("directory", memory_path, free_ports) as store:
        store.load(recording["contents"])
        yield recording, store


class FailingFleet(Fleet):
    def script(self, process):
        process.exit_code = int(process.job == "flaky")


def test_a_told_difference_gets_its_end_and_a_retry_is_no_further_failure(deployment):
    released, store = deployment
    store.write_config(released["config"])
    fleet = FailingFleet(at=released["due"] + 570)

    async def scenario(node):
        await anyio.sleep(75)
        assert [start.attempt for start in fleet.starts if start.job == "flaky"] == [0, 1]
        assert [(each.event, each.node) for each in fleet.messages] == [("job_set_recovery", "node-b")]
        await anyio.sleep(30)
        assert [each.record.key.scheduled_at for each in fleet.messages[1:]] == [released["due"] + 660]

    run_daemon("directory", fleet, scenario)
    run_state_command("check")


@pytest.mark.parametrize("has_record", [True, False])
def test_only_its_own_record_keeps_a_stale_node_from_undoing_the_deployment(deployment, has_record):
    released, store = deployment
    if not has_record:
        shutil.rmtree("store/state/default/records/roster%2Fversions%2Fnode-b")
    store.sections["cluster"]["nodeName"] = "node-b"
    store.write_config(released["old_config"])

    async def scenario(node):
        await anyio.sleep(100)
        store.write_config(released["config"])
        await node.reload()
        await anyio.sleep(15)
        audit = await ask(node, "/audit", {"from": released["due"]})
        (added,) = (count(job) for job in audit["jobs"] if job["name"] == "added")
        assert added == ({"done": 1, "not_done": 1} if has_record else {"done": 1})

    run_daemon("directory", Fleet(at=released["due"] + 570), scenario)
