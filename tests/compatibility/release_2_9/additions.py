"""Plays the stories that leave the new fields of 2.9 in a store, on virtual time. Never record over additions.json.

Commit b729764d wrote that file. Export it as record.py says. Then check out the commit that has added the file, and
run:

    PYTHONPATH=/tmp/release .venv/bin/python tests/compatibility/release_2_9/additions.py > NEW_FILE

The stores are those in memory. The host writes the same bytes into every store.
"""

import json
import math
import os

import anyio

from cronstable.api import StartRun
from cronstable.testing.clock import run_virtual
from tests.compatibility.release_2_8.additions import dump, make_job
from tests.daemons import DUE, REPORT, Fleet
from tests.scenarios.daemon.test_keep_going import Site, leave_out
from tests.scenarios.paging_site import PAGER, add_pager
from tests.terminal import type_in

TWICE = "0 0,5 8 * * * *"


async def play_alerts():
    """Open the pages of two alerts, and rename one of the jobs."""
    renamed, other = make_job("old-name", TWICE, alert=PAGER), make_job("other", alert=PAGER)
    fleet = Fleet(renamed, other, state="local")
    fleet.failing = {"old-name", "other"}
    add_pager(fleet)
    async with fleet.running():
        node = await fleet.start("a")
        await fleet.wait_until(10)
        await node.reload(renamed | {"name": "new-name"}, other)
        await fleet.wait_until(70)
        await node.stop()
        return dump(fleet)


async def play_hooks():
    """Open the pages of a failure and of two breaches. Each node runs one of the late jobs for itself."""
    late = {"sla": {"maxTimeSinceSuccessSeconds": 70}, "onLate": PAGER}
    jobs = [
        make_job("failed", TWICE, onFailure=PAGER),
        make_job("late", TWICE, **late),
        make_job("late-here", TWICE, clusterPolicy="EveryNode", **late),
    ]
    fleet = Fleet(*jobs, election="claims", state="shared", at=DUE - 20)
    fleet.failing = {job["name"] for job in jobs}
    add_pager(fleet)
    async with fleet.running():
        node = await fleet.start("a")
        await fleet.wait_until(130)
        await node.stop()
        assert len(fleet.pages) == len(jobs)
        return dump(fleet)


async def play_commands(*lines):
    jobs = [make_job(name, "* * * * *") for name in ("own", "other")]
    async with Fleet(*jobs, election="claims", state="shared", at=DUE - 40).running() as fleet:
        node = await fleet.start("a", wait=10)
        for line in lines:
            assert (await type_in(node, line)).code == 0
            await anyio.sleep(5)
        await node.stop()
        return dump(fleet)


async def play_pause_under_all():
    """Pause a job, and then all jobs for a shorter time."""
    return await play_commands("pause own --for 1d", "pause --all --for 2h")


async def play_pause_over_all():
    """Replace every pause with one for all jobs. Its ID has no brackets."""
    return await play_commands("pause own --for 1d", "pause --all --for 2h --yes")


async def play_former_name():
    """Pause a job just after its rename."""
    job = make_job("old-name", "* * * * *")
    async with Fleet(job, election="claims", state="shared", at=DUE - 40).running() as fleet:
        node = await fleet.start("a", wait=10)
        await node.reload(job | {"name": "new-name"})
        await anyio.sleep(10)
        await type_in(node, "pause new-name --for 1d")
        await anyio.sleep(5)
        await node.stop()
        return dump(fleet)


async def play_calendar():
    """Pass a night on a holiday."""
    job = make_job("settle", "0 8 * * *", onMissed="run-all", **{"except": ["closed"]})
    calendars = {"closed": {"dates": ["2027-01-15", "2027-08-01"]}}
    async with Fleet(job, state="local", calendars=calendars).running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(100)
        await node.stop()
        return dump(fleet)


async def play_stop():
    """Let a night fall due while a stop waits for a long run. Then kill the daemon."""
    jobs = make_job("nightly", "1 8 * * *"), make_job("long", "@manual")
    async with Fleet(*jobs, state="local", lasts=math.inf).running() as fleet:
        fleet.state_keys = {"catchUpWindow": "10m"}
        node = await fleet.start("a")
        await node.do(StartRun("long"))
        await fleet.wait_until(10)
        node.request_stop()
        await fleet.wait_until(100)
        node.kill()
        return dump(fleet)


async def play_left_out():
    """Leave a job out for two of its times, because its file has an error. The result has the corrected job."""
    job = make_job("bill", "*/2 * * * *")
    async with Site().running() as fleet:
        node = await leave_out(fleet, "a.yaml", json.dumps({"jobs": [job]}))
        await node.stop()
        return dump(fleet) | {"jobs": [job, make_job("other", "* * * * *")]}


async def play_status():
    """Tell a breach on a node that shares no state store."""
    job = make_job("job", "@manual", sla={"maxTimeSinceSuccessSeconds": 10}, onLate=REPORT)
    async with Fleet(job, election="claims", state="local").running() as fleet:
        await fleet.start("a")
        await fleet.start("b")
        await fleet.wait_until(110)
        assert len(fleet.messages) == 1
        return dump(fleet)


STORIES = (
    *(play_alerts, play_hooks, play_pause_under_all, play_pause_over_all, play_former_name),
    *(play_calendar, play_stop, play_left_out, play_status),
)

if __name__ == "__main__":
    os.environ["PAGER"] = "unused"
    print(json.dumps({story.__name__.removeprefix("play_"): run_virtual(story) for story in STORIES}, indent=1))
