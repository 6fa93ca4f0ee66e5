"""Opens the fields that 2.10 has added to the stored formats, and checks that each still has its effect.

``release_2_10/additions.py`` recorded them. Never edit ``data/``.
"""

import json
from pathlib import Path

import anyio

from cronstable.api import template_variables
from tests.compatibility.release_2_10.additions import CLUSTER, ERROR, RELOADS, join, keep_lines_in_cron
from tests.compatibility.replay import load_story
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.terminal import type_in

RECORDING = Path(__file__).with_name("release_2_10") / "data/additions.json"


def read_story(name):
    return json.loads(RECORDING.read_bytes())[name]


def continue_story(name, state="local", **keys):
    return load_story(read_story(name), state=state, **keys)


@virtual
async def test_a_node_of_a_cluster_starts_the_night_of_its_own_job_after_a_restart():
    async with continue_story("pinned_stop", **CLUSTER).running() as fleet:
        fleet.state_keys = {"catchUpWindow": "4m"}
        await fleet.wait_until(160)
        await fleet.start("a", wait=20)
    assert [start.at for start in fleet.starts] == [DUE + 120]


@virtual
async def test_a_failure_shows_the_line_that_its_saved_output_lacks():
    async with continue_story("error_line").running() as fleet:
        node = await fleet.start("a", wait=10)
        assert ERROR in (await type_in(node, "why export")).text


@virtual
async def test_a_run_that_had_nothing_to_do_and_its_child_need_no_repair():
    async with continue_story("nothing_to_do", **CLUSTER).running() as fleet:
        node = await fleet.start("a", wait=20)
        assert "it had nothing to do (nothing-to-do)" in (await type_in(node, "why load")).text
        assert [row.skip_cause for row in await node.read_rows("bill")] == ["nothing-to-do"]
        assert (await type_in(node, "audit --to-repair")).code == 0
    assert fleet.starts == []


@virtual
async def test_the_claim_log_alone_says_that_a_parent_had_nothing_to_do():
    async with continue_story("nothing_to_do", election="claims", state=None).running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(150)
        assert [row.skip_cause for row in node.get_rows("later")] == ["nothing-to-do"]


@virtual
async def test_a_line_that_is_back_in_cron_is_not_told_again():
    with keep_lines_in_cron():
        async with continue_story("cron_line", sharedDefaults={"alert": REPORT}).running() as fleet:
            node = await fleet.start("a", wait=250)
            assert "cron runs line 4" in (await type_in(node, "status")).text
    assert fleet.messages == []


@virtual
async def test_a_server_does_not_join_twice(capsys):
    async with continue_story("join").running() as fleet:
        await join(fleet)
    assert "node a has already joined this store" in capsys.readouterr().err


@virtual
async def test_the_suppressed_alert_and_hook_are_sent_once_when_their_mutes_end():
    async with continue_story("mutes").running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(175)
        assert (sorted(node.snapshot().muted), fleet.messages) == (["alerted", "hooked"], [])
        await fleet.wait_until(300)
    told = sorted((each["name"], each["alert"] or each["event"]) for each in map(template_variables, fleet.messages))
    assert told == [("alerted", "failing"), ("hooked", "onFailure")]


@virtual
async def test_a_node_with_its_own_store_keeps_the_mute_that_another_node_has_taken():
    fleet = continue_story("mute_set", election="claims")
    fleet.lease.entries.clear()
    async with fleet.running():
        node = await fleet.start("b", wait=10)
        assert [*node.snapshot().muted] == ["job"]


async def start_beside(fleet, released, seconds):
    """Start the node B, and keep the recorded status of the node a alive. B sorts first, so it sends the messages."""
    for _ in range(2):
        fleet.allocate_pid()  # A daemon with a recorded pid would take the status for its own.
    node = await fleet.start("B", wait=10)
    status = released["status"].encode()
    for beat in range(1, seconds // 5):  # Only a node whose status changes counts.
        fleet.lease.entries[released["slot"]] = status.replace(b'"count":', b'"count":%d' % beat)
        await anyio.sleep(5)
    return node


@virtual
async def test_a_node_takes_the_mute_from_a_status():
    released = read_story("mute_set")
    async with Fleet(*released["jobs"], election="claims", at=released["ended"]).running() as fleet:
        node = await start_beside(fleet, released, 60)
        assert [*node.snapshot().muted] == ["job"]


@virtual
async def test_the_leader_tells_of_the_job_that_only_a_follower_has():
    released = read_story("duties")
    async with Fleet(*released["jobs"], election="claims", sharedDefaults={"alert": REPORT}).running() as fleet:
        await start_beside(fleet, released, 400)
    (told,) = map(template_variables, fleet.messages)
    assert told["subject"] == "a job of node a does not run, because the nodes differ"
    assert "export" in told["message"]


@virtual
async def test_a_node_compares_its_zone_with_the_one_in_a_status():
    released = read_story("zone")
    async with Fleet(*released["jobs"], election="claims").running() as fleet:
        fleet.environ = {"TZ": "Europe/Berlin"}
        node = await start_beside(fleet, released, 60)
        assert "(Europe/Berlin on B, Asia/Tokyo on a)" in node.snapshot().warnings["zone-warning"]


@virtual
async def test_the_message_about_a_failed_reload_has_the_cause_in_a_status():
    released = read_story("causes")
    async with Fleet(*released["jobs"], election="claims", notify=RELOADS).running() as fleet:
        await start_beside(fleet, released, 400)
    assert [(each.event, each.node, each.cause) for each in fleet.messages] == [
        ("reload_failure", "a", "partly-usable")
    ]
