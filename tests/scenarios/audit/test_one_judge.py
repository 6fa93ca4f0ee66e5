"""`status`, the audit and the metric give one number on every node, and an open alert has an entry."""

import re

import anyio
import pytest

from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.audit.cluster import deploy, expect, job, list_alerts, running, with_stores
from tests.terminal import fetch, type_in

EACH = {"onMissed": "run-all"}
FIRST = "--scheduled-at 2027-01-15T08:00:00Z"
FINAL = {"onFailure": {"retry": {"maximumRetries": 2, "exceptExitCodes": [1]}}}


def tolerant(limit, schedule="0,5,10,15 0 8 * * * *"):
    return job("sync", schedule, alert={"afterFailures": limit, "onMissed": True, **REPORT}, **FINAL)


async def expect_everywhere(fleet, count):
    """The metric comes first, because an audit makes its node read the histories."""
    for node in (each for each in fleet.nodes if each.is_running):
        page = await fetch(node, "/metrics")
        assert sum(map(int, re.findall(r"job_to_repair\{.*\} (\d+)", page))) == count, node.name
        assert "cronstable_jobs_unread 0" in page
        audit = await expect(node, count)
    return audit


async def settle(node, command):
    node.fleet.failing = set()
    result = await type_in(node, command)
    assert result.code == 0, result.text
    await anyio.sleep(15)


@pytest.mark.rotate("setup")
@with_stores
@virtual
async def test_an_open_alert_keeps_its_entry_through_a_rerun_an_edit_and_a_restart(setup):
    async with running(setup, tolerant(3)) as (fleet, node):
        fleet.failing = {"sync"}
        await fleet.wait_until(20)
        await settle(node, f"rerun sync {FIRST}")
        await expect_everywhere(fleet, 1)
        for how in "reload", "restart":
            node = await deploy(fleet, [tolerant(10)], how)
            audit = await expect_everywhere(fleet, 1)
        await settle(node, audit.commands[0])
        await expect_everywhere(fleet, 0)
        assert [each.alert.kind for each in fleet.messages] == ["failing", "recovered"]


@virtual
async def test_an_alert_after_more_failures_than_a_node_keeps_has_an_entry():
    async with running("alone", tolerant(25, "0-24 0 8 * * * *")) as (fleet, _):
        fleet.failing = {"sync"}
        for second, count in (23.5, 0), (30, 1):
            await fleet.wait_until(second)
            await expect_everywhere(fleet, count)
            assert len(fleet.messages) == count


@virtual
async def test_missed_times_stay_listed_after_the_rerun_of_the_oldest():
    async with running("alone", tolerant(3) | {"alert": {"afterFailures": 3, **REPORT}}) as (fleet, node):
        fleet.state_keys = {"catchUpWindow": "1m"}
        await node.stop()
        await fleet.wait_until(200)
        await settle(await fleet.start("a", wait=20), f"rerun sync {FIRST}")
        await expect_everywhere(fleet, 1)


@virtual
async def test_the_alert_of_a_stuck_run_keeps_its_entry_after_a_cancel():
    sync = job("sync", "*/5 0 8 * * * *", concurrencyPolicy="Forbid", alert={"onMissed": True, **REPORT})
    async with running("alone", sync, lasts=9999) as (fleet, node):
        await fleet.wait_until(60)
        fleet.lasts = 0
        await settle(node, "cancel sync")
        await settle(node, (await expect_everywhere(fleet, 1)).commands[0])
        await expect_everywhere(fleet, 0)
        assert [each.alert.kind for each in fleet.messages] == ["failing", "recovered"]


@pytest.mark.rotate("setup")
@with_stores
@pytest.mark.parametrize(
    "edited", [[], [job("bill", enabled=False, **EACH)], [job("bill")]], ids=["gone", "off", "skip"]
)
@virtual
async def test_owed_work_counts_everywhere_after_an_edit(setup, edited):
    other = job("other", "@manual", command="other")
    async with running(setup, job("bill", **EACH), other, failures={("bill", 0)}) as (fleet, node):
        await fleet.wait_until(62)
        for how in "reload", "restart":
            node = await deploy(fleet, [*edited, other], how)
            await expect_everywhere(fleet, 1)
        await settle(node, f"dismiss bill {FIRST} --reason waived")
        await expect_everywhere(fleet, 0)


@virtual
async def test_a_job_that_has_lost_run_all_owes_only_its_earlier_times_and_recovers():
    failures = {("bill", minute) for minute in range(3)}
    async with running("alone", job("bill", alert=REPORT, **EACH), failures=failures) as (fleet, _):
        await fleet.wait_until(5)
        await deploy(fleet, [job("bill", alert=REPORT)])
        for second, count in (30, 1), (130, 2), (190, 1):
            await fleet.wait_until(second)
            await expect_everywhere(fleet, count)
        assert list_alerts(fleet, "bill") == ["has failed", "has recovered"]


@virtual
async def test_the_time_of_a_lost_node_counts_and_alerts_without_a_row():
    clean = job("clean", "0 8 * * *", clusterPolicy="EveryNode", onNodes=["b"], alert=REPORT, **EACH)
    async with running("shared store", clean) as (fleet, node):
        await fleet.wait_until(-10)
        node.kill()
        for second, count in (50, 0), (65, 1):
            await fleet.wait_until(second)
            await expect_everywhere(fleet, count)
        assert [message.record.skip_reason for message in fleet.messages] == ["downtime"]


@virtual
async def test_a_row_that_the_store_has_lost_counts_from_the_next_audit_on():
    jobs = [job("bill", "*/2 0 8 * * * *", **EACH)]
    async with running("alone", *jobs) as (fleet, node):
        await fleet.wait_until(125)
        stream = fleet.get_contents().streams["runs/bill"]
        del stream[next(name for name, raw in stream.items() if b'"scheduledAt":%d' % DUE in raw)]
        await expect(node, 1)
        node = await deploy(fleet, jobs, "restart")
        await settle(node, (await expect_everywhere(fleet, 1)).commands[0])
        await expect_everywhere(fleet, 0)


@virtual
async def test_each_view_says_that_the_store_has_not_been_read():
    async with running("alone", job("bill", "0 8 * * *"), failures={("bill", 0)}) as (fleet, node):
        await fleet.wait_until(5)
        node.state_down = True
        await deploy(fleet, [job("bill", "0 8 * * *", **EACH)])
        assert "the list of repairs may be incomplete" in (await type_in(node, "status")).text
        assert "cronstable_jobs_unread 1" in await fetch(node, "/metrics")
        assert "does not answer" in (await type_in(node, "audit --to-repair")).text
        node.state_down = False
        await anyio.sleep(15)
        await expect_everywhere(fleet, 1)


@pytest.mark.parametrize("setup", ["alone", "shared store"])
@virtual
async def test_the_number_of_a_healthy_job_needs_no_read_of_its_history(setup, monkeypatch):
    async with running(setup, job("bill", **EACH)) as (fleet, node):
        await fleet.wait_until(10)
        await fetch(node, "/summary")
        reads, histories = [], node.snapshot().histories
        monkeypatch.setattr(histories, "read", lambda *arguments: reads.append(arguments))
        await fleet.wait_until(200)
        await fetch(node, "/summary")
        assert reads == []
