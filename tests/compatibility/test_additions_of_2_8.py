"""Opens the fields that 2.8 has added to the stored formats, and checks that each still has its effect.

``release_2_8/additions.py`` and ``record.py`` recorded them. Never edit ``data/``.
"""

import json
from pathlib import Path

import anyio
import pytest
from cronstable_etcd.record import decode_nonce
from msgspec import convert

from cronstable.api import Actor, Refused, Resume, template_variables
from cronstable.election.rules.seen_write import SeenWrite
from cronstable.testing.clock import until
from cronstable_daemon.engine.gate.rules.pauses import decode_changes
from cronstable_daemon.engine.state.rules import late_rows
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus
from tests.audits import ask
from tests.compatibility.replay import load_story, open_store, run_daemon
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.gossip import Gossip
from tests.scenarios import runners
from tests.terminal import type_in

DATA = Path(__file__).with_name("release_2_8") / "data"
TEAM = Actor("web", "api", limited=True)


def read_recording(name):
    return json.loads((DATA / f"{name}.json").read_bytes())


def continue_story(name, kind=Fleet, **keys):
    return load_story(read_recording("additions")[name], kind, **keys)


def continue_cluster(name, **keys):
    return continue_story(name, election="claims", state="shared", **keys)


def continue_rows():
    fleet = continue_cluster("rows")
    runners.Engine(fleet)
    return fleet


@virtual
async def test_a_repair_has_the_date_of_its_row_after_a_new_zone():
    fleet = continue_rows()
    fleet.jobs[1] |= {"timezone": "Pacific/Honolulu"}  # The clocks there show the same time, but a day earlier.
    async with fleet.running():
        node = await fleet.start("a", wait=10)
        (row,) = await node.read_rows("late")
        assert (row.key.scheduled_date, row.key.timezone) == ("2027-01-15", "Pacific/Kiritimati")
        await type_in(node, "rerun late --scheduled-at 2027-01-15T08:00:00Z")
        assert [start.env["CRONSTABLE_SCHEDULED_DATE"] for start in fleet.starts] == ["2027-01-15"]


@virtual
async def test_a_renamed_job_keeps_its_hold_and_the_former_name_in_its_alert():
    async with continue_rows().running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(130)
        assert not fleet.starts
        (alert,) = node.snapshot().alerts["new-name"][None]
        assert alert.row.former_name == "old-name"


def test_a_late_row_does_not_count_as_the_newest():
    (late,) = continue_rows().read_stream("runs/late")
    newer = {"finishedAt": late["finishedAt"] + 1}
    assert not late_rows.has_newest([late, newer], 1)


@virtual
async def test_a_runner_gets_the_stored_name_of_the_site(monkeypatch):
    fleet, names = continue_rows(), []
    start = runners.Runner.start

    async def ask_for_site(runner, request):
        names.append(await request.read_site())
        return await start(runner, request)

    monkeypatch.setattr(runners.Runner, "start", ask_for_site)
    stored = json.loads(fleet.get_contents().documents["site"].data)["data"]["name"]
    fleet.allocate_pid()  # A daemon with the recorded pid would draw the recorded name again.
    async with fleet.running():
        await type_in(await fleet.start("a", wait=10), "run remote")
        await anyio.sleep(5)
    assert names == [stored]


@virtual
async def test_the_history_begins_with_the_first_leader_and_not_with_the_first_daemon():
    async with continue_cluster("pauses").running() as fleet:
        audit = await ask(await fleet.start("a", wait=10), "/audit", {"from": DUE - 86_400})
        assert audit["jobs"][0]["history"]["begins"] == "2027-01-15T07:59:25+00:00"  # The daemon started 5 s earlier.


@virtual
async def test_waiting_alerts_are_sent_as_a_group_and_a_miss_is_counted():
    async with continue_story("alerts", state="local").running() as fleet:
        fleet.failing = {"missed"}
        await fleet.start("a")
        await fleet.wait_until(239)
        assert not fleet.messages
        await fleet.wait_until(300)
        told = {" ".join(template_variables(each)["jobs"]): each for each in fleet.messages}
        assert sorted(told) == ["missed", "y z"]
        assert (told["missed"].alert.streak, told["missed"].alert.missed) == (2, 1)


@virtual
async def test_a_team_cannot_end_a_protected_pause_that_it_has_made_longer():
    async with continue_cluster("pauses").running() as fleet:
        node = await fleet.start("a", wait=10)
        assert node.snapshot().paused["job"].until == DUE + 9000
        assert isinstance(await node.host.do(Resume("job"), TEAM), Refused)
        await fleet.wait_until(61)
        assert not isinstance(await node.host.do(Resume("job"), TEAM), Refused)
        assert not fleet.starts
    assert [change.limited for change in decode_changes(fleet.read_stream("paused/job"))][:2] == [False, True]


@virtual
async def test_the_claim_that_a_handover_note_returns_is_started():
    async with continue_cluster("returned_claim").running() as fleet:
        await fleet.start("c", wait=40)
        assert ([start.at for start in fleet.starts], fleet.messages) == ([DUE], [])


@pytest.mark.parametrize("story", ["restored", "loss"])
@virtual
async def test_a_restored_state_store_is_told_once_and_repeats_no_night(story):
    """The two stamps differ in the first story. In the second they agree, and the log has the loss."""
    async with continue_cluster(story, notify={"events": ["store_rollback"], **REPORT}).running() as fleet:
        node = await fleet.start("c", wait=60)
        assert ([message.event for message in fleet.messages], fleet.starts) == (["store_rollback"], [])
        assert [each["cause"] for each in (await ask(node, "/audit", {"from": DUE}))["undone"]] == ["fate-unknown"]


@virtual
async def test_a_node_shows_the_alert_and_the_fault_in_a_status():
    async with continue_story("status", election="claims", state="local").running() as fleet:
        fleet.jobs[0]["alert"] = {"afterFailures": 3, **REPORT}
        fleet.allocate_pid()  # A daemon with the recorded pid would take the status for its own.
        node = await fleet.start("b", wait=3)
        assert not node.snapshot().peer_faults  # Only the faults of a node whose status changes count.
        ((slot, entry),) = (each for each in fleet.lease.entries.items() if b'"node":"a"' in each[1])
        fleet.lease.entries[slot] = entry.replace(b'"count":', b'"count":1')
        await anyio.sleep(6)
        assert "the chat is down" in (await type_in(node, "status")).text
        (alert,) = node.snapshot().alerts["job"][None]
        assert (alert.row.node, alert.row.exit_code) == ("a", 1)


def test_the_silences_in_a_status_are_read_whole():
    sent = read_recording("additions")["silence"]["sent"]["bulletin"]
    silences = convert(sent, NodeStatus).silences
    assert (silences.announced, [*silences.last_contacts]) == (("c",), ["c"])


@virtual
async def test_gossip_nodes_list_the_failure_of_a_member_that_has_left():
    fleet = continue_story("left_member", Gossip, state="local", interval=5, timeout=2)
    fleet.members = "bcd"
    async with fleet.running():
        node, *_ = await fleet.start_all()
        await anyio.sleep(10)
        repair = "rerun charge --scheduled-at 2027-01-15T08:00:00+00:00"
        assert (await type_in(node, "audit --to-repair")).commands == [repair]
        assert not fleet.starts


def test_a_node_without_a_file_notices_the_mark_of_state_restore(memory_path, free_ports):
    released = read_recording("copy")
    with open_store("directory", memory_path, free_ports) as store:
        store.write_config(released["config"])
        store.load(released["contents"])
        run_daemon("directory", fleet := Fleet(at=released["ended"] + 1), lambda _: anyio.sleep(30))
    assert [message.event for message in fleet.messages] == ["store_rollback"]


@pytest.mark.integration
def test_the_origin_reveals_a_dump_of_postgresql(memory_path, free_ports):
    released = read_recording("postgres")

    async def scenario(node):
        await until(lambda: node.fleet.messages, within=60, every=0.1, what="the message")

    with open_store("postgres", memory_path, free_ports) as store:
        store.write_config({"jobs": [], "notify": {"events": ["store_rollback"], **REPORT}})
        store.load(released["contents"])
        run_daemon("postgres", fleet := Fleet(at=released["ended"] + 10), scenario)
    assert [message.event for message in fleet.messages] == ["store_rollback"]


def test_the_nodes_file_has_its_store_node_and_group():
    (text,) = read_recording("restore")["restored"]["home"].values()
    seen = convert(json.loads(text), SeenWrite)
    assert [seen.store, seen.node, seen.group] == [json.loads(text)[key] for key in ("store", "node", "group")]


def test_etcd_has_the_nonce_of_the_last_term():
    (fence,) = (value for key, value, _ in read_recording("etcd")["contents"] if key.endswith("/leader/fence"))
    assert decode_nonce(fence.encode()) == json.loads(fence)["nonce"]
