"""Plays the stories that leave the new fields of 3.0 in a store, on virtual time. Never record over additions.json.

Commit 16421a3c wrote that file. Check out that commit, install it, copy this folder into it, and run as root:

    .venv/bin/python -m tests.compatibility.release_3_0.additions > NEW_FILE

The stores are those in memory. The host writes the same bytes into every store.
"""

import json
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from unittest.mock import patch

import anyio
from msgspec import structs

from cronstable.api import NotDelivered, RerunOccurrence
from cronstable.system.node_files import StateDirectoryFiles
from cronstable.testing.clock import run_virtual
from cronstable_daemon.features.cron_lines import feature, skips
from cronstable_daemon.system_cron.machine import Machine
from cronstable_daemon.system_cron.marks import MARK, hash_content, hash_line
from tests.compatibility.release_2_8.additions import CHAT, dump, make_job
from tests.compatibility.release_2_10.additions import CLUSTER
from tests.daemons import DUE, REPORT, Fleet, Node
from tests.scenarios.crontabs import Crontabs
from tests.terminal import type_in
from tests.unit.cli.crontab_import.machines import DEBIAN, SPOOL, Server

ALONE = {"election": None, "state": "local"}
LINE = "* * * * * root pay\n"
ORIGIN = {
    "host": "a",
    "crontab": "/etc/cron.d/shop",
    "crontabChecksum": hash_content([LINE.strip()]),
    "lineChecksum": hash_line(LINE),
}
TELLS_SITE = {"sharedDefaults": {"alert": REPORT}}


def retry(limit, delay):
    keys = {"maximumRetries": limit, "initialDelay": delay, "maximumDelay": delay, "backoffMultiplier": 1}
    return {"onFailure": {"retry": keys}}


def lose_state_of_cluster(node):
    """Make a node of a cluster keep its next retry only in the claim log."""
    node.state_down = node.fleet.election is not None


async def play_round(stores):
    """Use up five retries, and rerun the night. Die while the fourth retry of that round waits."""
    async with Fleet(make_job("job", **retry(5, 10)), at=DUE - 20, **stores).running() as fleet:
        fleet.failing = {"job"}
        node = await fleet.start("a")
        await fleet.wait_until(100)
        await node.do(RerunOccurrence("job", DUE))
        await fleet.wait_until(125)
        lose_state_of_cluster(node)
        await fleet.wait_until(135)
        node.kill()
        assert len(fleet.starts) == 6 + 4
        return dump(fleet)


async def play_pinned_retry():
    """Stop the node b while the retry of its own run waits."""
    job = make_job("job", clusterPolicy="EveryNode", **retry(1, 60))
    async with Fleet(job, at=DUE - 20, **CLUSTER).running() as fleet:
        fleet.failing = {"job"}
        node = await fleet.start("b")
        await fleet.wait_until(10)
        await node.stop()
        return dump(fleet)


def make_crontab(line, **keys):
    """Return a fleet whose crontab has one line, which is retried once."""
    fleet = Crontabs([line], **keys)
    fleet.shared = retry(1, 60)
    return fleet


async def play_line_retry(stores):
    """Die while the retry of a crontab's line waits."""
    async with make_crontab("0 8 * * * echo purge", at=DUE - 20, **stores).running() as fleet:
        node = await fleet.start("a")
        await fleet.wait_until(-1)
        lose_state_of_cluster(node)
        await fleet.wait_until(10)
        node.kill()
        return dump(fleet)


async def play_paused_nights():
    """Skip a night in a pause, upgrade from 2.10, and skip another. The job has ``onPaused: repair`` by default."""
    job = make_job("bill", "0,1 8 * * *", onMissed="run-all")
    async with Fleet(job, at=DUE - 20, **CLUSTER).running() as fleet:
        node = await fleet.start("a", wait=10)
        assert (await type_in(node, "pause bill --for 100s")).code == 0
        await fleet.wait_until(20)
        await node.stop()
        record = fleet.read_stream("roster/versions")[-1]
        fleet.add_record("roster/versions", {**record, "versions": [each[:13] for each in record["versions"]]})
        node = await fleet.start("a")
        await fleet.wait_until(100)
        await node.stop()
        return dump(fleet)


class UnheardNode(Node):
    async def send(self, message):
        raise NotDelivered("the receiver is down", retry=True)


async def play_breach():
    """Stop while a report of ``onLate`` waits for its receiver."""
    job = make_job("slow", sla={"maxRuntimeSeconds": 20}, onLate=CHAT)
    async with Fleet(job, at=DUE - 20, lasts=40, **CLUSTER).running() as fleet:
        fleet.node_class = UnheardNode
        node = await fleet.start("a")
        await fleet.wait_until(60)
        await node.stop()
        return dump(fleet)


async def play_container_boot():
    """Run an ``@reboot`` job in a container, whose first process has started at the tick 7."""
    async with Fleet(make_job("warm", "@reboot"), **ALONE).running() as fleet:
        fleet.init_start = 7
        await (await fleet.start("a", wait=10)).stop()
        return dump(fleet)


@contextmanager
def use_crontab(text):
    """Give the daemons a machine whose cron is always due, and has ``text`` in the file of ``ORIGIN``."""
    with (
        tempfile.TemporaryDirectory() as root,
        patch.object(feature, "Machine", lambda: Machine(root, "a")),
        patch.object(skips, "select_started", lambda duplicates, *_: duplicates),
    ):
        Server(Path(root)).write({"etc/cron.d/shop": text})
        yield


EDITED_LINE = f"{MARK}@daily root pay\n"


async def play_moved_crontab(text):
    """Run an imported job, although its crontab now has ``text``. The site is told of that."""
    job = make_job("pay", "2 8 * * *", importedFrom=ORIGIN, onMissed="run-all")
    with use_crontab(text):
        async with Fleet(job, **ALONE, **TELLS_SITE).running() as fleet:
            node = await fleet.start("a", wait=250)
            await node.stop()
            assert len(fleet.messages) == 1
            return dump(fleet)


class GivingWayNode(Node):
    """A node that lacks the user of the job."""

    def load(self):
        result = super().load()
        result.config = structs.replace(result.config, unrunnable_jobs=("job",))
        return result


async def play_members():
    """Leave the updates of a node that gives way, and of one that never leads."""
    async with Fleet(make_job("job", "@manual"), **CLUSTER).running() as fleet:
        fleet.node_class = GivingWayNode
        await fleet.start("a", wait=10)
        fleet.node_class, fleet.sections["cluster"] = Node, {"neverLead": True}
        await fleet.start("b", wait=20)
        return dump(fleet)


def mount_disk(fleet, directory):
    """Keep the files of the node a in ``directory``. Their names depend on these two paths, which do not exist."""
    fleet.state_keys = {"path": "/srv/state"}
    fleet.disks["a"] = StateDirectoryFiles({"STATE_DIRECTORY": str(directory)}, "/etc/cronstable.d")


async def play_copy():
    """Pause, mute and run an ``@reboot`` job. Then lose the store, let a muted job fail, pause another, and stop."""
    often = "*/5 * * * * * *"
    jobs = [make_job(name, often) for name in ("paused", "shop-export", "paused-later", "free")]
    jobs += [make_job("warm", "@reboot"), make_job("muted", onFailure=CHAT)]
    with tempfile.TemporaryDirectory() as directory:
        async with Fleet(*jobs, at=DUE - 20, **ALONE).running() as fleet:
            mount_disk(fleet, directory)
            fleet.failing = {"muted"}
            node = await fleet.start("a", wait=1)
            for line in "pause paused --for 1h", "pause shop-* --for 1h", "mute muted --until 2027-01-15T08:05Z":
                assert (await type_in(node, line)).code == 0
            await fleet.wait_until(-5)
            node.state_down = True
            await fleet.wait_until(5)
            await type_in(node, "pause paused-later --for 1h")
            await anyio.sleep(2)
            await node.stop()
            return dump(fleet) | {"files": {file.name: file.read_text() for file in Path(directory).iterdir()}}


def record_switch():
    """Import a crontab with variables, and switch from cron. Return that crontab and the file of its jobs."""
    crontab = f"{SPOOL}/root"
    with tempfile.TemporaryDirectory() as root, patch("socket.gethostname", lambda: "web1"):
        server = Server(Path(root))
        server.import_into(DEBIAN | {crontab: "A=1\n0 3 * * * /bin/pay\nB=1\n0 4 * * * /bin/bill\n"})
        assert server.leave_cron().code == 0
        names = crontab, "etc/cronstable.d/web1.root.yaml"
        return {name: server.read(name).replace(root, "") for name in names}


STORIES = {
    "round": partial(play_round, ALONE),
    "round_in_claims": partial(play_round, CLUSTER),
    "pinned_retry": play_pinned_retry,
    "line_retry": partial(play_line_retry, ALONE),
    "line_retry_in_claims": partial(play_line_retry, CLUSTER),
    "paused_nights": play_paused_nights,
    "breach": play_breach,
    "container_boot": play_container_boot,
    "left_to_cron": partial(play_moved_crontab, LINE),
    "edited_line": partial(play_moved_crontab, EDITED_LINE),
    "members": play_members,
    "copy": play_copy,
}

if __name__ == "__main__":
    stories = {name: run_virtual(story) for name, story in STORIES.items()}
    print(json.dumps(stories | {"switch": record_switch()}, indent=1))
