"""With ``onMissed``, one downtime gets one plan: ``run-all`` has no holes, and ``run-once`` never goes backwards."""

import pytest

from cronstable.api import Pause, Resume
from tests.daemons import DUE, Fleet, virtual

SETUPS = {
    "single": {"state": "local"},
    "cluster": {"state": "shared", "election": "claims", "cluster": {"catchUp": {"window": 150}}},
    "last": {"election": "claims", "cluster": {"catchUp": {"window": 150, "mode": "last"}}},
    "none": {"election": "claims", "cluster": {"catchUp": {"window": 150, "mode": "none"}}},
}
every_setup = pytest.mark.parametrize("setup", SETUPS)
both_setups = pytest.mark.parametrize("setup", ["single", "cluster"])


def job(name="job", **keys):
    return {"name": name, "command": "true", "schedule": "* * * * *", **keys}


def make_fleet(setup, *jobs, **keys):
    return Fleet(*jobs, at=DUE - 20, **SETUPS[setup], **keys)


def list_minutes(fleet, name="job"):
    return [(start.at - DUE) // 60 for start in fleet.starts if start.job == name]


def list_skips(node, name="job"):
    return [row.skip_reason for row in node.get_rows(name) if row.skip_reason]


async def stay_down(fleet, until):
    """Run minute 0, stop, and start again at the given second."""
    first = await fleet.start()
    await fleet.wait_until(5)
    await first.stop()
    await fleet.wait_until(until)
    return await fleet.start()


@pytest.mark.rotate("setup")
@every_setup
@pytest.mark.parametrize("policy", ["Allow", "Forbid", "Replace", "Queue"])
@virtual
async def test_run_all_runs_every_time_in_order_and_to_its_end(setup, policy):
    async with make_fleet(setup, job(onMissed="run-all", concurrencyPolicy=policy), lasts=25).running() as fleet:
        node = await stay_down(fleet, 350)
        await fleet.wait_until(690)
        assert (list_minutes(fleet), list_skips(node)) == (list(range(12)), [])
        assert not any(start.killed_by for start in fleet.starts)
        assert fleet.starts[-1].trigger == "schedule"


@pytest.mark.rotate("setup")
@both_setups
@pytest.mark.parametrize("policy", ["Forbid", "Replace"])
@virtual
async def test_a_single_late_run_does_not_cost_the_next_time(setup, policy):
    async with make_fleet(setup, job(onMissed="run-all", concurrencyPolicy=policy), lasts=25).running() as fleet:
        await stay_down(fleet, 110)
        await fleet.wait_until(210)
        assert (list_minutes(fleet), any(start.killed_by for start in fleet.starts)) == ([0, 1, 2, 3], False)


@pytest.mark.rotate("setup")
@both_setups
@virtual
async def test_a_time_that_falls_due_during_the_jitter_goes_behind_the_backlog(setup):
    async with make_fleet(setup, job(onMissed="run-all", catchupJitterSeconds=3600), lasts=1).running() as fleet:
        await stay_down(fleet, 350)
        await fleet.wait_until(390)
        assert list_minutes(fleet) == list(range(7))


@pytest.mark.rotate("setup")
@both_setups
@virtual
async def test_run_all_keeps_its_order_in_a_pool_and_behind_a_parent(setup):
    keys = {"onMissed": "run-all", "concurrencyPolicy": "Forbid", "pool": "db"}
    jobs = job("parent", **keys), job(after=["parent"], **keys)
    async with make_fleet(setup, *jobs, lasts=12, pools={"db": {"limit": 1}}).running() as fleet:
        first = await fleet.start()
        await fleet.wait_until(30)
        await first.stop()
        await fleet.wait_until(350)
        await fleet.start()
        await fleet.wait_until(690)
        assert list_minutes(fleet, "parent") == list_minutes(fleet) == list(range(12))


@pytest.mark.rotate("setup")
@both_setups
@virtual
async def test_a_job_that_is_slower_than_its_period_does_not_pile_up(setup):
    async with make_fleet(setup, job(onMissed="run-all", concurrencyPolicy="Forbid"), lasts=90).running() as fleet:
        node = await stay_down(fleet, 350)
        await fleet.wait_until(1500)
        assert list_minutes(fleet) == sorted(list_minutes(fleet))
        assert {2, 3, 4, 5} <= set(list_minutes(fleet))
        assert (fleet.starts[-1].trigger, set(list_skips(node))) == ("schedule", {"concurrency-forbid"})


@virtual
async def test_after_a_suspension_the_time_that_is_due_goes_last():
    async with make_fleet("single", job(onMissed="run-all"), lasts=1).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(5)
        node.pause()
        await fleet.wait_until(242)
        node.heal()
        await fleet.wait_until(290)
        assert list_minutes(fleet) == list(range(5))


@pytest.mark.rotate("setup")
@every_setup
@pytest.mark.parametrize("policy", ["Allow", "Forbid"])
@pytest.mark.parametrize("back_at", [130, 350])
@virtual
async def test_run_once_runs_only_the_newest_time(setup, policy, back_at):
    async with make_fleet(setup, job(onMissed="run-once", concurrencyPolicy=policy), lasts=1).running() as fleet:
        await stay_down(fleet, back_at)
        await fleet.wait_until(back_at + 8)
        assert list_minutes(fleet) == [0, back_at // 60]


@pytest.mark.rotate("setup")
@both_setups
@virtual
async def test_run_once_does_not_follow_a_newer_time_after_its_jitter(setup):
    keys = {"schedule": "*/5 * * * *", "onMissed": "run-once", "catchupJitterSeconds": 600}
    async with make_fleet(setup, job(**keys), lasts=1).running() as fleet:
        node = await stay_down(fleet, 598)
        await fleet.wait_until(1230)
        assert (list_minutes(fleet), list_skips(node)) == ([0, 10, 15, 20], ["coalesced"])


@pytest.mark.rotate("setup")
@both_setups
@virtual
async def test_a_paused_time_does_not_overtake_run_once(setup):
    keys = {"schedule": "*/5 * * * *", "onMissed": "run-once", "catchupJitterSeconds": 300}
    async with make_fleet(setup, job(**keys), lasts=1).running() as fleet:
        node = await stay_down(fleet, 590)
        await fleet.wait_until(595)
        await node.do(Pause("job", DUE + 3600))
        await fleet.wait_until(610)
        await node.do(Resume("job"))
        await fleet.wait_until(910)
        assert list_minutes(fleet) == [0, 5, 15]
