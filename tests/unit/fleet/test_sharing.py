"""Daemons on virtual time share their runs through a store in memory, or by calling each other."""

import json
import logging
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import anyio
import pytest

from cronstable.api import ClusterPolicy, FleetReport, Outcome, RunKey, RunRecord, StoreInfo, Topology
from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config import load
from cronstable.daemon.assembly import assemble
from cronstable.daemon.components import Dependencies
from cronstable.daemon.host import Seams
from cronstable.fleet.sharing import find_web_address
from cronstable.fleet.store_feed import KEPT, STREAM
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.runs import LiveRun
from cronstable.plugin.manager import load_plugins
from cronstable.state.rules.records import encode, encode_run
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import InlineThreads, NoHttp, NoProcesses, SeededIds, SeededRng

SOURCES = pytest.mark.parametrize("source", ["store", "peers"])


class SharedStore(MemoryStateStore):
    hangs = False
    reads = 0

    async def open(self):
        return StoreInfo("memory", Topology.SHARED, "test")

    async def read(self, stream, **options):
        self.reads += 1
        if self.hangs:
            await anyio.sleep_forever()
        return await super().read(stream, **options)


def refuse(*args):
    raise OSError("not part of this test")


class Cluster:
    def __init__(self, path, tasks):
        self.path, self.tasks = path, tasks
        self.clock = VirtualClock.of_loop()
        self.store = SharedStore(self.clock)
        self.plugins, self.ids = load_plugins({}), SeededIds()
        self.daemons, self.scopes = {}, {}

    async def start(self, name):
        first = load(str(self.path), plugins=self.plugins, environ={}, hostname=name)
        deps = Dependencies(
            Seams(self.clock, SeededRng(), self.ids, SystemFiles(), NoHttp(), InlineThreads(self.clock), NoProcesses()),
            self.plugins,
            make_election=refuse,
            make_service=refuse,
            make_notifier=refuse,
            make_store=lambda *_: self.store,
            make_execute=lambda *_: refuse,
            load=lambda: first,
            hostname=name,
            log=logging.getLogger(name),
            configure_logging=lambda _: None,
        )
        daemon = self.daemons[name] = assemble(first, first.config, deps)
        if first.config.state is None:
            exchange = SimpleNamespace(list_peers=lambda: sorted(self.daemons.keys() - {name}), ask=self._ask)
            daemon.parts.host.publish(FleetReport("test", ({"node_name": name},), exchange=exchange))

        async def run():
            with anyio.CancelScope() as self.scopes[name]:
                await daemon.run()

        self.tasks.start_soon(run)
        await anyio.sleep(1)

    async def _ask(self, node, request):
        await anyio.sleep(0.01)
        if node not in self.daemons:
            raise OSError("refused")
        answer = await self.daemons[node].parts.sharing.answer(request)
        assert len(answer) <= 256 * 1024
        return answer

    def kill(self, name):
        del self.daemons[name]
        self.scopes[name].cancel()

    def make_row(self, job="j0", outcome="failure", **fields):
        now = self.clock.now().wall
        return RunRecord(RunKey(self.ids.token(8), job, int(now)), Outcome(outcome), 1, now, now, 0.0, **fields)

    def record(self, name, **fields):
        self.daemons[name].parts.launcher.add_row(row := self.make_row(**fields))
        return row.key

    async def view(self, name, job="j0"):
        daemon = self.daemons[name]
        await daemon.parts.sharing.refresh()
        return daemon.parts.sharing.get_job(daemon.jobs[job])

    async def read_output(self, name, run_id, node):
        return [page async for page in self.daemons[name].parts.sharing.read_output("j0", run_id, node, 0, saved=False)]


@pytest.fixture
def play(tmp_path, caplog):
    async def main(scenario, source, jobs):
        config = {
            "cluster": {"backend": "filesystem", "filesystem": {"path": str(tmp_path)}},
            "jobs": [{"name": f"j{i}", "command": "true", "schedule": "0 0 29 2 *"} for i in range(jobs)],
            **({"state": {"backend": "memory"}} if source == "store" else {}),
        }
        (tmp_path / "c.yaml").write_text(json.dumps(config))
        async with anyio.create_task_group() as tasks:
            cluster = Cluster(tmp_path / "c.yaml", tasks)
            for name in "abc":
                await cluster.start(name)
            result = await scenario(cluster)
            tasks.cancel_scope.cancel()
        assert "sharing runs with other nodes failed" not in caplog.text
        return result

    return lambda scenario, source="store", jobs=1: run_virtual(partial(main, scenario, source, jobs))


@SOURCES
def test_all_nodes_agree_within_two_seconds_and_a_new_node_learns_the_streak(play, source):
    async def scenario(cluster):
        for count, name in enumerate("b" * 3 + "a" * 25, 1):
            key, began = cluster.record(name), anyio.current_time()
            await anyio.sleep(1)
            views = [await cluster.view(node) for node in "abc"]
            assert anyio.current_time() - began < 2
            assert {(v.last.run.key, v.last.run.node, v.streak) for v in views} == {(key, name, count)}
        cluster.kill("a")
        await cluster.store.trim(STREAM, 0)
        await cluster.start("d")
        await anyio.sleep(6)
        assert await cluster.view("d") == views[0]

    play(scenario, source)


@SOURCES
def test_a_burst_arrives_whole_although_nobody_asked_before_its_node_died(play, source):
    async def scenario(cluster):
        keys = [cluster.record("a", job=f"j{i}", fail_reason="x" * 9000) for i in range(40)]
        await anyio.sleep(2)
        cluster.kill("a")
        assert [(await cluster.view("b", key.job)).last.run.key for key in keys] == keys

    play(scenario, source, jobs=40)


@SOURCES
def test_the_run_of_a_dead_node_stops_counting_as_active(play, source):
    async def scenario(cluster):
        a, run = cluster.daemons["a"], LiveRun(cluster.make_row().key, 7, 1.0)
        a.parts.launcher.adopt(a.jobs["j0"], run)
        await anyio.sleep(100)
        assert (await cluster.view("b")).running == (("a", run),)
        cluster.kill("a")
        await anyio.sleep(16)
        assert (await cluster.view("b")).running == ()
        assert [m.status for m in cluster.daemons["b"].parts.sharing.list_members()] == ["silent", "up", "up"]

    play(scenario, source)


def test_idle_reads_do_not_grow_with_the_jobs(play):
    async def scenario(cluster):
        await anyio.sleep(30)
        before = cluster.store.reads
        await anyio.sleep(100)
        return cluster.store.reads - before

    assert play(scenario, jobs=1) == play(scenario, jobs=200) <= 30


@pytest.mark.parametrize("cause", ["no update", "trimmed"])
def test_a_run_that_is_only_in_the_history_appears(play, cause):
    async def scenario(cluster):
        await anyio.sleep(30)
        row, b = cluster.make_row(node="old"), cluster.daemons["b"]
        await cluster.store.append("runs/j0", encode(encode_run(row, "old")))
        if cause == "no update":
            b.parts.launcher.record(b.jobs["j0"], row.key.scheduled_at, Decision(Verdict.SKIP, Reason.NOT_LEADER))
        else:
            for _ in range(KEPT):
                await cluster.store.append(STREAM, b"from a newer version")
        await anyio.sleep(1.5)
        await cluster.view("b")
        await anyio.sleep(0.1)
        assert (await cluster.view("b")).history == (row,)

    play(scenario)


def test_an_old_node_s_failure_of_an_every_node_job_appears(play):
    async def scenario(cluster):
        b = cluster.daemons["b"]
        job = replace(b.jobs["j0"], options=replace(b.jobs["j0"].options, cluster_policy=ClusterPolicy.EVERY_NODE))
        b.parts.sharing.restore("j0", [cluster.make_row(outcome="success", node="old")])
        await anyio.sleep(30)
        await cluster.store.append("runs/j0", encode(encode_run(cluster.make_row(), "old")))
        b.parts.sharing.on_finished(job, cluster.make_row(outcome="success"))
        await anyio.sleep(1)
        assert b.parts.sharing.get_job(job).nodes["old"].streak == 1

    play(scenario)


def test_a_hung_store_is_named_and_an_emptied_one_is_followed(play):
    async def scenario(cluster):
        await anyio.sleep(300)
        cluster.store.hangs, sharing = True, cluster.daemons["b"].parts.sharing
        with anyio.fail_after(1.1):
            await cluster.view("b")
        await anyio.sleep(2)
        assert "does not answer" in sharing.get_coverage().note
        cluster.store.hangs, cluster.store.contents = False, Contents()
        key = cluster.record("a")
        await anyio.sleep(60)
        assert (await cluster.view("b")).last.run.key == key
        assert sharing.get_coverage().note is None

    play(scenario)


def test_long_and_undecodable_output_is_fetched_in_pages(play):
    async def scenario(cluster):
        lines = [f"{i} \udcff{'é' * 500}" for i in range(200)]
        key = cluster.record("a", stdout="\n".join(lines), stderr="😀" * 60_000)
        *found, last = [line.text for page in await cluster.read_output("b", key.run_id, "a") for line in page.lines]
        assert found == lines
        assert last.endswith("[.... 52000 characters more]")

    play(scenario, "peers")


def test_an_old_run_is_found_in_the_archive(play):
    async def scenario(cluster):
        for run, text in [("r", "partial"), ("r", "whole"), *((str(i), "other") for i in range(50))]:
            await cluster.store.append("logs/j0", encode({"runId": run, "finishedAt": 1, "stderr": text}))
        (found,), (missing,) = [await cluster.read_output("b", run, "gone") for run in "rx"]
        assert [line.text for line in found.lines] == ["whole"]
        assert missing.problem == "gone is not in contact, and it is not archived (see archiveOutput)"

    play(scenario)


@pytest.mark.parametrize(
    ("listen", "address"),
    [
        (None, None),
        (["unix:///run/c.sock", "http://127.0.0.1:0"], None),
        (["http://127.0.0.1:1", "https://0.0.0.0:2"], "https://host:2"),
        ("http://[::1]:3", "http://[::1]:3"),
    ],
)
def test_the_shared_address_is_the_most_reachable_listener(listen, address):
    assert find_web_address(listen, "host") == address
