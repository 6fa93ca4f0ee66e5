"""Imported jobs through a new host name, and through the edit that lets one fail over."""

from functools import partial
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import template_variables
from cronstable.config import load
from tests.daemons import DUE, REPORT, virtual
from tests.setups import Etcd, GossipCluster, Guide, OneMachine
from tests.terminal import type_in

ALERT = {"sharedDefaults": {"alert": {"onMissed": True, **REPORT}}}
LEADER = {"clusterPolicy": "Leader"}


def imported(name, schedule, host="a", **keys):
    origin = {"importedFrom": {"host": host}, "clusterPolicy": "EveryNode"}
    return {"name": name, "command": f"true {name}", "schedule": schedule, **origin, **keys}


def list_starts(site, job):
    return [(start.at and start.at - DUE, start.node) for start in site.starts if start.job == job]


def list_subjects(site):
    return [template_variables(message)["subject"] for message in site.messages]


async def ask(node, line):
    result = await type_in(node, line)
    return result.code, " ".join(result.text.split())


class Server(OneMachine):
    """One machine with one store under any name. ``recorded`` has the names under which it has imported."""

    recorded = ()

    def get_contents(self, node="a"):
        return super().get_contents("a")

    def load(self, hostname):
        with patch("tests.daemons.load", partial(load, read_former_hosts=lambda: self.recorded)):
            return super().load(hostname)


@virtual
async def test_a_renamed_server_goes_on_with_its_own_jobs():
    by_hand = {"command": "true", "schedule": "*/2 * * * *", "clusterPolicy": "EveryNode"}
    site = Server(
        *(imported(name, "*/2 * * * *") for name in ("backup", "paused")),
        imported("nightly", "0 8 * * *"),
        imported("worker", "@reboot"),
        imported("foreign", "*/2 * * * *", "b"),
        imported("foreign-worker", "@reboot", "b"),
        {"name": "for-old", "onNodes": ["a"], **by_hand},
        {"name": "for-new", "onNodes": ["new"], **by_hand},
        **ALERT,
    )
    site.recorded, site.state_keys, site.failing = ["a"], {"catchUpWindow": "10m"}, {"nightly"}
    async with site.running():
        old = await site.start("a")
        await site.wait_until(30)
        await ask(old, "pause paused --for 1h")
        assert "foreign cannot start: it runs only on b." in (await ask(old, "why foreign"))[1]
        assert (await ask(old, "run foreign"))[0] == 1
        await site.wait_until(100)
        await old.stop()
        await site.wait_until(140)
        new = await site.start("new")
        await site.wait_until(250)
        times = {job["name"]: [at for at, _ in list_starts(site, job["name"])] for job in site.jobs}
        assert times == {
            "backup": [0, 120, 240],
            "paused": [0],
            "nightly": [0],
            "worker": [None],
            "foreign": [],
            "foreign-worker": [],
            "for-old": [0],
            "for-new": [240],
        }
        assert len(await new.read_rows("backup")) == 3
        assert (await ask(new, "audit backup"))[0] == 0
        site.failing.clear()
        await ask(new, "rerun nightly --node a")  # as the alert says
        await anyio.sleep(60)
        assert list_subjects(site) == ["Cron job 'nightly' has failed", "Cron job 'nightly' has recovered"]


@virtual
async def test_a_server_that_cannot_tell_runs_nothing_and_says_so():
    async with Server(imported("one", "* * * * *"), imported("two", "@reboot", "b"), **ALERT).running() as site:
        node = await site.start("c")
        await site.wait_until(130)
        told = "no imported job runs here, because they belong to a, b, and this server is c"
        assert told in (await ask(node, "status"))[1]
        (message,) = site.messages
        assert (told in template_variables(message)["message"], site.starts) == (True, [])


@pytest.mark.slow
@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Guide, Etcd, GossipCluster])
@pytest.mark.parametrize("edit", [LEADER, {"onNodes": ["b"]}])
@pytest.mark.parametrize("by", ["reload", "restart"])
@virtual
async def test_one_edit_moves_a_job_with_its_past(setup, edit, by):
    sla = {"sla": {"maxTimeSinceSuccessSeconds": 400}, "onLate": REPORT}
    jobs = [
        imported("good", "*/5 * * * *", "c", onMissed="run-all", **sla),
        imported("bad", "*/5 * * * *", "c"),
        imported("paused", "*/5 * * * *", "c"),
        imported("nightly", "0 8 * * *", "c", onMissed="run-once"),
    ]
    site = setup(*jobs, at=DUE - 60, **ALERT)
    site.failing = {"bad"}
    async with site.running():
        nodes = await site.start_all()
        await site.wait_until(30)
        await ask(nodes[2], "pause paused --for 1h")
        await site.wait_until(320)
        site.jobs = [job | edit for job in jobs]
        for index in (2, 0, 1):
            if by == "reload":
                await nodes[index].reload()
            else:
                nodes[index] = await site.restart(nodes[index])
            await anyio.sleep(20)
        await site.wait_until(500)
        assert "failed" in (await ask(nodes[0], "status"))[1]
        if setup is not GossipCluster:
            nodes[2].kill()
        await site.wait_until(620)
        site.failing.clear()
        await site.wait_until(930)
        assert [at for at, _ in list_starts(site, "good")] == [0, 300, 600, 900]
        assert list_starts(site, "paused") == list_starts(site, "nightly") == [(0, "c")]
        assert (await ask(nodes[0], "audit good nightly"))[0] == 0
        assert (await ask(nodes[0], "audit --to-repair"))[0] == 0
        assert (await ask(nodes[0], "runs good"))[1].count(" ok ") == 4
        about_jobs = [subject for subject in list_subjects(site) if "job" in subject]
        if setup is GossipCluster:
            about_jobs = [*dict.fromkeys(about_jobs)]  # Without a shared store, each node has its own incident.
        assert about_jobs == ["Cron job 'bad' has failed", "Cron job 'bad' has recovered"]


@pytest.mark.slow
@pytest.mark.parametrize("setup", [Guide, GossipCluster])
@virtual
async def test_nodes_that_read_a_job_in_different_zones_say_so(setup):
    zones = {"a": "Europe/Berlin", "b": "Europe/Paris", "c": "Asia/Tokyo"}

    class Site(setup):
        def load(self, hostname):
            self.environ = {"TZ": zones[hostname]}
            return super().load(hostname)

    local = {"name": "report", "command": "true", "schedule": "0 3 * * *", "utc": False}
    async with Site(local, imported("own", "0 3 * * *", utc=False)).running() as site:
        a, _, c = await site.start_all()
        await anyio.sleep(120)
        c = await site.restart(c)
        await anyio.sleep(60)
        status = (await ask(a, "status"))[1]
        assert "the times of report move with the leader" in status
        assert "(Europe/Berlin on a, Asia/Tokyo on c)" in status
        assert "(Asia/Tokyo on c, Europe/Berlin on a, Europe/Paris on b)" in (await ask(c, "status"))[1]
        assert await ask(c, "health --strict") == (0, "ready")
        zones["c"] = "Europe/Rome"
        await c.reload()
        await anyio.sleep(30)
        assert "time zones" not in (await ask(a, "status"))[1] + (await ask(c, "status"))[1]
