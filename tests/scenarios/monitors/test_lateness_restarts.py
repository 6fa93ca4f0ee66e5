"""The ``sla`` limits through restarts, pauses and changes of the leader. ``scenarios/week`` has the single events."""

import pytest

from cronstable.api import Done, Drain, Pause, StartRun
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.paging_site import PAGER, edit_all, run_with_pager
from tests.setups import SETUPS, Containers, GossipCluster, Guide, OneMachine


def make_job(schedule="0 8 * * *", **sla):
    return {"name": "backup", "command": "backup", "schedule": schedule, "sla": sla, "onLate": REPORT}


def list_told(site):
    """Return the check and the second of each message."""
    return [(each.facts.check, int(each.record.finished_at - DUE)) for each in site.messages]


@pytest.mark.rotate("setup", "schedule")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("schedule", ["0 8 * * *", "@manual"], ids=["after a success", "without any"])
@virtual
async def test_frequent_restarts_neither_hide_nor_repeat_a_missing_success(schedule, setup):
    async with run_with_pager(setup(make_job(schedule, maxTimeSinceSuccessSeconds=170))) as site:
        for second in (70, 130, 190, 250):
            await site.wait_until(second)
            await edit_all(site, *site.jobs, by="rollout")
        await site.wait_until(310)
    assert list_told(site) == [("maxTimeSinceSuccess", 180)]


@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@virtual
async def test_each_node_shows_a_breach_and_the_next_leader_does_not_repeat_it(setup):
    async with run_with_pager(setup(make_job(maxTimeSinceSuccessSeconds=50))) as site:
        await site.wait_until(70)
        assert all("backup" in node.snapshot().late for node in site.running_nodes)
        await (await site.wait_for_leader()).stop()
        await site.wait_until(190)
    assert list_told(site) == [("maxTimeSinceSuccess", 60)]


@pytest.mark.parametrize("is_restarted", [False, True])
@virtual
async def test_a_pause_subtracts_only_its_own_length(is_restarted):
    async with run_with_pager(OneMachine(make_job(maxTimeSinceSuccessSeconds=170))) as site:
        await site.wait_until(100)
        await site.nodes[0].do(Pause("backup", DUE + 160))
        await site.wait_until(170)
        if is_restarted:
            await site.restart(site.nodes[0])
        await site.wait_until(370)
    assert list_told(site) == [("maxTimeSinceSuccess", 240)]


@virtual
async def test_the_count_begins_anew_when_a_job_is_enabled_again():
    job = make_job("0,2 8 * * *", maxTimeSinceSuccessSeconds=100, lateAfterSeconds=30)
    async with run_with_pager(OneMachine(job)) as site:
        await site.wait_until(10)
        await edit_all(site, {**job, "enabled": False})
        await site.wait_until(170)
        await edit_all(site, job, by="down")
        await site.wait_until(310)
    assert list_told(site) == [("maxTimeSinceSuccess", 300)]


@virtual
async def test_a_new_schedule_owes_no_earlier_start():
    async with run_with_pager(OneMachine(make_job(lateAfterSeconds=30))) as site:
        await site.wait_until(130)
        await edit_all(site, make_job("1 8 * * *", lateAfterSeconds=30), by="down")
        await site.wait_until(250)
    assert site.messages == []


@virtual
async def test_a_new_container_owes_no_run_from_before_its_start():
    job = {**make_job(maxTimeSinceSuccessSeconds=200, lateAfterSeconds=30), "clusterPolicy": "EveryNode"}
    async with run_with_pager(Containers(job)) as site:
        await site.wait_until(130)
        await edit_all(site, job, by="rollout")
        await site.wait_until(310)
    assert site.messages == []


@pytest.mark.parametrize(("setup", "how"), [(Guide, "drain"), (GossipCluster, "stop")])
@virtual
async def test_a_former_leader_reports_its_long_run_and_closes_the_page(setup, how):
    async with run_with_pager(setup({**make_job(maxRuntimeSeconds=30), "onLate": PAGER}, lasts=150)) as site:
        await site.wait_until(10)
        leader = await site.wait_for_leader()
        if how == "drain":
            assert isinstance(await leader.do(Drain()), Done)
        else:
            leader.request_stop()
        await site.wait_until(130)
        assert "backup" in leader.snapshot().late
        await site.wait_until(250)
    assert site.pages == [("backup", "open"), ("backup", "close")]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@pytest.mark.parametrize(
    ("sla", "bad_run", "good_run"),
    [({"minRuntimeSeconds": 5}, 1, 10), ({"maxRuntimeSeconds": 5}, 20, 1)],
    ids=["short runs", "long runs"],
)
@virtual
async def test_only_a_success_within_the_limits_closes_the_page(sla, bad_run, good_run, setup):
    async with run_with_pager(setup({**make_job("* * * * *", **sla), "onLate": PAGER}, lasts=bad_run)) as site:
        await site.wait_until(175)
        assert site.pages == [("backup", "open")]
        site.lasts = good_run
        await site.wait_until(245 if "maxRuntimeSeconds" in sla else 195)
        assert site.pages == [("backup", "open"), ("backup", "close")]


@pytest.mark.parametrize("is_paused", [False, True])
@virtual
async def test_the_page_of_a_long_run_stays_open_until_that_run_ends(is_paused):
    job = {**make_job("0-2 8 * * *", maxRuntimeSeconds=30), "onLate": PAGER}
    async with run_with_pager(OneMachine(job, lasts=200)) as site:
        await site.wait_until(10)
        site.lasts = 1
        await site.wait_until(150)
        if is_paused:
            await site.nodes[0].do(Pause("backup", DUE + 3600))
        await site.wait_until(195)
        assert site.pages == [("backup", "open")]
        await site.wait_until(205)
        assert site.pages == [("backup", "open"), ("backup", "close")]


@pytest.mark.parametrize("hook", ["alert", "onFailure"])
@virtual
async def test_the_end_of_a_failure_leaves_the_page_of_a_breach_open(hook):
    job = {**make_job("* * * * *", minRuntimeSeconds=5), "onLate": PAGER, hook: PAGER}
    async with run_with_pager(OneMachine(job, lasts=1)) as site:
        for second, failing in ((70, {"backup"}), (130, set())):
            await site.wait_until(second)
            site.failing = failing
        await site.wait_until(190)
        site.lasts = 10
        assert site.pages == [("backup", "open")] * 2
        await site.wait_until(255)
        assert site.pages[2:] == [("backup", "close")]


@virtual
async def test_an_alert_names_the_last_success_on_any_node():
    job = {"name": "backup", "command": "backup", "schedule": "@manual", "alert": REPORT}
    async with run_with_pager(GossipCluster(job)) as site:
        a, b, _ = site.running_nodes
        for second, node in ((0, b), (20, a), (40, b)):
            await site.wait_until(second)
            site.failing = {"backup"} if second == 40 else set()
            await node.do(StartRun("backup"))
        await site.wait_until(50)
    assert [round(each.alert.last_success_at - DUE) for each in site.messages] == [20]
