"""Measures the cost of durable state: a daemon's start with a long history, and the state client's reads and writes.

Run: python benchmarks/state.py [JOBS [ROWS [WHERE]]]

WHERE is a directory, which is filled if it is empty and kept afterwards. ``etcd`` starts a temporary etcd instead
(Debian's etcd-server). The default is a temporary directory.
"""

import contextlib
import logging
import os
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path

import anyio
import cronstable_etcd.settings
import cronstable_etcd.state
import cronstable_fs.state
import cronstable_fs.state_settings
from cronstable_etcd import wire
from cronstable_etcd.client import Client
from cronstable_etcd.gateway import Gateway
from cronstable_etcd.layout import Layout, format_record_name
from cronstable_fs.state_layout import StateLayout
from harness import Case, MeasurementFailed, run_daemon, wait_for
from support import read_rss_mib, start_etcd

from cronstable.api import TlsLoader
from cronstable.config.model import StateConfig
from cronstable.model.job import Json
from cronstable.model.lease import StoreUnavailable
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.plugin.contract.system import Http
from cronstable.plugin.descriptors import StateStoreBackend
from cronstable.system.clock import SystemClock, SystemIds, SystemRng
from cronstable.system.event_bus import EventBus
from cronstable.system.files import SystemFiles
from cronstable.system.http import HttpxClient
from cronstable.system.threads import ThreadLanes
from cronstable.testing.host import NoHttp, NoProcesses
from cronstable_daemon.engine.memory.recent_output import RecentOutput
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind, encode, encode_run, make_stream_name
from cronstable_daemon.lifecycle.host import DaemonHost, Seams

PROGRAM = str(Path(sys.executable).with_name("cronstable"))
TIMEOUT = 600
RUNS = 1000
WRITTEN_JOBS = 20
"""Number of jobs whose records are really written. The other jobs get hard links to them."""
LOG = logging.getLogger("benchmark")


class UnsyncedFiles(SystemFiles):
    """File access without fsync, to fill the store quickly."""

    def fsync(self, fd: int) -> None:
        """Skip the sync."""


def build_host(files: SystemFiles, http: Http) -> DaemonHost:
    """Build a host with the real clock and threads, but without a daemon."""
    seams = Seams(SystemClock(), SystemRng(), SystemIds(), files, http, ThreadLanes(), NoProcesses(), lambda name: None)
    return DaemonHost(seams=seams, log=LOG, bus=EventBus(LOG), hub=RecentOutput())


def build_sample_run(name: str, number: int) -> Mapping[str, Json]:
    """Build the record of a successful run in minute ``number``."""
    key = RunKey(f"{name}-{number}", name, number * 60)
    return encode_run(RunRecord(key, Outcome.SUCCESS, 0, number * 60.0, number * 60.0 + 1, 1.0), "node")


class Directory:
    """A filesystem store on a local disk."""

    name = "filesystem"
    make = staticmethod(cronstable_fs.state.make)

    def __init__(self, path: str) -> None:
        self.section = self.state = {"path": path}
        self.settings = cronstable_fs.state_settings.parse_state(self.section)
        self._layout = StateLayout.of(path, "default")

    def create_http(self) -> Http:
        return NoHttp()

    def is_empty(self) -> bool:
        return not os.path.exists(self._layout.records)

    async def fill(self, names: Sequence[str], rows: int) -> None:
        """Write the records of a few jobs and hard-link the rest. Ten million separate files would take 40 GB."""
        await self._write(names[:WRITTEN_JOBS], rows)
        originals = [self._layout.locate_stream(make_stream_name("runs", name)) for name in names[:WRITTEN_JOBS]]
        listed = [os.listdir(original) for original in originals]
        for number, name in enumerate(names[WRITTEN_JOBS:]):
            copy, original = (
                self._layout.locate_stream(make_stream_name("runs", name)),
                originals[number % WRITTEN_JOBS],
            )
            os.mkdir(copy, 0o700)
            for record in listed[number % WRITTEN_JOBS]:
                os.link(os.path.join(original, record), os.path.join(copy, record))

    async def _write(self, names: Sequence[str], rows: int) -> None:
        store = self.make(self.settings, build_host(UnsyncedFiles(), NoHttp()))
        await store.open()
        waiting = iter(names)

        async def write_all() -> None:
            for name in waiting:
                for number in range(rows):
                    await store.append(make_stream_name("runs", name), encode(build_sample_run(name, number)))

        async with anyio.create_task_group() as tasks:
            for _ in range(8):
                tasks.start_soon(write_all)
        await store.aclose()


class Etcd:
    """A single etcd member with the largest recommended quota."""

    name = "etcd"
    make = staticmethod(cronstable_etcd.state.make)

    def __init__(self, path: str) -> None:
        self._process, client = start_etcd(Path(path), "--quota-backend-bytes", "8000000000")
        self.section: dict[str, Json] = {"endpoints": [client], "prefix": "benchmark"}
        self.state = {"backend": "etcd", "etcd": self.section}
        self.settings = cronstable_etcd.settings.parse_state(self.section)
        self._database = Path(path) / "member" / "snap" / "db"

    def create_http(self) -> Http:
        return HttpxClient()

    def is_empty(self) -> bool:
        return True

    async def fill(self, names: Sequence[str], rows: int) -> None:
        """Write records directly in the store's format, 100 per transaction."""
        host = build_host(SystemFiles(), self.create_http())
        tls = TlsLoader(self.settings.tls, host, "benchmark")
        client = Client(host, Gateway(host, self.settings.endpoints, post_timeout=30, tls=tls))
        store = self.make(self.settings, host)
        while True:
            with contextlib.suppress(StoreUnavailable):
                await store.open()
                break
            await anyio.sleep(0.2)
        layout, waiting = Layout.of("benchmark"), iter(names)

        async def write_all() -> None:
            for name in waiting:
                runs = make_stream_name("runs", name)
                for first in range(0, rows, 100):
                    numbers = range(first, min(rows, first + 100))
                    found = [
                        (
                            layout.locate_record(runs, format_record_name(n + 1)),
                            b"benchmarking " + encode(build_sample_run(name, n)),
                        )
                        for n in numbers
                    ]
                    await client.transact((), [wire.put(key, value) for key, value in found])
                await client.transact((), (wire.put(layout.locate_counter(runs), b"%d" % rows),))

        async with anyio.create_task_group() as tasks:
            for _ in range(4):
                tasks.start_soon(write_all)
        size = self._database.stat().st_size
        memory = read_rss_mib(self._process.pid)
        print(f"etcd: {size / 2**20:.0f} MiB, {size / len(names) / rows:.0f} bytes a record; {memory:.0f} MiB")

    def stop(self) -> None:
        """Kill etcd."""
        self._process.kill()
        self._process.wait()


def measure_startup(target: Directory | Etcd, jobs: int, rows: int) -> None:
    """Print the time until a daemon is ready and until it has loaded the history."""
    with run_daemon(Case(PROGRAM, jobs, TIMEOUT), [], state=target.state) as daemon:
        up = daemon.wait_until_up(TIMEOUT)
        wait_for(lambda: daemon.get("/readyz"), "readiness", TIMEOUT)
        ready, cpu, size = time.monotonic(), daemon.read_cpu_seconds(), read_rss_mib(daemon.process.pid)

        def has_history() -> bool:
            daemon.check_alive()
            return f"loaded the history of {jobs} jobs" in daemon.log.read_text()

        wait_for(has_history, "history", TIMEOUT)
        print(
            f"start with {jobs} jobs of {rows} rows: first answer after {up:.2f} s, ready after "
            f"{ready - daemon.started:.2f} s; history in the background {time.monotonic() - ready:.1f} s, "
            f"{daemon.read_cpu_seconds() - cpu:.1f} s CPU, {read_rss_mib(daemon.process.pid) - size:.0f} MiB more"
        )


async def time_call(call: Callable[[], Awaitable[object | None]]) -> float:
    """Return the duration of the fastest of five calls, in milliseconds."""
    found = []
    for _ in range(5):
        begun = time.monotonic()
        if await call() is None:
            raise MeasurementFailed("the store did not answer")
        found.append(1000 * (time.monotonic() - begun))
    return min(found)


async def measure_reads(client: StateClient, name: str, rows: int) -> None:
    """Print the time to list the streams and to read a job's history."""
    stream = make_stream_name("runs", name)
    listing = await time_call(client.streams)
    page = await time_call(lambda: client.read(stream, limit=20))
    whole = await time_call(lambda: client.read(stream, limit=rows))
    print(f"list the streams {listing:.0f} ms, 20 rows of a job {page:.1f} ms, {rows} rows {whole:.0f} ms")


async def measure_writes(client: StateClient, names: Sequence[str], keep: int | None) -> None:
    """Print the cost of storing a run's record, for each job's first run and for later runs."""
    for title in ("first", "next", "next"):
        begun, cpu = time.monotonic(), time.process_time()
        for number in range(RUNS):
            name = names[number % len(names)]
            client.write(
                WriteKind.RUN_RECORD, make_stream_name("runs", name), build_sample_run(name, number), keep=keep
            )
        await client.flush(TIMEOUT)
        if any(client.dropped.values()) or not client.is_open:
            raise MeasurementFailed("the store did not take all records")
        wall, used = time.monotonic() - begun, time.process_time() - cpu
        print(f"{title} {RUNS} runs: {1000 * wall / RUNS:.2f} ms and {1000 * used / RUNS:.2f} ms CPU a durable record")


async def measure_client(target: Directory | Etcd, names: Sequence[str], rows: int) -> None:
    """Open the store with the daemon's state client, and measure its reads and writes."""
    host = build_host(SystemFiles(), target.create_http())
    client = StateClient(
        make=lambda policy, host: target.make(policy.settings, host),
        node_reserve=None,
        host=host,
        clock=host.clock,
        rng=host.rng,
        log=LOG,
    )
    config = StateConfig(StateStoreBackend(name=target.name, factory="x:y"), target.settings, target.section)
    client.configure(config)
    async with anyio.create_task_group() as tasks:
        begun = time.monotonic()
        tasks.start_soon(client.run)
        await client.wait_first_open(TIMEOUT)
        print(f"open the store: {time.monotonic() - begun:.3f} s")
        await measure_reads(client, names[0], rows)
        await measure_writes(client, names, config.max_runs_per_job)
        tasks.cancel_scope.cancel()


@contextlib.contextmanager
def open_target(argument: str | None) -> Iterator[Directory | Etcd]:
    """Yield the store that the WHERE argument selects."""
    if argument not in (None, "etcd"):
        yield Directory(argument)
        return
    with tempfile.TemporaryDirectory() as path:
        if argument is None:
            yield Directory(path)
            return
        etcd = Etcd(path)
        try:
            yield etcd
        finally:
            etcd.stop()


def main() -> None:
    """Fill a store and measure."""
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
    rows = int(sys.argv[2]) if len(sys.argv) > 2 else 20
    names = [f"idle-{number}" for number in range(count)]  # as ``run_daemon`` names its jobs
    with open_target(sys.argv[3] if len(sys.argv) > 3 else None) as target:
        if target.is_empty():
            begun = time.monotonic()
            anyio.run(target.fill, names, rows)
            print(f"filled in {time.monotonic() - begun:.0f} s")
        measure_startup(target, count, rows)
        anyio.run(measure_client, target, names, rows)


if __name__ == "__main__":
    main()
