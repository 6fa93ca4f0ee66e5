"""Counts and manifests over a restart, on virtual time and a store in memory."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC
from typing import Any

import anyio
from hypothesis import given
from hypothesis import strategies as st

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config import Config
from cronstable.config.model import StateConfig
from cronstable.cron.expression import Schedule
from cronstable.model.events import RunFinished
from cronstable.model.job import ClusterPolicy, Job, JobOptions
from cronstable.model.metrics import Histogram, JobMetrics
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.monitoring.metrics import MetricsCollector
from cronstable.plugin.descriptors import StateStoreBackend
from cronstable.state.client import StateClient
from cronstable.state.garbage_collection import GarbageCollector
from cronstable.state.node_records import Counters, Manifests
from cronstable.state.rules.counters import SHARD_COUNT, decode_counters, encode_counters, find_shard, group_by_shard
from cronstable.state.rules.records import WriteKind, decode, encode
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost, SeededRng

STATE = StateConfig(StateStoreBackend(name="memory", factory="none:none"), None, {})


def config(*jobs: Job) -> Config:
    return Config(jobs, None, {}, {}, None, "v1:id", (), STATE)


def job(name: str, policy: ClusterPolicy = ClusterPolicy.LEADER) -> Job:
    return Job(name, "true", Schedule.parse("@daily", job_name=name, zone=UTC), JobOptions(cluster_policy=policy))


class World:
    def __init__(self, contents: Contents, names: list[str]) -> None:
        self.clock = VirtualClock.of_loop()
        self.host = FakeHost(self.clock)
        store = MemoryStateStore(self.clock, contents)
        self.client = StateClient(
            make=lambda policy, host: store, host=self.host, clock=self.clock, rng=SeededRng(), log=self.host.log
        )
        self.client.configure(STATE)
        self.metrics = MetricsCollector(clock=self.clock)
        self.metrics.configure(None, names)
        self.counters = Counters(state=self.client, counts=self.metrics, clock=self.clock, node=lambda: "node-a")
        jobs = [job(name) for name in names] + [job("every", ClusterPolicy.EVERY_NODE)]
        self.manifests = Manifests(
            state=self.client, config=lambda: config(*jobs), clock=self.clock, node=lambda: "node-a"
        )

    def ran(self, name: str, outcome: Outcome = Outcome.SUCCESS, took: float = 0.3) -> None:
        key = RunKey(f"{name}{self.clock.now().wall}", name, None)
        self.metrics.record_event(RunFinished(RunRecord(key, outcome, 0, 0.0, 10.0, took)))


def live(contents: Contents, names: list[str], seconds: float, scenario: Callable[[World], Awaitable[None]]) -> World:
    async def main() -> World:
        world = World(contents, names)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(world.client.run)
            tasks.start_soon(world.counters.run)
            tasks.start_soon(world.manifests.run)
            await scenario(world)
            await world.clock.sleep(seconds)
            tasks.cancel_scope.cancel()
        return world

    return run_virtual(main)


def test_counters_survive_a_restart() -> None:
    contents = Contents()

    async def first(world: World) -> None:
        world.ran("a")
        world.ran("a", Outcome.FAILURE, 2.0)
        world.ran("gone")

    live(contents, ["a", "gone"], 40, first)

    async def second(world: World) -> None:
        world.ran("a")

    world = live(contents, ["a"], 40, second)
    found = world.metrics.view().jobs
    assert (found["a"].success, found["a"].failure) == (2, 1)
    assert found["a"].duration is not None
    assert sum(found["a"].duration.counts) == 3
    assert "gone" not in found


def test_nothing_is_written_while_nothing_changes() -> None:
    contents = Contents()

    async def scenario(world: World) -> None:
        world.ran("a")
        await world.clock.sleep(40)
        before = contents.written
        await world.clock.sleep(3600)
        assert contents.written == before
        world.ran("a")

    live(contents, ["a", "b"], 40, scenario)
    assert len([name for name in contents.streams if name.startswith("counters/")]) == 1


def test_a_manifest_names_every_job_and_comes_every_six_hours() -> None:
    contents = Contents()
    names = [f"job-{number}" for number in range(7000)]

    async def scenario(world: World) -> None:
        """Leave the scenario unchanged."""

    live(contents, names, 13 * 3600, scenario)
    records = [decode(raw) or {} for raw in contents.streams["manifests/node-a"].values()]
    assert len(records) == 3 * 2
    found: set[Any] = set()
    for one in records[:2]:
        listed = one["names"]
        assert isinstance(listed, list)
        found.update(listed)
    assert found == {*names, "every"}


COUNT, SECONDS = st.integers(0, 2**40), st.floats(0, 1e9)
JOB_METRICS = st.builds(
    JobMetrics,
    success=COUNT,
    skipped=COUNT,
    retries=COUNT,
    duration=st.none() | st.builds(Histogram, st.just((1.0, 2.0)), st.tuples(COUNT, COUNT, st.just(1)), SECONDS),
    last_success=st.none() | SECONDS,
    breaches=st.dictionaries(st.text(), COUNT),
    cpu_user=SECONDS,
    peak_rss=COUNT,
)


@given(st.dictionaries(st.text(), JOB_METRICS, max_size=4))
def test_counters_round_trip(jobs: dict[str, JobMetrics]) -> None:
    data = decode(encode(encode_counters(jobs)))
    assert data is not None
    assert decode_counters(data) == jobs


DAY = 86_400


def test_records_of_a_removed_job_are_deleted_after_the_grace_period() -> None:
    contents = Contents()

    async def scenario(world: World) -> None:
        now = world.clock.now().wall
        for name in ("a", "removed", "recent"):
            at = now - (1 if name == "recent" else 0)
            world.client.write(WriteKind.RUN_RECORD, f"runs/{name}", {"finishedAt": at})
        collector = GarbageCollector(state=world.client, clock=world.clock, rng=SeededRng(), log=world.host.log)
        await world.clock.sleep(3 * DAY)
        assert await collector.collect() == 0
        await world.clock.sleep(5 * DAY)
        world.client.write(WriteKind.RUN_RECORD, "runs/recent", {"finishedAt": world.clock.now().wall})
        await world.client.flush()
        assert await collector.collect() == 1
        assert sorted(name for name in contents.streams if name.startswith("runs/")) == ["runs/a", "runs/recent"]
        assert await collector.collect() == 0

    live(contents, ["a"], 1, scenario)


def test_garbage_collection_runs_daily() -> None:
    contents = Contents()

    async def scenario(world: World) -> None:
        world.client.write(WriteKind.RUN_RECORD, "runs/removed", {"finishedAt": world.clock.now().wall})
        collector = GarbageCollector(state=world.client, clock=world.clock, rng=SeededRng(), log=world.host.log)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(collector.run)
            await world.clock.sleep(6 * DAY)
            assert "runs/removed" in contents.streams
            await world.clock.sleep(3 * DAY)
            assert not contents.streams.get("runs/removed")
            tasks.cancel_scope.cancel()

    live(contents, ["a"], 1, scenario)


JUNK = st.recursive(st.none() | st.booleans() | st.integers() | st.text(), lambda inner: st.lists(inner, max_size=3))
KEYS = st.sampled_from(["success", "duration", "breaches", "cpu", "last_success"])


@given(st.dictionaries(st.text(), JUNK | st.dictionaries(KEYS, JUNK), max_size=3))
def test_counts_that_cannot_be_read_are_left_out(jobs: dict[str, Any]) -> None:
    assert set(decode_counters({"jobs": jobs})) <= set(jobs)
    assert decode_counters({"jobs": 3}) == {}


def test_jobs_are_spread_over_parts() -> None:
    names = [f"job-{number}" for number in range(1000)]
    parts = group_by_shard(names)
    assert set(parts) == set(range(SHARD_COUNT))
    assert all(find_shard(name) == part for part, found in parts.items() for name in found)
