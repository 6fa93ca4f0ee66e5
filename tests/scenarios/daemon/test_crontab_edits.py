"""Pauses, history and @reboot markers follow their command when an edit renames the lines of a crontab."""

import anyio
import pytest

from cronstable.api import Outcome, Pause, PauseJobs, Resume
from cronstable_daemon.builtin.web.documents.jobs import describe_job_parts
from tests.daemons import DUE, Fleet, virtual
from tests.scenarios.crontabs import COPY, OTHER, PURGE, Crontabs, GossipCrontabs

BEFORE, AFTER = [COPY, PURGE], ["# nightly work", COPY, PURGE]
LATER = DUE + 86_400
EDITS = [(None, "reload"), ("local", "reload"), ("local", "restart"), ("shared", "restart")]


@pytest.mark.parametrize(("state", "how"), EDITS)
@virtual
async def test_a_pause_follows_its_command_until_it_is_resumed(state, how):
    async with Crontabs(BEFORE, state=state).running() as fleet:
        node = await fleet.start()
        await node.do(Pause("crontab:2", LATER))
        node = await fleet.edit(node, AFTER, how)
        await fleet.wait_until(1)
        assert (fleet.list_paused(node), fleet.ran) == (["purge"], ["copy"])
        node = await fleet.edit(node, [PURGE, COPY], how)
        assert fleet.list_paused(node) == ["purge"]
        await node.do(Resume("crontab:1"))
        node = await fleet.edit(node, BEFORE, how)
        await fleet.wait_until(61)
        assert (fleet.list_paused(node), sorted(fleet.ran)) == ([], ["copy", "copy", "purge"])
        assert not node.logged("paused command")


@pytest.mark.parametrize(("state", "how"), EDITS)
@virtual
async def test_the_history_follows_its_command(state, how):
    async with Crontabs(BEFORE, state=state).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(1)
        node = await fleet.edit(node, [OTHER, COPY, PURGE], how)
        assert await fleet.read_results(node) == {"other": [], "copy": ["success"], "purge": ["failure"]}
        await fleet.wait_until(61)
        node = await fleet.edit(node, [PURGE, COPY], how)
        assert await fleet.read_results(node) == {"copy": ["success"] * 2, "purge": ["failure"] * 2}


@pytest.mark.parametrize(("state", "how"), EDITS)
@virtual
async def test_another_command_in_the_same_line_starts_afresh_and_that_is_told(state, how):
    async with Crontabs(BEFORE, state=state).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(1)
        await node.do(Pause("crontab:2", LATER))
        node = await fleet.edit(node, [COPY, OTHER], how)
        await fleet.wait_until(50)
        assert (fleet.list_paused(node), await fleet.read_results(node)) == ([], {"copy": ["success"], "other": []})
        assert len(node.logged("job crontab:2: the paused command has been edited or removed")) == 1


@pytest.mark.parametrize(("state", "how"), EDITS)
@virtual
async def test_a_line_takes_its_state_to_its_name_and_then_keeps_it_through_any_edit(state, how):
    async with Crontabs([PURGE], state=state).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(1)
        await node.do(Pause("crontab:1", LATER))
        node = await fleet.edit(node, ["# cronstable: name=tidy", PURGE], how)
        assert (list(node.snapshot().paused), await fleet.read_results(node)) == (["tidy"], {"purge": ["failure"]})
        node = await fleet.edit(node, [COPY, "# cronstable: name=tidy", OTHER], how)
        assert list(node.snapshot().paused) == ["tidy"]
        assert await fleet.read_results(node) == {"copy": [], "other": ["failure"]}


@virtual
async def test_a_run_that_ends_after_the_edit_belongs_to_its_command():
    async with Crontabs(BEFORE, state="local", lasts=20).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(1)
        await fleet.edit(node, AFTER, "reload")
        await fleet.wait_until(30)
        assert await fleet.read_results(node) == {"copy": ["success"], "purge": ["failure"]}


@virtual
async def test_what_an_older_version_stored_applies_and_then_follows():
    async with Crontabs(BEFORE, state="local").running() as fleet:
        fleet.add_record("paused/crontab:2", {"kind": "pause", "at": DUE - 90.0, "since": DUE - 90.0, "until": LATER})
        fleet.add_record("runs/crontab:2", {"runId": "old", "outcome": "failure", "finishedAt": DUE - 99.0})
        node = await fleet.start(wait=1)
        for lines in (BEFORE, AFTER):
            node = await fleet.edit(node, lines, "restart")
            assert fleet.list_paused(node) == ["purge"]
            assert await fleet.read_results(node) == {"copy": [], "purge": ["failure"]}


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@pytest.mark.parametrize("command", [Pause("crontab:2", LATER), PauseJobs(("crontab:2", "crontab:9"), (), LATER)])
@virtual
async def test_a_pause_holds_through_a_rolling_deployment(state, command):
    extra = [""] * 6 + ["@daily echo rare"]
    paused = ["purge"] if isinstance(command, Pause) else ["purge", "rare"]
    async with Crontabs([*BEFORE, *extra], election="claims", state=state).running() as fleet:
        first, second = await fleet.start("a", wait=1), await fleet.start("b", wait=1)
        await first.do(command)
        fleet.by_node["a"] = fleet.lines
        second = await fleet.edit(second, [*AFTER, *extra], "restart")
        await fleet.wait_until(61)
        assert [fleet.list_paused(node) for node in (first, second)] == [paused] * 2
        await first.stop()
        await fleet.wait_until(121)
        assert (fleet.list_paused(second), set(fleet.ran)) == (paused, {"copy"})


@virtual
async def test_nodes_with_two_versions_of_a_crontab_agree_on_the_results():
    async with Crontabs(BEFORE, election="claims", state="shared").running() as fleet:
        fleet.by_node["b"] = AFTER
        nodes = [await fleet.start(name, wait=1) for name in "ab"]
        await fleet.wait_until(40)
        for node in nodes:
            assert await fleet.read_results(node) == {"copy": ["success"], "purge": ["failure"]}


@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_peers_without_a_store_keep_pauses_and_results_through_a_rollout(how):
    lines = [line.replace("*", "0", 1) for line in BEFORE]
    async with GossipCrontabs(lines).running() as fleet:
        nodes = await fleet.start_all()
        await fleet.wait_until(10)
        await nodes[0].do(Pause("crontab:2", LATER))
        for node in nodes:
            await fleet.edit(node, ["# nightly work", *lines], how)
            await anyio.sleep(70)
        for node in fleet.up.values():
            snapshot = node.snapshot()
            await snapshot.cluster_runs.refresh()
            rows = {name: snapshot.cluster_runs.get_job(job).history for name, job in snapshot.jobs.items()}
            outcomes = {name: [row.outcome for row in found] for name, found in rows.items()}
            assert outcomes == {"crontab:2": [Outcome.SUCCESS], "crontab:3": [Outcome.FAILURE]}
            assert fleet.list_paused(node) == ["purge"]


@pytest.mark.parametrize("above", [[], ["TARGET=new"]])
@virtual
async def test_a_reboot_line_that_has_moved_does_not_run_again_and_a_new_one_runs(above):
    async with Crontabs([*("" for _ in above), "@reboot echo copy"], state="local").running() as fleet:
        node = await fleet.start(wait=1)
        for _ in range(2):
            node = await fleet.edit(node, [*above, "@reboot echo other", "@reboot echo copy"], "restart")
        assert fleet.ran == ["copy", "other"]


@pytest.mark.parametrize(
    ("keys", "job", "runs", "words"),
    [
        ({}, {}, 2, "once when the daemon starts"),
        ({"state": "local"}, {}, 1, "once per boot of the machine or container"),
        ({"state": "local"}, {"atEachStart": True}, 2, "once when the daemon starts"),
        ({"election": "claims"}, {}, 1, "once in the cluster for each job set"),
        (
            {"election": "claims", "state": "shared"},
            {"atEachStart": True, "clusterPolicy": "EveryNode"},
            2,
            "once when the daemon starts",
        ),
    ],
)
@virtual
async def test_a_reboot_job_runs_as_often_as_the_list_says(keys, job, runs, words):
    async with Fleet({"name": "job", "command": "true", "schedule": "@reboot", **job}, **keys).running() as fleet:
        for _ in range(2):
            node = await fleet.start(wait=10)
            snapshot = node.snapshot()
            assert describe_job_parts(snapshot, snapshot.jobs["job"])[0]["schedule_words"] == words
            await node.reload()
            await anyio.sleep(5)
            await node.stop()
        assert len(fleet.starts) == runs


@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize(("hour", "is_paused"), [(3, True), (4, False)])
@virtual
async def test_a_line_that_reads_its_name_is_renamed_only_with_the_same_schedule(how, hour, is_paused):
    def write(name, hour):
        return [f"# cronstable: name={name}", f"0 {hour} * * * echo $CRONSTABLE_JOB_NAME"]

    async with Crontabs(write("acme", 3), state="local").running() as fleet:
        node = await fleet.start()
        await node.do(Pause("acme", LATER))
        node = await fleet.edit(node, write("zenith", hour), how)
        await fleet.wait_until(1)
        assert ("zenith" in node.snapshot().paused) == is_paused
