"""Which logs are removed."""

import os
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest
from cronstable_logs.failures import StoreFailure
from cronstable_logs.folder import Folder
from cronstable_logs.retention import Limits, Sweep

from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost

pytestmark = pytest.mark.anyio
DAY = 86_400
END = "2020-01-01T00:00:00.000Z cronstable 1 end of log\n"


async def pass_time(seconds):
    """Let virtual time pass."""
    await VirtualClock.of_loop().sleep(seconds)


def plant(top, job, run_id, days, size=4096, ending=END, suffix=".log"):
    """Write a log that last changed ``days`` ago."""
    (path := top / job / f"2020-01-01T000000Z-{run_id}{suffix}").parent.mkdir(parents=True, exist_ok=True)
    path.write_text("x" * (size - len(ending) - 1) + "\n" + ending)
    os.utime(path, (time.time() - days * DAY,) * 2)
    return path


def list_runs(top, job):
    return sorted(path.stem.partition("Z-")[2] for path in (top / job).glob("*.log"))


async def test_old_logs_go_and_other_files_stay(open_node, tmp_path):
    logs = tmp_path / "logs"
    gone = [plant(logs, "job", "old", 31), plant(logs, "job", "dead", 31, ending=""), plant(logs, "removed", "a", 31)]
    gone.append(plant(logs, "job", "old", 31, suffix=".earlier"))
    kept = [plant(logs, "job", "new", 29), plant(logs, "job", "old", 99, suffix=".log.gz")]
    kept += [plant(logs, "Not ours", "a", 99), plant(logs, "other/job", "a", 99), plant(tmp_path, "outside", "a", 99)]
    (logs / "link").symlink_to(tmp_path / "outside")
    (logs / "job" / kept[-1].name).symlink_to(kept[-1])
    async with open_node(path=logs, keep=30 * DAY):
        await pass_time(1)
    assert [path for path in [*gone, *kept] if path.exists()] == kept
    assert not (logs / "removed").exists()


@pytest.mark.parametrize("order", [sorted, lambda entries, key: sorted(entries, key=key, reverse=True)])
async def test_without_keep_each_jobs_newest_log_stays(open_node, tmp_path, monkeypatch, order):
    snapshot, scan = FakeHost.snapshot, Folder.scan
    monkeypatch.setattr(FakeHost, "snapshot", lambda host: replace(snapshot(host), jobs={"rare": None}))
    monkeypatch.setattr(Folder, "scan", lambda *given: order(scan(*given), key=lambda entry: entry.changed_at))
    kept = [plant(tmp_path, "rare", "last", 500), plant(tmp_path, "rare", "last", 501, suffix=".earlier")]
    kept += [plant(tmp_path, "elsewhere", "last", 366), plant(tmp_path, "daily", "last", 29)]
    kept += [plant(tmp_path, "running", "last", 31), plant(tmp_path, "running", "active", 0, ending="")]
    gone = [plant(tmp_path, "rare", "first", 900), plant(tmp_path, "elsewhere", "first", 390)]
    gone += [plant(tmp_path, "daily", "first", 31), plant(tmp_path, "removed", "last", 401)]
    async with open_node(path=tmp_path):
        await pass_time(1)
    assert [path for path in [*gone, *kept] if path.exists()] == kept


async def test_a_frequent_job_does_not_push_out_a_monthly_one(open_node, tmp_path):
    for month in (1, 2):
        plant(tmp_path, "monthly", f"m{month}", 30 * month, size=20_000)
    async with open_node(path=tmp_path, keep=None, maxSize="200KiB") as node:
        for number in range(100):
            node.start("frequent", f"{number:02}", ["x" * 10_000]).close()
            await pass_time(2)
            assert sum(path.stat().st_size for path in tmp_path.rglob("*.log")) < 215 << 10
    assert list_runs(tmp_path, "monthly") == ["m1", "m2"]
    frequent = list_runs(tmp_path, "frequent")
    assert frequent == [f"{number:02}" for number in range(100 - len(frequent), 100)]
    assert len(frequent) >= 13


async def test_latest_logs_go_only_if_they_alone_exceed_the_limit(open_node, tmp_path):
    for job, days, size in (("small", 50, 5000), ("large", 2, 60_000), ("larger", 1, 70_000)):
        plant(tmp_path, job, "latest", days, size)
        plant(tmp_path, job, "older", days + 1)
    async with open_node(path=tmp_path, maxSize="100KiB"):
        await pass_time(1)
    assert [list_runs(tmp_path, job) for job in ("small", "large", "larger")] == [["latest"], ["latest"], []]


async def test_the_quiet_run_of_another_node_stays(open_node, tmp_path):
    async with open_node(path=tmp_path) as busy:
        writer = busy.start(texts=["x" * 100_000])
        await pass_time(1)
        (path,) = tmp_path.glob("job/*.log")
        os.utime(path, (time.time() - 40 * DAY,) * 2)
        await pass_time(3600)
        os.utime(path, (path.stat().st_mtime - 3600,) * 2)
        async with open_node(path=tmp_path, keep=60, maxSize="64KiB"):
            await pass_time(1)
        assert path.exists()
        writer.close()


async def test_an_active_log_stays_while_newer_logs_of_its_job_go_for_space(open_node, tmp_path):
    plant(tmp_path, "job", "active", 60 / DAY, ending="")
    plant(tmp_path, "job", "ended", 40 / DAY, size=60_000)
    plant(tmp_path, "job", "latest", 20 / DAY, size=60_000)
    async with open_node(path=tmp_path, maxSize="100KiB"):
        await pass_time(1)
    assert list_runs(tmp_path, "job") == ["active", "latest"]


async def test_a_node_whose_clock_is_ahead_removes_nothing_early(open_node, tmp_path):
    plant(tmp_path, "job", "new", 1)
    plant(tmp_path, "job", "old", 31)
    async with open_node(path=tmp_path, keep=30 * DAY, ahead=365 * DAY):
        await pass_time(1)
    assert list_runs(tmp_path, "job") == ["new"]


async def test_a_jump_of_the_disks_clock_suspends_keep_for_a_day(open_node, tmp_path, monkeypatch):
    plant(tmp_path, "job", "new", 1)
    monkeypatch.setattr(Folder, "probe", lambda self: (time.time(), time.time() + 365 * DAY))
    async with open_node(path=tmp_path, keep=30 * DAY, ahead=365 * DAY):
        await pass_time(DAY - 60)
        assert list_runs(tmp_path, "job") == ["new"]
        await pass_time(7200)
        assert list_runs(tmp_path, "job") == []


@pytest.mark.parametrize("method", ["remove", "scan", "has_ended"])
async def test_one_log_or_job_that_fails_does_not_end_the_sweep(open_node, tmp_path, monkeypatch, method):
    for job in "abc":
        plant(tmp_path, job, "old", 31)
        plant(tmp_path, job, "new", 0)
    works, failed = getattr(Folder, method), []

    def fail_once(self, subject):
        if not failed:
            failed.append(subject)
            raise StoreFailure("access is denied")
        return works(self, subject)

    monkeypatch.setattr(Folder, method, fail_once)
    async with open_node(path=tmp_path, keep=30 * DAY):
        await pass_time(1)
    runs = sorted(run for job in "abc" for run in list_runs(tmp_path, job))
    assert (len(failed), runs) == (1, ["new"] * 3 + ["old"] * (method != "has_ended"))


def test_a_location_that_is_away_ends_the_sweep(tmp_path):
    for number in range(5):
        plant(tmp_path, "job", str(number), 31)
    folder = Folder(lambda: str(tmp_path))
    folder.remove = Mock(side_effect=StoreFailure("it does not answer"))
    folder.list_folders = Mock(side_effect=[["job"], StoreFailure("it does not answer")])
    with pytest.raises(StoreFailure):
        Sweep(folder, Limits(30 * DAY, None), time.time(), lambda: False).run()
    assert folder.remove.call_count == 1


def test_a_log_that_goes_while_the_folder_is_listed_is_left_out(tmp_path):
    """A spool loses a log when it is uploaded. Listed as incomplete, it would hide the whole one in the bucket."""
    *_, newest = (plant(tmp_path, "job", run, 1) for run in "abc")
    folder = Folder(lambda: str(tmp_path))
    names = list(folder._list_names("job"))
    newest.unlink()
    folder._list_names = lambda _: names
    assert [stem.rpartition("-")[2] for stem in folder.list_logs("job", 2, "~")] == ["b", "a"]
