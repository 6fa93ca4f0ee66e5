"""A pause belongs to its job, and not to the name that the job had."""

import json

import anyio
import pytest

from cronstable.api import Actor, Pause, Refused, Resume
from tests.daemons import DUE, Fleet, virtual
from tests.scenarios.audit.cluster import expect
from tests.setups import SETUPS, Containers, GossipCluster, Guide, OneMachine
from tests.terminal import type_in


def make_job(name, command="sync", **keys):
    return {"name": name, "command": command, "schedule": "* * * * *", **keys}


async def roll_out(site, *jobs, how="reload"):
    site.jobs = list(jobs)
    if how == "outage":
        for node in site.running_nodes:
            await node.stop()
        await anyio.sleep(70)
        await site.start_all()
        await site.wait_for_leader()
        return
    for node in site.running_nodes:
        await (node.reload() if how == "reload" else site.restart(node))
        await anyio.sleep(3)


def list_paused(site):
    return [sorted(node.snapshot().paused) for node in site.running_nodes]


async def list_next_starts(site):
    """Return the jobs that start at the next full minute."""
    before = len(site.starts)
    await anyio.sleep(65 - site.clock.now().wall % 60)
    return sorted(each.job for each in site.starts[before:])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("how", ["reload", "restart", "outage"])
@virtual
async def test_a_job_stays_paused_through_two_renames_until_it_is_resumed(setup, how):
    async with setup(make_job("a", onMissed="run-all")).running() as site:
        await site.start_all()
        await type_in(await site.wait_for_leader(), "pause a --for 1d")
        for name in "bc":
            await roll_out(site, make_job(name, onMissed="run-all"), how=how)
            await list_next_starts(site)
            assert list_paused(site) == [[name]] * len(site.machines)
        jobs = make_job("c", onMissed="run-all"), make_job("a", "another")
        await roll_out(site, *jobs, how="restart")
        assert await list_next_starts(site) == ["a"]
        assert {each.job for each in site.starts} == {"a"}
        audit = await type_in(site.running_nodes[0], "audit c")
        assert audit.code == 0 or (setup, how) == (GossipCluster, "outage"), audit.text  # No store has that time.
        await type_in(site.running_nodes[0], "resume c")
        await roll_out(site, *jobs, how="restart")
        assert await list_next_starts(site) == ["a", "c"]


@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@pytest.mark.parametrize("selection", ["new", "'ne*'"])
@virtual
async def test_the_nodes_that_still_have_the_old_name_follow_a_command_for_the_new_one(setup, selection):
    async with setup(make_job("old")).running() as site:
        await site.start_all()
        leader = await site.wait_for_leader()
        early = next(node for node in site.nodes if node is not leader)
        await type_in(leader, "pause old")
        await anyio.sleep(5)
        await early.reload(make_job("new"))
        for verb, is_paused in (("resume", False), ("pause", True), ("resume", False)):
            await anyio.sleep(5)
            await type_in(early, f"{verb} {selection}")
            await anyio.sleep(6)
            assert ("old" in leader.snapshot().paused, "new" in early.snapshot().paused) == (is_paused, is_paused)
        await roll_out(site, make_job("new"))
        assert list_paused(site) == [[]] * 3
        await type_in(early, f"pause {selection}")
        await roll_out(site, make_job("new"), make_job("old", "another"))
        assert list_paused(site) == [["new"]] * 3


@virtual
async def test_a_pattern_applies_by_the_name_of_its_time():
    names = {"web-a": "a", "web-b": "b", "c": "db-c", "web-d": "d"}
    async with OneMachine(*(make_job(name, name) for name in (*names, "db-x"))).running() as site:
        node = await site.start()
        await node.reload(*(make_job("d" if name == "web-d" else name, name) for name in (*names, "db-x")))
        await anyio.sleep(5)
        for line in ("pause 'web-*'", "resume web-b", "pause c", "resume 'db-*'"):
            await type_in(node, line)
        await anyio.sleep(5)
        for how in ("reload", "restart"):
            await roll_out(site, *(make_job(new, old) for old, new in names.items()), how=how)
            assert list_paused(site) == [["a", "db-c"]]


@virtual
async def test_nodes_without_a_store_keep_the_pause_after_they_have_forgotten_the_rename():
    async with Fleet(make_job("old"), election="claims", at=DUE - 30).running() as site:
        node = await site.start()
        await anyio.sleep(10)
        await node.do(Pause("old", DUE + 7200, protect=True))
        await node.reload(make_job("new"))
        await anyio.sleep(10)
        await node.stop()
        node = await site.start()
        await site.wait_until(70)
        assert isinstance(await node.host.do(Resume("new"), Actor("web", "api", limited=True)), Refused)
        assert not site.starts


@pytest.mark.parametrize("setup", [OneMachine, Containers])
@virtual
async def test_a_child_that_waits_for_the_end_of_its_pause_waits_on_under_its_new_name(setup):
    parent = make_job("export", "export", schedule="0 8 * * *", onMissed="run-all", onPaused="repair")
    child = {"name": "old", "command": "mail", "after": "export"}
    async with setup(parent, child, lasts=10).running() as site:
        await site.start_all()
        await site.wait_until(3)
        await type_in(site.running_nodes[0], "pause old")
        await site.wait_until(20)
        await roll_out(site, parent, {**child, "name": "new"})
        await site.wait_until(90)
        assert [each.job for each in site.starts] == ["export"]
        await type_in(site.running_nodes[0], "resume new")
        await site.wait_until(130)
        assert [each.job for each in site.starts] == ["export", "new"]
        await expect(site.running_nodes[0], 0)


BILL = 'bill "$CRONSTABLE_JOB_NAME"'


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("how", ["reload", "restart", "outage"])
@virtual
async def test_a_new_customer_does_not_get_the_pause_of_one_who_has_left(setup, how):
    async with setup(make_job("acme", BILL, schedule="0 3 * * *")).running() as site:
        await site.start_all()
        await type_in(await site.wait_for_leader(), "pause acme --for 1d")
        await anyio.sleep(6)
        await roll_out(site, make_job("zenith", BILL), how=how)
        await site.wait_for_leader()
        assert await list_next_starts(site) == ["zenith"]
        assert not any("zenith" in paused for paused in list_paused(site))


@pytest.mark.parametrize("setup", [OneMachine, Containers])
@virtual
async def test_a_job_that_reads_its_name_stays_paused_if_it_is_renamed_first_and_moved_later(setup):
    async with setup(make_job("old", BILL, schedule="0 3 * * *")).running() as site:
        await site.start_all()
        await type_in(await site.wait_for_leader(), "pause old --for 1d")
        for job in (make_job("new", BILL, schedule="0 3 * * *"), make_job("new", BILL)):
            await roll_out(site, job, how="restart")
            assert await list_next_starts(site) == []
            assert list_paused(site) == [["new"]] * len(site.machines)


@pytest.mark.parametrize(("schedule", "warns"), [("* * * * *", False), ("0 3 * * *", True)])
@virtual
async def test_diff_warns_of_a_rename_that_also_moves_a_job_that_reads_its_name(tmp_path, schedule, warns):
    async with OneMachine(make_job("old", BILL, workingDirectory="/")).running() as site:
        jobs = [make_job("new", BILL, workingDirectory="/", schedule=schedule)]
        (path := tmp_path / "jobs.yaml").write_text(json.dumps({"jobs": jobs}))
        said = (await type_in(await site.start(), f"diff {path}")).text
        assert ("rename it first, and move it in a later edit" in said, "> " in said.replace("-> ", "")) == (
            warns,
            not warns,
        )
