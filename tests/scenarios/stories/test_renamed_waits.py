"""An occurrence that waits while its job is renamed runs once under the new name, or is reported as missed."""

import json

import anyio
import pytest

from cronstable.api import template_variables
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.audit.cluster import expect
from tests.setups import GossipCluster, Guide, OneMachine
from tests.terminal import type_in

NIGHT = "0 8 * * *"
KEYS = {"onMissed": "run-all", "concurrencyPolicy": "Queue", "alert": {"onMissed": True, **REPORT}}


def make_job(name, **keys):
    """A 2 at the end of the name makes a rename."""
    return {"name": name, "command": name.removesuffix("2"), "workingDirectory": "/", **KEYS, **keys}


def make_chain(invoice="invoice", charge="charge", receipt="receipt", **keys):
    return [
        make_job(invoice, schedule=NIGHT),
        make_job(charge, after=invoice, **keys),
        make_job(receipt, after=charge),
        make_job("tidy", after=[{"job": receipt, "when": "always"}]),
    ]


async def begin(site):
    def script(process):
        process.lasts = 90 if (process.job, process.at) == ("invoice", DUE) else 3

    site.script = script
    await site.start_all()
    await site.wait_until(10)


async def roll_out(site, jobs, how="reload"):
    site.jobs = jobs
    for node in site.running_nodes[::-1]:
        await (node.reload() if how == "reload" else site.restart(node))
        await anyio.sleep(5)


async def expect_runs(site, *names):
    await site.wait_until(70)
    await expect(site.running_nodes[-1], 0)
    await site.wait_until(200)
    assert [each.job for each in site.starts] == ["invoice", *names]
    assert site.starts[1].when >= DUE + 90
    assert not list_alerts(site)
    await expect(site.running_nodes[-1], 0)


def list_alerts(site):
    return [template_variables(each)["subject"] for each in site.messages]


@pytest.mark.rotate("how")
@pytest.mark.parametrize("setup", [OneMachine, Guide])
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize("names", ["invoice charge2 receipt", "invoice2 charge2 receipt2"])
@virtual
async def test_a_chain_goes_on_in_its_order(setup, how, names):
    async with setup(*make_chain()).running() as site:
        await begin(site)
        await roll_out(site, make_chain(*names.split()), how)
        await expect_runs(site, *names.split()[1:], "tidy")
        assert "renamed before it started" in (await type_in(site.running_nodes[0], "runs charge2")).text
        for node in site.running_nodes:
            assert "not configured" not in (await type_in(node, "why charge2")).text


@pytest.mark.parametrize("keeps_edit", [False, True])
@virtual
async def test_the_next_leader_runs_it_once_under_the_name_that_it_has(keeps_edit):
    async with Guide(*make_chain()).running() as site:
        await begin(site)
        leader = await site.wait_for_leader()
        site.jobs = make_chain(charge="charge2")
        for node in site.running_nodes if keeps_edit else [leader]:
            await node.reload()
        await anyio.sleep(5)
        await leader.stop()
        await expect_runs(site, "charge2" if keeps_edit else "charge", "receipt", "tidy")


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_a_queued_occurrence_follows_the_active_run(setup):
    async with setup(make_job("invoice", schedule="0,5 0 8 * * * *")).running() as site:
        await begin(site)
        await roll_out(site, [{**site.jobs[0], "name": "invoice2"}])
        await expect_runs(site, "invoice2")


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide])
@virtual
async def test_an_occurrence_goes_on_waiting_for_its_pool(setup):
    invoice, old, new = (make_job(name, schedule=NIGHT, pool="db") for name in ("invoice", "dump", "dump2"))
    async with setup(invoice, old, pools={"db": {"limit": 1}}).running() as site:
        await begin(site)
        await roll_out(site, [invoice, new])
        await expect_runs(site, "dump2")


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide])
@pytest.mark.parametrize("keys", [{"onlyIfLastSucceeded": True}, {"startingDeadlineSeconds": 600}])
@virtual
async def test_a_wait_that_cannot_go_on_is_told(setup, keys):
    async with setup(*make_chain(**keys)[:3]).running() as site:
        await begin(site)
        await roll_out(site, make_chain(charge="charge2", **keys)[:3])
        await site.wait_until(200)
        assert len(site.starts) == 1
        assert len([each for each in list_alerts(site) if "'charge2'" in each]) == 1, list_alerts(site)
        assert "renamed from charge while it waited" in (await expect(site.running_nodes[-1], 2)).text


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide])
@virtual
async def test_a_stop_right_after_the_rename_is_not_silent(setup):
    async with setup(*make_chain()[:2]).running() as site:
        await begin(site)
        leader = await site.wait_for_leader()
        site.jobs = make_chain(charge="charge2")[:2]
        await leader.reload()
        await anyio.sleep(0.3)
        await site.restart(leader)
        await site.wait_until(200)
        assert len(site.starts[1:]) + len(list_alerts(site)) == 1


@virtual
async def test_diff_names_the_wait(tmp_path):
    async with OneMachine(*make_chain()).running() as site:
        await begin(site)
        jobs = [{key: job[key] for key in job if key != "alert"} for job in make_chain(charge="charge2")]
        (tmp_path / "new.yaml").write_text(json.dumps({"jobs": jobs}))
        said = (await type_in(site.running_nodes[0], f"diff {tmp_path}/new.yaml")).text
        assert "charge: it waits to start" in said
        assert "receipt: it waits" not in said
