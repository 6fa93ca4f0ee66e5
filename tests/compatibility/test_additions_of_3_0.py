"""Opens the fields and the files that 3.0 has added to the stored formats, and checks that each still has its effect.

The scripts in ``release_3_0`` recorded them. Never edit ``data/``.
"""

import json
import subprocess
import sys
from pathlib import Path

import anyio
import pytest

from cronstable.api import template_variables
from cronstable.config import load
from cronstable_daemon.system_cron.changes import find_changes
from tests.compatibility.release_2_7.record import CONFIG_PATH
from tests.compatibility.release_2_8.additions import make_job
from tests.compatibility.release_2_10.additions import CLUSTER
from tests.compatibility.release_3_0.additions import (
    ALONE,
    EDITED_LINE,
    LINE,
    TELLS_SITE,
    make_crontab,
    mount_disk,
    retry,
    use_crontab,
)
from tests.compatibility.release_3_0.record import CONTAINERS, make_main, run_container
from tests.compatibility.replay import load_story
from tests.compatibility.stores import load_files
from tests.daemons import DUE, get_plugins, virtual
from tests.terminal import _request, type_in
from tests.unit.cli.crontab_import.machines import DEBIAN, SPOOL, Server, as_root

DATA = Path(__file__).with_name("release_3_0") / "data"
JOB_SETS = json.loads((DATA / "job-sets.json").read_bytes())


def read_story(name):
    return json.loads((DATA / "additions.json").read_bytes())[name]


def continue_story(name, **keys):
    fleet = load_story(read_story(name), **keys)
    for _ in range(20):
        fleet.allocate_pid()  # A daemon with a recorded pid would get the recorded daemon's ids.
    return fleet


@pytest.mark.parametrize("name", JOB_SETS)
def test_a_file_keeps_its_id(name, tmp_path):
    case = JOB_SETS[name]
    load_files({tmp_path / file: text for file, text in case["files"].items()})
    result = load(str(tmp_path), plugins=get_plugins(), environ=case["environ"], hostname="a", now=DUE)
    assert result.config.job_set_id == case["id"]


@pytest.mark.parametrize(("story", "stores"), [("round", ALONE), ("round_in_claims", CLUSTER)])
@virtual
async def test_a_new_limit_counts_only_the_retries_since_the_rerun(story, stores):
    async with continue_story(story, **stores).running() as fleet:
        fleet.jobs, fleet.failing = [make_job("job", **retry(8, 10))], {"job"}
        await fleet.start("a", wait=200)
    assert len(fleet.starts) == 8 - 3


@virtual
async def test_the_leader_does_not_make_the_retry_that_another_node_has_planned_for_itself():
    async with continue_story("pinned_retry", **CLUSTER).running() as fleet:
        fleet.jobs = [make_job("job", **retry(1, 60))]
        await fleet.start("a", wait=200)
    assert fleet.starts == []


@pytest.mark.parametrize(("story", "stores"), [("line_retry", ALONE), ("line_retry_in_claims", CLUSTER)])
@pytest.mark.parametrize(("line", "retried"), [("0 8 * * * echo mended", ["mended"]), ("0 5 * * * echo other", [])])
@virtual
async def test_the_retry_of_a_line_follows_an_edit_but_runs_no_other_line(story, stores, line, retried):
    async with continue_story(story, kind=lambda **keys: make_crontab(line, **keys), **stores).running() as fleet:
        del fleet.get_contents().streams["roster/lines"]  # Now only the retry knows its line.
        await fleet.start("a", wait=200)
    assert fleet.ran == retried


@virtual
async def test_only_the_paused_night_after_the_upgrade_from_2_10_is_to_repair():
    async with continue_story("paused_nights", **CLUSTER).running() as fleet:
        node = await fleet.start("a", wait=30)
        said = (await type_in(node, "audit --to-repair")).text
    assert "to repair: bill (1)" in said
    assert "08:01" in said


@pytest.mark.parametrize("keys", [{}, {"onPaused": "skip"}])
@virtual
async def test_a_node_notices_an_edit_that_only_turns_off_the_default_of_on_paused(keys):
    async with continue_story("paused_nights", **CLUSTER).running() as fleet:
        fleet.jobs = [job | keys for job in fleet.jobs]
        await fleet.start("a", wait=30)
        assert fleet.read_stream("roster/versions/a")[-1]["is_edit"] == bool(keys)


@virtual
async def test_the_next_leader_sends_the_report_of_a_breach():
    async with continue_story("breach", **CLUSTER).running() as fleet:
        await fleet.start("b", wait=120)
    (told,) = fleet.messages
    assert (told.event, told.facts.check, told.facts.threshold) == ("onLate", "maxRuntime", 20)


@pytest.mark.parametrize(("init_start", "starts"), [(7, 0), (8, 1)])
@virtual
async def test_only_a_new_container_runs_its_reboot_job_again(init_start, starts):
    async with continue_story("container_boot", **ALONE).running() as fleet:
        fleet.init_start = init_start
        await fleet.start("a", wait=10)
    assert len(fleet.starts) == starts


@virtual
async def test_a_time_that_was_left_to_cron_needs_no_repair():
    async with continue_story("left_to_cron", **ALONE).running() as fleet:
        node = await fleet.start("a", wait=10)
        assert "cron runs line 1 of /etc/cron.d/shop at this time" in (await type_in(node, "why pay")).text
        assert (await type_in(node, "audit --to-repair")).code == 0
    assert fleet.starts == []


@pytest.mark.parametrize(("story", "text"), [("left_to_cron", LINE), ("edited_line", EDITED_LINE)])
@virtual
async def test_a_change_of_a_moved_crontab_is_not_told_again(story, text):
    with use_crontab(text):
        async with continue_story(story, **ALONE, **TELLS_SITE).running() as fleet:
            node = await fleet.start("a", wait=250)
            assert "/etc/cron.d/shop" in (await type_in(node, "status")).text
    assert fleet.messages == []


@as_root
def test_the_note_in_a_moved_crontab_shows_which_job_has_lost_a_variable(tmp_path):
    server, crontab = Server(tmp_path), f"{SPOOL}/root"
    server.write(DEBIAN | read_story("switch"))
    jobs = server.load().values()
    assert find_changes(jobs, server.machine, server.host) == []
    # With the new line, the checksum of the whole crontab cannot tell.
    server.write({crontab: server.read(crontab).replace("B=1\n", "@hourly /new\n")})
    changes = find_changes(jobs, server.machine, server.host)
    assert [(each.job.name, each.kind) for each in changes] == [("web1.root.bill", "variable")]


@virtual
async def test_the_members_show_who_gives_way_and_who_never_leads():
    async with continue_story("members", **CLUSTER).running() as fleet:
        node = await fleet.start("c", wait=3)
        _, body = await _request(node, "GET", "/members", b"", None)
    members = json.loads(body)["members"]
    assert [each["node"] for each in members if each.get("gives_way")] == ["a"]
    assert [each["node"] for each in members if each.get("never_leads")] == ["b"]


@pytest.fixture
def copied(tmp_path):
    """A fleet whose node a has only its copy for what happened during an outage of the store."""
    load_files({tmp_path / name: text for name, text in read_story("copy")["files"].items()})
    fleet = continue_story("copy", **ALONE)
    mount_disk(fleet, tmp_path)
    return fleet


@virtual
async def test_a_start_in_an_outage_knows_the_pauses_the_mute_and_the_reboot_run(copied):
    async with copied.running() as fleet:
        fleet.jobs.append(make_job("shop-new", "*/5 * * * * * *"))
        node = await fleet.start("a", wait=0)
        node.state_down = True
        await anyio.sleep(60)
        assert sorted(node.snapshot().paused) == ["paused", "paused-later", "shop-export", "shop-new"]
        assert [*node.snapshot().muted] == ["muted"]
        assert "are unknown" not in (await type_in(node, "status")).text
    assert {start.job for start in fleet.starts} == {"free"}


@virtual
async def test_the_copy_brings_the_pause_the_row_and_the_suppressed_report_of_an_outage_into_the_store(copied):
    async with copied.running() as fleet:
        assert fleet.read_stream("paused/paused-later") == fleet.read_stream("runs/muted") == []
        await fleet.start("a")
        await fleet.wait_until(295)
        assert [row["kind"] for row in fleet.read_stream("paused/paused-later")] == ["pause"]
        assert [row["outcome"] for row in fleet.read_stream("runs/muted")] == ["failure"]
        assert fleet.messages == []
        await fleet.wait_until(400)
    assert [(each["name"], each["event"]) for each in map(template_variables, fleet.messages)] == [
        ("muted", "onFailure")
    ]


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="the recorded path of the configuration needs /proc")
@pytest.mark.parametrize("name", CONTAINERS)
def test_a_daemon_and_a_command_find_their_deployment_in_the_default_store(name, memory_path, monkeypatch):
    released = json.loads((DATA / "owners.json").read_bytes())
    container = released["containers"][name]
    monkeypatch.chdir(memory_path)
    load_files(released["contents"])

    with run_container(sys.executable, name, container) as (_, api):
        runs = api.get(f"/jobs/{container['job']['name']}/runs").json()["runs"]
    assert [row["run_id"] for row in runs if row["run_id"]] == [container["run"]["run_id"]]

    backup = [sys.executable, "-c", make_main(container), "state", "backup", "-c", CONFIG_PATH, "backup.jsonl"]
    subprocess.run(backup, cwd=name, check=True, timeout=60)
    assert container["run"]["run_id"] in Path(name, "backup.jsonl").read_text()
