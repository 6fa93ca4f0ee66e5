"""What a limited token may do, also where a chain or a pool connects two teams."""

from types import SimpleNamespace

import anyio
import pytest

from cronstable_daemon.builtin.web.limits.host import limit_host
from cronstable_daemon.builtin.web.limits.job_limit import JobLimit
from cronstable_daemon.builtin.web.server.app import Api
from cronstable_daemon.builtin.web.server.auth import Caller
from cronstable_daemon.builtin.web.settings import ALL_SCOPES, WebSettings
from tests.daemons import DUE, virtual
from tests.scenarios.access.sites import CONTROL, SITES, StoreSite, job
from tests.terminal import type_in

TOKENS = {
    "admin": CONTROL,
    "web": {**CONTROL, "jobs": ["web-*", "sitemap"]},
    "billing": {**CONTROL, "jobs": ["billing-*"]},
    "support": {"scopes": ["view", "start"], "jobs": ["billing-resend"]},
    "shop": {"scopes": ["start"]},
}
NIGHT = {"scheduledAt": "2027-01-15T08:00:00Z"}
CHAIN = job("billing-invoice", onMissed="run-all"), job("web-report", None, after="billing-invoice")


@virtual
async def test_the_scope_start_allows_only_a_start_without_force():
    async with StoreSite(job("billing-resend"), job("billing-charge"), tokens=TOKENS).running() as site:
        node = await site.start()
        table = [
            ("shop", "/jobs/billing-charge/start", {}, 200),
            ("shop", "/whoami", None, 200),
            ("shop", "/jobs/billing-charge/start?force=true", {}, 403),
            ("shop", "/jobs/billing-charge/start?force=false&force=true", {}, 200),
            ("shop", "/jobs/billing-charge/logs/text", None, 403),
            ("shop", "/jobs", None, 403),
            ("shop", "/shutdown", {}, 403),
            ("support", "/jobs/billing-resend/start", {}, 200),
            ("support", "/jobs/billing-resend/runs", None, 200),
            ("support", "/jobs/billing-charge/start", {}, 404),
            *(("support", f"/jobs/billing-resend/{end}", {}, 403) for end in ("cancel", "pause", "rerun", "dismiss")),
        ]
        assert [(*row[:3], (await site.ask(node, *row[:3])).status) for row in table] == table
        assert not any(action["forced"] for action in (await site.list_actions(node, "admin"))[0])


@pytest.mark.rotate("kind")
@pytest.mark.parametrize("kind", SITES)
@pytest.mark.parametrize(
    ("selection", "paused"),
    [
        ({"all": True}, ["sitemap", "web-cache", "web-later"]),
        ({"patterns": ["*-cache"]}, ["web-cache"]),
        ({"patterns": ["web-*"], "jobs": ["sitemap"]}, ["sitemap", "web-cache", "web-later"]),
    ],
)
@virtual
async def test_a_pattern_pauses_only_the_tokens_jobs(kind, selection, paused):
    jobs = [job(name) for name in ("web-cache", "sitemap", "billing-cache")]
    async with SITES[kind](*jobs, tokens=TOKENS).running() as site:
        nodes = await site.start_all()
        await anyio.sleep(10)
        assert (await site.ask(nodes[1], "web", "/pause", selection)).status == 200
        await nodes[0].reload(*jobs, job("web-later"), job("billing-later"))
        assert sorted(nodes[0].snapshot().paused) == paused
        await site.ask(nodes[0], "admin", "/pause", {"all": True})
        await site.ask(nodes[0], "web", "/resume", {"all": True})
        assert sorted(nodes[0].snapshot().paused) == ["billing-cache", "billing-later"]


@virtual
async def test_a_child_of_another_team_is_blocked_alike_and_follows_the_parents_repair():
    async with StoreSite(*CHAIN, tokens=TOKENS).running() as site:
        site.failing, site.script = {"billing-invoice"}, lambda process: setattr(process, "stderr", b"card 4711\n")
        _, node = await site.start_all()
        await site.wait_until(70)
        own, whole = [(await site.ask(node, token, "/jobs/web-report")).json for token in ("web", "admin")]
        assert (own["health"], own["to_repair"], own["parents"]) == (whole["health"], 1, ["billing-invoice"])
        listed = await site.ask(node, "web", "/audit/to-repair")
        for repair in (own["next_repair"]["repair"], listed.json["undone"][0]["repair"]):
            assert repair["note"] == "your token does not reach billing-invoice, so ask its owners"
        assert "4711" not in listed.text + (await site.ask(node, "web", "/audit")).text
        plan = (await site.ask(node, "web", "/audit/repair-plan")).json
        assert (plan["queues"], [each["job"] for each in plan["left_out"]]) == ([], ["web-report"])

        site.failing, site.script = set(), lambda process: None
        rerun = await site.ask(node, "billing", "/jobs/billing-invoice/rerun", NIGHT)
        assert [each["job"] for each in rerun.json["occurrences"]] == ["billing-invoice"]
        assert rerun.json["warning"] == "it may also start web-report, which your token does not reach"
        await anyio.sleep(20)
        assert [(start.job, start.at) for start in site.starts[1:]] == [("billing-invoice", DUE), ("web-report", DUE)]
        ((action,), _) = await site.list_actions(node, "web")
        assert (action["action"], action["caller"], action["jobs"]) == ("rerun", "billing", ["web-report"])

        forced = await site.ask(node, "billing", "/jobs/billing-invoice/rerun", {**NIGHT, "force": True})
        await anyio.sleep(20)
        assert (forced.status, len(site.starts)) == (409, 3)
        assert "web-report" in forced.json["error"]


@virtual
async def test_a_rerun_lists_only_the_tokens_own_jobs_as_spared():
    children = [job(name, None, after="billing-invoice") for name in ("billing-mail", "web-report")]
    async with StoreSite(job("billing-invoice"), *children, tokens=TOKENS).running() as site:
        site.failing = {"billing-invoice"}
        node = await site.start()
        await site.wait_until(10)
        for child in children:
            dismissal = await site.ask(node, "admin", f"/jobs/{child['name']}/dismiss", {**NIGHT, "reason": "too late"})
            assert dismissal.status == 200, dismissal.text

        batch = {"occurrences": [{"job": "billing-invoice", **NIGHT}]}
        for token, expected in ("admin", ["billing-mail", "web-report"]), ("billing", ["billing-mail"]):
            single = await site.ask(node, token, "/jobs/billing-invoice/rerun", {**NIGHT, "dryRun": True})
            assert [each["job"] for each in single.json["spared"]] == expected
        (result,) = (await site.ask(node, "billing", "/rerun", batch)).json["reruns"]
        assert [each["job"] for each in result["spared"]] == ["billing-mail"]


async def type_as(team, node, line):
    """Run a command with the token of a team."""
    patterns = tuple(TOKENS[team]["jobs"])
    guard = SimpleNamespace(find_caller=lambda _: Caller(team, ALL_SCOPES, True, jobs=patterns))
    node.api = Api(limit_host(node.host, JobLimit(patterns), is_user=False), WebSettings(listen=()), guard, None)
    return await type_in(node, line)


@virtual
async def test_the_printed_repair_of_a_chain_across_teams_runs_all_of_it():
    first = job("billing-invoice", "* * * * *", onMissed="run-all")
    async with StoreSite(
        first, CHAIN[1], job("billing-mail", None, after="web-report"), tokens=TOKENS
    ).running() as site:
        site.failing, node = {"billing-invoice"}, await site.start()
        await site.wait_until(125)
        await site.ask(node, "billing", "/jobs/billing-invoice/pause", {})
        site.failing, span = set(), "--from 2027-01-15T08:00Z --to 2027-01-15T08:02Z"
        refused = await type_as("billing", node, f"backfill billing-invoice {span} --with-children")
        assert (refused.code, "does not reach web-report" in refused.text, len(site.starts)) == (1, True, 3)
        refused = await type_as("web", node, f"backfill web-report {span}")
        assert (refused.code, "billing-invoice is not among your token's jobs" in refused.text) == (1, True)
        await site.ask(node, "billing", "/jobs/billing-invoice/resume", {})
        assert (await type_as("billing", node, "audit --to-repair")).commands[0].startswith("rerun billing-invoice")
        assert (await type_as("billing", node, "rerun --to-repair --yes")).code == 0
        assert [start.at - DUE for start in site.starts if start.job == "billing-mail"] == [0, 60, 120]
        actions, _ = await site.list_actions(node, "web")
        assert [each["detail"] for each in actions] == [f"for 2027-01-15T08:0{minute}:00Z" for minute in range(3)]


@virtual
async def test_diff_compares_only_the_tokens_jobs():
    async with StoreSite(*({**each, "workingDirectory": "/"} for each in CHAIN), tokens=TOKENS).running() as site:
        node, path = await site.start(), site.directory / "a.yaml"
        same = await type_as("web", node, f"diff {path}")
        assert (same.code, "only the jobs of your token are compared: web-*, sitemap" in same.text) == (0, True)
        path.write_text(path.read_text().replace("run ", "other "))
        changed = await type_as("web", node, f"diff {path}")
        assert (changed.code, "~ web-report" in changed.text, "billing" in changed.text) == (3, True, False)


@pytest.mark.parametrize("is_paused", [False, True])
@virtual
async def test_diff_knows_the_pause_of_another_teams_parent(is_paused):
    jobs = job("billing-invoice", "10 8 * * *"), job("web-report", "30 8 * * *", after="billing-invoice")
    async with StoreSite(*jobs, tokens=TOKENS).running() as site:
        node, path = await site.start(), site.directory / "a.yaml"
        if is_paused:
            await site.ask(node, "admin", "/jobs/billing-invoice/pause", {})
        path.write_text(path.read_text().replace("30 8 * * *", "30 7 * * *"))
        said = await type_as("web", node, f"diff {path}")
        assert (said.code, "web-report: if deployed now, it gets no run" in said.text) == (3, not is_paused), said.text


@virtual
async def test_a_shared_pool_shows_its_holders_and_another_pool_is_hidden():
    jobs = job("billing-a", pool="db"), job("web-a", pool="db"), job("billing-b", pool="bank")
    pools = {"db": {"limit": 1}, "bank": {"limit": 1}}
    async with StoreSite(*jobs, tokens=TOKENS, pools=pools, lasts=100).running() as site:
        nodes = await site.start_all()
        await site.wait_until(10)
        for node in nodes:
            (pool,) = (await site.ask(node, "web", "/summary")).json["pools"]
            assert (pool["name"], pool["active"], pool["waiting"]) == ("db", ["billing-a"], 1)


@virtual
async def test_a_run_stays_with_its_team_after_a_rename():
    async with StoreSite(job("old", command="same"), tokens=TOKENS, lasts=100).running() as site:
        site.script = lambda process: setattr(process, "stderr", b"half done\n")
        node = await site.start()
        await site.wait_until(5)
        await node.reload(job("web-new", command="same"))
        await anyio.sleep(5)
        stream = await site.ask(node, "web", "/jobs/web-new/logs", wait=1)
        assert "half done" in stream.text
        assert not stream.is_over


@virtual
async def test_the_coming_starts_are_those_of_the_tokens_jobs_and_show_a_pause():
    jobs = job("billing-charge", "*/20 * * * *"), job("sitemap", "30 * * * *")
    async with StoreSite(*jobs, tokens=TOKENS).running() as site:
        node = await site.start()
        await site.wait_until(10)
        assert (await type_in(node, "pause billing-charge --until 2027-01-15T08:25Z")).code == 0
        assert (await type_in(node, "next --until 45m")).text.splitlines()[1:] == [
            "2027-01-15T08:20:00Z  billing-charge  skipped: paused until 2027-01-15 08:25 UTC",
            "2027-01-15T08:30:00Z  sitemap",
            "2027-01-15T08:40:00Z  billing-charge",
        ]
        answer = (await site.ask(node, "web", "/schedule/next?count=2")).json
        assert [start["job"] for start in answer["starts"]] == ["sitemap", "sitemap"]
