"""The billing recipe on every set-up with a server: a restore charges nothing twice, and other events catch up."""

import re
from copy import deepcopy
from pathlib import Path

import anyio
import pytest
import yaml

from cronstable.api import StoreUnavailable, template_variables
from cronstable.builtin.memory_state import MemoryStateStore
from cronstable.messages.report_text import format_short_message
from cronstable_daemon.cli.state.copy import CopyResult, copy_all
from cronstable_daemon.cli.state.copy_mark import add_mark
from cronstable_daemon.cli.state.items import list_items
from tests.daemons import DUE, REPORT, virtual
from tests.expiry import DictStore
from tests.scenarios.audit.cluster import expect
from tests.scenarios.flows import ALERT, job
from tests.setups import CLUSTERS, WITH_SERVERS, Containers, GossipCluster, Guide, Split
from tests.terminal import type_in

NIGHT, HOUR = 180, 3600
NIGHTS = "0,3,6 * * * *"
PAGE = Path(__file__).parents[3] / "docs/recipes/billing-chain.md"
RECIPE = yaml.safe_load(re.search(r"```yaml\n(.*?)```", PAGE.read_text(), re.DOTALL)[1])
INVOICE, *LATER_STEPS = (RECIPE["defaults"] | step | {"alert": ALERT} for step in RECIPE["jobs"])
INVOICE |= {"schedule": NIGHTS}


def make_site(setup, *jobs, **keys):
    notify = {"events": ["store_rollback"], **REPORT}
    site = setup(*(jobs or (INVOICE, *LATER_STEPS)), notify=notify, cluster={"catchUp": {"window": 60}}, **keys)
    site.machines = "ab"
    return site


def list_starts(site, name):
    return [start.at - DUE for start in site.starts if start.job == name]


def list_notices(site):
    return [template_variables(each)["message"] for each in site.messages if each.event == "store_rollback"]


async def lose(site, servers, nodes):
    for server in servers:
        server.is_down = True
    if nodes != "running":
        for node in site.running_nodes:
            await node.stop()


async def bring_back(site):
    for server in site.servers:
        server.is_down = False
    if not site.running_nodes:
        await site.start_all()


async def repair_blindly(site):
    """Type what a person in a hurry would, and return the list to repair."""
    leader = await site.wait_for_leader()
    await type_in(leader, "rerun --to-repair --yes")
    return (await type_in(leader, "audit --to-repair")).text


@pytest.mark.parametrize("nodes", ["running", "restarted", "an-hour-later"])
@pytest.mark.parametrize("setup", WITH_SERVERS)
@virtual
async def test_a_restore_charges_no_night_twice(setup, nodes):
    """The dump lists the retry of the first night, and lacks the second night."""
    delay = HOUR if nodes == "an-hour-later" else 0
    async with make_site(setup).running() as site:
        site.failing.add("invoice")
        await site.start_all()
        await site.wait_until(15)
        site.failing.clear()
        dump = site.state_server.dump()
        await site.wait_until(NIGHT + 20)
        await lose(site, [site.state_server], nodes)
        site.state_server.restore(dump)
        await site.wait_until(delay + NIGHT + 80)
        await bring_back(site)
        await site.wait_until(delay + NIGHT + 150)
        listed = await repair_blindly(site)
        await site.wait_until(delay + 2 * NIGHT + 20)
    # The claim log of a separate election still shows which nights no node has started.
    caught_up = [2 * NIGHT, HOUR, HOUR + NIGHT] if delay and setup is Split else []
    assert list_starts(site, "charge") == [0, NIGHT, *caught_up, delay + 2 * NIGHT]
    assert list_starts(site, "invoice") == [0, *list_starts(site, "charge")]
    assert len(list_notices(site)) == 1
    assert ("--force" in listed) == (nodes != "running"), listed


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("event", ["outage", "outage-and-restart", "move", "switchover"])
@pytest.mark.parametrize("setup", WITH_SERVERS)
@virtual
async def test_servers_that_have_lost_nothing_catch_up(setup, event):
    async with make_site(setup).running() as site:
        await site.start_all()
        await site.wait_until(NIGHT - 30 if event in ("outage", "switchover") else 20)
        if event == "move":
            await lose(site, [], "stopped")
        await lose(site, site.servers, "stopped" if event == "outage-and-restart" else "running")
        if event in ("move", "switchover"):
            for server in site.servers:
                server.restore(server.dump())
        await site.wait_until(NIGHT + 70)
        assert list_starts(site, "charge") == [0]
        await bring_back(site)
        await site.wait_until(NIGHT + 120)
    assert (list_starts(site, "receipts"), site.messages) == ([0, NIGHT], [])


@pytest.mark.rotate("on_missed")
@pytest.mark.parametrize("on_missed", ["run-all", "skip"])
@pytest.mark.parametrize("restored", ["state", "both", "state-of-2.7"])
@virtual
async def test_a_night_that_a_separate_state_store_shows_as_failed_may_have_run(restored, on_missed):
    steps = (step | {"onMissed": on_missed, "onPaused": "skip"} for step in (INVOICE, *LATER_STEPS))
    async with make_site(Split, *steps).running() as site:
        site.failing.add("charge")
        await site.start_all()
        await site.wait_until(15)
        site.failing.clear()
        state = site.state_server.dump()
        if restored == "state-of-2.7":
            del state[1].documents["roster/stamp"]
        await repair_blindly(site)
        await site.wait_until(30)
        election = site.election_server.dump()
        await site.wait_until(50)
        await lose(site, site.servers, "stopped")
        site.state_server.restore(state)
        if restored == "both":
            site.election_server.restore(election)
        else:
            site.disks.clear()
        await bring_back(site)
        await anyio.sleep(30)
        assert "--force" in await repair_blindly(site)
        await type_in(await site.wait_for_leader(), "dismiss charge --scheduled-at 2027-01-15T08:00:00Z --succeeded")
        await anyio.sleep(20)
    assert (list_starts(site, "charge"), list_starts(site, "receipts")) == ([0, 0], [0])
    (notice,) = list_notices(site)
    assert "as after a restore" in notice


@pytest.mark.parametrize("case", ["the stamp is older than the failure", "the repair is typed at once"])
@virtual
async def test_a_failure_in_the_dump_is_not_repeated_when(case):
    async with make_site(Split).running() as site:
        site.failing.add("charge")
        await site.start_all()
        await site.wait_until(-2)
        stamp = site.state_server.dump()[1].documents["roster/stamp"]
        await site.wait_until(15)
        site.failing.clear()
        state = site.state_server.dump()
        if "stamp" in case:
            state[1].documents["roster/stamp"] = stamp
        await repair_blindly(site)
        await site.wait_until(2 * NIGHT + 100)  # The claim log no longer has the repair's result.
        await lose(site, [], "stopped")
        site.state_server.restore(state)
        node = await site.start("a", wait=30 if "stamp" in case else 0.01)
        for _ in range(10):
            said = await type_in(node, "rerun charge --scheduled-at 2027-01-15T08:00:00Z")
            await anyio.sleep(0.3)
        await anyio.sleep(20)
        assert list_starts(site, "charge") == [0, 0, NIGHT, 2 * NIGHT]
        manual = await type_in(node, "run charge --scheduled-at 2027-01-15T08:00:00Z")
    assert "--force" in said.text
    assert "may have succeeded" in manual.text


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("nodes", ["running", "restarted"])
@pytest.mark.parametrize("setup", [Guide, Split])
@virtual
async def test_all_views_agree_after_a_restore_of_repaired_nights(setup, nodes):
    """The dump has a failed night, and the retry of the next one."""
    async with make_site(setup).running() as site:
        await site.start_all()
        site.failing = {"charge"}
        await site.wait_until(20)
        site.failing = {"invoice"}
        await site.wait_until(NIGHT + 15)
        site.failing = set()
        dump = site.state_server.dump()
        await site.wait_until(NIGHT + 80)
        await repair_blindly(site)
        await site.wait_until(NIGHT + 100)
        await lose(site, [site.state_server], nodes)
        site.state_server.restore(dump)
        await site.wait_until(2 * NIGHT + 20)
        await bring_back(site)
        await anyio.sleep(70)
        count = 0 if nodes == "running" else {Split: 5, Guide: 8}[setup]
        for node in site.running_nodes:
            await expect(node, count)
        starts = len(site.starts)
        await repair_blindly(site)
    assert len(site.starts) == starts


@virtual
async def test_a_follower_that_has_read_the_restored_history_learns_of_the_leaders_rows():
    async with make_site(Split).running() as site:
        leader = await site.start("a")
        site.failing = {"charge"}
        await site.wait_until(15)
        site.failing = set()
        dump = site.state_server.dump()
        await repair_blindly(site)
        await site.wait_until(46)
        site.state_server.restore(dump)
        follower = await site.start("b", wait=2)
        await expect(follower, 2)
        await anyio.sleep(60)
        for node in (leader, follower):
            await expect(node, 0)


@virtual
async def test_a_state_store_that_was_emptied_vouches_for_the_leader_again():
    async with make_site(Split).running() as site:
        empty = site.state_server.dump()
        await site.start_all()
        for server in (site.state_server, site.election_server):
            await anyio.sleep(40)
            server.restore(empty)
        await anyio.sleep(40)
    assert len(list_notices(site)) == 1


@pytest.mark.parametrize("is_restored", [True, False])
@virtual
async def test_a_follower_compares_the_stores_before_its_own_retry(is_restored):
    """Node b starts while the dead leader still has the lease."""
    async with make_site(Split, INVOICE | {"clusterPolicy": "EveryNode", "onNodes": ["b"]}).running() as site:
        site.failing.add("invoice")
        await site.start_all()
        await site.wait_until(30)
        site.failing.clear()
        dump = site.state_server.dump()
        await site.wait_until(90 if is_restored else 30)
        for node in site.running_nodes:
            node.kill()
        site.state_server.restore(dump)
        await site.wait_until(100)
        await site.start("b", wait=40)
    assert list_starts(site, "invoice") == [0, 0]
    assert len(list_notices(site)) == is_restored


@virtual
async def test_the_retry_in_an_old_backup_does_not_start_in_a_new_database():
    async with make_site(Guide).running() as site:
        site.failing.add("invoice")
        await site.start_all()
        await site.wait_until(15)
        site.failing.clear()
        backup = deepcopy(site.state_server.contents)
        await site.wait_until(90)
        await lose(site, site.servers, "stopped")
        site.state_server.restore(({}, backup))
        await bring_back(site)
        await anyio.sleep(40)
        assert "--force" in await repair_blindly(site)
    assert list_starts(site, "invoice") == [0, 0]
    assert len(list_notices(site)) == 1


@virtual
async def test_a_listed_retry_may_have_run_even_if_the_next_night_ends_it():
    retry = {"maximumRetries": 1, "initialDelay": HOUR, "maximumDelay": HOUR}
    async with make_site(Guide, INVOICE | {"onFailure": {"retry": retry}}, *LATER_STEPS).running() as site:
        site.failing.add("invoice")
        await site.start_all()
        await site.wait_until(15)
        site.failing.clear()
        dump = site.state_server.dump()
        await type_in(await site.wait_for_leader(), "rerun invoice --scheduled-at 2027-01-15T08:00:00Z")
        await site.wait_until(40)
        assert list_starts(site, "charge") == [0]
        await lose(site, [site.state_server], "stopped")
        site.state_server.restore(dump)
        await bring_back(site)
        await site.wait_until(NIGHT + 30)
        await repair_blindly(site)
        await anyio.sleep(10)
    assert (list_starts(site, "invoice"), list_starts(site, "charge")) == ([0, 0, NIGHT], [0, NIGHT])


@virtual
async def test_a_restore_is_noticed_if_the_first_acquisition_gets_no_answer(monkeypatch):
    """The node finds its own write in the store, so its term begins with a renewal."""
    acquire = DictStore.acquire

    async def lose_answer(*arguments, **keys):
        monkeypatch.setattr(DictStore, "acquire", acquire)
        await acquire(*arguments, **keys)
        raise StoreUnavailable("timed out")

    async with make_site(Guide).running() as site:
        await site.start("a", wait=15)
        dump = site.state_server.dump()
        await site.wait_until(20)
        await lose(site, [], "stopped")
        site.state_server.restore(dump)
        monkeypatch.setattr(DictStore, "acquire", lose_answer)
        await site.start("a", wait=70)
    assert DictStore.acquire is acquire
    assert (list_starts(site, "charge"), len(list_notices(site))) == ([0], 1)


async def restore_by_command(site, backup):
    """Do what ``cronstable state restore --force`` does."""
    items = await add_mark(await list_items(MemoryStateStore(site.clock, backup)))
    store = MemoryStateStore(site.clock, site.state_server.contents)
    await copy_all(items, store, CopyResult(), lambda: None, replace=True)


@pytest.mark.parametrize(
    ("setup", "nodes"),
    [(Containers, "restarted"), (Containers, "running"), (Containers, "started-too-early"), (Guide, "one-was-down")],
)
@virtual
async def test_state_restore_into_a_new_database_needs_no_file(setup, nodes):
    """The backup lists the retry of the first night, and lacks the second night."""
    async with make_site(setup).running() as site:
        empty = site.state_server.dump()
        site.failing.add("invoice")
        first, _ = await site.start_all()
        await site.wait_until(15)
        site.failing.clear()
        backup = deepcopy(site.state_server.contents)
        if nodes == "one-was-down":
            await first.stop()
        await site.wait_until(NIGHT + 20)
        await lose(site, site.servers, nodes)
        site.state_server.restore(empty)
        if nodes == "started-too-early":
            await bring_back(site)
            await anyio.sleep(20)
            await lose(site, [], "stopped")
        await restore_by_command(site, backup)
        await bring_back(site)
        await anyio.sleep(60)
        listed = await repair_blindly(site)
        await site.restart(await site.wait_for_leader())
        await site.wait_until(2 * NIGHT + 20)
    assert list_starts(site, "charge") == [0, NIGHT, 2 * NIGHT]
    assert list_starts(site, "invoice") == [0, 0, NIGHT, 2 * NIGHT]
    assert len(list_notices(site)) == 1
    assert ("--force" in listed) == (nodes != "running"), listed


@virtual
async def test_state_restore_repeats_no_work_that_needs_no_claim():
    async with make_site(Guide, INVOICE | {"clusterPolicy": "EveryNode"}).running() as site:
        empty = site.state_server.dump()
        await site.start_all()
        await site.wait_until(15)
        backup = deepcopy(site.state_server.contents)
        await site.wait_until(NIGHT + 20)
        await lose(site, [], "stopped")
        site.disks.clear()
        site.state_server.restore(empty)
        await restore_by_command(site, backup)
        await bring_back(site)
        await anyio.sleep(60)
    assert list_starts(site, "invoice") == [0, 0, NIGHT, NIGHT]


@pytest.mark.parametrize(("setup", "nodes"), [(Containers, "stopped"), (Split, "killed")])
@virtual
async def test_state_restore_of_a_complete_backup_catches_up(setup, nodes):
    """An orderly stop shows that the backup is complete, and so does a claim log that goes on."""
    async with make_site(setup).running() as site:
        empty = site.state_server.dump()
        await site.start_all()
        await site.wait_until(30)
        for node in site.running_nodes:
            if nodes == "killed":
                node.kill()
            else:
                await node.stop()
        backup = deepcopy(site.state_server.contents)
        site.state_server.restore(empty)
        await restore_by_command(site, backup)
        await site.wait_until(NIGHT + 70)
        await bring_back(site)
        await anyio.sleep(50)
    assert (list_starts(site, "receipts"), site.messages) == ([0, NIGHT], [])


@pytest.mark.parametrize("is_old", [True, False], ids=["restore", "move"])
@virtual
async def test_state_restore_at_an_earlier_address_charges_each_night_once(is_old):
    async with make_site(Guide).running() as site:
        server = site.state_server
        empty, first_url = server.dump(), server.settings["url"]

        async def stop_and_back_up(at):
            await site.wait_until(at)
            await lose(site, [], "stopped")
            return deepcopy(server.contents)

        async def start_at(url, backup):
            server.settings["url"] = url
            server.restore(empty)
            await restore_by_command(site, backup)
            await site.start_all()

        await site.start_all()
        await start_at("postgresql:///second", await stop_and_back_up(20))
        old = await stop_and_back_up(80)
        await site.start_all()
        complete = await stop_and_back_up(NIGHT + 20)
        await start_at(first_url, old if is_old else complete)
        await site.wait_until(2 * NIGHT + 20)
    assert list_starts(site, "charge") == [0, NIGHT, 2 * NIGHT]
    assert len(list_notices(site)) == is_old


@virtual
async def test_the_abandoned_retry_of_a_backup_needs_force():
    alert = ALERT | {"onMissed": False}  # The alert is then about the failure, and not about the retry.
    charge = job("charge", NIGHTS, onMissed="run-all", onFailure=INVOICE["onFailure"], alert=alert)
    async with make_site(Guide, charge).running() as site:
        empty = site.state_server.dump()
        site.failing.add("charge")
        await site.start_all()
        await site.wait_until(15)
        site.failing.clear()
        backup = deepcopy(site.state_server.contents)
        await site.wait_until(NIGHT + 20)
        await lose(site, site.servers, "stopped")
        site.state_server.restore(empty)
        await restore_by_command(site, backup)
        await bring_back(site)
        await anyio.sleep(90)
        for node in site.running_nodes:
            said = await type_in(node, "rerun charge --scheduled-at 2027-01-15T08:00:00Z")
            assert (said.code, "--force" in said.text) == (1, True), said.text
    assert list_starts(site, "charge") == [0, 0, NIGHT]
    failure = next(each for each in site.messages if each.event == "onFailure")
    assert failure.record.exit_code == 1
    assert "it may have run" in format_short_message(failure, "", None, None)


EMPTIED = [(setup, nodes) for setup in WITH_SERVERS for nodes in ("running", "restarted")]
EMPTIED.remove((Containers, "restarted"))  # No node remembers the store.


@pytest.mark.parametrize(("setup", "nodes"), EMPTIED)
@virtual
async def test_an_emptied_store_is_told_once_and_its_finished_nights_are_not_missed(setup, nodes):
    async with make_site(setup).running() as site:
        empty = site.state_server.dump()
        await site.start_all()
        await site.wait_until(NIGHT - 30)
        await lose(site, [site.state_server], nodes)
        site.state_server.restore(empty)
        await site.wait_until(NIGHT + 30)
        await bring_back(site)
        await site.wait_until(NIGHT + 100)
        for node in site.running_nodes:
            listed = (await type_in(node, "audit --to-repair")).text
            assert "08:00:00" not in listed
            assert ("08:03:00" in listed) == (setup is not Split), listed
        await site.wait_until(2 * NIGHT + 20)
    assert list_starts(site, "charge") == ([0, NIGHT, 2 * NIGHT] if setup is Split else [0, 2 * NIGHT])
    (message,) = site.messages
    assert "The store is empty" in template_variables(message)["message"]


@pytest.mark.parametrize("first_leader", [-2, 70])
@pytest.mark.parametrize("setup", CLUSTERS)
@virtual
async def test_nothing_was_due_before_the_first_leader(setup, first_leader):
    nightly = job("charge", NIGHTS, onMissed="run-all", alert=ALERT)
    async with setup(nightly, at=DUE - 3, notify={"events": ["store_rollback"], **REPORT}).running() as site:
        await lose(site, site.servers[:1], "running")
        await site.start("a", wait=0)
        await site.wait_until(first_leader)
        await bring_back(site)
        for name in "bc":
            await site.start(name, wait=0)
        await site.wait_until(110)
        assert any(node.logged("history") and node.logged("begins at") for node in site.nodes)
        site.jobs = [nightly | {"name": "renamed"}]
        for node in site.running_nodes:
            await node.reload()
        await site.restart(site.nodes[0])
        await site.wait_until(NIGHT - 20)
        for node in site.running_nodes:
            for command in ("audit", "audit --to-repair", "status"):
                said = await type_in(node, command)
                assert (said.code, "unknown" in said.text) == (0, False), said.text
        await site.wait_until(NIGHT + 10)
    assert (list_starts(site, "renamed"), site.messages) == ([NIGHT], [])
    assert setup is GossipCluster or list_starts(site, "charge") == []


@pytest.mark.parametrize("keys", [{}, {"onMissed": "run-once"}, {"onFailure": INVOICE["onFailure"]}], ids=str)
@virtual
async def test_status_warns_of_a_file_that_cannot_be_written_if_a_job_could_repeat(keys):
    def refuse(key, data):
        raise OSError("Read-only file system")

    async with make_site(Guide, job("charge", NIGHTS, **keys)).running() as site:
        node = await site.start("a", wait=10)
        assert "unnoticed" not in (await type_in(node, "status")).text
        site.disks["a"].write = refuse
        await anyio.sleep(10)
        said = await type_in(node, "status")
    lines = [line for line in said.text.splitlines() if "unnoticed" in line]
    assert (said.code, len(lines)) == (0, 1 if keys else 0)
    assert all("charge" in line and "STATE_DIRECTORY" in line for line in lines)
