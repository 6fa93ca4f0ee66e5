"""With the defaults, a start by hand overlaps no run, and an outage of a shared store opens no lock and no hold."""

import anyio
import pytest

from cronstable.api import Refused, StartRun
from tests.daemons import DUE, REPORT, virtual
from tests.setups import GossipCluster, Guide, OneMachine, Split
from tests.terminal import type_in

FORBID = {"concurrencyPolicy": "Forbid"}
LOCK = FORBID | {"concurrencyScope": "cluster"}
HOLD = {"onlyIfLastSucceeded": True}
GUARDS = [pytest.param(LOCK, id="lock"), pytest.param(HOLD, id="hold")]


def make_site(setup, keys, *others, schedule="0 8 * * *", **sections):
    job = {"name": "job", "command": "true", "schedule": schedule, "alert": REPORT | {"onMissed": True}}
    site = setup(job | keys, *others, **sections)
    site.machines = site.machines if setup is GossipCluster else site.machines[:2]
    return site


async def start_nodes(site):
    """Return the leader and a follower, if there is one."""
    nodes = await site.start_all()
    leader = await site.wait_for_leader()
    return leader, next((node for node in nodes if node is not leader), None)


def list_starts(site, name="job"):
    return [start.at - DUE for start in site.starts if start.job == name]


def list_skips(node):
    return [row.skip_reason for row in node.get_rows() if row.skip_reason]


@pytest.mark.parametrize(("setup", "policy"), [(Guide, "Forbid"), (Guide, "Queue"), (GossipCluster, "Forbid")])
@virtual
async def test_a_follower_refuses_a_start_beside_the_run_of_the_leader(setup, policy):
    async with make_site(setup, {"concurrencyPolicy": policy}, lasts=60).running() as site:
        leader, follower = await start_nodes(site)
        await site.wait_until(1)
        refused = await type_in(follower, "run job")
        (start,) = site.starts
        assert refused.code == 1
        assert refused.text.splitlines() == [
            f"Error: job is already running on {leader.name} (run {start.run_id}), and its concurrencyPolicy is "
            f"{policy}; to start it anyway, use --yes"
        ]
        assert (await type_in(follower, "run job --yes")).code == 0
        await anyio.sleep(1)
        assert len(site.starts) == 2


@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@virtual
async def test_a_follower_takes_a_start_right_after_the_run_of_the_leader(setup):
    async with make_site(setup, FORBID, lasts=60).running() as site:
        leader, follower = await start_nodes(site)
        await site.wait_until(1)
        assert (await type_in(follower, "run job")).code == 1
        assert (await type_in(leader, "cancel job")).code == 0
        assert (await type_in(follower, "run job")).code == 0
        await anyio.sleep(1)
        assert [start.node for start in site.starts] == [leader.name, follower.name]


@virtual
async def test_a_repeated_delivery_to_another_node_gets_the_run_that_it_has_started():
    async with make_site(Guide, FORBID, lasts=60).running() as site:
        leader, follower = await start_nodes(site)
        first = await leader.do(StartRun("job", "delivery"))
        refusal = Refused("it would overlap")
        again = await follower.do(StartRun("job", "delivery", refusal=refusal))
        assert (again.detail, again.duplicate) == (first.detail, True)
        assert await follower.do(StartRun("job", "another", refusal=refusal)) == refusal
        assert len(site.starts) == 1


@pytest.mark.parametrize(
    ("setup", "keys", "starts"),
    [(Guide, {}, 1), (GossipCluster, {}, 1), (GossipCluster, {"concurrencyScope": "node"}, 2)],
)
@virtual
async def test_an_occurrence_does_not_overlap_the_manual_run_of_a_follower(setup, keys, starts):
    async with make_site(setup, FORBID | keys, lasts=60).running() as site:
        _, follower = await start_nodes(site)
        await site.wait_until(-7)
        await follower.do(StartRun("job"))
        await site.wait_until(10)
        assert len(site.starts) == starts


@pytest.mark.parametrize("keys", GUARDS)
@virtual
async def test_a_run_that_cannot_be_checked_is_missed_and_told_and_other_jobs_run(keys):
    other = {"name": "other", "command": "true", "schedule": "0 8 * * *"}
    async with make_site(Split, keys, other, schedule="0,1 8 * * *").running() as site:
        leader, _ = await start_nodes(site)
        await site.wait_until(-10)
        site.state_server.is_down = True
        await site.wait_until(45)
        assert (list_starts(site), list_starts(site, "other")) == ([], [0])
        assert list_skips(leader) == ["store-unavailable"]
        assert len(site.messages) == 1
        site.state_server.is_down = False
        await site.wait_until(55)
        assert "could not be checked" in (await type_in(leader, "audit --to-repair")).text
        await site.wait_until(65)
        assert list_starts(site) == [60]


@pytest.mark.parametrize(
    ("keys", "on_missed", "expected"),
    [(LOCK, "run-all", [0, 60]), (HOLD, "run-all", [0, 60]), (LOCK, "run-once", [60])],
)
@virtual
async def test_on_missed_catches_up_with_the_children_when_the_store_is_back(keys, on_missed, expected):
    child = {"name": "child", "command": "true", "after": ["job"]}
    site = make_site(Split, keys | {"onMissed": on_missed}, child, schedule="0,1 8 * * *", lasts=2)
    async with site.running():
        leader, _ = await start_nodes(site)
        await site.wait_until(-10)
        site.state_server.is_down = True
        await site.wait_until(80)
        assert not site.starts
        assert site.messages
        site.state_server.is_down = False
        await site.wait_until(120)
        assert list_starts(site) == list_starts(site, "child") == expected
        assert (await type_in(leader, "audit --to-repair")).code == 0


@virtual
async def test_a_time_whose_deadline_has_passed_in_the_outage_is_not_caught_up():
    keys = LOCK | {"onMissed": "run-all", "startingDeadlineSeconds": 60}
    async with make_site(Split, keys, schedule="0,1 8 * * *", lasts=2).running() as site:
        await start_nodes(site)
        await site.wait_until(-10)
        site.state_server.is_down = True
        await site.wait_until(80)
        site.state_server.is_down = False
        await site.wait_until(120)
        assert list_starts(site) == [60]


@virtual
async def test_a_failure_holds_the_rest_of_the_catch_up():
    async with make_site(Split, HOLD | {"onMissed": "run-all"}, schedule="0,1 8 * * *", lasts=2).running() as site:
        site.failing.add("job")
        await start_nodes(site)
        await site.wait_until(-10)
        site.state_server.is_down = True
        await site.wait_until(80)
        site.state_server.is_down = False
        await site.wait_until(120)
        assert list_starts(site) == [0]


@pytest.mark.parametrize("is_down_at_start", [False, True])
@pytest.mark.parametrize("keys", GUARDS)
@virtual
async def test_a_store_that_answers_within_seconds_costs_no_run(keys, is_down_at_start):
    async with make_site(Split, keys).running() as site:
        site.state_server.is_down = is_down_at_start
        leader, _ = await start_nodes(site)
        await site.wait_until(-6)
        site.state_server.is_down = True
        await site.wait_until(8)
        assert not site.starts
        site.state_server.is_down = False
        await site.wait_until(10)
        assert (list_starts(site), list_skips(leader), site.messages) == ([0], [], [])


@virtual
async def test_each_occurrence_of_a_frequent_job_is_missed_and_none_is_skipped_for_an_overlap():
    async with make_site(Split, LOCK, schedule="0,5,10 0 8 * * * *").running() as site:
        leader, _ = await start_nodes(site)
        await site.wait_until(-10)
        site.state_server.is_down = True
        await site.wait_until(30)
        assert list_skips(leader) == ["store-unavailable"] * 3


@pytest.mark.parametrize(
    ("setup", "keys", "state_keys"),
    [
        (Split, LOCK | HOLD, {"onStoreUnavailable": "degrade"}),
        (Split, HOLD | {"clusterPolicy": "EveryNode"}, {}),
        (OneMachine, LOCK | HOLD, {}),
    ],
)
@virtual
async def test_a_run_starts_in_an_outage_with_degrade_or_if_only_its_node_counts(setup, keys, state_keys):
    site = make_site(setup, keys)
    site.machines, site.state_keys = "a", state_keys
    async with site.running():
        node, _ = await start_nodes(site)
        await site.wait_until(-10)
        node.state_down = True
        await site.wait_until(1)
        assert list_starts(site) == [0]


@virtual
async def test_in_an_outage_a_retry_starts_and_a_manual_start_is_refused():
    retry = {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 10}}}
    async with make_site(Split, LOCK | retry).running() as site:
        site.failing.add("job")
        _, follower = await start_nodes(site)
        await site.wait_until(2)
        site.state_server.is_down = True
        await site.wait_until(30)
        refused = await follower.do(StartRun("job", "key"))
        assert refused.reason.startswith("not started: the state store did not answer, so the lock")
        assert [start.attempt for start in site.starts] == [0, 1]


@virtual
async def test_replace_ends_no_run_for_one_that_cannot_start():
    keys = LOCK | {"concurrencyPolicy": "Replace"}
    async with make_site(Split, keys, schedule="0,10 0 8 * * * *", lasts=60).running() as site:
        leader, _ = await start_nodes(site)
        await site.wait_until(2)
        site.state_server.is_down = True
        await site.wait_until(30)
        assert [start.ended_at for start in site.starts] == [None]
        assert list_skips(leader) == ["store-unavailable"]
