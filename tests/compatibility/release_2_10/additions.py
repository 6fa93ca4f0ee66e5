"""Plays the stories that leave the new fields of 2.10 in a store, on virtual time. Never record over additions.json.

Commit 3ad36d14 wrote that file. Export it as record.py says. Then check out the commit that has added the file, and
run:

    export PYTHONPATH=/tmp/release$(printf ':%s' /tmp/release/plugins/*/src)
    .venv/bin/python tests/compatibility/release_2_10/additions.py > NEW_FILE

The stores are those in memory. The host writes the same bytes into every store.
"""

import json
import sys
from contextlib import redirect_stdout
from functools import partial
from unittest.mock import patch

import anyio

from cronstable.api import StoreInfo, Topology
from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config import load
from cronstable.testing.clock import run_virtual, until
from cronstable_daemon.cli.state.commands import join_store
from cronstable_daemon.cli.state.joining_server import find_joining_server
from cronstable_daemon.features.cron_lines import watch
from cronstable_daemon.loading.keep_going import TolerantLoader
from cronstable_daemon.system_cron.duplicates import Duplicate
from tests.compatibility.release_2_8.additions import CHAT, dump, make_job
from tests.daemons import DUE, REPORT, Fleet, Node
from tests.terminal import type_in

CLUSTER = {"election": "claims", "state": "shared"}
ON_A = {"clusterPolicy": "EveryNode", "onNodes": ["a"]}
ERROR = "ERROR: shop 7 was left out"
CRONTAB = "/var/spool/cron/crontabs/ann"
RELOADS = {"events": ["reload_failure"], **REPORT}


def keep_lines_in_cron():
    """Return a patch under which cron still has the line of each imported job."""
    return patch.multiple(
        watch,
        find_duplicates=lambda jobs, *_: [Duplicate(job, CRONTAB, 4) for job in jobs],
        find_changes=lambda *_: [],
    )


async def join(fleet):
    """Do what ``state migrate`` does with the store of the server a."""
    source = MemoryStateStore(fleet.clock, fleet.stores["a"])
    target = MemoryStateStore(fleet.clock, fleet.stores.setdefault("all", Contents()))
    local, shared = (StoreInfo("memory", each, "") for each in (Topology.SINGLE_NODE, Topology.SHARED))
    server = await find_joining_server(source, local, target, shared)
    await join_store(server, source, target, fleet.clock.now().wall, as_json=False)


async def play_pinned_stop():
    """Stop a node of a cluster shortly before the night of its own job."""
    async with Fleet(make_job("pinned", "2 8 * * *", **ON_A), **CLUSTER).running() as fleet:
        fleet.state_keys = {"catchUpWindow": "4m"}
        node = await fleet.start("a")
        await fleet.wait_until(100)
        await node.stop()
        return dump(fleet)


async def play_error_line():
    """Fail a run for a line that its saved output lacks."""
    job = make_job("export", captureStdout=True, saveLimit=2, failsWhen={"outputContains": ["ERROR"]})
    noise = "one more row\n" * 50
    async with Fleet(job, state="local").running() as fleet:
        fleet.script = lambda process: setattr(process, "stdout", f"{noise}{ERROR}\n{noise}".encode())
        node = await fleet.start("a")
        await fleet.wait_until(10)
        await node.stop()
        return dump(fleet)


async def play_nothing_to_do():
    """Let a parent have nothing to do. One child is skipped at once, and the other is due two minutes later."""
    jobs = [
        make_job("load", skipExitCodes=[1], onMissed="run-all"),
        {"name": "bill", "command": "bill", "after": ["load"]},
        make_job("later", "2 8 * * *", after=["load"]),
    ]
    async with Fleet(*jobs, at=DUE - 20, **CLUSTER).running() as fleet:
        fleet.failing = {"load"}
        node = await fleet.start("a")
        await fleet.wait_until(30)
        await node.stop()
        return dump(fleet)


async def play_cron_line():
    """Tell that the line of an imported job is back in cron."""
    origin = {"host": "a", "crontab": CRONTAB, "crontabChecksum": "0" * 16, "lineChecksum": "0" * 16}
    job = make_job("pay", "0 3 1 * *", importedFrom=origin)
    with keep_lines_in_cron():
        async with Fleet(job, state="local", sharedDefaults={"alert": REPORT}).running() as fleet:
            node = await fleet.start("a", wait=250)
            await node.stop()
            assert len(fleet.messages) == 1
            return dump(fleet)


async def play_join():
    """Bring the store of a single server into that of a cluster."""
    async with Fleet(make_job("own", **ON_A), state="local").running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(10)
        await node.stop()
        with redirect_stdout(sys.stderr):
            await join(fleet)
        return dump(fleet)


async def play_mutes():
    """Mute one job by its name, and one by a pattern. Both fail, so an alert and a hook are held back."""
    jobs = make_job("alerted", alert=CHAT), make_job("hooked", onFailure=CHAT)
    async with Fleet(*jobs, state="local").running() as fleet:
        fleet.failing = {"alerted", "hooked"}
        node = await fleet.start("a", wait=1)
        for job in "alerted", "hook*":
            assert (await type_in(node, f"mute {job} --until 2027-01-15T08:03Z")).code == 0
        await fleet.wait_until(20)
        await node.stop()
        assert not fleet.messages
        return dump(fleet)


async def play_mute_set():
    """Mute a job in a cluster whose nodes share no state store. The result also has the status that announces it."""
    async with Fleet(make_job("job", "@manual"), election="claims", state="local").running() as fleet:
        node, other = await fleet.start("a"), await fleet.start("b", wait=20)
        assert (await type_in(node, "mute job --for 1d")).code == 0
        status = await wait_for_status(fleet, "mute_set")
        await anyio.sleep(10)
        await other.stop()
        await node.stop()
        return dump(fleet) | status


async def wait_for_status(fleet, field):
    """Return the slot and the text of the first status of the node a that has the field."""

    def find():
        for slot, entry in fleet.lease.entries.items():
            if b'"node":"a"' in entry and f'"{field}":'.encode() in entry:
                return {"slot": slot, "status": entry.decode()}
        return None

    await until(find, within=120, every=0.1, what=field)
    return find()


async def play_duties():
    """Give the follower a job that the leader lacks. The result has the leader's jobs."""
    common = make_job("backup", "0 2 1 * *")
    async with Fleet(common, election="claims").running() as fleet:
        await fleet.start("b", wait=10)
        fleet.jobs = [common, make_job("export", "0 4 1 * *")]
        await fleet.start("a", wait=60)
        return {"jobs": [common]} | await wait_for_status(fleet, "duties")


async def play_zone():
    """Read a job in the host's time zone."""
    async with Fleet(make_job("report", "0 3 * * *", utc=False), election="claims").running() as fleet:
        fleet.environ = {"TZ": "Asia/Tokyo"}
        await fleet.start("a")
        await fleet.start("b")
        return {"jobs": fleet.jobs} | await wait_for_status(fleet, "zone")


class TolerantNode(Node):
    """A daemon with ``--keep-going``."""

    def load(self):
        fleet, now = self.fleet, self.clock.now().wall
        path = fleet.directory / "tolerant.yaml"
        path.write_text(json.dumps({**fleet.sections, "cluster": fleet.locate_election(), "jobs": fleet.jobs}))
        read = partial(load, str(path), plugins=fleet.plugins, environ={}, hostname=self.name, now=now)
        return TolerantLoader(read, fleet.plugins)()


async def play_causes():
    """Start although the secret of a job is missing. The result has the other job."""
    broken = make_job("dump", "@manual", environment=[{"key": "PASSWORD", "fromFile": "/run/secrets/missing"}])
    other = make_job("other", "@manual")
    async with Fleet(other, election="claims", notify=RELOADS).running() as fleet:
        await fleet.start("b", wait=10)
        fleet.jobs, fleet.node_class = [other, broken], TolerantNode
        await fleet.start("a")
        return {"jobs": [other]} | await wait_for_status(fleet, "causes")


STORIES = (
    *(play_pinned_stop, play_error_line, play_nothing_to_do, play_cron_line, play_join),
    *(play_mutes, play_mute_set, play_duties, play_zone, play_causes),
)

if __name__ == "__main__":
    print(json.dumps({story.__name__.removeprefix("play_"): run_virtual(story) for story in STORIES}, indent=1))
