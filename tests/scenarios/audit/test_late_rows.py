"""Rows that reach the store late hide no others, from a page of GET /runs or from any other read."""

import random

import anyio
import pytest

from cronstable.api import StartRun
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.engine.state.rules.records import decode
from tests.audits import ask
from tests.daemons import DUE, virtual
from tests.setups import Containers, Etcd, GossipCluster, Guide, Split

JOBS = (
    {"name": "each", "command": "poll", "schedule": "*/5 * * * * * *", "clusterPolicy": "EveryNode"},
    {"name": "often", "command": "sync", "schedule": "*/10 * * * * * *"},
    {"name": "nightly", "command": "bill", "schedule": "0 8 * * *"},
)
SETUPS = (Guide, Split, Etcd, Containers, GossipCluster)
SEEDS = [0, 1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, 20))]


@pytest.fixture(autouse=True)
def _skip_the_schema(monkeypatch):
    """Other tests check the answers against it. Here, that would take most of the time."""
    monkeypatch.setattr("tests.audits.check_document", lambda *_: None)


async def start_often(rng, nodes, name, count):
    """Start a job by hand. Some of the runs end at the same instant."""
    for _ in range(count):
        await rng.choice(nodes).do(StartRun(name))
        await anyio.sleep(rng.choice((0, 0.3, 2)))


async def store_late(rng, nodes, name):
    """Let one node store many runs after the newer runs of the others."""
    cut_off, *healthy = rng.sample(nodes, len(nodes))
    cut_off.state_down = True
    await start_often(rng, [cut_off], name, rng.randint(25, 40))
    await anyio.sleep(5)
    await start_often(rng, healthy, name, rng.randint(10, 50))
    cut_off.state_down = False
    await anyio.sleep(35)


async def follow_next(rng, nodes, query):
    """Return the rows of all pages. Each page has its own size and node."""
    rows, cursor = [], {}
    while True:
        page = await ask(rng.choice(nodes), "/runs", {**query, **cursor, "limit": rng.randint(1, 25)})
        rows += page["runs"]
        if page["next"] is None:
            return rows
        cursor = {"before": page["next"]}


@pytest.mark.slow
@pytest.mark.rotate("seed")
@pytest.mark.parametrize("seed", SEEDS)
@virtual
async def test_following_next_gives_each_run_once(seed):
    rng, name = random.Random(seed), "nightly"
    async with SETUPS[seed % len(SETUPS)](*JOBS).running() as site:
        nodes = [*await site.start_all()]
        await site.wait_until(5)
        await store_late(rng, nodes, name)
        if seed % 2:
            name = "renamed"
            site.jobs = [*JOBS[:2], JOBS[2] | {"name": name}]
            for node in nodes:
                await node.reload(*site.jobs)
            await anyio.sleep(5)
        await start_often(rng, nodes, name, rng.choice((0, 3, 30)))
        nodes[0] = await site.restart(nodes[0])  # It knows only what the store says.
        await anyio.sleep(15)
        end = int(site.clock.now().wall) - 2
        whole = (await ask(nodes[1], "/runs", {"to": end, "limit": 100_000}))["runs"]
        ran = [start.env["CRONSTABLE_RUN_ID"] for start in site.starts if start.when < end + 1]
        assert sorted(row["run_id"] for row in whole if row["run_id"]) == sorted(ran)
        for key, value in (("job", name), ("job", "each"), ("node", nodes[2].name), ("outcome", "success")):
            assert await follow_next(rng, nodes, {"to": end, key: value}) == [row for row in whole if row[key] == value]
        for first in rng.sample(range(DUE, end), 10):
            found = await ask(nodes[0], "/runs", {"job": name, "from": first, "limit": 100_000})
            since = format_time(first)
            assert found["runs"] == [row for row in whole if row["job"] == name and row["finished_at"] >= since]


@virtual
async def test_a_new_daemon_finds_the_last_runs_behind_late_rows():
    async with Guide(JOBS[2]).running() as site:
        nodes = [*await site.start_all()]
        await site.wait_until(5)
        await store_late(random.Random(0), nodes, "nightly")
        whole = (await ask(nodes[0], "/runs", {"limit": 100_000}))["runs"]
        ends = [row["finished_at"] for row in whole]
        for node in nodes:
            await node.stop()
        node = await site.start("new", wait=15)
        assert [format_time(row.finished_at) for row in node.snapshot().history["nightly"]] == ends[:20][::-1]


@virtual
async def test_the_unmarked_late_rows_of_an_older_node_hide_no_scheduled_run():
    async with Guide(JOBS[0] | {"schedule": "* * * * * * *"}).running() as site:
        late, healthy, _ = await site.start_all()
        await site.wait_until(50.5)
        stream = site.get_contents().streams["runs/each"]
        rows = sorted(stream.values(), key=lambda raw: decode(raw)["node"] == late.name)
        stream.update(zip(list(stream), rows, strict=True))
        assert len((await ask(healthy, "/runs", {"since": 30}))["runs"]) == 3 * 30
