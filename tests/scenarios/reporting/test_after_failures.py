"""``alert.afterFailures`` in whole daemons on virtual time."""

import pytest

from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.gossip import Gossip

ALERT = {"afterFailures": 3, **REPORT}
SYNC = {"name": "sync", "command": "true", "schedule": "* * * * *", "alert": ALERT}


def fail_in(fleet, minutes):
    fleet.script = lambda run: setattr(run, "exit_code", int(run.job == "sync" and (run.at - DUE) // 60 in minutes))


def list_alerts(fleet):
    return [(each.alert.kind, (each.record.key.scheduled_at - DUE) // 60) for each in fleet.messages]


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "local"])
@pytest.mark.parametrize("retries", [0, 2])
@virtual
async def test_only_the_third_failed_occurrence_in_a_row_alerts(state, retries):
    job = SYNC | {"onFailure": {"retry": {"maximumRetries": retries, "initialDelay": 1}}}
    async with Fleet(job, state=state, at=DUE - 30).running() as fleet:
        fail_in(fleet, {0, 1, 3, 4, 5, 6})
        await fleet.start("a")
        await fleet.wait_until(440)
        assert list_alerts(fleet) == [("failing", 5), ("recovered", 7)]
        assert fleet.messages[0].record.key.attempt == retries


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["shared store", "gossip"])
@virtual
async def test_the_count_survives_a_takeover(setup):
    is_gossip = setup == "gossip"
    fleet = (
        Gossip(SYNC, interval=5, timeout=2)
        if is_gossip
        else Fleet(SYNC, election="claims", state="shared", at=DUE - 30)
    )
    async with fleet.running():
        fail_in(fleet, range(4))
        leader, *_ = [await fleet.start(name, wait=1) for name in "abc"]
        await fleet.wait_until(75)
        leader.kill()
        await fleet.wait_until(130)
        assert [start.node == "a" for start in fleet.starts] == [True, True, False]
        assert (list_alerts(fleet), fleet.messages[0].alert.streak) == ([("failing", 2)], 3)


@pytest.mark.parametrize(("missed", "alerts"), [(2, 0), (3, 1)])
@virtual
async def test_missed_occurrences_count(missed, alerts):
    async with Fleet(SYNC | {"alert": ALERT | {"onMissed": True}}, state="local", at=DUE - 30).running() as fleet:
        fleet.state_keys = {"catchUpWindow": "1m"}
        node = await fleet.start("a")
        await fleet.wait_until(10)
        await node.stop()
        await fleet.wait_until(60 * missed + 30)
        await fleet.start("a", wait=20)
        assert len(fleet.messages) == alerts


@virtual
async def test_the_child_of_a_job_that_needs_each_occurrence_alerts_at_once():
    parent = {"name": "bill", "command": "true", "schedule": "* * * * *", "onMissed": "run-all"}
    child = {"name": "sync", "command": "true", "after": "bill", "alert": ALERT}
    async with Fleet(parent, child, state="local", at=DUE - 30).running() as fleet:
        fail_in(fleet, {0})
        await fleet.start("a")
        await fleet.wait_until(10)
        assert list_alerts(fleet) == [("failing", 0)]
