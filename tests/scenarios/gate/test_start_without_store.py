"""A daemon that starts while its store is down knows its pauses, mutes and @reboot runs from the node's copy."""

import json

import anyio
import pytest

from cronstable.api import Actor, Done, MuteJobs, Pause, PauseJobs, Refused, Resume, ResumeJobs
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.scenarios.crontabs import Crontabs
from tests.scenarios.reporting.test_groups import chat
from tests.setups import Containers, Etcd, GossipCluster, Guide, OneMachine, Split
from tests.terminal import type_in

HOUR = DUE + 3600


class OnlyLease(Guide):
    """Only the claim log has the pauses."""

    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, **keys)
        self.state = None


WITH_DISKS = (Guide, Etcd, Split, OnlyLease, GossipCluster, OneMachine)


def job(name="import", **keys):
    return {"name": name, "command": name, "schedule": "*/5 * * * * * *", "clusterPolicy": "EveryNode", **keys}


def worker(name="worker", **keys):
    return job(name, **{"schedule": "@reboot", **keys})


async def start_all(site):
    """Return node a, once it has heard from its stores."""
    node, *_ = await site.start_all()
    await site.wait_for_leader()
    await anyio.sleep(20)
    return node


def set_outage(site, is_down):
    for server in site.servers:
        server.is_down = is_down
    for node in site.running_nodes:
        node.state_down = is_down and not site.servers


async def restart_in_outage(site, node):
    set_outage(site, True)
    if node.is_running:
        await node.stop()
    new = await site.start(node.name, wait=0)
    set_outage(site, True)
    await anyio.sleep(20)
    return new


async def end_outage(site):
    set_outage(site, False)
    await anyio.sleep(60)


async def do(node, command):
    assert isinstance(await node.do(command), Done)
    await anyio.sleep(12)  # The other nodes hear of it.


def list_started(node):
    return sorted({start.job for start in node.fleet.starts if start.machine is node})


async def says_unknown(node):
    return "pauses and mutes are unknown" in (await type_in(node, "status")).text


@pytest.mark.parametrize("setup", WITH_DISKS)
@virtual
async def test_a_pause_and_a_mute_hold_through_a_crash_and_a_restart_in_an_outage(setup):
    async with setup(job(), job("noisy", alert=REPORT)).running() as site:
        node = await start_all(site)
        await do(site.running_nodes[-1], Pause("import", HOUR))
        await do(site.running_nodes[-1], MuteJobs(("noisy",), (), HOUR))
        site.failing.add("noisy")
        node.kill()
        for _ in range(2):
            node = await restart_in_outage(site, node)
            assert not await says_unknown(node)
            assert list_started(node) == ["noisy"]
        await end_outage(site)
        assert list_started(node) == ["noisy"]
        assert site.messages == []


@pytest.mark.parametrize("setup", [Guide, OnlyLease])
@virtual
async def test_a_resume_that_the_node_has_missed_wins_and_the_copy_reaches_nobody(setup):
    async with setup(job()).running() as site:
        node = await start_all(site)
        await do(node, Pause("import", HOUR))
        await node.stop()
        await site.wait_for_leader()
        await do(site.running_nodes[0], Resume("import"))
        node = await restart_in_outage(site, node)
        assert list_started(node) == []
        await end_outage(site)
        assert [each.snapshot().paused for each in site.running_nodes] == [{}] * 3
        assert list_started(await restart_in_outage(site, node)) == ["import"]


@pytest.mark.parametrize("setup", [Guide, OnlyLease])
@virtual
async def test_a_store_that_lacks_the_pause_wins(setup):
    async with setup(job()).running() as site:
        empty = site.state_server.dump()
        node = await site.start(wait=30)
        await do(node, PauseJobs((), ("*",), HOUR))
        node = await restart_in_outage(site, node)
        site.state_server.restore(empty)
        await end_outage(site)
        other = await site.start("b", wait=30)
        assert (node.snapshot().paused, other.snapshot().paused) == ({}, {})


@virtual
async def test_a_copied_pause_expires_and_can_be_resumed():
    async with OneMachine(job(), job("short"), job("long")).running() as site:
        node = await start_all(site)
        await do(node, PauseJobs(("import", "long"), (), HOUR))
        await do(node, Pause("short", site.clock.now().wall + 50))
        node = await restart_in_outage(site, node)
        assert list_started(node) == []
        await do(node, Resume("import"))
        await anyio.sleep(30)
        assert list_started(node) == ["import", "short"]
        assert list_started(await restart_in_outage(site, node)) == ["import", "short"]


@virtual
async def test_the_layers_the_protection_and_the_patterns_hold():
    async with OneMachine(job(), job("own"), job("exempt")).running() as site:
        node = await start_all(site)
        await do(node, Pause("own", HOUR))
        await do(node, PauseJobs((), ("*",), HOUR + 60, protect=True, keep_others=True))
        await do(node, Resume("exempt"))
        site.jobs.append(job("added"))
        node = await restart_in_outage(site, node)
        assert isinstance(await node.host.do(Resume("import"), Actor("team", "test", limited=True)), Refused)
        assert list_started(node) == ["exempt"]
        await do(node, ResumeJobs((), ("*",), keep_others=True))
        assert list_started(node) == ["added", "exempt", "import"]


@pytest.mark.parametrize("when", ["before the outage", "with the restart", "after the restart"])
@virtual
async def test_a_renamed_job_keeps_its_pause_and_its_reboot_run(when):
    renamed = [job("new", command="import"), worker("new-worker", command="worker")]
    async with OneMachine(job(), worker()).running() as site:
        node = await start_all(site)
        await do(node, Pause("import", HOUR))
        if when == "before the outage":
            await node.reload(*renamed)
            await anyio.sleep(5)
        elif when == "with the restart":
            site.jobs = renamed
        node = await restart_in_outage(site, node)
        await node.reload(*renamed)
        await anyio.sleep(10)
        assert list_started(node) == []
        assert list_started(await restart_in_outage(site, node)) == []


@virtual
async def test_a_job_with_the_same_command_gets_neither_the_pause_nor_the_reboot_run():
    async with OneMachine(job(), job("twin", command="import"), worker()).running() as site:
        node = await start_all(site)
        await do(node, Pause("import", HOUR))
        site.jobs = [*site.jobs[1:], worker("second", command="worker")]
        assert list_started(await restart_in_outage(site, node)) == ["second", "twin"]


@pytest.mark.parametrize(("zone", "started"), [("UTC", []), ("Asia/Tokyo", ["new", "new-worker"])])
@virtual
async def test_jobs_that_read_their_names_are_renamed_only_with_the_same_zone(zone, started):
    bill, serve = ({"command": f"{verb} $CRONSTABLE_JOB_NAME"} for verb in ("bill", "serve"))
    async with OneMachine(job(**bill), worker(**serve)).running() as site:
        node = await start_all(site)
        await do(node, Pause("import", HOUR))
        site.jobs = [job("new", timezone=zone, **bill), worker("new-worker", timezone=zone, **serve)]
        assert list_started(await restart_in_outage(site, node)) == started


@virtual
async def test_the_lines_of_a_crontab_may_move_during_the_outage():
    lines = ["* * * * * echo paused", "@reboot echo worker"]
    async with Crontabs(lines, state="local").running() as site:
        node = await site.start(wait=1)
        assert isinstance(await node.do(Pause("crontab:1", HOUR)), Done)
        await node.stop()
        site.lines = ["* * * * * echo added", "@reboot echo second", *lines]
        (await site.start(wait=0)).state_down = True
        await site.wait_until(30)
        assert sorted(site.ran) == ["added", "second", "worker"]


@pytest.mark.parametrize("policy", ["EveryNode", "PreferLeader"])
@virtual
async def test_only_a_reboot_starts_a_worker_again(policy):
    async with Guide(worker(clusterPolicy=policy)).running() as site:
        node = await site.start(wait=30)
        node = await restart_in_outage(site, node)
        assert len(site.starts) == 1
        site.boot_id = "b0070002"
        node = await restart_in_outage(site, node)
        assert len(site.starts) == 2
        node = await restart_in_outage(site, node)
        await end_outage(site)
        await site.restart(node)  # The store has no marker of the second run.
        await anyio.sleep(30)
        assert len(site.starts) == 2


def lose_disk(site):
    site.disks.clear()


def edit_copy(edit):
    def apply(site):
        disk = site.disks["a"]
        (key,) = (key for key in disk if key.startswith("cronstable-"))
        disk[key] = edit(disk[key])

    return apply


def replace_in_copy(**keys):
    return edit_copy(lambda data: json.dumps(json.loads(data) | keys).encode())


def use_other_database(site):
    site.state_server.settings["url"] += "-staging"


def rename_node(site):
    site.sections["cluster"] = {"nodeName": "other"}


@pytest.mark.parametrize(
    "spoil",
    [
        lose_disk,
        use_other_database,
        rename_node,
        pytest.param(edit_copy(lambda data: data[:-9]), id="cut"),
        pytest.param(replace_in_copy(version=2), id="newer"),
        pytest.param(replace_in_copy(owner="cronstable-0"), id="foreign"),
        pytest.param(replace_in_copy(parts={"pauses": [1]}), id="bad part"),
    ],
)
@virtual
async def test_a_node_without_its_copy_runs_and_says_so(spoil):
    async with Guide(job(), job("other")).running() as site:
        node = await site.start(wait=30)
        await do(node, Pause("import", HOUR))
        await node.stop()
        spoil(site)
        node = await restart_in_outage(site, node)
        assert list_started(node) == ["import", "other"]
        await do(node, Pause("other", HOUR))
        node = await restart_in_outage(site, node)
        assert list_started(node) == ["import"]
        assert await says_unknown(node)
        await end_outage(site)
        assert not await says_unknown(node)
        assert len(node.logged("are unknown")) == 1


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [*WITH_DISKS, Containers])
@virtual
async def test_only_a_start_in_an_outage_without_a_disk_is_told(setup):
    async with setup(job()).running() as site:
        node = await start_all(site)
        assert not any(each.logged("are unknown") for each in site.nodes)
        site.disks.clear()
        assert await says_unknown(await restart_in_outage(site, node))


@virtual
async def test_a_daemon_without_a_store_keeps_no_copy():
    async with Fleet(job(), worker()).running() as site:
        node = await site.start(wait=10)
        await do(node, Pause("import", HOUR))
        assert not await says_unknown(node)
        await node.stop()
        assert site.disks["a"] == {}


@virtual
async def test_the_copy_is_written_only_when_it_changes_and_a_failed_write_is_made_up_for():
    def write(key, data):
        writes.append(data)
        if is_full:
            raise OSError("No space left on device")
        disk[key] = data

    async with Guide(job(), worker()).running() as site:
        node = await site.start(wait=30)
        disk, writes, is_full = site.disks["a"], [], True
        disk.replace_copy = write
        await do(node, Pause("import", HOUR))
        await anyio.sleep(30)
        assert len(node.logged("No space left on device")) == 1
        is_full = False
        await anyio.sleep(30)
        writes.clear()
        await node.reload()
        await anyio.sleep(40)
        await site.restart(node)
        await anyio.sleep(40)
        assert writes == []
        node = await restart_in_outage(site, site.nodes[-1])
        await end_outage(site)
        assert list_started(node) == []
        writes.clear()  # The reserve has had the rows of the paused times.
        await anyio.sleep(40)
        assert writes == []


# -- what happens during the outage


class OnDatabase(Guide):
    """One daemon without an election."""

    machines = "a"
    _find_leader = OneMachine._find_leader

    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, **keys)
        self.election = None


@pytest.mark.parametrize("policy", ["EveryNode", "PreferLeader"])
@pytest.mark.parametrize("asked", [0, -1], ids=["leader", "follower"])
@virtual
async def test_a_confirmed_pause_holds_on_all_nodes_if_the_store_stops_at_once(policy, asked):
    async with Guide(job(clusterPolicy=policy)).running() as site:
        await start_all(site)
        done = await site.running_nodes[asked].do(PauseJobs((), ("*",), HOUR))
        set_outage(site, True)
        assert (done.confirmed, done.message) == (True, "confirmed by the leader and by each node that is up")
        site.starts.clear()
        await anyio.sleep(90)
        assert site.starts == []


@virtual
async def test_a_pause_names_a_frozen_follower_only_if_that_can_start_the_job():
    async with Guide(job(), job("nightly", clusterPolicy="Leader")).running() as site:
        node = await start_all(site)
        site.running_nodes[-1].pause()
        assert (await type_in(node, "pause nightly --strict")).code == 0
        result = await type_in(node, "pause import --strict")
        assert (result.code, "no answer came from c;" in result.text) == (1, True), result.text


@pytest.mark.parametrize("setup", [OnDatabase, Guide])
@pytest.mark.parametrize("command", [Pause("import", HOUR), PauseJobs((), ("*",), HOUR)], ids=["one", "all"])
@virtual
async def test_a_pause_and_a_mute_from_the_outage_reach_the_store_after_a_restart(setup, command):
    async with setup(job()).running() as site:
        node = await start_all(site)
        set_outage(site, True)
        await do(node, command)
        await do(node, MuteJobs(("import",), (), HOUR))
        for _ in range(2):
            node = await restart_in_outage(site, node)
        await end_outage(site)
        snapshots = [each.snapshot() for each in site.running_nodes]
        assert all((set(each.paused), set(each.muted)) == ({"import"}, {"import"}) for each in snapshots)


@pytest.mark.parametrize("command", [Pause("import", HOUR), PauseJobs((), ("*",), HOUR)], ids=["one", "all"])
@virtual
async def test_a_pause_from_the_reserve_does_not_undo_a_later_resume(command):
    async with Guide(job()).running() as site:
        node = await start_all(site)
        set_outage(site, True)
        await do(node, command)
        await node.stop()
        await end_outage(site)
        await do(site.running_nodes[0], Resume("import"))
        await site.restart(node)
        await anyio.sleep(60)
        assert [each.snapshot().paused for each in site.running_nodes] == [{}] * 3


@pytest.mark.parametrize("setup", [OnDatabase, Guide])
@virtual
async def test_the_runs_of_an_outage_keep_their_rows_and_their_suppressed_reports_after_a_restart(setup):
    once = {"schedule": "0 2 8 * * * *"}
    jobs = job("fails", onFailure={"report": chat()}, **once), job("fine", alert=REPORT, onMissed="run-once", **once)
    async with setup(*jobs).running() as site:
        site.failing.add("fails")
        await do(await start_all(site), MuteJobs(("fails",), (), DUE + 400))
        await site.wait_until(60)
        set_outage(site, True)
        await site.wait_until(125)
        starts = list(site.starts)
        assert len(starts) == 2 * len(site.machines)
        for node in site.running_nodes:
            await restart_in_outage(site, node)
        await end_outage(site)
        await site.wait_until(399)
        site.messages.clear()  # A stop during an outage says that a job may run twice.
        await site.wait_until(700)
        assert site.starts == starts
        assert [(each.job.name, each.event) for each in site.messages] == [("fails", "onFailure")] * len(site.machines)
        for node in site.running_nodes:
            lines = (await type_in(node, "status")).text.splitlines()
            states = sorted(line.split()[0] for line in lines if " fails " in line or " fine " in line)
            assert states == sorted(["failed", "ok"] * len(site.machines))
