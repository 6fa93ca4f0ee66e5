"""The way from the spool to a URL, on virtual time. A folder stands in for the bucket."""

import os
import time
from contextlib import asynccontextmanager, contextmanager

import anyio
import pytest
from cronstable_logs.connection import Connection
from cronstable_logs.settings import parse
from cronstable_logs.spool import Spool
from cronstable_logs.uploads import WORKERS

from cronstable.testing.clock import VirtualClock

pytestmark = pytest.mark.anyio
LOG = "job/2027-01-15/2027-01-15T080000Z-run.log"


async def pass_time(seconds):
    """Let virtual time pass."""
    await VirtualClock.of_loop().sleep(seconds)


class Site:
    """A bucket, and the nodes that use it."""

    def __init__(self, top, open_node):
        self.top, self.bucket, self._open_node = top, top / "bucket", open_node
        self.bucket.mkdir()

    def open(self, name, **section):
        return self._open_node(url=f"file://{self.bucket}", spool=self.top / name, **section)

    @asynccontextmanager
    async def open_and_kill(self, name, **section):
        with anyio.CancelScope() as life:
            async with self.open(name, **section) as node:
                yield node
                life.cancel()
                await anyio.sleep_forever()

    async def read_ranges(self, after=0):
        async with self.open("reader") as reader:
            return await reader.read_ranges(after)

    def list_files(self, folder="bucket"):
        found = (self.top / folder).rglob("*.log")
        return sorted(str(path.relative_to(self.top / folder)) for path in found)

    @contextmanager
    def outage(self):
        away = self.bucket.rename(self.top / "away")
        self.bucket.symlink_to(self.bucket)
        yield
        self.bucket.unlink()
        away.rename(self.bucket)


@pytest.fixture
def site(tmp_path, open_node):
    return Site(tmp_path, open_node)


async def test_a_log_is_uploaded_at_the_end_of_its_run(site):
    async with site.open_and_kill("a") as node:
        writer = node.start(texts=["1"])
        await pass_time(5)
        await node.print(writer, 2, 500)
        writer.close()
        await pass_time(0.001)
    assert (site.list_files(), site.list_files("a"), await site.read_ranges()) == ([LOG], [], [(1, 500)])


@pytest.mark.slow
async def test_a_slow_run_whose_node_dies_leaves_its_lines_for_linear_traffic(site, monkeypatch):
    sent, write = [], Connection.write
    monkeypatch.setattr(Connection, "write", lambda *call: sent.append(len(call[2])) or write(*call))
    async with site.open_and_kill("a") as node:
        writer = node.start()
        for first in range(1, 6000, 30):
            await node.print(writer, first, first + 29)
            await pass_time(3)
    size = sum(path.stat().st_size for path in site.bucket.rglob("*.log"))
    assert (sum(sent) < 3 * size, len(site.list_files()) <= size // 16_000 + 1) == (True, True)
    assert (await site.read_ranges(), await site.read_ranges(4321)) == ([(1, 6000)], [(4322, 6000)])


async def test_the_parts_of_an_active_run_obey_its_limit(site):
    async with site.open_and_kill("a", maxRunSize="512KiB") as node:
        writer = node.start()
        for first in range(1, 20_000, 200):
            await node.print(writer, first, first + 199)
            await pass_time(3)
    (first, stop), (resume, last) = await site.read_ranges()
    assert (first, stop > 3000, last - resume > 200, last) == (1, True, True, 20_000)
    assert sum(path.stat().st_size for path in site.bucket.rglob("*.log")) < 550 << 10


async def test_logs_wait_for_the_bucket_over_a_restart(site):
    async with site.open_and_kill("a") as node:
        active = node.start()
        await node.print(active, 1, 1000)
        await pass_time(5)
        with site.outage():
            await node.print(active, 1001, 2000)
            node.start(run_id="ended", texts=["text"]).close()
            await pass_time(100)
            assert node.store.problem.startswith(f"cannot upload to file://{site.bucket}: ")
            assert [line.text for line in await node.read(run_id="ended")] == ["text"]
    assert await site.read_ranges() == [(1, 1000)]
    async with site.open("a") as node:
        await pass_time(1)
        assert (site.list_files("a"), node.store.problem, await node.read_ranges()) == ([], None, [(1, 2000)])
        assert [(log.run_id, log.is_complete) for log in await node.store.list_logs("job", 9)] == [
            ("run", False),
            ("ended", True),
        ]


async def test_a_bucket_that_stops_answering_is_told_soon_after_a_run(site):
    async with site.open("a") as node:
        await pass_time(5)
        node.host.threads.hang |= {"logs-probe-url", *(f"logs-upload-{number}" for number in range(WORKERS))}
        node.start(texts=["text"]).close()
        await pass_time(15)
        assert node.store.problem == f"cannot upload to file://{site.bucket}: it does not answer"
        began = anyio.current_time()
    assert (anyio.current_time() - began < 1, len(site.list_files("a"))) == (True, 1)


async def test_the_spool_is_bounded_and_empties_when_the_bucket_is_back(site):
    async with site.open("a", maxSpoolSize="100KiB") as node:
        with site.outage():
            for number in range(50):
                node.start(run_id=f"{number:02}", texts=["x" * 10_000]).close()
                await pass_time(2)
            assert 8 <= len(site.list_files("a")) <= 11
            assert node.host.logged("more than logs.maxSpoolSize waited")
        await pass_time(10)
        assert (site.list_files("a"), node.store.problem) == ([], None)
        assert site.list_files()[-1].endswith("-49.log")


async def test_a_daemon_takes_over_the_spool_of_one_that_has_stopped(site):
    async with site.open("a") as staying:
        with site.outage():
            async with site.open("a") as leaving:
                leaving.start(texts=["1"]).close()
            assert leaving.host.logged("1 log(s) wait in the spool")
        await pass_time(70)
        assert (site.list_files(), await staying.read_ranges()) == ([LOG], [(1, 1)])


@pytest.mark.parametrize("has_ended", [False, True])
async def test_a_returning_node_does_not_replace_the_log_of_the_adopter(site, has_ended):
    async with site.open_and_kill("a") as first:
        writer = first.start(texts=["1", "2"])
        await pass_time(5)
        with site.outage():
            if has_ended:
                writer.close()
            await pass_time(5)
    async with site.open("b") as adopter:
        writer = adopter.start(texts=["1", "2", "3"], at=1_800_000_100)
        await pass_time(5)
        assert await site.read_ranges() == [(1, 3)]
        writer.close()
    async with site.open("a"):
        await pass_time(5)
    assert (await site.read_ranges(), site.list_files("a")) == ([(1, 3)], [])


async def test_old_logs_go_with_their_parts_and_index_but_a_quiet_run_stays(site):
    async with site.open_and_kill("dead") as node:
        node.start(run_id="dead", texts=["text"])
        node.start(run_id="ended", texts=["text"]).close()
        await pass_time(5)
    async with site.open("a") as node:
        writer = node.start(texts=["1"])
        await pass_time(5)
        for path in site.bucket.rglob("*"):
            os.utime(path, (time.time() - 86_400,) * 2)
        await pass_time(3600)
        async with site.open("b", keep=3600) as other:
            await pass_time(1)
            assert [log.run_id for log in await other.store.list_logs("job", 9)] == ["run"]
        assert os.listdir(site.bucket / ".index/job") == ["run"]
        writer.close()
    assert [path.name for path in site.bucket.glob("job/*/*")] == [LOG.rpartition("/")[2]]


def test_the_default_spool_is_the_first_writable_folder(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    (tmp_path / "file").touch()
    remote = parse({"url": "file:///bucket"}).location
    for environ, expected in [
        ({"LOGS_DIRECTORY": f"{tmp_path}/log:/other", "HOME": f"{tmp_path}/home"}, "log/.spool/"),
        ({"LOGS_DIRECTORY": f"{tmp_path}/backups:{tmp_path}/cronstable"}, "cronstable/.spool/"),
        ({"LOGS_DIRECTORY": f"{tmp_path}/log:{tmp_path}/cronstable"}, "log/.spool/"),  # The first case has used it.
        ({"HOME": f"{tmp_path}/home"}, "home/.cache/cronstable/spool/"),
        ({"HOME": f"{tmp_path}/file"}, f"tmp/cronstable-spool-{os.geteuid()}/"),
    ]:
        spool = Spool(remote, environ)
        assert spool.open().startswith(f"{tmp_path}/{expected}")
        spool.close()
