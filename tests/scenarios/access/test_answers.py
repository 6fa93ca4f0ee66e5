"""A request changes only what it names, and an answer says what has happened and what the node cannot know."""

import math

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.scenarios.access.sites import CONTROL, SITES, StoreSite, Web, job
from tests.setups import Guide
from tests.terminal import type_in

TOKENS = {"ops": CONTROL}
RETRY = {"retry": {"maximumRetries": 3, "initialDelay": 60, "maximumDelay": 60, "backoffMultiplier": 1}}


async def ask(site, node, path, body=None):
    return (await site.ask(node, "ops", path, body)).json


async def list_running(site, node):
    await anyio.sleep(6)
    return [run["run_id"] for run in (await ask(site, node, "/jobs/sync")).get("running_on", ())]


@pytest.mark.parametrize("kind", SITES)
@virtual
async def test_a_cancel_that_names_a_run_spares_the_others_on_each_node(kind):
    async with SITES[kind](job("sync", "@yearly"), job("other", "@yearly"), tokens=TOKENS).running() as site:
        site.script = lambda process: setattr(process, "lasts", math.inf)
        a, b = (await site.start_all())[:2]
        await site.wait_until(10)
        runs = [(await ask(site, node, "/jobs/sync/start", {}))["run_id"] for node in (a, a, b, b)]
        assert (await ask(site, b, "/jobs/other/cancel/runs", {"runs": runs}))["code"] == "not-running"
        assert (await ask(site, b, "/jobs/sync/cancel/runs", {"runs": runs[::2]}))["instances"] == 2
        assert sorted(await list_running(site, b)) == sorted(runs[1::2])
        stale = await ask(site, b, "/jobs/sync/cancel/runs", {"runs": runs[::2], "pending": True})
        assert (stale["code"], len(await list_running(site, b))) == ("not-running", 2)
        assert (await ask(site, b, "/jobs/sync/cancel/runs", {}))["code"] == "bad-field"


@pytest.mark.parametrize("cancels", ["the waiting retry", "the run of the retry"])
@virtual
async def test_a_retry_on_another_node_is_cancelled_only_if_it_is_named(cancels):
    async with StoreSite(job("sync", onFailure=RETRY), tokens=TOKENS).running() as site:
        site.script = lambda process: vars(process).update(lasts=20, exit_code=1)
        _, b = await site.start_all()
        await site.wait_until(5)
        first = await list_running(site, b)
        await site.wait_until(30)
        assert (await ask(site, b, "/jobs/sync/cancel/runs", {"runs": first}))["code"] == "not-running"
        body = {"runs": [], "pending": True}
        if cancels == "the run of the retry":
            await site.wait_until(82)
            assert (await ask(site, b, "/jobs/sync/cancel/runs", body))["code"] == "not-running"
            body = {"runs": await list_running(site, b)}
        assert "cancelled" in await ask(site, b, "/jobs/sync/cancel/runs", body)
        await site.wait_until(400)
        assert len(site.starts) == (1 if cancels == "the waiting retry" else 2)


@virtual
async def test_a_resume_counts_and_records_only_the_jobs_that_were_paused():
    async with StoreSite(*map(job, "abcd"), tokens=TOKENS).running() as site:
        node, _ = await site.start_all()
        for begin, end in (("pause", "resume"), ("mute", "unmute")):
            await ask(site, node, f"/{begin}", {"jobs": ["b"]})
            assert (await ask(site, node, f"/{end}", {"jobs": [*"abcd"]}))["count"] == 1
        actions, _ = await site.list_actions(node, "ops")
        assert [each["jobs"] for each in actions] == [["b"]] * 4
        await ask(site, node, "/pause", {"jobs": ["b", "c"]})
        assert "resumed 2 jobs" in str(await type_in(node, "resume --all"))


@pytest.mark.parametrize(("seconds", "hours"), [(10, 0), (7200, 2), (7300, 3)])
@virtual
async def test_a_paused_job_says_when_it_will_really_run(seconds, hours):
    async with StoreSite(job("sync"), tokens=TOKENS).running() as site:
        node, _ = await site.start_all()
        await ask(site, node, "/jobs/sync/pause", {"durationSeconds": seconds})
        (entry,) = await ask(site, node, "/jobs")
        assert entry["next_after_pause"] == DUE + hours * 3600
        if hours:
            assert f"in {hours} h" in str(await type_in(node, "status"))


class GuideSite(Web, Guide):
    pass


@virtual
async def test_a_node_without_its_store_calls_the_others_unknown_and_warns_of_prefer_leader_jobs():
    async with GuideSite(job("sync", "@yearly", clusterPolicy="PreferLeader"), tokens=TOKENS).running() as site:
        node, other, _ = await site.start_all()

        async def read():
            members = (await ask(site, node, "/members"))["members"]
            troubles = (await ask(site, node, "/summary"))["troubles"]
            return {each["status"] for each in members}, {each["reason"]: each["message"] for each in troubles}

        await site.wait_until(30)
        assert await read() == ({"up"}, {})
        site.election_server.is_down = True
        await anyio.sleep(100)
        statuses, troubles = await read()
        assert (statuses, "nodes" in troubles) == ({"up", "unknown"}, False)
        assert "PreferLeader jobs now run on each node" in troubles["leader"]
        other.kill()
        site.election_server.is_down = False
        for _ in range(30):
            statuses, troubles = await read()
            assert ("silent" in statuses, "nodes" in troubles) == (False, False)
            await anyio.sleep(1)
        await anyio.sleep(60)
        statuses, troubles = await read()
        assert (statuses, troubles["nodes"].partition(";")[0]) == ({"up", "silent"}, "2 of 3 nodes up")


@virtual
async def test_a_restarted_gossip_node_still_lists_a_peer_that_is_down():
    async with SITES["gossip"](job("sync", "@yearly"), tokens=TOKENS).running() as site:
        a, _, c = await site.start_all()
        c.kill()
        await a.stop()
        a = await site.start("a")
        await anyio.sleep(30)
        members = (await ask(site, a, "/members"))["members"]
        assert [(each["node"], each["status"]) for each in members] == [("a", "up"), ("b", "up"), ("c:8443", "unknown")]
        assert "c:8443" in str((await ask(site, a, "/summary"))["troubles"])
