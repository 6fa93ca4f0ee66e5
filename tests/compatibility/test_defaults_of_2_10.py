"""An upgrade from 2.10 does no harm by itself, although files that rely on the defaults get other ones.

``release_2_10/job_sets.py`` and ``record_defaults`` in ``release_2_10/record.py`` recorded this. Never edit ``data/``.
"""

import json
from pathlib import Path

import anyio
import pytest

from cronstable.config import load
from tests.audits import ask
from tests.compatibility.release_2_10.record import RETRY_DELAY
from tests.compatibility.replay import open_store, read_actions, read_time, run_daemon, run_state_command
from tests.compatibility.stores import dump_files, load_files
from tests.daemons import DUE, Fleet, get_plugins
from tests.terminal import type_in

DATA = Path(__file__).with_name("release_2_10") / "data"
JOB_SETS = json.loads((DATA / "job-sets.json").read_bytes())
MOVED = "crontab in Berlin"
"""The only file whose times move, because it names no zone."""
VERSIONS = "store/state/default/records/roster%2Fversions"


def compute_id(name, folder):
    case = JOB_SETS[name]
    load_files({folder / file: text for file, text in case["files"].items()})
    result = load(str(folder), plugins=get_plugins(), environ=case["environ"], hostname="a", now=DUE)
    assert result.config is not None, result.findings
    return result.config.job_set_id


@pytest.mark.parametrize("name", [name for name in JOB_SETS if name != MOVED])
def test_a_file_keeps_its_id_with_and_without_the_lines_that_keep_the_old_defaults(name, tmp_path):
    assert compute_id(name, tmp_path) == JOB_SETS[name]["id"] == JOB_SETS[name.removesuffix(", kept")]["id"]


def test_a_crontab_whose_times_move_gets_another_id(tmp_path):
    """Otherwise two gossip nodes would agree, and start a night at different hours."""
    assert compute_id(MOVED, tmp_path) != JOB_SETS[MOVED]["id"]


@pytest.fixture
def released(memory_path, free_ports):
    """The recording of a single daemon that has stopped in order. Its files are in the working directory."""
    recording = json.loads((DATA / "defaults.json").read_bytes())
    with open_store("single", memory_path, free_ports) as store:
        store.write_config(recording["config"])
        store.load(recording["contents"])
        yield recording


def upgrade(released, scenario, *, after=1):
    """Start a daemon in the same boot, ``after`` seconds after the stop. Return its fleet."""
    fleet = Fleet(at=released["ended"] + after)
    fleet.boot_id = released["boot_id"]
    run_daemon("single", fleet, scenario)
    return fleet


def test_only_the_retry_starts_and_no_old_miss_is_told(released):
    runs = released["runs"]
    assert [row["skip_reason"] for row in (*runs["stopped"], *runs["frozen"])] == ["downtime", "late-resync"]
    assert released["ended"] - released["due"]["stopped"] < 300, "the misses must lie within the catch-up window"

    first = upgrade(released, lambda _: anyio.sleep(5))
    second = upgrade(released, lambda _: anyio.sleep(1300), after=10)  # That is longer than two groups of alerts.
    assert (first.starts, first.messages, second.messages) == ([], [], [])
    (retry,) = second.starts
    assert (retry.job, retry.at, retry.attempt) == ("flaky", released["due"]["flaky"], 1)
    assert retry.when == pytest.approx(read_time(runs["flaky"][0]["finished_at"]) + RETRY_DELAY, abs=1)
    run_state_command("check")


def test_the_times_of_an_earlier_pause_are_not_to_repair(released):
    assert [(each["job"], each["count"]) for each in released["audit"]["omitted"]] == [("paused", 2)]

    async def scenario(node):
        await anyio.sleep(90)
        audit = await ask(node, "/audit", {"from": released["began"]})
        for part in "omitted", "undone":
            found, shown = (
                [(each["job"], each["count"]) for each in side[part]] for side in (audit, released["audit"])
            )
            assert found == shown
        assert (await type_in(node, "audit paused --to-repair")).code == 0
        assert not node.snapshot().undone.get("paused")

    upgrade(released, scenario)


def read_versions():
    """Return the stored versions of the jobs, with the 13 fields that 2.10 knows."""
    *_, newest = dump_files(VERSIONS).values()
    return [version[:13] for version in json.loads(newest.splitlines()[0])["data"]["versions"]]


def test_the_upgrade_is_no_edit(released):
    versions = read_versions()
    assert versions

    async def scenario(node):
        await anyio.sleep(90)
        assert await read_actions(node) == released["actions"]
        assert [record.getMessage() for record in node.log_records if record.levelname == "WARNING"] == []

    upgrade(released, scenario)
    assert read_versions() == versions
