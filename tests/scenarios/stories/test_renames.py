"""A renamed job keeps its history and its hold, and every command shows them under the new name."""

import json

import anyio
import pytest

from tests.daemons import DUE, REPORT, pass_hours, virtual
from tests.scenarios.audit.cluster import expect, list_alerts
from tests.setups import SETUPS, GossipCluster, Guide, OneMachine
from tests.terminal import type_in


def make_ledger(name, schedule="0,3,5 8 * * *"):
    return {"name": name, "command": "post-entries", "schedule": schedule, "onlyIfLastSucceeded": True}


def fail_first_time(process):
    process.exit_code = 3 if process.at == DUE and not process.attempt else 0


async def start_failing(site):
    site.script = fail_first_time
    await site.start_all()
    await site.wait_until(10)
    assert len(site.starts) == 1


async def roll_out(site, *jobs, how="reload"):
    site.jobs = jobs
    for node in site.running_nodes[::-1]:
        await (node.reload() if how == "reload" else site.restart(node))
        await anyio.sleep(10)


async def list_outcomes(node, name):
    answer = await type_in(node, f"runs {name} -n 100 --json")
    return [row["outcome"] for row in json.loads(answer.text)["runs"] if row["outcome"] != "skipped"]


@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_a_hold_stays_until_its_repair(setup, how):
    async with setup(make_ledger("ledger")).running() as site:
        await start_failing(site)
        await roll_out(site, make_ledger("ledger-eu"), how=how)
        await site.wait_until(200)
        assert len(site.starts) == 1
        for node in site.running_nodes:
            assert await list_outcomes(node, "ledger-eu") == ["failure"]
        assert "held by onlyIfLastSucceeded" in (await type_in(node, "status")).text
        assert "exit 3" in (await type_in(node, "why ledger-eu 2027-01-15T08:00:00Z")).text
        (repair,) = (await expect(node, 1)).commands
        assert (await type_in(node, repair)).code == 0
        await site.wait_until(310)
        assert [(each.job, each.at - DUE) for each in site.starts[1:]] == [("ledger-eu", 0), ("ledger-eu", 300)]
        await expect(node, 0)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@pytest.mark.parametrize("edited", ["a", "c", "bc"])
@virtual
async def test_each_node_has_the_history_under_its_own_name_during_a_rollout(setup, edited):
    async with setup({**make_ledger("old"), "onMissed": "run-all"}).running() as site:
        await start_failing(site)
        site.jobs = [{**site.jobs[0], "name": "new"}]
        for node in site.running_nodes:
            if node.name in edited:
                await site.restart(node)
        await site.wait_until(50)
        for node in site.running_nodes:
            assert await list_outcomes(node, "new" if node.name in edited else "old") == ["failure"]
            assert "exit 3" in (await expect(node, 1)).text


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@pytest.mark.parametrize("last", ["first", "third"])
@virtual
async def test_a_hold_outlasts_a_second_rename(setup, last):
    async with setup(make_ledger("first")).running() as site:
        await start_failing(site)
        await roll_out(site, make_ledger("second"))
        await roll_out(site, make_ledger(last))
        await site.wait_until(200)
        assert len(site.starts) == 1
        assert await list_outcomes(site.running_nodes[-1], last) == ["failure"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_another_job_that_gets_the_old_name_does_not_get_the_hold(setup, how):
    async with setup(make_ledger("ledger")).running() as site:
        await start_failing(site)
        await roll_out(site, make_ledger("ledger-eu"))
        await roll_out(site, *site.jobs, {**make_ledger("ledger"), "command": "other"}, how=how)
        await site.wait_until(200)
        assert [each.job for each in site.starts[1:]] == ["ledger"]
        node = site.running_nodes[-1]
        assert (await list_outcomes(node, "ledger"), await list_outcomes(node, "ledger-eu")) == (
            ["success"],
            ["failure"],
        )


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_a_run_that_fails_after_the_rename_holds_the_job(setup):
    async with setup(make_ledger("old"), lasts=90).running() as site:
        await start_failing(site)
        await roll_out(site, make_ledger("new"))
        await site.wait_until(200)
        assert len(site.starts) == 1
        await expect(site.running_nodes[-1], 1)


@virtual
async def test_garbage_collection_keeps_the_rows_of_a_former_name():
    removed = {"name": "removed", "command": "true", "schedule": "1 8 15 * *"}
    async with OneMachine(make_ledger("old", "0 8 15 * *"), removed).running() as site:
        site.state_keys = {"gcGraceSeconds": 86400}
        await start_failing(site)
        await site.wait_until(70)
        assert site.read_stream("runs/removed")
        await roll_out(site, make_ledger("new", "0 8 15 * *"))
        await pass_hours(site.running_nodes[0], 80)
        assert not site.read_stream("runs/removed")
        node = await site.restart(site.running_nodes[0])
        await anyio.sleep(5)
        assert "held by onlyIfLastSucceeded" in (await type_in(node, "status")).text


@pytest.mark.parametrize(("command", "warns"), [("post-entries", False), ("post-entries --eu", True)])
@virtual
async def test_diff_names_a_hold_that_an_edit_ends(tmp_path, command, warns):
    old = {**make_ledger("old"), "workingDirectory": "/"}  # The fleet would add this key only for the daemon.
    async with OneMachine(old).running() as site:
        await start_failing(site)
        (tmp_path / "new.yaml").write_text(json.dumps({"jobs": [{**old, "name": "new", "command": command}]}))
        said = (await type_in(site.running_nodes[0], f"diff {tmp_path}/new.yaml")).text
        assert ("old: onlyIfLastSucceeded holds it" in said, "hides its history" in said) == (warns, warns)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_another_job_that_gets_the_old_name_does_not_get_the_alert(setup):
    old = {"name": "ledger", "command": "post-entries", "schedule": "0 8 * * *", "alert": REPORT}
    async with setup(old).running() as site:
        await start_failing(site)
        await roll_out(site, {**old, "name": "ledger-eu"})
        await roll_out(site, *site.jobs, {**old, "command": "other", "schedule": "3 8 * * *"})
        for second in (80, 170, 190):
            await site.wait_until(second)
            await expect(site.running_nodes[0], 1)
        assert (len(site.starts), len(list_alerts(site, "ledger"))) == (2, 1)


@virtual
async def test_a_night_from_the_middle_of_a_rollout_stays_with_its_job_when_the_name_is_reused():
    old = {"name": "ledger", "command": "post-entries", "schedule": "0 8 * * *", "onMissed": "run-all"}
    async with GossipCluster(old).running() as site:
        site.script = fail_first_time
        *_, early = await site.start_all()
        await site.wait_until(-10)
        await early.reload({**old, "name": "ledger-eu"})
        await site.wait_until(20)
        await roll_out(site, *site.jobs)
        await roll_out(site, *site.jobs, {**old, "command": "other"})
        await site.wait_until(150)
        for node in site.running_nodes:
            assert "ledger-eu" in (await expect(node, 1)).commands[0]
            assert (await list_outcomes(node, "ledger"), await list_outcomes(node, "ledger-eu")) == ([], ["failure"])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, Guide, GossipCluster])
@virtual
async def test_a_failed_night_stays_listed_when_its_job_is_disabled_and_then_removed(setup):
    job = {"name": "ledger", "command": "post-entries", "schedule": "0 8 * * *", "onMissed": "run-all"}
    other = {"name": "other", "command": "true", "schedule": "@manual"}
    async with setup(job, other).running() as site:
        await start_failing(site)
        for jobs in ([{**job, "enabled": False}, other], [other], [job, other]):
            await roll_out(site, *jobs)
            for node in site.running_nodes:
                assert "\n1 to repair" in (await type_in(node, "status")).text
                assert (await type_in(node, "audit --to-repair")).text.endswith("\n1 to repair\n")
