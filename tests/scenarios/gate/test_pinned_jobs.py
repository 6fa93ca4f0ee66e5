"""``onNodes`` in whole daemons on virtual time."""

import anyio
import pytest

from cronstable.api import Done, Refused, RerunOccurrence, StartRun, make_judge, template_variables
from tests.daemons import DUE, virtual
from tests.scenarios.flows import ALERT, CLUSTER, Site, child, job

PINNED = {"clusterPolicy": "EveryNode", "onNodes": ["store-1"]}
PATTERN = {**PINNED, "onNodes": ["store-*"]}
NODES = ("a", "b", "store-1")


def list_runs(site):
    return sorted((start.at - DUE, start.node) for start in site.starts)


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "local", "shared"])
@pytest.mark.parametrize("on_missed", ["skip", "run-all"])
@virtual
async def test_other_nodes_neither_run_nor_miss_it(state, on_missed):
    keys = {"onMissed": on_missed} if state else {}
    site = Site(job("tape", "* * * * *", alert=ALERT, **PATTERN, **keys), election="claims", state=state)
    async with site.running():
        a, b, *stores = await site.start_all((*NODES, "store-2"))
        await site.wait_until(70)
        a.kill()
        await b.stop()
        await site.wait_until(200)
        others = [a, b, *await site.start_all("ab")]
        await site.wait_until(290)
        assert list_runs(site) == [(at, each.name) for at in range(0, 290, 60) for each in stores]
        rows = {(row.node, row.outcome.value) for node in others for row in node.get_rows("tape")}
        assert rows <= {(each.name, "success") for each in stores}
        assert (site.messages, [line for node in others for line in node.logged("tape")]) == ([], [])
        assert {node.snapshot().next_fires["tape"] for node in site.nodes if node.is_running} == {DUE + 300}
        assert len({node.snapshot().job_set_id for node in site.nodes}) == 1


@virtual
async def test_its_failure_is_an_incident_on_every_node_and_one_message():
    site = Site(job("tape", alert=ALERT, **PINNED), child("label", "tape", **PINNED), bad={("tape", 0)}, **CLUSTER)
    async with site.running():
        a, _, store = await site.start_all(NODES)
        await site.wait_until(60)
        assert (await site.judge("tape"), site.subjects) == ("failing", ["Cron job 'tape' has failed"])
        site.bad.clear()
        for command in (StartRun("tape"), StartRun("tape", force=True), RerunOccurrence("tape", DUE)):
            assert await a.do(command) == Refused("it does not run on this node; start it on store-1")
        assert isinstance(await store.do(RerunOccurrence("tape", DUE)), Done)
        await anyio.sleep(60)
        assert [(start.job, start.node) for start in site.starts[1:]] == [("tape", "store-1"), ("label", "store-1")]
        assert (await site.judge("tape"), site.subjects[1:]) == ("ok", ["Cron job 'tape' has recovered"])


@pytest.mark.rotate("keys")
@pytest.mark.parametrize("keys", [PINNED, PATTERN])
@pytest.mark.parametrize(("event", "told_by"), [("killed", 620), ("stopped", 780), ("never started", 1220)])
@virtual
async def test_an_occurrence_without_a_node_is_reported_once_it_cannot_start_late(keys, event, told_by):
    site = Site(job("tape", "*/10 * * * *", alert=ALERT, **keys), **CLUSTER)
    site.at = DUE + 100
    async with site.running():
        a, b = await site.start_all("ab")
        if event != "never started":
            store = await site.start("store-1", wait=30)
            store.kill() if event == "killed" else await store.stop()
        await site.wait_until(590)
        await b.snapshot().cluster_runs.refresh()
        health = make_judge(b.snapshot(), None).judge(b.snapshot().jobs["tape"])
        missing = f"no node that matches {keys['onNodes'][0]} is up"
        assert (health.name, health.note, site.messages) == ("blocked", missing, [])
        assert "sees no such node up" in (await a.do(StartRun("tape"))).reason
        await site.wait_until(told_by)
        assert missing in template_variables(site.messages[0])["message"]
        await site.wait_until(1300)
        assert (len(site.messages), site.starts) == (1, [])
        await site.start("store-1")
        await site.wait_until(1900)
        assert (await site.judge("tape"), site.subjects[-1]) == ("ok", "Cron job 'tape' has recovered")


@virtual
async def test_a_restart_that_catches_up_is_not_reported():
    site = Site(job("tape", alert=ALERT, onMissed="run-once", **PINNED), **CLUSTER)
    site.at = DUE - 200
    async with site.running():
        *_, store = await site.start_all(NODES)
        await site.wait_until(-5)
        await store.stop()
        await site.wait_until(20)
        await site.start("store-1")
        await site.wait_until(300)
        assert (list_runs(site), site.messages) == ([(0, "store-1")], [])


@virtual
async def test_an_edit_moves_it_to_another_node():
    site = Site(job("tape", "* * * * *", alert=ALERT, onMissed="run-all", **PINNED), **CLUSTER)
    async with site.running():
        nodes = await site.start_all(NODES)
        for second, name in ((150, "b"), (270, "store-1")):
            await site.wait_until(second)
            for node in nodes:
                await node.reload({**site.jobs[0], "onNodes": [name]})
        await site.wait_until(330)
        wanted = ["store-1"] * 3 + ["b"] * 2 + ["store-1"]
        assert (list_runs(site), site.messages) == ([(60 * i, name) for i, name in enumerate(wanted)], [])


@pytest.mark.parametrize(
    ("jobs", "node", "error"),
    [
        (
            [job("tape", onNodes=["store-1"])],
            "a",
            "replace `onNodes` and `command` with `ssh: ",
        ),
        ([job("tape", **PINNED), child("label", "tape", clusterPolicy="EveryNode")], "a", "the same `onNodes`"),
        ([job("tape", **{**PINNED, "onNodes": []})], "a", "onNodes"),
        ([job("tape", env_file="/nowhere/tape.env", **PINNED)], "store-1", "tape.env"),
        ([job("tape", env_file="/nowhere/tape.env", user="tape-operator", **PINNED)], "a", None),
    ],
)
@virtual
async def test_validation_knows_where_the_job_runs(jobs, node, error):
    async with Site(*jobs, **CLUSTER).running() as site:
        result = site.load(node)
        assert (result.config is not None) if error is None else (error in repr(result.findings) and not result.config)
