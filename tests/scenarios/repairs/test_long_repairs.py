"""A long repair costs little for each night, misses no row for that night, and no view shows an old number."""

import json

import anyio
import pytest

from cronstable.model.account.row_index import RowIndex
from cronstable_daemon.features.audit import histories, undone
from tests.daemons import virtual
from tests.scenarios.audit.cluster import deploy, job, running, with_stores
from tests.terminal import type_in


def count_listed(node):
    return sum(each.count for each in node.snapshot().undone["charge"][None])


@pytest.mark.rotate("setup")
@with_stores
@virtual
async def test_successes_are_judged_for_a_reader_or_after_a_while(setup, monkeypatch):
    monkeypatch.setattr(undone, "LONG_LIST", 2)
    charge = job("charge", "0-4 0 8 * * * *", onMissed="run-all")
    async with running(setup, charge, failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        assert (await type_in(node, "rerun charge --wait --scheduled-at 2027-01-15T08:00:00Z")).code == 0
        await anyio.sleep(1)
        assert count_listed(fleet.nodes[0]) == 5
        assert "\n4 to repair" in (await type_in(node, "status")).text
        await type_in(node, "rerun charge --scheduled-at 2027-01-15T08:00:02Z")
        await anyio.sleep(undone.MAX_POSTPONEMENT + 3)
        assert count_listed(fleet.nodes[0]) == 3


async def count_work(node, command, monkeypatch):
    """Return the number of rows that a command has judged, and the number that peers have sent for it."""
    judged, sent = [], []
    index, decode = RowIndex.__init__, histories.decode_run

    def count_judged(self, job, rows, active):
        judged.extend(rows)
        index(self, job, rows, active)

    def count_sent(name, row):
        sent.append(row)
        return decode(name, row)

    with monkeypatch.context() as patch:
        patch.setattr(RowIndex, "__init__", count_judged)
        patch.setattr(histories, "decode_run", count_sent)
        assert (await type_in(node, command)).code == 0
    return len(judged), len(sent)


@with_stores
@virtual
async def test_a_plan_costs_the_same_however_many_times_follow(setup, monkeypatch):
    jobs = job("charge", "0-19 0 8 * * * *", onMissed="run-all"), job("mail", after="charge")
    async with running(setup, *jobs, failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(40)
        if setup == "peers":  # The rows must be in another store than the leader's.
            await fleet.nodes[0].stop()
            await anyio.sleep(20)
            await fleet.start("a", wait=20)
        command = "rerun charge --dry-run --scheduled-at 2027-01-15T08:00:{:02}Z"
        await type_in(node, "status")
        judged, sent = await count_work(node, command.format(4), monkeypatch)
        assert (judged, sent) == await count_work(node, command.format(15), monkeypatch)
        assert 0 < judged < 20
        assert bool(sent) == (setup == "peers")


@virtual
async def test_a_repair_that_only_the_store_of_a_peer_has_is_not_repeated():
    async with running("peers", job("charge", "0-29 0,1 8 * * * *"), failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(40)
        command = "rerun charge --wait --scheduled-at 2027-01-15T08:00:{:02}Z"
        await node.stop()
        assert (await type_in(fleet.nodes[0], command.format(4))).code == 0
        await fleet.wait_until(130)
        await fleet.nodes[0].stop()
        node = await fleet.start("b", wait=20)
        await fleet.start("a", wait=20)
        again = await type_in(node, command.format(4))
        assert again.code != 0
        assert "has succeeded" in again.text
        assert (await type_in(node, command.format(5))).code == 0


@virtual
async def test_a_plan_reaches_as_far_as_the_former_schedule_of_the_parent():
    mail = {**job("mail", after="charge"), "schedule": "* * * * *"}
    async with running("alone", job("charge", "*/5 * * * *"), mail, failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(330)
        command = "rerun charge --dry-run --json --scheduled-at 2027-01-15T08:00:00Z"
        before = json.loads((await type_in(node, command)).text)
        assert "08:04:00" in str(before)
        await deploy(fleet, [job("charge"), mail])
        assert json.loads((await type_in(node, command)).text) == before
