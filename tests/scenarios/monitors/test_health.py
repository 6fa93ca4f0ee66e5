"""The health of jobs and of the cluster, and the messages about it, in whole daemons on virtual time."""

import math

import anyio
import pytest

from cronstable.api import (
    CancelRun,
    Drain,
    QuorumLoss,
    Report,
    RerunOccurrence,
    StartRun,
    make_judge,
    template_variables,
)
from cronstable_daemon.builtin.web.documents.health import count_nodes, list_problems, summarize_health
from cronstable_daemon.builtin.web.documents.troubles import list_troubles
from cronstable_daemon.cli.remote.status_summary import format_summary
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.flows import ALERT, CLUSTER, Site, child, job

RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 600, "maximumDelay": 600, "backoffMultiplier": 1}}


async def describe_nodes(node):
    await node.snapshot().cluster_runs.refresh()
    summary = {"node_name": node.snapshot().node_name, **count_nodes(node.snapshot())}
    summary["troubles"] = list_troubles(summary)
    return format_summary(summary, [])[0].text


@pytest.mark.rotate("successes")
@pytest.mark.parametrize(
    "keys",
    [
        {"concurrencyPolicy": "Forbid"},
        {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"},
        {"concurrencyPolicy": "Queue"},
        {"pool": "db"},
    ],
)
@pytest.mark.parametrize("successes", [0, 1, 3])
@virtual
async def test_a_hung_run_is_stuck_and_reported_once(keys, successes):
    site = Site(job("backup", "*/12 * * * * * *", alert=ALERT, **keys), pools={"db": {"limit": 1}}, **CLUSTER)
    site.at, site.lasts = DUE - 11, 2
    async with site.running():
        leader, _ = await site.start_all()
        await site.wait_until(12 * successes - 5)
        site.lengths["backup"] = math.inf
        await site.wait_until(12 * successes + 30)
        assert (await site.judge("backup"), site.subjects) == ("running", [])
        await site.wait_until(12 * successes + (54 if successes else 138))
        assert (await site.judge("backup"), site.subjects) == ("stuck", ["Cron job 'backup' is stuck"])
        assert "to end it: cronstable cancel backup" in template_variables(site.messages[0])["message"]
        await anyio.sleep(60)
        assert (await site.judge("backup"), len(site.messages)) == ("stuck", 1)
        site.lengths["backup"] = 1
        await leader.do(CancelRun("backup"))
        await anyio.sleep(16)
        assert (await site.judge("backup"), site.subjects[1:]) == ("ok", ["Cron job 'backup' has recovered"])


@virtual
async def test_a_job_that_always_outlasts_its_period_is_not_stuck():
    site = Site(
        job("sync", "*/5 * * * * * *", alert=ALERT, concurrencyPolicy="Forbid"), lengths={"sync": 42}, **CLUSTER
    )
    async with site.running():
        await site.start_all()
        await site.wait_until(200)
        assert (await site.judge("sync"), site.messages) == ("running", [])


@virtual
async def test_a_missed_run_stays_an_incident_until_it_is_repaired():
    site = Site(job("export", "30 * * * *", alert=ALERT), child("mail", "export"), **CLUSTER)
    site.sections["web"] = {"listen": ["unix:///nowhere/web.sock"], "publicUrl": "https://cron.example.org/"}
    site.at = DUE + 1650
    async with site.running():
        nodes = await site.start_all()
        await site.wait_until(1700)
        for node in nodes:
            await node.stop()
        await site.wait_until(3000)
        _, follower = await site.start_all()
        await anyio.sleep(30)
        assert await site.judge("export") == "missed"
        lines = template_variables(site.messages[0])["message"].splitlines()
        assert lines[1] == "scheduled for: 2027-01-15T08:30:00+00:00"
        assert lines[3:7] == [
            "to repair: cronstable rerun export --scheduled-at 2027-01-15T08:30:00+00:00",
            "blocks: mail",
            f"node: {site.messages[0].node}",
            f"details: https://cron.example.org/#/jobs/job/export/why/{DUE + 1800}",
        ]
        await follower.do(RerunOccurrence("export", DUE + 1800))
        await anyio.sleep(40)
        assert [await site.judge(name) for name in ("export", "mail")] == ["ok", "ok"]


@virtual
async def test_a_failure_blocks_only_the_descendants_that_need_its_success():
    jobs = [
        job("pay", alert=ALERT),
        child("receipt", "pay"),
        child("mail", "receipt"),
        child("undo", {"job": "pay", "when": "failure"}),
        job("fine"),
        child("rescue", {"job": "fine", "when": "failure"}),
        job("again", onFailure=RETRY),
    ]
    site = Site(*jobs, bad={("pay", 0), ("again", 0)}, **CLUSTER)
    async with site.running():
        leader, _ = await site.start_all()
        await site.wait_until(60)
        wanted = ["failing", "blocked", "blocked", "ok", "ok", "ok", "retrying"]
        assert [await site.judge(each["name"]) for each in jobs] == wanted
        assert [message.blocked for message in site.messages] == [("receipt", "mail")]
        await leader.do(StartRun("pay"))
        await anyio.sleep(3)
        assert await site.judge("pay") == "failing"


@virtual
async def test_a_dead_node_is_missing_and_a_replaced_one_is_not():
    async with Site(job("idle"), **CLUSTER).running() as site:
        a, b, c = await site.start_all("abc")
        await site.wait_until(20)
        await c.stop()
        d = await site.start("d")
        await d.do(Drain())
        await site.wait_until(120)
        assert await describe_nodes(a) == "3 of 3 nodes up; d drained"
        await site.wait_until(150)
        b.kill()
        await anyio.sleep(65)
        assert [await describe_nodes(each) for each in (a, d)] == [
            "2 of 3 nodes up; b silent since 2027-01-15 08:02 UTC; d drained"
        ] * 2


@virtual
async def test_stopped_nodes_are_missing_once_no_other_node_can_lead():
    async with Site(job("idle"), **CLUSTER).running() as site:
        a, b, c = await site.start_all("abc")
        await site.wait_until(20)
        await c.do(Drain())
        await a.stop()
        await site.wait_until(40)
        assert await describe_nodes(c) == "2 of 2 nodes up; c drained"
        await b.stop()
        await site.wait_until(60)
        assert await describe_nodes(c) == "1 of 3 nodes up; a stopped; b stopped; c drained"


@pytest.mark.parametrize("lived", [1, 8, 100])
@virtual
async def test_the_run_of_a_dead_follower_is_reported_within_a_minute(lived):
    site = Site(job("migrate", "@manual", onFailure=REPORT), lengths={"migrate": math.inf}, **CLUSTER)
    async with site.running():
        _, follower = await site.start_all()
        await site.wait_until(100)
        await follower.do(StartRun("migrate"))
        await anyio.sleep(lived)
        follower.kill()
        await anyio.sleep(60)
        assert [message.record.interrupted for message in site.messages if isinstance(message, Report)] == [True]


@pytest.mark.parametrize("trouble", ["drained", "outage", "never joined"])
@virtual
async def test_a_node_that_sees_no_leader_says_so_once(trouble):
    site = Site(job("pay"), notify={"events": ["quorum_loss"], **REPORT}, **CLUSTER)
    async with site.running():
        a = await site.start("a", wait=0)
        a.election_down = trouble == "never joined"
        if trouble != "never joined":
            b = await site.start("b", wait=10)
            await a.do(Drain())
            await anyio.sleep(60)
            assert (site.messages, list_problems(a.snapshot())) == ([], [])
            b.kill()
            a.election_down = trouble == "outage"
        await anyio.sleep(30)
        assert len(site.messages) == 1
        await anyio.sleep(120)
        (message,) = site.messages
        assert isinstance(message, QuorumLoss)
        assert ("the filesystem store" in message.detail) == (trouble != "drained")
        assert site.subjects == [
            "no node leads" if trouble == "drained" else "node a has lost contact with the cluster"
        ]
        health = make_judge(a.snapshot()).judge(a.snapshot().jobs["pay"])
        cause = "nobody leads" if trouble == "drained" else "this node has no contact with the cluster's store"
        assert (health.name, health.note) == ("blocked", cause)
        problem = "no node leads" if trouble == "drained" else "no contact with the cluster's store (filesystem)"
        assert list_problems(a.snapshot()) == [problem]


@virtual
async def test_a_job_that_is_running_during_an_outage_is_not_blocked():
    site = Site(job("backup"), job("pay"), lengths={"backup": math.inf}, **CLUSTER)
    async with site.running():
        a = await site.start("a")
        await site.wait_until(5)
        a.election_down = True
        await anyio.sleep(30)
        assert (await site.judge("backup"), await site.judge("pay")) == ("running", "blocked")


@virtual
async def test_a_failing_job_that_only_another_node_has_is_counted():
    site = Site(job("shared"), bad={("tape", 0)}, **CLUSTER)
    async with site.running():
        a = await site.start("a")
        site.jobs.append(job("tape", clusterPolicy="EveryNode"))
        await site.start("b")
        await site.wait_until(120)
        await a.snapshot().cluster_runs.refresh()
        assert summarize_health(a.snapshot(), None) == {"health": {"ok": 1, "failing": 1}, "to_repair": 1}
