"""Servers that have run alone bring their stores into one cluster with ``cronstable state migrate``."""

from copy import deepcopy

import anyio
import click
import pytest

from cronstable.api import StoreInfo, StoreUnavailable, Topology
from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable_daemon.cli.state.commands import join_store
from cronstable_daemon.cli.state.joining_server import find_joining_server
from tests.daemons import DUE, REPORT, Fleet, Node, virtual
from tests.terminal import type_in

HELLO = {"name": "hello", "command": "hello", "schedule": "* * * * *", "alert": {"onMissed": True, **REPORT}}
SCHEDULES = {
    "often": "* * * * *",
    "rare": "3 8 * * *",
    "failing": "* * * * *",
    "paused": "* * * * *",
    "boot": "@reboot",
}


def list_jobs(host):
    keys = {"clusterPolicy": "EveryNode", "onNodes": [host], "alert": {"onMissed": True, **REPORT}}
    jobs = [{"name": f"{host}.{name}", "command": name, "schedule": at, **keys} for name, at in SCHEDULES.items()]
    return [*jobs, {**jobs[0], "name": f"{host}.each", "command": "each", "onMissed": "run-all"}]


class Server(Node):
    def make_store(self, config, host):
        self.fleet.state = "shared" if self.name in self.fleet.joined else "local"
        return super().make_store(config, host)


class Site(Fleet):
    """``joined`` has the servers with the cluster's settings, and ``merged`` those with the jobs of all."""

    node_class = Server

    def __init__(self, hosts="abc"):
        super().__init__()
        self.hosts, self.joined, self.merged, self.up = hosts, set(), set(), {}
        self.failing = {f"{host}.failing" for host in hosts}
        self.job_keys = {}

    def load(self, hostname):
        self.election, self.state = ("claims", "shared") if hostname in self.joined else (None, "local")
        hosts = self.hosts if hostname in self.merged else [hostname]
        self.jobs = [HELLO, *(job | self.job_keys for host in hosts for job in list_jobs(host))]
        return super().load(hostname)

    async def boot(self, host):
        self.up[host] = await self.start(host, wait=1)

    async def migrate(self, host, make_target=MemoryStateStore):
        source = MemoryStateStore(self.clock, self.stores[host])
        target = make_target(self.clock, self.stores.setdefault("all", Contents()))
        local, shared = (StoreInfo("memory", each, "") for each in (Topology.SINGLE_NODE, Topology.SHARED))
        server = await find_joining_server(source, local, target, shared)
        await join_store(server, source, target, self.clock.now().wall, as_json=False)
        self.joined.add(host)

    async def run_alone(self):
        for host in self.hosts:
            await self.boot(host)
        await self.wait_until(70)

    async def type(self, host, words):
        return str(await type_in(self.up[host], words))

    def list_times(self, job):
        return [start.at - DUE for start in self.starts if start.job == job]

    def list_told(self):
        return sorted((each.job.name, each.alert.kind) for each in self.messages if hasattr(each, "alert"))

    def dump(self):
        return deepcopy((self.stores["all"].streams, self.stores["all"].documents))


@pytest.mark.parametrize("way", ["together", "merged before", "into a running cluster"])
@virtual
async def test_the_join_changes_nothing(way, capsys):
    async with Site().running() as site:
        if way == "merged before":
            site.merged.update("abc")
        await site.run_alone()
        await site.type("a", "pause a.paused --for 1h")
        await site.type("b", "pause b.p* --for 1h")
        await site.type("c", "pause c.paused --for 1h")
        if way == "into a running cluster":
            await site.up["a"].stop()
            await site.migrate("a")
            await site.boot("a")
            await anyio.sleep(20)
            await site.type("a", "pause *.paused --for 1h")
            await site.type("a", "resume *.paused")
            await site.type("a", "pause a.paused --for 1h")
        await site.wait_until(170)
        moving = sorted({*site.hosts} - site.joined)
        for host in moving:
            await site.up[host].stop()
        await site.wait_until(190)
        for host in moving:
            await site.migrate(host)
        assert "other nodes also have hello." in capsys.readouterr().err
        site.merged.update("abc")
        for host in moving:
            await site.boot(host)
        await site.up["a"].reload()
        await site.wait_until(270)
        alerts = [(f"{host}.failing", "failing") for host in site.hosts]
        assert site.list_told() == alerts
        for host in site.hosts:
            assert site.list_times(f"{host}.often") == site.list_times(f"{host}.each") == [0, 60, 120, 180, 240]
            assert site.list_times(f"{host}.rare") == [180]
            assert site.list_times(f"{host}.paused") == [0, 60]
            assert len(await site.up["a"].read_rows(f"{host}.often")) == 5
            said = await site.type("a", f"audit {host}.often {host}.each {host}.rare --since 1h")
            assert "All ok" in said, said
            assert "5 not done" in await site.type("a", f"audit {host}.failing --since 1h")
        assert "All ok" in await site.type("a", "audit hello --since 1h")
        assert [start.job for start in site.starts if start.at is None] == ["a.boot", "b.boot", "c.boot"]

        site.failing.clear()
        await site.wait_until(310)
        assert site.list_told() == sorted([*alerts, *((job, "recovered") for job, _ in alerts)])
        before = site.dump()
        for host in site.hosts:
            await site.migrate(host)
        assert site.dump() == before

        await site.up["b"].stop()
        site.boot_id = "b0070002"
        await site.boot("b")
        assert [start.job for start in site.starts if start.at is None][3:] == ["b.boot"]


@pytest.mark.parametrize("paused", "ab")
@pytest.mark.parametrize("max_records", [100, 0], ids=["few jobs", "many jobs"])
@virtual
async def test_a_pause_of_all_jobs_stays_on_its_server_until_a_resume(paused, max_records, monkeypatch):
    monkeypatch.setattr("cronstable_daemon.engine.gate.pauses.MAX_JOB_RECORDS", max_records)
    async with Site("ab").running() as site:
        site.merged.update("ab")
        await site.run_alone()
        await site.type(paused, "pause --all --for 1h")
        for host in "ab":
            await site.up[host].stop()
            await site.migrate(host)
        for host in "ab":
            await site.boot(host)
        await site.wait_until(130)
        await site.type("a", "resume --all")
        await site.wait_until(190)
        for host in "ab":
            assert site.list_times(f"{host}.often") == ([0, 60, 180] if host == paused else [0, 60, 120, 180])


@virtual
async def test_a_mute_of_all_jobs_stays_on_its_server():
    async with Site("ab").running() as site:
        site.merged.update("ab")
        await site.run_alone()
        await site.type("a", "mute --all --for 1h")
        for host in "ab":
            await site.up[host].stop()
            await site.migrate(host)
        for host in "ab":
            await site.boot(host)
        snapshot = site.up["b"].snapshot()
        assert sorted(snapshot.muted) == sorted(each["name"] for each in (HELLO, *list_jobs("a")))
        assert not snapshot.paused


@pytest.mark.parametrize("back_at", [200, 400], ids=["before the retry", "after its time"])
@virtual
async def test_a_waiting_retry_of_a_rare_job_runs_once_on_its_own_server(back_at):
    async with Site("ab").running() as site:
        site.job_keys = {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 120, "maximumDelay": 120}}}
        site.failing = {"a.rare", "b.rare"}
        await site.run_alone()
        await site.wait_until(190)
        site.failing.clear()
        for host in "ab":
            await site.up[host].stop()
            await site.migrate(host)
        await site.wait_until(back_at)
        site.merged.update("ab")
        for host in "ab":
            await site.boot(host)
        await site.wait_until(600)
        for host in "ab":
            starts = [(start.node, start.at - DUE) for start in site.starts if start.job == f"{host}.rare"]
            assert starts == [(host, 180), (host, 180)]
            said = await site.type("a", f"audit {host}.rare --since 1h")
            assert "All ok" in said, said
        assert [told for told in site.list_told() if told[0].endswith(".rare")] == []


@virtual
async def test_the_cluster_waits_for_a_server_that_is_about_to_join_but_not_for_ever():
    async with Site().running() as site:
        site.failing.clear()
        site.state_keys = {"catchUpWindow": "3m"}
        site.merged.update("abc")
        await site.run_alone()
        for host, at in (("a", 70), ("b", 220)):
            await site.wait_until(at)
            await site.up[host].stop()
            await site.migrate(host)
            await site.boot(host)
        assert site.list_told() == []
        await site.wait_until(400)
        assert {job[0] for job, _ in site.list_told()} == {"c"}


@virtual
async def test_a_server_that_was_down_for_too_long_has_its_gap_in_the_audit():
    async with Site("ab").running() as site:
        site.state_keys = {"catchUpWindow": "30s"}
        await site.run_alone()
        for host in "ab":
            await site.up[host].stop()
            await site.migrate(host)
        await site.wait_until(200)
        site.merged.update("ab")
        for host in "ab":
            await site.boot(host)
        await site.wait_until(235)
        assert "1 not done" in await site.type("a", "audit b.rare --since 1h")


@virtual
async def test_an_interrupted_or_early_migration_is_completed_by_the_next():
    class Failing(MemoryStateStore):
        async def append(self, stream, data):
            if stream == "runs/b.rare":
                raise StoreUnavailable("connection lost")
            return await super().append(stream, data)

    async with Site("ab").running() as site:
        await site.run_alone()
        await site.up["a"].stop()
        await site.migrate("a")
        await site.migrate("b")  # Its daemon still runs.
        await site.wait_until(190)
        await site.up["b"].stop()
        with pytest.raises(StoreUnavailable):
            await site.migrate("b", Failing)
        await site.migrate("b")
        await site.wait_until(250)
        await site.boot("b")
        await site.wait_until(280)
        assert site.list_times("b.often") == site.list_times("b.each") == [0, 60, 120, 180, 240]
        assert len(await site.up["b"].read_rows("b.often")) == 5


@virtual
async def test_a_second_server_of_the_same_name_is_refused():
    async with Site("a").running() as site:
        await site.run_alone()
        await site.up["a"].stop()
        await site.migrate("a")
        site.joined.clear()
        del site.stores["a"]
        await site.boot("a")
        await site.up["a"].stop()
        before = site.dump()
        with pytest.raises(click.ClickException, match="another server has already joined as node a"):
            await site.migrate("a")
        assert site.dump() == before
