"""`dismiss --succeeded` confirms what may have run, for several jobs and times."""

import json
import re
from contextlib import asynccontextmanager

import anyio
import click
import pytest

from cronstable.model import confirmations
from cronstable_daemon.builtin.web.endpoints import periods
from cronstable_daemon.cli.remote.repair import confirm_list, dismiss
from tests.daemons import DUE, virtual
from tests.scenarios.access.sites import CONTROL, StoreSite
from tests.scenarios.audit.cluster import expect, job, running
from tests.setups import GossipCluster, Guide, OneMachine
from tests.terminal import type_in

ONCE, THRICE = "0 8 * * *", "0-2 8 * * *"
EACH = {"onMissed": "run-all", "concurrencyPolicy": "Queue"}
BILLING = job("receipts", after="charge"), job("charge", after="invoice"), job("invoice", THRICE, **EACH)
STEPS = "invoice", "charge", "receipts"
PERIOD = "--from 08:00 --to 08:02 --succeeded"


@asynccontextmanager
async def restored(*jobs, failing=(), restarts=True):
    """Yield a follower of a cluster whose store has forgotten the nights 1 and 2."""
    async with Guide(*jobs).running() as site:
        site.machines, site.failing = "ab", set(failing)
        await site.start_all()
        await site.wait_until(30)
        dump = site.state_server.dump()
        await site.wait_until(140)
        for node in site.running_nodes if restarts else ():
            node.kill()
        site.state_server.restore(dump)
        site.starts.clear()
        if restarts:
            await site.start_all()
        await site.wait_until(220)
        yield next(node for node in site.running_nodes if not node.leads)


async def interrupt(site):
    """Kill all nodes during the first night, and start them again."""
    site.lasts = 20
    nodes = await site.start_all()
    await site.wait_until(8)
    for node in nodes:
        node.kill()
    site.lasts = 1
    site.starts.clear()
    nodes = await site.start_all()
    await site.wait_until(130)
    return nodes


async def confirm(node, arguments, code=0):
    """Return the job and the night of each confirmation, and the output."""
    result = await type_in(node, f"dismiss {arguments}")
    assert result.code == code, result.text
    await anyio.sleep(6)
    found = re.findall(r"\] (\S+) for \S+ 08:(\d\d)", result.text)
    return [(name, int(night)) for name, night in found], result.text


@virtual
async def test_one_command_confirms_thirty_jobs_and_two_nights():
    exports = [job(f"export-{number}", THRICE, **EACH) for number in range(17)]
    caches = [job(f"cache-{number}", THRICE) for number in range(10)]
    async with restored(*BILLING, *exports, *caches) as node:
        await expect(node, 50)
        status = (await type_in(node, "status")).text
        assert "30 jobs, 30 may have run\n" in status
        assert status.count("\nmay have run") == 30
        done, _ = await confirm(node, f"'*' {PERIOD}")
        assert len(done) == 60
        assert [each for each in done if each[0] in STEPS] == [(name, night) for night in (1, 2) for name in STEPS]
        await expect(node, 0)
        assert (await type_in(node, "audit --since 08:00")).code == 0
        assert (await confirm(node, f"'*' {PERIOD}"))[0] == node.fleet.starts == []


@pytest.mark.parametrize("keys", [{}, {"onUnfinishedClaim": "rerun"}])
@virtual
async def test_other_nights_and_children_are_neither_confirmed_nor_started(keys):
    async with restored(*(each | keys for each in BILLING)) as node:
        done, text = await confirm(node, "'inv*' --scheduled-at 08:01 --succeeded")
        assert (done, node.fleet.starts) == ([("invoice", 1)], [])
        assert "neither confirmed nor started: charge, receipts" in text
        await expect(node, 5)


@virtual
async def test_a_failure_in_memory_or_in_the_dump_is_left_out_with_its_children():
    async with restored(*BILLING, failing=["invoice"], restarts=False) as node:
        done, text = await confirm(node, f"'*' {PERIOD}", code=1)
        assert (done, node.fleet.starts) == ([], [])
        assert re.search(r"not in the plan: invoice .*\(failed", text)
        assert re.search(r"not in the plan: invoice .*\(an attempt has failed", text)
        assert re.search("3 to repair: [^;]*; 1 may have run", (await type_in(node, "status invoice")).text)
        await confirm(node, "invoice --scheduled-at 08:00 --succeeded")
        assert (await confirm(node, f"'*' {PERIOD}", code=1))[0] == [("charge", 0), ("receipts", 0)]


@virtual
async def test_a_failure_during_the_question_ends_only_its_chain(monkeypatch):
    async with restored(*BILLING, job("export", THRICE, **EACH)) as node:
        _, text = await confirm(node, f"'*' {PERIOD} --dry-run --json")
        node.fleet.failing = {"invoice"}
        await type_in(node, "rerun invoice --scheduled-at 08:01 --force --wait")
        with monkeypatch.context() as patch:
            patch.setattr(confirm_list, "fetch_plan", lambda *_: json.loads(text[text.index("{") :]))
            done, text = await confirm(node, f"'*' {PERIOD}", code=1)
        assert done == [("export", 1), ("export", 2)]
        assert "has a known result (failed" in text
        assert (await confirm(node, f"'*' {PERIOD}", code=1))[0] == [(name, 2) for name in STEPS]


@virtual
async def test_a_long_period_takes_several_commands(monkeypatch):
    monkeypatch.setattr(periods, "PLANNED_PER_JOB", 1)
    monkeypatch.setattr(confirmations, "MAX_UNLISTED", 0)
    async with restored(job("export", THRICE, **EACH), job("cache", THRICE)) as node:
        assert (await confirm(node, f"'*' {PERIOD}", code=1))[0] == [("export", 1), ("cache", 2)]
        assert (await confirm(node, f"'*' {PERIOD}"))[0] == [("export", 2)]


@virtual
async def test_a_terminal_asks_and_a_child_that_has_not_run_starts(monkeypatch):
    monkeypatch.setattr(dismiss, "can_ask", lambda: True)
    monkeypatch.setattr(click, "confirm", lambda *_, **__: False)
    async with OneMachine(job("charge", ONCE, **EACH), job("mail", after="charge")).running() as site:
        (node,) = await interrupt(site)
        assert "it was blocked by charge" in (await confirm(node, f"'*' {PERIOD}", code=1))[1]
        assert (await confirm(node, f"'*' {PERIOD} --yes"))[0] == [("charge", 0)]
        assert [each.job for each in site.starts] == ["mail"]
        await expect(node, 0)


@pytest.mark.parametrize("keys", [EACH, {}])
@virtual
async def test_a_child_whose_repair_is_forgotten_does_not_start(keys):
    async with Guide(job("charge", ONCE, **keys), job("mail", after="charge")).running() as site:
        site.machines = "a"
        (node,) = await interrupt(site)
        dump = site.state_server.dump()
        await type_in(node, "rerun charge --force --wait")
        await site.wait_until(200)
        node.kill()
        site.state_server.restore(dump)
        node = await site.start(wait=60)
        await confirm(node, f"'*' {PERIOD}")
        await expect(node, 0)
        assert [each.job for each in site.starts] == ["charge", "mail"]


@virtual
async def test_gossip_confirms_the_runs_of_each_node_and_tells_of_a_silent_one():
    jobs = job("charge", ONCE, **EACH), job("clean", ONCE, clusterPolicy="EveryNode")
    async with GossipCluster(*jobs, at=DUE - 60).running() as site:
        _, node, other = await interrupt(site)
        assert (await type_in(node, "status")).text.count("1 may have run") == 4
        assert sorted((await confirm(node, f"'*' {PERIOD}"))[0]) == [("charge", 0), *[("clean", 0)] * 3]
        await expect(node, 0)
        site.disconnect(other)
        assert "the list is incomplete" in (await confirm(node, f"charge {PERIOD}", code=3))[1]


@virtual
async def test_a_limited_token_gets_a_plan_of_its_own_jobs():
    tokens = {"web": {**CONTROL, "jobs": ["web-*"]}}
    async with StoreSite(job("web-cache", ONCE), job("billing", ONCE), tokens=tokens).running() as site:
        _, node = await interrupt(site)
        plan = await site.ask(node, "web", "/audit/confirm-plan?job=*")
        assert [queue[0]["job"] for queue in plan.json["queues"]] == ["web-cache"]
        assert "billing" not in plan.text


@virtual
async def test_an_unclear_selection_is_refused():
    async with running("alone", job("a", ONCE), job("b", ONCE, timezone="Asia/Tokyo")) as (_, node):
        for line in "a b --reason x", "a b --succeeded", f"a b {PERIOD}", f"a {PERIOD} --node a":
            await confirm(node, line, code=2)
        assert "no job matches 'c'" in (await confirm(node, "a c --scheduled-at 07:00 --succeeded", code=1))[1]
