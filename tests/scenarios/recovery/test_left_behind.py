"""What a dead or frozen node leaves behind costs no later run. Each job is due only at the named seconds."""

import math

import anyio
import pytest

from cronstable.api import CancelRun, Outcome
from tests.daemons import DUE, REPORT, Fleet, Node, virtual
from tests.expiry import EXPIRIES, set_expiry

SLOT = {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}


def make_job(name, *seconds, **keys):
    schedule = {"schedule": [f"{second % 60} {second // 60} 8 * * * *" for second in seconds]} if seconds else {}
    return {"name": name, "command": "true", "alert": REPORT | {"onMissed": True}, **schedule, **keys}


class NodeWithExpiry(Node):
    def make_store(self, config, host):
        store = super().make_store(config, host)
        set_expiry(store.inner, self.fleet.expiry, host, self.fleet.clock)
        return store


def make_fleet(*jobs, expiry="undated", state="shared", lasts=10):
    fleet = Fleet(*jobs, election="claims", state=state, lasts=lasts, at=DUE - 20)
    fleet.node_class, fleet.expiry = NodeWithExpiry, expiry
    return fleet


def list_starts(fleet, job):
    """Return the scheduled second, the node and the delay of each start."""
    return [(each.at - DUE, each.node, round(each.when - each.at)) for each in fleet.starts if each.job == job]


async def list_outcomes(node, job):
    return [row.skip_reason or row.outcome.value for row in reversed(await node.read_rows(job))]


# -- slots


@pytest.mark.rotate("expiry")
@pytest.mark.parametrize("expiry", EXPIRIES)
@virtual
async def test_the_night_after_a_leaders_death_starts_on_time(expiry):
    async with make_fleet(make_job("export", 0, 100, **SLOT), expiry=expiry).running() as fleet:
        a, _ = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(2)
        a.kill()
        await fleet.wait_until(101)
        assert list_starts(fleet, "export") == [(0, "a", 0), (100, "b", 0)]


@pytest.mark.rotate("expiry")
@pytest.mark.parametrize("expiry", EXPIRIES)
@virtual
async def test_an_occurrence_waits_out_the_slot_of_a_node_that_has_just_died(expiry):
    async with make_fleet(make_job("export", 0, 15, **SLOT), expiry=expiry).running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(2)
        a.kill()
        await fleet.wait_until(60)
        assert await list_outcomes(b, "export") == ["unknown", "success"]


@virtual
async def test_a_stop_leaves_an_occurrence_that_waits_for_a_dead_nodes_slot_to_the_next_leader():
    async with make_fleet(make_job("export", 0, 15, **SLOT)).running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(2)
        a.kill()
        await fleet.wait_until(18)
        c = await fleet.start("c", wait=2)
        await b.stop()
        assert fleet.clock.now().wall < DUE + 25
        await fleet.wait_until(70)
        assert await list_outcomes(c, "export") == ["unknown", "success"]


@virtual
async def test_a_release_that_fails_is_tried_again():
    async with make_fleet(make_job("export", 0, 60, **SLOT)).running() as fleet:
        a, _ = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(5)
        a.state_down = True
        await fleet.wait_until(15)
        a.state_down = False
        await fleet.wait_until(50)
        await a.stop()
        await fleet.wait_until(61)
        assert list_starts(fleet, "export") == [(0, "a", 0), (60, "b", 0)]


@pytest.mark.rotate("expiry")
@pytest.mark.parametrize("lasts", [0.2, 1.5, 20])
@pytest.mark.parametrize("expiry", EXPIRIES)
@virtual
async def test_a_job_that_is_due_on_every_node_runs_on_the_one_that_gets_the_slot(expiry, lasts):
    job = make_job("export", 0, clusterPolicy="EveryNode", **SLOT)
    async with make_fleet(job, expiry=expiry, lasts=lasts).running() as fleet:
        a, _, _ = [await fleet.start(name) for name in "abc"]
        await fleet.wait_until(21)
        assert sorted(await list_outcomes(a, "export")) == ["slot-held", "slot-held", "success"]


# -- handover notes


@pytest.mark.parametrize("successor_starts_at", [-10, 55], ids=["killed just before", "a note from long ago"])
@virtual
async def test_forbid_does_not_give_way_to_the_note_of_a_stopping_leader_that_was_killed(successor_starts_at):
    async with make_fleet(make_job("export", 0, 58, concurrencyPolicy="Forbid"), lasts=math.inf).running() as fleet:

        async def start_successor():
            await fleet.wait_until(successor_starts_at)
            await fleet.start("b")

        a = await fleet.start("a")
        fleet.tasks.start_soon(start_successor)
        await fleet.wait_until(2)
        a.request_stop()
        await fleet.wait_until(54)
        a.kill()
        await fleet.wait_until(70)
        assert [start[:2] for start in list_starts(fleet, "export")] == [(0, "a"), (58, "b")]


# -- a parent that succeeds after all

CHAIN = (
    make_job("orders", 0),
    make_job("report", after="orders"),
    make_job("mail", after="report"),
    make_job("cleanup", after=[{"job": "report", "when": "always"}]),
)


async def freeze_the_leader(fleet):
    """Freeze the leader during the parent's run, until the next one has skipped the children. Return both."""
    a, b = await fleet.start("a"), await fleet.start("b")
    await fleet.wait_until(1)
    a.pause()
    await fleet.wait_until(25)
    assert await list_outcomes(b, "report") == ["not-admitted"]
    return a, b


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", ["shared", None])
@virtual
async def test_the_children_of_a_parent_that_has_succeeded_after_all_run_once(state):
    async with make_fleet(*CHAIN, state=state, lasts=3).running() as fleet:
        a, b = await freeze_the_leader(fleet)
        a.heal()
        await fleet.wait_until(70)
        assert [start.job for start in fleet.starts] == ["orders", "cleanup", "report", "mail"]
        assert [await list_outcomes(b, job["name"]) for job in CHAIN] == [["success"]] * 4


@virtual
async def test_the_children_also_run_if_the_node_that_skipped_them_is_gone():
    async with make_fleet(*CHAIN, lasts=3).running() as fleet:
        a, b = await freeze_the_leader(fleet)
        await b.stop()
        a.heal()
        await fleet.wait_until(70)
        assert [start.job for start in fleet.starts] == ["orders", "cleanup", "report", "mail"]


@virtual
async def test_a_child_that_is_past_its_deadline_counts_as_missed():
    late = make_job("report", after="orders", startingDeadlineSeconds=20)
    async with make_fleet(CHAIN[0], late, CHAIN[2], lasts=3).running() as fleet:
        a, _ = await freeze_the_leader(fleet)
        a.heal()
        await fleet.wait_until(70)
        assert [start.job for start in fleet.starts] == ["orders"]
        missed = [each.record.key.job for each in fleet.messages if each.record.missed]
        assert sorted(missed) == ["mail", "report"]


@virtual
async def test_the_children_of_a_parent_that_has_failed_after_all_stay_skipped():
    async with make_fleet(*CHAIN[:3], lasts=3).running() as fleet:
        fleet.failing = {"orders"}
        a, b = await freeze_the_leader(fleet)
        a.heal()
        await fleet.wait_until(70)
        assert [row.outcome for row in await b.read_rows("orders")] == [Outcome.FAILURE]
        assert [start.job for start in fleet.starts] == ["orders"]


@virtual
async def test_a_late_success_does_not_start_a_child_that_an_operator_has_cancelled():
    async with make_fleet(*CHAIN[:3], lasts=3).running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(1)
        await a.do(CancelRun("report", all_nodes=True))
        await anyio.sleep(0.5)
        a.pause()
        await fleet.wait_until(25)
        a.heal()
        await fleet.wait_until(70)
        assert await list_outcomes(b, "orders") == ["success"]
        assert [start.job for start in fleet.starts] == ["orders"]
