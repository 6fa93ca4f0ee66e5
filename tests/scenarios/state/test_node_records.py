"""Counts and manifests over a restart, on virtual time and a store in memory."""

from typing import Any

import anyio
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.api import ClusterPolicy, StartRun
from cronstable.model.metrics import Histogram, JobMetrics
from cronstable.testing.clock import run_virtual
from cronstable_daemon.engine.state.rules.counters import (
    SHARD_COUNT,
    decode_counters,
    encode_counters,
    find_shard,
    group_by_shard,
)
from cronstable_daemon.engine.state.rules.records import decode, encode
from tests.daemons import Fleet, make_job, pass_hours


def play(scenario, *names, more=()):
    async def main():
        async with Fleet(*(make_job(name, "@yearly") for name in names), *more, state="local").running() as fleet:
            await scenario(fleet, await fleet.start())

    run_virtual(main)


async def run_once(node, job):
    await node.do(StartRun(job))
    await anyio.sleep(1)


@pytest.mark.parametrize("trouble", ["kill", "late store"])
def test_counts_that_prometheus_would_take_for_new_runs_start_at_zero(trouble):
    async def scenario(fleet, node):
        await run_once(node, "job")
        await node.stop()
        node = await fleet.start()
        await run_once(node, "job")
        node.kill() if trouble == "kill" else await node.stop()
        node = await fleet.start(wait=0)
        node.state_down = trouble == "late store"
        await anyio.sleep(30)
        node.state_down = False
        await anyio.sleep(30)
        found = node.snapshot().tally.jobs["job"]
        assert (found.success, found.last_success is not None) == (0, True)

    play(scenario, "job")


def test_counters_survive_a_restart():
    async def scenario(fleet, node):
        await run_once(node, "job")
        await run_once(node, "gone")
        fleet.failing.add("job")
        await run_once(node, "job")
        await anyio.sleep(40)
        await node.stop()
        fleet.jobs, fleet.failing = fleet.jobs[:1], set()
        node = await fleet.start()
        await run_once(node, "job")
        found = node.snapshot().tally.jobs
        assert (found["job"].success, found["job"].failure) == (2, 1)
        assert sum(found["job"].duration.counts) == 3
        assert "gone" not in found

    play(scenario, "job", "gone")


def test_nothing_is_written_while_nothing_changes():
    async def scenario(fleet, node):
        await run_once(node, "job")
        await anyio.sleep(40)
        before = fleet.get_contents().written
        await anyio.sleep(3600)
        assert fleet.get_contents().written == before
        await run_once(node, "job")
        await anyio.sleep(40)
        assert len(await node.host.stored("streams", "counters/")) == 1

    play(scenario, "job", "idle")


@pytest.mark.slow
def test_a_manifest_names_every_job_and_comes_every_six_hours():
    names = [f"job-{number}" for number in range(7000)]

    async def scenario(fleet, node):
        await pass_hours(node, 13)
        records = fleet.read_stream("manifests/a")
        assert [round((record["at"] - fleet.at) / 3600) for record in records] == [0, 0, 6, 6, 12, 12]
        assert {name for record in records[:2] for name in record["names"]} == {*names, "every"}

    play(scenario, *names, more=[make_job("every", "@yearly", cluster_policy=ClusterPolicy.EVERY_NODE)])


def test_the_daily_collection_deletes_the_records_of_a_removed_job_after_the_grace_period():
    async def scenario(fleet, node):
        for name in ("job", "removed", "recent"):
            fleet.add_record(f"runs/{name}", {"finishedAt": fleet.at})
        await pass_hours(node, 6 * 24)
        assert await node.host.stored("streams", "runs/") == ["runs/job", "runs/recent", "runs/removed"]
        fleet.add_record("runs/recent", {"finishedAt": fleet.clock.now().wall})
        for _ in range(2):
            await pass_hours(node, 36)
            assert await node.host.stored("streams", "runs/") == ["runs/job", "runs/recent"]
            assert node.logged("of removed jobs") == ["state: deleted 1 stream of removed jobs"]

    play(scenario, "job")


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


@pytest.mark.slow
@given(st.dictionaries(st.text(), JOB_METRICS, max_size=4))
def test_counters_round_trip(jobs: dict[str, JobMetrics]) -> None:
    data = decode(encode(encode_counters(jobs)))
    assert data is not None
    assert decode_counters(data) == jobs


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
