"""Plays the stories that leave the rarer fields of 2.8 in a store, on virtual time. Never record over additions.json.

Commit 97b5533c wrote that file. Export it as record.py says. Then check out the commit that has added the file, and
run:

    PYTHONPATH=/tmp/release .venv/bin/python tests/compatibility/release_2_8/additions.py > NEW_FILE

The stores are those in memory. The host writes the same bytes into every store.
"""

import json
from copy import deepcopy
from dataclasses import asdict
from unittest.mock import patch

import anyio

from cronstable.api import Actor, NotDelivered, Pause, StartRun
from cronstable.testing.clock import run_virtual, until
from tests.daemons import DUE, REPORT, Fleet, Node
from tests.gossip import Gossip, GossipNode, every
from tests.scenarios import runners
from tests.scenarios.claims.test_returned_claims import UnluckyCluster

NIGHT = "0 0 8 * * * *"
CHAT = {"report": {"webhook": {"url": {"value": "https://chat.invalid/ops"}}}}


def make_job(name, schedule=NIGHT, **keys):
    return {"name": name, "command": name, "schedule": schedule, **keys}


def to_texts(values):
    return {key: value.decode() for key, value in values.items()}


def dump(fleet):
    """Return the configuration, the time and all that the daemons have stored."""
    stores = {
        name: {
            "streams": {stream: to_texts(records) for stream, records in contents.streams.items()},
            "documents": {key: [each.data.decode(), each.version] for key, each in contents.documents.items()},
            "written": contents.written,
        }
        for name, contents in fleet.stores.items()
    }
    lease = asdict(fleet.lease) | {"records": to_texts(fleet.lease.records), "entries": to_texts(fleet.lease.entries)}
    return {"jobs": fleet.jobs, "ended": fleet.clock.now().wall, "stores": stores, "lease": lease}


async def play_rows():
    """Store a row late, and rename a job that its failure holds. Ask for the site's name."""
    held = make_job("old-name", "0 0,1,2 8 * * * *", onlyIfLastSucceeded=True, alert=REPORT)
    late = make_job("late", "0 0 22 * * * *", timezone="Pacific/Kiritimati", onMissed="run-all")
    jobs = [held, late, runners.make_job("remote", lasts=1)]
    fleet = Fleet(*jobs, election="claims", state="shared", lasts=1, at=DUE - 20)
    fleet.failing = {"old-name", "late"}
    runners.Engine(fleet)
    start = runners.Runner.start

    async def ask_for_site(runner, request):
        await request.read_site()
        return await start(runner, request)

    with patch.object(runners.Runner, "start", ask_for_site):
        async with fleet.running():
            node = await fleet.start("a")
            await fleet.wait_until(0.5)
            node.state_down = True
            await fleet.wait_until(10)
            node.state_down = False
            await fleet.wait_until(40)
            await node.reload(held | {"name": "new-name"}, *jobs[1:])
            await fleet.wait_until(100)
            await node.stop()
            return dump(fleet)


async def play_alerts():
    """Miss a night. Then kill the daemon while two of three alerts wait for their group."""
    alert = {"groupInterval": 120, **CHAT}
    jobs = [make_job(name, f"{second} 2 8 * * * *", alert=alert) for second, name in enumerate("xyz")]
    missed = make_job("missed", "0 0,4 8 * * * *", alert={"onMissed": True, "afterFailures": 2, **REPORT})
    fleet = Fleet(*jobs, missed, state="local", at=DUE - 20)
    fleet.failing = {*"xyz"}
    async with fleet.running():
        node = await fleet.start("a")
        await fleet.wait_until(-10)
        await node.stop()
        await fleet.wait_until(100)
        node = await fleet.start("a")
        await fleet.wait_until(130)
        node.kill()
        return dump(fleet)


async def play_pauses():
    """Protect a pause. A team then makes it longer."""
    async with Fleet(make_job("job"), election="claims", state="shared", at=DUE - 40).running() as fleet:
        node = await fleet.start("a", wait=10)
        await node.do(Pause("job", DUE + 60, "migration", by="ops", protect=True))
        await node.host.do(Pause("job", DUE + 9000), Actor("web", "api", limited=True))
        await anyio.sleep(10)
        await node.stop()
        return dump(fleet)


async def play_returned_claim():
    """Lose the answer to a claim in an outage. The next leader dies before it has read the former leader's note."""
    async with UnluckyCluster(make_job("job", onFailure=REPORT), state="shared").running() as fleet:
        a, b = await fleet.start_two()
        await fleet.wait_until(12)
        b.election_down = False
        await until(lambda: b.leads, within=20)
        b.kill()
        a.election_down = False
        await until(lambda: any(b'"u":' in entry for entry in fleet.lease.entries.values()), within=4)
        a.kill()
        assert not fleet.starts
        return dump(fleet)


async def play_loss():
    """Restore only the state store. The leader dies as soon as it has logged that loss."""
    job = make_job("job", onMissed="run-all")
    notify = {"events": ["store_rollback"], **REPORT}
    async with Fleet(job, election="claims", state="shared", at=DUE - 40, notify=notify).running() as fleet:
        node = await fleet.start("a", wait=30)
        backup = deepcopy(fleet.stores)
        await fleet.wait_until(20)
        await node.stop()
        fleet.stores = backup
        restored = dump(fleet)
        node = await fleet.start("a", wait=0)
        await until(lambda: any(b"loss" in each for each in fleet.lease.records.values()), within=30, every=0.0001)
        node.kill()
        return {"restored": restored, "loss": dump(fleet)}


class MuteNode(Node):
    async def send(self, message):
        raise NotDelivered("the chat is down", retry=False)


async def play_status():
    """Let a status have an alert that the rows do not explain, and an undelivered report."""
    job = make_job("job", "@manual", alert=REPORT)
    fleet = Fleet(job, election="claims", state="local")
    fleet.node_class, fleet.failing = MuteNode, {"job"}
    async with fleet.running():
        a = await fleet.start("a", wait=30)
        await a.do(StartRun("job"))
        await anyio.sleep(5)
        await a.reload(job | {"alert": {"afterFailures": 3, **REPORT}})
        await anyio.sleep(15)
        return dump(fleet)


async def play_left_member():
    """Remove the gossip member on which a night has failed."""
    job = every("charge", NIGHT, onMissed="run-all")
    fleet = Gossip(job, state="local", interval=5, timeout=2, lasts=0.1, at=DUE - 15)
    fleet.failing = {"charge"}
    async with fleet.running():
        a, *others = await fleet.start_all()
        await fleet.wait_until(10)
        await a.stop()
        del fleet.stores["a"]
        fleet.members = "bcd"
        others.append(await fleet.start("d"))
        for node in others:
            await node.reload()
        await anyio.sleep(20)
        for node in others:
            await node.stop()
        return dump(fleet)


async def play_silence():
    """Return the last status that a gossip node sends after a peer has died."""
    sent = []
    fleet = Gossip(make_job("job"), interval=5, timeout=2, notify={"events": ["node_silence"], **REPORT})
    with patch.object(GossipNode, "filter_sent", lambda _, body: sent.append(json.loads(body)) or body):
        async with fleet.running():
            *_, c = await fleet.start_all()
            await fleet.wait_until(10)
            c.kill()
            await until(lambda: fleet.messages, within=600, every=1)
            await anyio.sleep(10)
    return {"sent": [message for message in sent if message["type"] == "bulletin"][-1]}


if __name__ == "__main__":
    stories = (play_rows, play_alerts, play_pauses, play_returned_claim, play_status, play_left_member, play_silence)
    recordings = {story.__name__.removeprefix("play_"): run_virtual(story) for story in stories}
    print(json.dumps(recordings | run_virtual(play_loss), indent=1))
