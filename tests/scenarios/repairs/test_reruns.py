"""Reruns of several jobs, and reruns on another node, in whole daemons on virtual time."""

import re
from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import Done, NoSuchJob, Pause, Refused, RerunJobs, RerunOccurrence, template_variables
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.scenarios.peers import Peer

SETUPS = {
    "alone": {"state": "local"},
    "claims": {"election": "claims"},
    "store": {"election": "claims", "state": "shared"},
    "gossip": {"election": "scripted", "state": "local"},
}


def job(name, **keys):
    return {"name": name, "command": "true", **({} if "after" in keys else {"schedule": "0 8 * * *"}), **keys}


def batch(*names, dry_run=False):
    return RerunJobs(tuple(map(RerunOccurrence, names)), dry_run)


def list_starts(fleet):
    return [(start.job, start.node) for start in fleet.starts]


@asynccontextmanager
async def after_a_night(setup, *jobs, fails, paused=()):
    """Yield the fleet and its last node, which does not lead a cluster. Later runs succeed."""
    async with Fleet(*jobs, at=DUE - 70, lasts=1, **SETUPS[setup]).running() as fleet:
        fleet.node_class = Peer
        fleet.script = lambda process: setattr(process, "exit_code", int(not process.attempt and fails(process)))
        for name in "abc" if fleet.election else "a":
            node = await fleet.start(name, wait=1)
        for name in paused:
            await node.do(Pause(name, DUE + 5))
        await fleet.wait_until(90)
        fleet.starts.clear()
        yield fleet, node


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "claims", "store"])
@virtual
async def test_a_child_of_two_failed_parents_runs_once_and_after_both(setup):
    jobs = [job("mail", after=["report"]), job("report", after=["x", "y"]), job("x"), job("y"), job("fine")]
    names = [each["name"] for each in jobs]
    async with after_a_night(setup, *jobs, fails=lambda run: run.job in "xy") as (fleet, node):
        plan = await node.do(batch(*names, dry_run=True))
        await anyio.sleep(10)
        assert not fleet.starts
        assert await node.do(batch(*names)) == plan
        await anyio.sleep(10)
        assert [start.job for start in fleet.starts] == ["x", "y", "report", "mail"]
        assert {each.reason for each in (await node.do(batch(*names))).outcomes} == {
            "2027-01-15T08:00:00Z has succeeded"
        }
        # A client follows a rerun with dry runs.
        followed = await node.do(RerunOccurrence("x", dry_run=True))
        assert ([each.job for each in followed.reruns], followed.spared) == (["x", "report", "mail"], ())


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "store", "gossip"])
@virtual
async def test_a_batch_starts_a_waiting_retry_and_leaves_out_what_a_pause_has_skipped(setup):
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 900, "maximumDelay": 900, "backoffMultiplier": 1}}
    jobs = [job("paused"), job("failed"), job("retried", onFailure=retry)]
    async with after_a_night(setup, *jobs, fails=lambda _: True, paused=["paused"]) as (fleet, node):
        assert await node.do(batch("failed", "typo")) == NoSuchJob("typo")
        for wrong in (batch(), batch(*["failed"] * 201), RerunJobs((RerunOccurrence("failed", force=True),))):
            assert (await node.do(wrong)).invalid
        done = await node.do(batch("paused", "failed", "retried", "failed"))
        await anyio.sleep(10)
        assert "was skipped: " in done.outcomes[0].reason
        assert sorted(list_starts(fleet)) == [("failed", "a"), ("retried", "a")]


@pytest.mark.slow
@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["store", "gossip"])
@virtual
async def test_a_follower_reruns_the_largest_batch_before_a_request_times_out(setup):
    names = [f"sync-{number:03}" for number in range(200)]
    async with after_a_night(setup, *map(job, names), fails=lambda _: True) as (fleet, node):
        with anyio.fail_after(20):
            await node.do(batch(*names))
        await anyio.sleep(10)
        assert sorted(start.job for start in fleet.starts) == names


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["store", "gossip"])
@virtual
async def test_the_rerun_of_a_job_for_every_node_reaches_the_failed_one_or_names_it(setup):
    jobs = [
        job("backup", clusterPolicy="EveryNode", alert=REPORT),
        job("pinned", clusterPolicy="EveryNode", onNodes=["b"]),
        job("led"),
    ]
    async with after_a_night(setup, *jobs, fails=lambda run: run.node != "c") as (fleet, c):
        alerts = "".join(template_variables(each)["message"] for each in fleet.messages)
        assert sorted(re.findall(r"cronstable rerun backup --scheduled-at \S+ --node (\w+)", alerts)) == ["a", "b"]
        for force in (False, True):
            refused = await c.do(RerunOccurrence("backup", force=force))
            assert ("is not done on a, b, but this is c" in refused.reason, refused.repeats) == (True, False)
        assert "leave out --node" in (await c.do(RerunOccurrence("led", node="b"))).reason
        assert "does not run on a" in (await c.do(RerunOccurrence("pinned", node="a"))).reason
        assert "not in contact with a node d" in (await c.do(RerunOccurrence("backup", node="d"))).reason
        assert not fleet.starts

        for name in ("backup", "pinned"):
            assert isinstance(await fleet.nodes[0].do(RerunOccurrence(name, DUE, node="b")), Done)
        await anyio.sleep(10)
        assert list_starts(fleet) == [("backup", "b"), ("pinned", "b")]

        done = await c.do(RerunJobs(tuple(RerunOccurrence("backup", node=name) for name in "abc")))
        await anyio.sleep(10)
        assert (list(map(type, done.outcomes)), list_starts(fleet)[2:]) == ([Done, Refused, Refused], [("backup", "a")])

        fleet.nodes[1].kill()
        asked_at = fleet.clock.now().wall
        done = await c.do(RerunJobs((RerunOccurrence("backup", node="b"), RerunOccurrence("led"))))
        assert "node b" in done.outcomes[0].reason
        await c.do(RerunOccurrence("backup", force=True))
        await anyio.sleep(10)
        assert list_starts(fleet)[3:] == [("led", "a"), ("backup", "c")]
        assert fleet.starts[3].when < asked_at + 10
