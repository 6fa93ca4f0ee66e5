"""An ordinary week with a file that has only jobs, an alert's address and, for a cluster, its store.

Each day has one event, at the worst moment for a job that is due only on that day. A day lasts two minutes.
"""

from collections import Counter

import anyio
import pytest

from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.week.story import at
from tests.setups import Containers, Etcd, GossipCluster, Guide, OneMachine, Split

DAY = 120
OUTAGE = 11 * 60
"""Longer than any occurrence may start late."""
RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 30}}


async def restart_every_node(site, due):
    await site.wait_until(due - 5)
    old = site.running_nodes
    for node in old:
        await node.stop()
    await site.wait_until(due + 15)
    for node in old:
        await site.restart(node)


async def freeze_the_leader(site, due):
    leader = await site.wait_for_leader()
    await site.wait_until(due - 5)
    leader.pause()
    await site.wait_until(due + 35)
    leader.heal()


async def edit_while_a_retry_waits(site, due):
    await site.wait_until(due + 10)
    site.sections["defaults"] = {"executionTimeout": 3600}
    for node in site.running_nodes:
        await node.reload()


async def restart_while_a_retry_waits(site, due):
    await restart_every_node(site, due + 10)


async def lose_the_servers(site, due):
    await site.wait_until(due - 5)
    for server in site.servers:
        server.is_down = True
    await site.wait_until(due + 35)
    for server in site.servers:
        server.is_down = False


async def write_a_note_to_stderr(site, due):
    """The job does that itself, in ``script``."""


async def kill_the_leader(site, due):
    leader = await site.wait_for_leader()
    await site.wait_until(due - 5)
    leader.kill()
    await site.wait_until(due + 35)
    await site.restart(leader)


async def switch_everything_off(site, due):
    await site.wait_until(due - 5)
    old = site.running_nodes
    for node in old:
        await node.stop()
    await anyio.sleep(OUTAGE)
    for node in old:
        await site.restart(node)


WEEK = (
    restart_every_node,
    freeze_the_leader,
    edit_while_a_retry_waits,
    restart_while_a_retry_waits,
    lose_the_servers,
    write_a_note_to_stderr,
    kill_the_leader,
    switch_everything_off,
)
DAYS = {event: DAY * number for number, event in enumerate(WEEK, 1)}


def script(process):
    if process.job.endswith("a_retry_waits") and process.attempt == 0:
        process.exit_code = 1
    if process.job == write_a_note_to_stderr.__name__:
        process.stderr = b"INFO 40 invoices sent\n"


def list_told_jobs(site):
    """Return the jobs that a message has named, alone or in a group."""
    told = set()
    for message in site.messages:
        reports = message.group.reports if message.group else [message]
        told.update(report.job.name for report in reports if report.event == "onFailure")
    return told


@pytest.mark.parametrize(
    ("setup", "costly"),
    [
        (Guide, []),
        (OneMachine, [kill_the_leader]),
        (GossipCluster, [restart_every_node, freeze_the_leader]),
        *(pytest.param(setup, [], marks=pytest.mark.release) for setup in (Etcd, Split, Containers)),
    ],
)
@virtual
async def test_no_occurrence_is_doubled_or_lost_in_silence(setup, costly, tmp_path):
    """``costly`` has the events that cost a run on this set-up. The long outage costs one everywhere."""
    jobs = [
        {"name": event.__name__, "command": "true", "schedule": at(due), "onFailure": RETRY}
        for event, due in DAYS.items()
    ]
    site = setup(*jobs, at=DUE + 30, sharedDefaults={"alert": REPORT})
    site.script, site.clock_moves = script, True
    if setup is OneMachine:
        site.state, site.environ = None, {"STATE_DIRECTORY": str(tmp_path)}
    async with site.running():
        await site.start_all()
        for event, due in DAYS.items():
            await event(site, due)
            await site.wait_until(due + DAY / 2)
        await anyio.sleep(DAY)

    lost = {event.__name__ for event in (*costly, switch_everything_off)}
    work = Counter(start.job for start in site.starts if start.exit_code == 0)
    assert work == {job["name"]: 1 for job in jobs if job["name"] not in lost}
    assert list_told_jobs(site) == lost | {write_a_note_to_stderr.__name__}
