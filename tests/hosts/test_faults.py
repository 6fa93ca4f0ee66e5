"""Power cuts and silent partitions, in which no host closes a connection or returns a lock."""

import time

import pytest

from tests.hosts.clusters import (
    PERIOD,
    TICK,
    expect_each_tick_once,
    start_cluster,
    start_postgres,
    wait_for_leader,
    wait_until_whole,
    watch_ticks,
)
from tests.hosts.lab import PATIENCE, make_job
from tests.hosts.nfs import NfsLab
from tests.integration.daemon import wait_until

NFS = pytest.param("nfs-4.2", marks=pytest.mark.nfs)
TAKEOVER = 21
SLACK = 9
"""Seconds that a slow guest may add. A wait for a delegation adds over a minute."""


def unplug_between_writes(lab, node):
    """Unplug a node, and return the time. An NFS server keeps a dead node's lock, so avoid the moments with one."""
    while True:
        node.unplug()
        at = time.time()
        if not isinstance(lab, NfsLab) or not any("type: lock" in state for state in lab.list_states(node)):
            return at
        node.plug_in()
        watch_ticks(lab, PERIOD)


@pytest.mark.parametrize("setup", ["postgres", NFS])
def test_a_job_runs_through_the_power_cut_of_a_follower_and_of_the_leader(lab, setup):
    leader, follower, survivor = start_cluster(lab, setup, 3, jobs=[TICK])
    watch_ticks(lab, 2 * PERIOD)

    died = unplug_between_writes(lab, follower)
    follower.cut_power()
    delay = max(start.at - start.due for start in watch_ticks(lab, 40) if start.due > died)
    print(f"after the follower's power cut, the latest start was {delay:.1f} s late")
    assert delay < PERIOD
    assert "leadership lost" not in leader.read_log()

    died = unplug_between_writes(lab, leader)
    leader.cut_power()
    gap = min(start.at for start in watch_ticks(lab, PERIOD) if start.node == survivor.name) - died
    print(f"after the leader's power cut, the next start came after {gap:.1f} s")
    assert gap < TAKEOVER + SLACK
    if isinstance(lab, NfsLab):
        assert [state for state in lab.list_states(survivor) if "type: deleg" in state and ".ready" not in state] == []
    expect_each_tick_once(lab)


@pytest.mark.parametrize("victim", [0, 2], ids=["leader", "follower"])
def test_gossip_goes_on_after_a_power_cut(lab, victim):
    nodes = start_cluster(lab, "gossip", 3, jobs=[TICK])
    watch_ticks(lab, PERIOD)
    nodes.pop(victim).cut_power()
    assert watch_ticks(lab, 40)[-1].node == nodes[0].name
    expect_each_tick_once(lab, may_miss=victim == 0)


def test_no_run_is_lost_in_a_power_cut_of_the_database(lab):
    leader, _ = start_cluster(lab, "postgres", 2, jobs=[TICK])
    watch_ticks(lab, PERIOD)
    lab.database.cut_power()
    wait_until(lambda: not leader.ask("/cluster")["is_leader"], PATIENCE, "the leader to step down")
    start_postgres(lab.database)
    lab.database.plug_in()
    watch_ticks(lab, PERIOD)
    expect_each_tick_once(lab)


@pytest.mark.parametrize("setup", ["postgres", "gossip", NFS])
def test_a_leader_that_is_cut_off_gives_way_and_rejoins(lab, setup):
    leader, *others = nodes = start_cluster(lab, setup, 3, jobs=[TICK])
    watch_ticks(lab, PERIOD)
    unplug_between_writes(lab, leader)
    lab.cut(leader)
    leader.plug_in()
    successor = wait_for_leader(others)
    assert watch_ticks(lab, PERIOD)[-1].node == successor.name
    assert not leader.ask("/cluster")["is_leader"]
    lab.heal()
    wait_until_whole(nodes)
    expect_each_tick_once(lab, may_miss=setup == "gossip")


@pytest.mark.parametrize("setup", ["postgres", "gossip", NFS, pytest.param("nfs-3", marks=pytest.mark.nfs)])
def test_commands_reach_a_run_on_another_node(lab, setup):
    job = make_job("long", "@manual", "echo output of $CRONSTABLE_RUN_ID; exec sleep 600", captureStdout=True)
    runner, asker, *_ = start_cluster(lab, setup, 3 if setup == "gossip" else 2, jobs=[job])
    for _ in range(3):
        run_id = runner.ask("/jobs/long/start", {})["run_id"]
        wait_until(lambda run_id=run_id: run_id in str(asker.ask("/jobs/long")), PATIENCE, "the news of the run")
        assert f"output of {run_id}" in asker.type_in("logs long")[1]
        code, text = asker.type_in("cancel long")
        assert code == 0, text
        wait_until(lambda: not runner.ask("/jobs/long")["running"], 30, "the end of the run")
