"""The record of actions, as GET /actions and ``cronstable actions`` show it."""

import anyio
import pytest

from cronstable.api import Actor, Resume, StartRun
from cronstable_daemon.features.control.actions import records
from tests.daemons import virtual
from tests.scenarios.access.sites import CONTROL, SITES, GossipSite, StoreSite, job
from tests.terminal import type_in

TOKENS = {"ops": CONTROL, "web": {**CONTROL, "jobs": ["web-*"], "userHeader": "X-User"}}
ANN = ["X-User: ann@example.org"]
JOBS = job("web-cache"), job("billing", params={"CARD": {"secret": True, "default": ""}})


def summarize(actions):
    return [(each["action"], each["caller"], *each["jobs"], *each["patterns"], each["reason"]) for each in actions]


@pytest.mark.rotate("kind")
@pytest.mark.parametrize("kind", SITES)
@virtual
async def test_each_node_says_who_did_what_even_after_a_restart(kind):
    async with SITES[kind](*JOBS, tokens=TOKENS, lasts=1).running() as site:
        site.failing, nodes = {"billing"}, await site.start_all()
        await site.wait_until(70)
        site.lasts, night = 100, {"scheduledAt": "2027-01-15T08:00:00Z"}
        requests = [
            ("web", "/jobs/web-cache/pause", {"by": "billing", "note": "deploy"}),
            ("ops", "/resume", {"all": True, "reason": "done"}),
            ("ops", "/jobs/billing/rerun", {**night, "dryRun": True}),
            ("ops", "/jobs/billing/rerun", {**night, "reason": "bank is back"}),
            ("ops", "/jobs/billing/cancel", {"reason": "not yet"}),
            ("ops", "/jobs/billing/dismiss", {**night, "reason": "by hand"}),
            ("ops", "/jobs/billing/start", {"params": {"CARD": "4711-4711"}, "reason": ["a webhook's payload"]}),
            ("ops", "/undrain", {}),
        ]
        for number, request in enumerate(requests):
            assert (await site.ask(nodes[number % 2], *request, ANN)).status == 200, request
            await anyio.sleep(6)
        await nodes[1].stop()
        nodes[1] = await site.start("b", wait=15)
        for node in nodes:
            actions, problems = await site.list_actions(node, "ops")
            assert problems == []
            assert summarize(actions) == [
                ("pause", "ann@example.org via web", "web-cache", "deploy"),
                ("resume", "ops", "*", "done"),
                ("rerun", "ops", "billing", "bank is back"),
                ("cancel", "ops", "billing", "not yet"),
                ("dismiss", "ops", "billing", "by hand"),
                ("start", "ops", "billing", ""),
                ("undrain", "ops", ""),
            ]
            assert [each["node"] for each in actions[:2]] == ["a", "b"]
            assert actions[0]["by"] == "billing"
            assert "4711" not in str(actions)
        own = (await site.ask(nodes[0], "web", "/actions", headers=ANN)).json["actions"]
        assert summarize(own)[0] == ("resume", "ops", "web-*", "done")
        assert len(own) == 2
        code, table = await type_in(nodes[0], "actions web-cache")
        assert "ann@example.org via web (as billing)" in table
        assert (code, len(table.splitlines())) == (0, 3)


@virtual
async def test_the_commands_pass_on_a_reason():
    async with StoreSite(*JOBS, tokens=TOKENS, lasts=1).running() as site:
        site.failing, node = {"billing"}, await site.start()
        await site.wait_until(70)
        site.lasts = 100
        lines = ["rerun billing", "cancel billing", "run billing", "pause billing", "resume billing", "undrain"]
        for line in lines:
            assert (await type_in(node, f"{line} --reason '{line}'")).code == 0
            await anyio.sleep(5)
        assert [each["reason"] for each in (await site.list_actions(node, "ops"))[0]] == lines


@virtual
async def test_a_pause_keeps_the_callers_by_and_names_the_token_too():
    async with StoreSite(*JOBS, tokens=TOKENS).running() as site:
        nodes = await site.start_all()
        await site.ask(nodes[1], "ops", "/jobs/billing/pause", {"by": "bob (as web)"})
        await site.wait_until(5)
        paused = (await site.ask(nodes[0], "ops", "/jobs/billing")).json["paused"]
        assert (paused["by"], paused["caller"]) == ("bob (as web)", "ops")
        assert nodes[0].get_rows("billing")[-1].skip_detail == "paused by ops (as bob (as web))"


@pytest.mark.parametrize("label", ["ops (as night)", "ops ( as night)"])
@virtual
async def test_a_pause_names_a_label_that_looks_like_an_alias_in_full(label):
    async with StoreSite(*JOBS, tokens={"ops": {"scopes": ["control"], "label": label}}).running() as site:
        node = await site.start()
        for body, expected in ({}, (label, None)), ({"by": "bob"}, ("bob", label)):
            await site.ask(node, "ops", "/jobs/billing/pause", body)
            paused = (await site.ask(node, "ops", "/jobs/billing")).json["paused"]
            assert (paused["by"], paused.get("caller")) == expected


@pytest.mark.rotate("kind")
@pytest.mark.parametrize("steps", [("resume", "remove"), ("remove", "resume")])
@pytest.mark.parametrize("kind", SITES)
@virtual
async def test_a_removed_job_shows_no_pause_that_a_pattern_has_ended(kind, steps):
    async with SITES[kind](job("gone"), job("stays"), tokens=TOKENS, lasts=1000).running() as site:
        nodes = await site.start_all()
        await site.wait_until(5)
        await site.ask(nodes[0], "ops", "/jobs/gone/pause", {})
        for step in steps:
            if step == "resume":
                await site.ask(nodes[0], "ops", "/resume", {"all": True})
            for node in nodes if step == "remove" else ():
                await node.reload(job("stays"))
            await anyio.sleep(6)
        for node in nodes:
            jobs = (await site.ask(node, "ops", "/jobs")).json
            assert {each["name"]: each["paused"] for each in jobs} == {"gone": None, "stays": None}


@virtual
async def test_only_the_token_of_a_proxy_names_a_person_and_it_must():
    async with StoreSite(*JOBS, tokens=TOKENS).running() as site:
        node = await site.start()
        for headers in ([], ["X-User: "], [*ANN, "X-User: bob"]):
            assert (await site.ask(node, "web", "/jobs/web-cache/start", {}, headers)).status == 403
        for token in TOKENS:
            await site.ask(node, token, "/jobs/web-cache/start", {}, [f"X-User: {'x' * 500}"])
            await anyio.sleep(1)
        assert [row.key.started_by for row in node.get_rows("web-cache")] == ["ops", f"{'x' * 92} via web"]


@virtual
async def test_a_reload_is_recorded_if_it_changes_a_job_or_a_token():
    async with StoreSite(*JOBS, job("web-old", "1 1 * * *"), tokens=TOKENS).running() as site:
        node = await site.start()
        await node.reload(*site.jobs[::-1])
        assert await site.list_actions(node, "ops") == ([], [])
        (site.directory / "web").write_text("new")
        await node.reload(job("web-cache", "5 * * * *"), job("billing"), job("export"))
        await anyio.sleep(1)
        actions, _ = await site.list_actions(node, "ops")
        assert sorted((each["detail"], each["jobs"], each["tokens"]) for each in actions) == [
            ("added", ["export"], []),
            ("changed", [], ["web"]),
            ("changed", ["web-cache", "billing"], []),
            ("removed", ["web-old"], []),
        ]
        own = (await site.ask(node, "new", "/actions", headers=ANN)).json["actions"]
        assert sorted(each["jobs"] for each in own) == [["web-cache"], ["web-old"]]


@virtual
async def test_a_renamed_job_keeps_its_actions():
    async with StoreSite(job("old", command="same"), tokens=TOKENS).running() as site:
        node = await site.start(wait=10)
        await node.do(Resume("old"))
        await node.reload(job("new", command="same"))
        await anyio.sleep(5)
        assert summarize((await site.list_actions(node, "ops", "job=new"))[0])[0] == ("resume", "operator", "old", "")


@virtual
async def test_a_removed_job_keeps_the_actions_of_a_pattern():
    async with StoreSite(*JOBS, tokens=TOKENS).running() as site:
        node = await site.start(wait=10)
        await site.ask(node, "ops", "/pause", {"patterns": ["*-cache"]})
        await node.reload(JOBS[1])
        for token, shown in (("ops", "*-cache"), ("web", "web-cache")):
            actions = (await site.ask(node, token, "/actions?job=web-cache", headers=ANN)).json["actions"]
            assert ("pause", "ops", shown, "") in summarize(actions)


@virtual
async def test_frequent_starts_push_out_only_the_same_tokens_starts(monkeypatch):
    monkeypatch.setattr(records, "KEPT", 5)
    async with StoreSite(*JOBS, tokens=TOKENS).running() as site:
        node = await site.start()
        await node.do(StartRun("billing"))
        await anyio.sleep(1)
        await node.host.do(Resume("billing"), Actor("trigger", "api"))
        for _ in range(100):
            await anyio.sleep(0.1)
            await node.host.do(StartRun("billing"), Actor("trigger", "api"))
        await anyio.sleep(1)
        actions, _ = await site.list_actions(node, "ops")
        assert [each["caller"] for each in actions] == ["operator", *["trigger"] * 6]
        assert len(site.read_stream("actions/starts/trigger")) < 50


@virtual
async def test_an_outage_of_the_store_blocks_no_action_and_loses_none():
    async with StoreSite(*JOBS, tokens=TOKENS, lasts=100).running() as site:
        a, b = await site.start_all()
        await site.wait_until(5)
        a.state_down = True
        assert (await site.ask(a, "ops", "/jobs/billing/cancel", {}, wait=3)).status == 200
        actions, problems = await site.list_actions(a, "ops")
        assert (len(actions), problems) == (1, ["the state store of a does not answer"])
        a.state_down = False
        await anyio.sleep(20)
        assert await site.list_actions(b, "ops") == (actions, [])


@virtual
async def test_a_peer_sends_a_long_list_in_pages_and_is_missed_while_it_is_down():
    async with GossipSite(*JOBS, tokens=TOKENS).running() as site:
        a, _, c = await site.start_all()
        await anyio.sleep(10)
        for number in range(400):
            await c.host.do(StartRun("none"), Actor("ops", "api", f"{number:0500}"))
        actions, problems = await site.list_actions(a, "ops", "limit=1000")
        assert (sorted(int(each["reason"]) for each in actions), problems) == ([*range(400)], [])
        assert {each["outcome"] for each in actions} == {"refused"}
        c.kill()
        await anyio.sleep(30)
        result = await type_in(a, "actions")
        assert "the list is incomplete: c cannot be asked for its actions" in result.text
        assert (result.code, (await type_in(a, "actions --json")).code) == (3, 3)


@virtual
async def test_the_list_has_the_actions_of_another_node():
    async with StoreSite(*JOBS, tokens=TOKENS).running() as site:
        a, b = await site.start_all()
        await b.do(Resume("billing"))
        await anyio.sleep(5)
        actions, problems = await site.list_actions(a, "ops")
        assert (len(actions), problems) == (1, [])


@virtual
async def test_the_list_is_incomplete_without_a_store():
    async with StoreSite(*JOBS, tokens=TOKENS, state=None, election=None).running() as site:
        a = await site.start()
        await a.do(Resume("billing"))
        actions, (problem,) = await site.list_actions(a, "ops")
        assert (len(actions), "only the actions since its start" in problem) == (1, True)
