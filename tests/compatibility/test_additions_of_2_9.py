"""Opens the fields that 2.9 has added to the stored formats, and checks that each still has its effect.

``release_2_9/additions.py`` recorded them. Never edit ``data/``.
"""

import json
from pathlib import Path

import anyio
import pytest

from cronstable.testing.memory import MemoryLease
from tests.audits import ask, count
from tests.compatibility.replay import load_story
from tests.daemons import DUE, virtual
from tests.scenarios.paging_site import add_pager, list_subjects
from tests.terminal import type_in

RECORDING = Path(__file__).with_name("release_2_9") / "data/additions.json"
CLUSTER = {"election": "claims", "state": "shared"}


@pytest.fixture(autouse=True)
def pager(monkeypatch):
    monkeypatch.setenv("PAGER", "unused")


def continue_story(name, state="local", **keys):
    fleet = load_story(json.loads(RECORDING.read_bytes())[name], state=state, **keys)
    add_pager(fleet)
    return fleet


@virtual
async def test_a_recovery_closes_the_page_under_the_former_name():
    async with continue_story("alerts").running() as fleet:
        await fleet.start("a")
        await fleet.wait_until(310)
    assert list_subjects(fleet) == ["'new-name' has recovered"]
    assert fleet.pages.count(("old-name", "close")) == 1


@virtual
async def test_the_destination_of_a_removed_jobs_alert_gets_the_last_message():
    fleet = continue_story("alerts")
    del fleet.jobs[1]
    async with fleet.running():
        await fleet.start("a")
        await fleet.wait_until(200)
    assert (list_subjects(fleet), fleet.pages) == (["'other' was removed, so its alert ends"], [("other", "close")])


@virtual
async def test_a_breach_is_not_told_again_and_a_success_closes_its_page():
    async with continue_story("hooks", **CLUSTER).running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(290)
        assert (sorted(node.snapshot().late), fleet.pages) == (["late", "late-here"], [])
        await fleet.wait_until(365)
    assert sorted(fleet.pages) == [("failed", "close"), ("late", "close"), ("late-here", "close")]


@virtual
async def test_the_page_of_a_disabled_jobs_hook_is_closed():
    fleet = continue_story("hooks", **CLUSTER)
    fleet.jobs[0]["enabled"] = False
    async with fleet.running():
        await fleet.start("a")
        await fleet.wait_until(290)
    assert fleet.pages == [("failed", "close")]


@virtual
async def test_a_job_keeps_its_own_pause_under_the_pause_for_all_jobs():
    async with continue_story("pause_under_all", **CLUSTER).running() as fleet:
        node = await fleet.start("a", wait=10)
        assert sorted(node.snapshot().paused) == ["other", "own"]
        await type_in(node, "resume --all")
        await fleet.wait_until(10)
    assert [start.job for start in fleet.starts] == ["other"]


@virtual
async def test_the_stream_of_a_job_marks_the_pause_for_all_jobs():
    fleet = continue_story("pause_over_all", state="shared")
    del fleet.get_contents().streams["pauses"]  # That stream has the same pause, but keeps only the latest changes.
    async with fleet.running():
        node = await fleet.start("a", wait=10)
        await type_in(node, "pause --all --for 1m")
        assert node.snapshot().paused["own"].until < DUE + 60


@virtual
async def test_a_new_job_does_not_get_the_pause_of_the_job_that_had_its_name():
    fleet = continue_story("former_name", **CLUSTER)
    fleet.jobs.append(fleet.jobs[0] | {"name": "old-name", "command": "another"})
    async with fleet.running():
        await fleet.start("a")
        await fleet.wait_until(70)
    assert {start.job for start in fleet.starts} == {"old-name"}


@virtual
async def test_a_holiday_that_the_calendar_has_lost_stays_a_holiday():
    async with continue_story("calendar", calendars={"closed": {"dates": ["2027-08-01"]}}).running() as fleet:
        node = await fleet.start("a", wait=10)
        assert (await type_in(node, "audit")).code == 0
        assert (count(await ask(node, "/audit", {"from": DUE})), fleet.starts) == ({}, [])


@virtual
async def test_a_night_that_fell_due_during_a_stop_is_started():
    async with continue_story("stop").running() as fleet:
        fleet.state_keys = {"catchUpWindow": "10m"}
        await fleet.start("a", wait=10)
    assert [(start.job, start.at) for start in fleet.starts] == [("nightly", DUE + 60)]


@virtual
async def test_a_job_that_was_left_out_has_missed_its_times():
    async with continue_story("left_out").running() as fleet:
        node = await fleet.start("a", wait=10)
        missed, _ = await node.read_rows("bill")
        assert (missed.key.scheduled_at, missed.occurrences, missed.skip_reason) == (DUE + 120, 2, "downtime")
        assert "its file had errors" in (await type_in(node, "audit")).text


@virtual
async def test_a_node_does_not_repeat_the_breach_in_a_status():
    """A restart would begin a new count on b. So b starts before a has told the breach, and reads the status later."""
    fleet = continue_story("status", election="claims")
    ((slot, entry),) = (each for each in fleet.lease.entries.items() if b'"node":"a"' in each[1])
    fleet.at, fleet.lease, fleet.stores = DUE + 55, MemoryLease(), {}
    fleet.allocate_pid()  # A daemon with the recorded pid would take the status for its own.
    async with fleet.running():
        node = await fleet.start("b", wait=30)
        for beat in range(1, 20):  # Only a node whose status changes counts.
            fleet.lease.entries[slot] = entry.replace(b'"count":', b'"count":%d' % beat)
            await anyio.sleep(5)
        assert ("job" in node.snapshot().late, fleet.messages) == (True, [])
