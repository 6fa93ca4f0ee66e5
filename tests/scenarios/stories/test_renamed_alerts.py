"""What a rename ends is told, and the alert counts the same failures as the list to repair."""

import anyio
import pytest

from cronstable.api import Pause, template_variables
from tests.daemons import DUE, REPORT, virtual
from tests.gossip import Gossip
from tests.scenarios.audit.cluster import expect, list_alerts
from tests.setups import Containers, GossipCluster, OneMachine, SetUp
from tests.terminal import type_in


class SharingGossip(SetUp, Gossip):
    """Without a shared store, gossip nodes cannot catch up on an outage of them all."""

    def __init__(self, *jobs):
        super().__init__(*jobs, state="shared")


def on_setups(gossip):
    return pytest.mark.parametrize("setup", [OneMachine, Containers, pytest.param(gossip, marks=pytest.mark.release)])


def make_job(name="old", schedule="0 8 * * *", alert=(), **keys):
    alert = {"onMissed": True, **REPORT, **dict(alert)}
    return {"name": name, "command": "sync", "schedule": schedule, "alert": alert, **keys}


async def begin(site, *failing):
    def script(process):
        process.exit_code = 3 if process.at - DUE in failing else 0

    site.script = script
    await site.start_all()
    await site.wait_until(10)


async def rename(site, name, how="restart"):
    site.jobs = [{**site.jobs[0], "name": name}]
    for node in site.running_nodes[::-1]:
        await (node.reload() if how == "reload" else site.restart(node))
        await anyio.sleep(5)


async def start_after_outage(site, *jobs, how="stop"):
    for node in site.running_nodes[::-1]:
        if how == "stop":
            await node.stop()
        else:
            node.kill()
    site.jobs = jobs
    await site.wait_until(3600)
    await site.start_all()
    await site.wait_until(3720)


@pytest.mark.rotate("setup")
@on_setups(GossipCluster)
@virtual
async def test_the_end_of_a_waiting_retry_is_told(setup):
    retry = {"maximumRetries": 1, "initialDelay": 3600, "maximumDelay": 3600, "backoffMultiplier": 1}
    async with setup(make_job(onFailure={"retry": retry})).running() as site:
        await begin(site, 0)
        await rename(site, "new")
        await site.wait_until(120)
        assert list_alerts(site, "old") + list_alerts(site, "new") == ["has failed"]
        await expect(site.running_nodes[-1], 1)


@pytest.mark.rotate("how")
@on_setups(GossipCluster)
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_the_failures_under_both_names_count(setup, how):
    async with setup(make_job(schedule="0-2 8 * * *", alert={"afterFailures": 3})).running() as site:
        await begin(site, 0, 60, 120)
        await rename(site, "new", how)
        for second, alerts in ((80, []), (140, ["has failed"])):
            await site.wait_until(second)
            assert list_alerts(site, "new") == alerts
            await expect(site.running_nodes[-1], len(alerts))


@pytest.mark.parametrize("name", ["old", "new"])
@virtual
async def test_a_failure_before_a_miss_is_not_called_a_miss(name):
    job = make_job(schedule="0,5 8 * * *", alert={"afterFailures": 2})
    async with OneMachine(job).running() as site:
        await begin(site, 0)
        await start_after_outage(site, {**job, "name": name})
        assert list_alerts(site, name) == ["missed 1 run"]
        assert "failures in a row: 2" in template_variables(site.messages[0])["message"]


@pytest.mark.rotate("setup")
@on_setups(GossipCluster)
@pytest.mark.parametrize("fails_again", [True, False])
@virtual
async def test_an_alert_follows_a_rename_and_its_undoing(setup, fails_again):
    async with setup(make_job(schedule="0,1 8 * * *", alert={"repeatAfter": 150})).running() as site:
        await begin(site, *([0, 60] if fails_again else [0]))
        await rename(site, "new", "reload")
        await site.wait_until(70)
        await rename(site, "old", "reload")
        await site.wait_until(230)
        told = list_alerts(site, "old"), list_alerts(site, "new")
        if fails_again:
            assert told == (["has failed", "still needs a repair"], [])
        else:
            assert told == (["has failed"], ["has recovered"])
        for repair in (await expect(site.running_nodes[-1], int(fails_again))).commands:
            assert repair in template_variables(site.messages[-1])["message"]


@pytest.mark.rotate("setup")
@on_setups(SharingGossip)
@pytest.mark.parametrize("how", ["stop", "kill"])
@virtual
async def test_an_outage_before_the_rename_is_told_and_needs_no_force(setup, how):
    def make_jobs(suffix):
        modes = ("run-all", "skip")
        return [make_job(mode + suffix, "0,5 8 * * *", command=mode, onMissed=mode) for mode in modes]

    async with setup(*make_jobs("")).running() as site:
        await begin(site)
        await start_after_outage(site, *make_jobs("2"), how=how)
        assert site.starts[2:] == []
        assert list_alerts(site, "run-all2") == list_alerts(site, "skip2") == ["missed 1 run"]
        assert "--force" not in (await expect(site.running_nodes[-1], 2)).text


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Containers])
@virtual
async def test_an_outage_after_the_rename_is_caught_up(setup):
    async with setup(make_job(schedule="0,5 8 * * *", onMissed="run-all")).running() as site:
        await begin(site)
        await rename(site, "new", "reload")
        await start_after_outage(site, {**site.jobs[0], "schedule": "0,5,6 8 * * *"})
        assert [(each.job, each.at - DUE) for each in site.starts] == [("old", 0), ("new", 300)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Containers])
@pytest.mark.parametrize("names", ["extract mail2", "extract2 mail"])
@virtual
async def test_a_chain_is_repaired_in_its_order(setup, names):
    def make_chain(parent, child):
        keys = {"onMissed": "run-all"}
        return [make_job(parent, "5 8 * * *", **keys), {"name": child, "command": "mail", "after": parent, **keys}]

    async with setup(*make_chain("extract", "mail")).running() as site:
        await begin(site)
        await start_after_outage(site, *make_chain(*names.split()))
        await type_in(site.running_nodes[-1], "rerun --to-repair")
        await anyio.sleep(15)
        assert [each.job for each in site.starts] == names.split()
        await expect(site.running_nodes[-1], 0)


@pytest.mark.rotate("setup")
@on_setups(SharingGossip)
@virtual
async def test_a_time_that_was_paused_under_the_old_name_is_not_caught_up(setup):
    job = make_job(schedule="1 8,9 * * *", onMissed="run-all", onPaused="skip")
    async with setup(job).running() as site:
        await begin(site)
        await site.running_nodes[0].do(Pause("old", DUE + 1800))
        await anyio.sleep(5)
        await start_after_outage(site, {**job, "name": "new"})
        assert [each.at - DUE for each in site.starts] == [3660]
        await expect(site.running_nodes[-1], 0)
