"""An edit of a calendar's dates does not change the account of the past."""

import json

import pytest

from tests.audits import ask, count
from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import deploy, job, running, with_stores
from tests.terminal import type_in

TODAY, LATER = "2027-01-15", "2027-08-01"
SETTLE = job("settle", "0 8 * * *", onMissed="run-all", **{"except": ["closed"]})


def close(*dates):
    return {"closed": {"dates": [*dates]}}


@pytest.mark.rotate("setup")
@with_stores
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_a_removed_holiday_stays_a_holiday(setup, how):
    async with running(setup, SETTLE, calendars=close(TODAY, LATER)) as (fleet, node):
        await fleet.wait_until(10)
        fleet.sections["calendars"] = close(LATER)
        node = await deploy(fleet, [SETTLE], how)
        await fleet.wait_until(100)
        assert [(await type_in(node, line)).code for line in ("audit", "audit --to-repair")] == [0, 0]

        # The former version of the job keeps the dates of a calendar that is gone.
        del fleet.sections["calendars"]
        node = await deploy(fleet, [job("settle", "0 9 * * *")], how)
        assert (count(await ask(node, "/audit", {"from": DUE})), fleet.starts) == ({}, [])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "shared store"])
@virtual
async def test_a_date_that_is_added_afterwards_hides_no_lost_work(setup):
    jobs = [SETTLE, {**SETTLE, "name": "missed", "schedule": "1,2 8 * * *", "onMissed": "skip"}]
    async with running(setup, *jobs, failures={("settle", 0)}, calendars=close(LATER)) as (fleet, node):
        await fleet.wait_until(10)
        for each in fleet.nodes[::-1]:
            await each.stop()
        await fleet.wait_until(900)  # The catch-up window of both times is over.
        node = await fleet.start("a", wait=30)
        fleet.sections["calendars"] = close(TODAY, LATER)
        node = await deploy(fleet, jobs)
        undone = (await ask(node, "/audit", {"from": DUE}))["undone"]
        assert [(each["job"], each["count"]) for each in undone] == [("settle", 1), ("missed", 2)]


@virtual
async def test_without_the_old_dates_the_audit_says_so_and_offers_no_run():
    async with running("alone", SETTLE, calendars=close(TODAY, LATER)) as (fleet, node):
        await fleet.wait_until(100)
        await node.stop()
        stream = fleet.get_contents().streams["roster/versions"]
        for name, raw in stream.items():  # Release 2.8 stores no dates.
            stream[name] = raw.replace(b'"calendars":', b'"ignored":')
        fleet.sections["calendars"] = close(LATER)
        node = await fleet.start("a", wait=10)
        said = await type_in(node, "audit")
        assert (said.code, "dates of its calendars are not known" in said.text) == (3, True), said.text
        assert "cronstable r" not in said.text
        assert json.loads((await type_in(node, "audit --to-repair --json")).text)["to_repair"] == 0
