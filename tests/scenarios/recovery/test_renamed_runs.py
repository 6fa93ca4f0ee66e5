"""A run counts for its job after a rename, and after a removal that is taken back."""

import json
from functools import partial

import anyio
import pytest

from cronstable.api import CancelRun, Done, Outcome, StartRun
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed
from tests.audits import ask
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.gossip import Gossip
from tests.scenarios.runners import Engine, Runner
from tests.terminal import fetch, type_in

SETUPS = {
    "single": partial(Fleet, state="local"),
    "log shared": partial(Fleet, election="claims", state="shared"),
    "log local": partial(Fleet, election="claims", state="local"),
    "lease shared": partial(Fleet, election="lease", state="shared"),
    "gossip": partial(Gossip, state="local", interval=5, timeout=2),
}
LASTS = 101


class Site:
    """The job "old" is due at second 0 on node "a", and then every 20 s. Its runs take ``LASTS`` seconds."""

    def __init__(self, setup, work="engine", **keys):
        self.fleet, self.nodes = SETUPS[setup](lasts=LASTS), {}
        self.names = {"single": "a", "gossip": "abc"}.get(setup, "ab")
        self.engine = Engine(self.fleet)
        job = {"name": "old", "schedule": "*/20 0-2 8 * * * *", "timezone": "UTC", "concurrencyPolicy": "Forbid"}
        job |= {"onSuccess": REPORT, "onFailure": REPORT, "onUnfinishedClaim": "rerun"}
        self.fleet.jobs = [job | {work: {"lasts": LASTS} if work == "engine" else "true"} | keys]

    async def begin(self):
        self.nodes = {name: await self.fleet.start(name) for name in self.names}
        await self.fleet.wait_until(3)

    async def rename(self, how, name="new"):
        """Roll the edit out, to the leader last. With "stop" and "kill", that node stays away if it has a peer."""
        self.fleet.jobs[0] = self.fleet.jobs[0] | {"name": name}
        for node in reversed([*self.nodes.values()]):
            if how == "restart":
                await node.stop()
                self.nodes[node.name] = await self.fleet.start(node.name, wait=6)
            else:
                await node.reload()
        if how in ("stop", "kill"):
            await anyio.sleep(6)
            leader = self.nodes.pop("a")
            leader.request_stop() if how == "stop" else leader.kill(with_jobs=False)
            if not self.nodes:
                await anyio.sleep(2)
                self.nodes["a"] = await self.fleet.start("a")

    def list_starts(self):
        remote = [(run.occurrence.job, run.start) for run in self.engine.runs.values()]
        return [(job, int(at)) for job, at in (*remote, *((each.job, each.when - DUE) for each in self.fleet.starts))]

    async def list_running(self, node):
        return [run["job"] for run in (await ask(node, "/runs"))["running"]]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("how", ["reload", "restart", "stop", "kill"])
@pytest.mark.parametrize("policy", ["Forbid", "Queue"])
@virtual
async def test_the_new_name_does_not_overlap_a_remote_run_whose_end_is_reported_once(setup, how, policy):
    site = Site(setup, concurrencyPolicy=policy)
    async with site.fleet.running():
        await site.begin()
        await site.rename(how)
        await site.fleet.wait_until(125)
        first, (name, at) = site.list_starts()
        assert (first, name) == (("old", 0), "new")
        assert at == 120 if policy == "Forbid" else LASTS <= at < LASTS + 5
        results = [each.record for each in site.fleet.messages if each.record.key.run_id and not each.alert]
        assert [(row.key.job, row.outcome) for row in results] == [("old", Outcome.SUCCESS)]


@pytest.mark.rotate("policy")
@pytest.mark.parametrize(
    ("setup", "how", "keys"),
    [
        ("single", "reload", {}),
        ("single", "kill", {}),
        ("log shared", "stop", {}),
        ("gossip", "stop", {}),
        ("lease shared", "stop", {"concurrencyScope": "cluster"}),
    ],
)
@pytest.mark.parametrize("policy", ["Forbid", "Replace"])
@virtual
async def test_the_new_name_does_not_overlap_a_command(setup, how, keys, policy):
    site = Site(setup, "command", concurrencyPolicy=policy, **keys)
    async with site.fleet.running():
        await site.begin()
        await site.rename(how)
        await site.fleet.wait_until(125 if policy == "Forbid" else 59)
        old, new, *_ = site.fleet.starts
        assert (old.job, new.job, old.killed_by is None) == ("old", "new", policy == "Forbid")
        assert old.ended_at <= new.when


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared", "gossip"])
@virtual
async def test_the_run_shows_once_and_is_cancelled_under_the_latest_name(setup):
    site = Site(setup)
    async with site.fleet.running():
        await site.begin()
        await site.rename("reload", "between")
        await site.rename("stop")
        await site.fleet.wait_until(50)
        for node in site.nodes.values():
            assert await site.list_running(node) == ["new"]
            assert [*add_removed(node.snapshot()).jobs] == ["new"]
        assert await node.do(CancelRun("new")) == Done(1)
        await site.fleet.wait_until(61)
        assert site.list_starts() == [("old", 0), ("new", 60)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared"])
@pytest.mark.parametrize("how", ["reload", "restart", "remove"])
@virtual
async def test_a_stuck_run_stays_to_repair_and_keeps_its_pool(setup, how):
    class Unending(Runner):
        async def cancel(self, handle, grace):
            await self.reach()

        async def is_run_alive(self, handle):
            return (await self.reach())[handle].end > self.engine.now()

    site = Site(setup, schedule="0 8 * * *", executionTimeout=1, killTimeout=1, pool="db")
    site.engine.declare(parse=lambda keys: partial(Unending, site.engine, keys))
    site.fleet.sections["pools"] = {"db": {"limit": 1}}
    site.fleet.jobs.append({"name": "other", "schedule": "50 0 * * * * *", "command": "true", "pool": "db"})
    async with site.fleet.running():
        await site.begin()
        await site.fleet.wait_until(20)
        if how == "remove":
            site.fleet.jobs[0] |= {"engine": {}}
        await site.rename(how)
        await site.fleet.wait_until(70)
        for node in site.nodes.values():
            query = {"job": "old" if how == "remove" else "new"}
            assert "could not end the run" in str(await ask(node, "/audit/to-repair", query))
        await site.fleet.wait_until(105)
        assert site.list_starts() == [("old", 0), ("other", LASTS)]


@virtual
async def test_a_rename_counts_before_the_store_answers():
    site = Site("log shared", "command")
    async with site.fleet.running():
        await site.begin()
        site.nodes["a"].reach_state = lambda *_: anyio.sleep(3)
        await site.rename("reload")
        assert "Forbid" in (await site.nodes["a"].do(StartRun("new"))).reason


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared", "gossip"])
@pytest.mark.parametrize(("work", "how"), [("command", "reload"), ("engine", "stop")])
@virtual
async def test_a_removal_that_is_taken_back_changes_nothing(setup, work, how):
    site = Site(setup, work)
    async with site.fleet.running():
        await site.begin()
        jobs, site.fleet.jobs = site.fleet.jobs, [{"schedule": "@manual", "command": "other work"}]
        await site.rename("reload", "other")
        await site.fleet.wait_until(25)
        assert site.nodes["a"].snapshot().cluster_runs.list_removed() == ["old"]
        site.fleet.jobs = jobs
        await site.rename(how, "old")
        await site.fleet.wait_until(125)
        assert site.list_starts() == [("old", 0), ("old", 120)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared", "gossip"])
@pytest.mark.parametrize(("name", "starts"), [("old", [0, 35]), ("new", [0])])
@virtual
async def test_a_failure_is_retried_only_if_the_rename_is_taken_back(setup, name, starts):
    hook = {"retry": {"maximumRetries": 1, "initialDelay": 5}}
    site = Site(setup, schedule="0 8 * * *", engine={"lasts": 30, "exit": 3}, onFailure=hook, onMissed="run-all")
    async with site.fleet.running():
        await site.begin()
        await site.rename("reload", "between")
        await site.fleet.wait_until(15)
        await site.rename("reload", name)
        await site.fleet.wait_until(90)
        assert site.list_starts() == [("old", at) for at in starts]
        assert f"cronstable rerun {name} " in (await type_in(site.nodes["a"], "audit --to-repair")).text


@pytest.mark.parametrize(
    ("old", "new", "warns"), [("other", "true", True), ("true", "true", False), ("other", "third", False)]
)
@virtual
async def test_diff_warns_if_the_old_name_gets_other_work(tmp_path, old, new, warns):
    site = Site("single", "command")
    async with site.fleet.running():
        await site.begin()
        jobs = [{"name": name, "schedule": "@daily", "command": work} for name, work in (("old", old), ("new", new))]
        (path := tmp_path / "jobs.yaml").write_text(json.dumps({"jobs": jobs, "defaults": {"workingDirectory": "/"}}))
        said = await type_in(site.nodes["a"], f"diff {path}")
        assert (said.code, "old: its work moves to new" in said.text) == (3, warns), said.text


@virtual
async def test_the_childs_repair_knows_of_a_failure_whose_row_is_stored_late():
    site = Site("log shared", schedule="0 8 * * *", engine={"lasts": 200, "exit": 3})
    site.fleet.jobs.append(child := {"name": "child", "command": "true", "after": ["old"]})
    async with site.fleet.running():
        await site.begin()
        child["after"] = ["new"]
        await site.rename("reload")
        await site.fleet.wait_until(199)
        node = site.nodes["a"]
        node.reach_state = lambda operation, *_: anyio.sleep(1 if "append" in operation else 0)
        await site.fleet.wait_until(215)
        (repair,) = (await type_in(node, "audit --to-repair")).commands
        assert "rerun new " in repair
        assert "--force" not in repair


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared", "gossip"])
@pytest.mark.parametrize(("lasts", "how"), [(1, "reload"), (1, "restart"), (40, "reload"), (40, "restart")])
@pytest.mark.parametrize("end", ["rerun", "dismiss"])
@virtual
async def test_a_failure_under_the_old_name_is_to_repair(setup, lasts, how, end):
    async def expect(health, count):
        for node in site.nodes.values():
            summary, listed = json.loads(await fetch(node, "/summary")), await ask(node, "/audit/to-repair")
            assert (summary["health"], summary.get("to_repair", 0), listed["to_repair"]) == ({health: 1}, count, count)

    site = Site(setup, schedule="0 8 * * *", engine={"lasts": lasts, "exit": 3})
    async with site.fleet.running():
        await site.begin()
        await site.rename(how)
        await site.fleet.wait_until(80)
        await expect("failing", 1)
        await site.rename("restart")
        await anyio.sleep(60)
        await expect("failing", 1)
        site.fleet.jobs[0] |= {"engine": {"lasts": 1}}
        await site.rename("reload")
        await anyio.sleep(15)
        (repair,) = (await type_in(site.nodes["a"], "audit --to-repair")).commands
        said = await type_in(site.nodes["a"], repair if end == "rerun" else "dismiss new --reason checked")
        assert (said.code, "closed the failure of new" in said.text) == (0, end == "dismiss"), said.text
        await anyio.sleep(20)
        await expect("ok", 0)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["single", "log shared", "gossip"])
@pytest.mark.parametrize("edit", [{}, {"engine": {"lasts": 2}}], ids=["rename", "removal"])
@virtual
async def test_a_failure_is_to_repair_after_an_edit_is_taken_back(setup, edit):
    site = Site(setup, schedule="0 8 * * *", engine={"lasts": 1, "exit": 3})
    async with site.fleet.running():
        await site.begin()
        (original,) = site.fleet.jobs
        for job in original | edit | {"name": "new"}, original:
            site.fleet.jobs = [job]
            for node in site.nodes.values():
                await node.reload()
                await anyio.sleep(20)
        for node in site.nodes.values():
            (repair,) = (await type_in(node, "audit --to-repair")).commands
            assert "rerun old " in repair
