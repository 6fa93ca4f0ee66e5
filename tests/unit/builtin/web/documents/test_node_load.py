"""The endpoints for node load, trends and the state store."""

import os
from types import MappingProxyType
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from cronstable.api import Instant, OpCount, Outcome, RunKey, RunRecord, StateStatus, StoreInfo, Topology
from cronstable_daemon.builtin.web.documents.node_load import (
    Cgroup,
    LoadSample,
    compute_cpu_percent,
    measure_quickly,
    read_cgroup,
)

pytestmark = pytest.mark.anyio

NOON = 1_800_000_000.0


def test_a_cgroup_gets_the_tightest_limits_of_its_ancestors(host: Any) -> None:
    top = "/sys/fs/cgroup"
    host.fs.texts |= {
        "/proc/self/cgroup": "0::/pod/box\n",
        f"{top}/pod/cpu.max": "50000 100000\n",
        f"{top}/pod/memory.max": "1000000\n",
        f"{top}/pod/box/cpu.max": "max 100000\n",
        f"{top}/pod/box/memory.max": "2000000\n",
        f"{top}/pod/box/memory.current": "600000\n",
        f"{top}/pod/box/memory.stat": "anon 1\ninactive_file 100000\n",
        f"{top}/pod/box/cpu.stat": "usage_usec 2500000\nuser_usec 1\n",
    }
    assert read_cgroup(host.fs) == Cgroup(2.5, 0.5, 500_000, 1_000_000)


@pytest.mark.parametrize("text", [None, "12:cpu:/x\n", "0::/../../etc\n", "nonsense"])
def test_a_missing_cgroup_v2_has_no_values(host: Any, text: str | None) -> None:
    if text is not None:
        host.fs.texts["/proc/self/cgroup"] = text
    assert read_cgroup(host.fs) == Cgroup()


def test_unlimited_or_malformed_cgroup_files_set_no_limit(host: Any) -> None:
    host.fs.texts |= {
        "/proc/self/cgroup": "0::/\n",
        "/sys/fs/cgroup/cpu.max": "10 0\n",
        "/sys/fs/cgroup/memory.max": "max\n",
    }
    assert read_cgroup(host.fs) == Cgroup()


async def test_a_limited_cgroup_replaces_the_figures_of_the_machine(serve, host):
    files = {"cpu.max": "50000 100000", "cpu.stat": "usage_usec 1", "memory.max": "1000", "memory.current": "250"}
    host.fs.texts = {"/proc/self/cgroup": "0::/\n", **{f"/sys/fs/cgroup/{name}": text for name, text in files.items()}}
    async with serve() as call:
        resources = (await call("GET", "/node")).json["resources"]
    assert (resources["source"], resources["cpu_cores"], resources["memory_percent"]) == ("cgroup-v2", 0.5, 25.0)


PROC = {
    "/proc/stat": "cpu  100 20 30 4000 500 6 7 8 90 9\ncpu0 1 2 3 4 5 6 7 8 9 0\n",
    "/proc/meminfo": "MemTotal:  1000 kB\nMemFree:  1 kB\nMemAvailable:  400 kB\n",
}
LAST = LoadSample(Instant(NOON, 999.0), "host", 1.0, 2.0, 1, 1000 * 1024, quick_until=1001.0)


def test_quick_samples_read_proc_until_a_full_sample_is_due(host):
    host.fs.texts |= PROC
    usage = measure_quickly(host, LAST)
    assert (usage.at, usage.cpu, usage.memory_used) == (host.clock.now(), 171 / os.sysconf("SC_CLK_TCK"), 600 * 1024)
    assert measure_quickly(host, replace(LAST, quick_until=1000.0)) is None


@pytest.mark.parametrize("path", PROC)
@pytest.mark.parametrize("text", ["", "cpu 1 2\n", "MemTotal: 1 kB\nMemAvailable:"])
def test_malformed_proc_files_need_a_full_sample(host, path, text):
    host.fs.texts |= {**PROC, path: text}
    assert measure_quickly(host, LAST) is None


@pytest.mark.parametrize(
    ("mounts", "quick"), [("proc /proc proc", True), ("lxcfs /proc/stat fuse", False), (None, False)]
)
async def test_only_the_kernels_own_proc_is_read_on_the_event_loop(serve, host, mounts, quick):
    host.fs.texts, host.fs.mounted = PROC, mounts
    async with serve(nodeHistory=False) as call:
        await call("GET", "/node")
        resources = (await call("GET", "/node")).json["resources"]
    assert (resources["memory_total_bytes"] - resources["memory_used_bytes"] == 400 * 1024) is quick


def test_cpu_percent_needs_two_comparable_measurements() -> None:
    first = LoadSample(Instant(NOON, 100.0), "host", 50.0, 2.0, 1, 4)
    later = replace(first, at=Instant(NOON + 10, 110.0), cpu=60.0)
    assert compute_cpu_percent(first, later) == 50.0
    assert compute_cpu_percent(None, later) is None
    assert compute_cpu_percent(later, later) is None
    assert compute_cpu_percent(replace(first, source="cgroup-v2"), later) is None
    assert compute_cpu_percent(first, replace(later, cores=0.0)) is None
    assert compute_cpu_percent(first, replace(later, cpu=900.0)) == 100.0
    assert compute_cpu_percent(first, replace(later, cpu=0.0)) == 0.0


async def test_node_load_is_sampled_periodically_into_a_bounded_history(serve: Any, host: Any) -> None:
    async with serve(nodeHistory={"interval": 2, "points": 10}) as call:
        now = (await call("GET", "/node")).json
        for _ in range(12):
            seen = (await call("GET", "/node/history")).json["points"]
            host.clock.advance(2)
            with anyio.fail_after(10):
                while (await call("GET", "/node/history")).json["points"] == seen:
                    pass
        past = (await call("GET", "/node/history")).json
    resources = now["resources"]
    assert (now["node_name"], resources["source"]) == ("node-a", "host")
    assert 0 < resources["memory_used_bytes"] <= resources["memory_total_bytes"]
    assert set(resources["process"]) == {"cpu_seconds", "rss_bytes", "threads"}
    assert (past["enabled"], past["interval"], len(past["points"])) == (True, 2.0, 10)
    assert [point[0] for point in past["points"]] == [NOON + 2 * n for n in range(3, 13)]
    assert all(0 <= point[2] <= 100 for point in past["points"])


async def test_without_history_node_load_is_sampled_on_request(serve: Any, host: Any) -> None:
    async with serve(nodeHistory=False) as call:
        now, past = (await call("GET", "/node")).json, (await call("GET", "/node/history")).json
    assert now["resources"]["cpu_cores"] > 0
    assert past == {"node_name": "node-a", "enabled": False, "interval": 5.0, "points": []}


async def test_trends_report_statistics_per_time_window(serve: Any, host: Any, make_job: Any) -> None:
    host.add(make_job("a"))
    ages = (40 * 86_400, 2 * 86_400, 7_200, 60)
    host.rows["a"] = tuple(
        RunRecord(
            RunKey(f"r{age}", "a", None),
            Outcome.FAILURE if age == 60 else Outcome.SUCCESS,
            0,
            NOON - age - 4,
            NOON - age,
            4.0,
            node="node-b",
        )
        for age in ages
    )
    store = StoreInfo("memory", Topology.PROCESS, "memory")
    host.set(state=StateStatus("memory", store, None))
    async with serve() as call:
        found = (await call("GET", "/jobs/a/trends")).json
        runs = (await call("GET", "/jobs/a/runs?limit=2")).json
        missing = await call("GET", "/jobs/b/trends")
    assert (found["name"], found["source"]) == ("a", "durable")
    totals = {label: window["total"] for label, window in found["windows"].items()}
    assert totals == {"1h": 1, "24h": 2, "7d": 3, "30d": 3, "all": 4}
    assert (found["windows"]["1h"]["success_rate"], found["windows"]["24h"]["success_rate"]) == (0.0, 0.5)
    assert [(run["run_id"], run["node"]) for run in runs["runs"]] == [("r60", "node-b"), ("r7200", "node-b")]
    assert missing.status == 404


async def test_state_reports_the_store_status_or_404(serve: Any, host: Any) -> None:
    async with serve() as call:
        none = await call("GET", "/state")
        broken = StateStatus(
            "filesystem",
            None,
            "/mnt/x: no such directory",
            fail_closed=True,
            dropped=MappingProxyType({"run-record": 2}),
            operations=MappingProxyType({"append": OpCount(3, 1, 0.25)}),
        )
        host.set(state=broken)
        shown = await call("GET", "/state")
        info = StoreInfo("filesystem", Topology.SHARED, "/mnt/x")
        host.set(state=StateStatus("filesystem", info, "No space left on device"))
        lost = await call("GET", "/state")
    assert (none.status, none.json) == (
        404,
        {"error": "there is no state section in the configuration", "code": "wrong-node"},
    )
    assert shown.json["open"] is False
    assert (shown.json["error"], shown.json["on_store_unavailable"]) == ("/mnt/x: no such directory", "fail-closed")
    assert shown.json["dropped_writes"] == {"run-record": 2}
    assert lost.json["open"] is False
    assert (lost.json["topology"], lost.json["error"]) == ("shared", "No space left on device")
    assert shown.json["operations"] == {"append": {"count": 3, "errors": 1, "seconds": 0.25}}


async def test_stored_names_are_listed_by_prefix(serve: Any, host: Any) -> None:
    async with serve() as call:
        none = await call("GET", "/state/records")
        host.set(state=StateStatus("memory", None, None))
        silent = await call("GET", "/state/documents")
        host.names = {"streams": ["runs/a", "runs/b", "paused/a"], "documents": ["x"]}
        records = await call("GET", "/state/records?prefix=runs/")
        documents = await call("GET", "/state/documents")
        wrong = await call("GET", "/state/documents?prefix=" + "x" * 513)
    assert (none.status, silent.status, wrong.status) == (404, 504, 400)
    assert records.json == {"streams": ["runs/a", "runs/b"], "total": 2}
    assert documents.json == {"documents": ["x"], "total": 1}
