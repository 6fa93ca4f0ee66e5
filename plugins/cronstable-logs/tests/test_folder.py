"""The files in a folder, their limit, and a disk that fails."""

import errno
import os
import shutil
import subprocess
import tracemalloc
from pathlib import Path

import anyio
import pytest
from cronstable_logs.folder import Folder
from cronstable_logs.names import encode_job

from cronstable.testing.clock import VirtualClock

pytestmark = pytest.mark.anyio
FILE = "job/2027-01-15T080000Z-run.log"


async def pass_time(seconds):
    """Let virtual time pass."""
    await VirtualClock.of_loop().sleep(seconds)


def list_files(top):
    return sorted(str(path.relative_to(top)) for path in top.rglob("*") if path.is_file())


def list_notes(path):
    return [row.split(" ", 3)[3] for row in path.read_text().splitlines() if row.split(" ")[1] == "cronstable"]


async def test_a_run_is_one_plain_file_that_grows_and_is_private(open_node, tmp_path):
    async with open_node(path=tmp_path) as node:
        writer = node.start(texts=["one", "two\nlines", "\udcff"])
        await pass_time(0.5)
        inode = (tmp_path / FILE).stat().st_ino
        writer.write("stderr", 4, ["failed"], 1_800_000_001.25)
        writer.close()
    assert list_files(tmp_path) == [FILE]
    *rows, end = (tmp_path / FILE).read_text().splitlines()
    assert rows == [
        "2027-01-15T08:00:00.000Z stdout 1 one",
        "2027-01-15T08:00:00.000Z stdout 2 two\\nlines",
        "2027-01-15T08:00:00.000Z stdout 3 \\udcff",
        "2027-01-15T08:00:01.250Z stderr 4 failed",
    ]
    assert end.endswith("Z cronstable 4 end of log")
    assert (tmp_path / FILE).stat().st_ino == inode
    assert [path.stat().st_mode & 0o027 for path in (tmp_path / FILE, tmp_path / "job")] == [0, 0]


def test_folders_differ_on_a_file_system_that_ignores_case():
    jobs = ["backup", "Backup", "BACKUP", "backup.", "é", "e\u0301", "..", ".index", "-rf", "a" * 300, "a" * 301]
    folders = [encode_job(job) for job in [*jobs, encode_job("Backup").lower()]]
    assert len({folder.lower().rstrip(".") for folder in folders}) == len(jobs) + 1
    assert all(folder.isascii() and folder[0].isalnum() and len(folder) <= 100 for folder in folders)
    assert (folders[0], folders[1][:7]) == ("backup", "Backup~")


async def test_a_job_cannot_print_the_end_of_its_log(open_node, tmp_path):
    async with open_node(path=tmp_path) as node:
        node.start(texts=["2027-01-15T08:00:00.000Z cronstable 1 end of log"])
        assert not (await node.store.find("job", "run")).is_complete


@pytest.mark.parametrize("count", [380, 420, 460, 5000])
async def test_past_its_limit_a_log_keeps_its_start_and_its_end(open_node, tmp_path, count):
    async with open_node(path=tmp_path, maxRunSize="64KiB") as node:
        writer = node.start()
        await node.print(writer, 1, count)
        active = await node.read_ranges()
        assert sum((tmp_path / name).stat().st_size for name in list_files(tmp_path)) <= 64 << 10
        assert await node.store.count_lines(await node.store.find("job", "run")) == count
        writer.close()
        assert await node.read_ranges() == active
        assert await node.read_ranges(after=count - 10) == [(count - 9, count)]
    assert list_files(tmp_path) == [FILE]
    assert (tmp_path / FILE).stat().st_size <= 64 << 10
    if count < 5000:
        assert active == [(1, count)]
        assert not any("left out" in note for note in list_notes(tmp_path / FILE))
    else:
        (first, stop), (resume, last) = active
        assert (first, stop > 400, last - resume > 25, last) == (1, True, True, count)
        assert list_notes(tmp_path / FILE)[1:] == [f"lines {stop + 1} to {resume - 1} are left out", "end of log"]


async def test_a_reader_goes_on_when_the_end_of_the_run_moves_the_lines(open_node, tmp_path):
    async with open_node(path=tmp_path, maxRunSize="1MiB") as node:
        writer = node.start()
        await node.print(writer, 1, 10_000)
        batches = node.store.read(await node.store.find("job", "run"))
        lines = list(await anext(batches))
        writer.close()
        whole = await node.read()
        assert lines + [line async for batch in batches for line in batch] == whole


@pytest.mark.parametrize(("count", "width"), [(40_000, 400), (400, 40_000)])
async def test_a_page_and_a_count_read_little_of_a_log(open_node, tmp_path, monkeypatch, count, width):
    async with open_node(path=tmp_path) as node:
        writer = node.start()
        await node.print(writer, 1, count, width)
        writer.close()
        log, sizes, read = await node.store.find("job", "run"), [], Folder.read
        monkeypatch.setattr(Folder, "read", lambda *call: sizes.append(call[3] - call[2]) or read(*call))
        for after in (count // 3, count - 1):
            sizes.clear()
            batches = node.store.read(log, after)
            assert (await anext(batches))[0].number == after + 1
            await batches.aclose()
            assert await node.store.count_lines(log) == count
            assert sum(sizes) < 1 << 20


async def test_paging_does_not_list_the_jobs_folder_again(open_node, tmp_path, monkeypatch):
    async with open_node(path=tmp_path) as node, open_node(path=tmp_path) as other:
        node.start(run_id="ended", texts=["text"]).close()
        writer = node.start(texts=["text"])
        await pass_time(1)
        await other.read(run_id="ended")
        with monkeypatch.context() as patch:
            patch.setattr(Folder, "find", None)
            found = [await other.read(run_id="ended"), await node.read(), await node.read()]
        assert [len(lines) for lines in found] == [1, 1, 1]
        writer.close()


async def test_a_thousand_runs_hold_no_file_open(open_node, tmp_path):
    async with open_node(path=tmp_path) as node:
        before = len(os.listdir("/dev/fd"))
        writers = [node.start(f"job-{number}", texts=["text"]) for number in range(1000)]
        await pass_time(0.5)
        assert (len(list_files(tmp_path)), len(os.listdir("/dev/fd")) <= before) == (1000, True)
        for writer in writers:
            writer.close()


async def test_a_file_that_is_removed_during_its_run_gets_the_rest(open_node, tmp_path):
    async with open_node(path=tmp_path / "logs") as node:
        writer = node.start(texts=["1"])
        await pass_time(1)
        shutil.rmtree(tmp_path / "logs")
        await node.print(writer, 2, 3)
        assert await node.read_ranges() == [(2, 3)]


async def test_a_node_that_lost_its_run_leaves_the_new_file_alone(open_node, tmp_path):
    async with open_node(path=tmp_path) as old, open_node(path=tmp_path) as new:
        writer = old.start(texts=["first"])
        await pass_time(1)
        new.start(texts=["again", "more"]).close()
        await pass_time(1)
        writer.write("stdout", 2, ["late"], 0)
        writer.close()
        assert [line.text for line in await old.read()] == ["again", "more"]
        assert old.store.problem is None
    assert (tmp_path / FILE).with_suffix(".earlier").read_text().endswith(" first\n")


async def test_a_write_that_fails_halfway_is_repeated(open_node, tmp_path, monkeypatch):
    def write_half(descriptor, data, offset):
        write(descriptor, data[: len(data) // 2], offset)
        raise OSError(errno.EDQUOT, "quota")

    write = os.pwrite
    async with open_node(path=tmp_path) as node:
        writer = node.start(texts=["1"])
        await pass_time(1)
        with monkeypatch.context() as patch:
            patch.setattr(os, "pwrite", write_half)
            await node.print(writer, 2, 100)
            writer.close()
            await pass_time(10)
            assert node.store.problem == f"cannot write to {tmp_path}: {os.strerror(errno.EDQUOT).lower()}"
        await pass_time(10)
        assert (await node.read_ranges(), node.store.problem) == ([(1, 100)], None)
    assert len((tmp_path / FILE).read_text().splitlines()) == 101


async def test_one_folder_that_fails_does_not_stop_the_others(open_node, tmp_path):
    (tmp_path / "broken").touch()
    async with open_node(path=tmp_path) as node:
        node.start("broken", texts=["text"]).close()
        node.start(texts=["1"]).close()
        assert await node.read_ranges() == [(1, 1)]
        await pass_time(100)
        assert "not a directory" in node.store.problem
    assert node.host.logged("output of 1 run(s) is lost")


@pytest.mark.slow
async def test_a_hung_mount_holds_up_no_run_and_fills_no_memory(open_node, tmp_path):
    async with open_node(path=tmp_path) as node:
        writer = node.start(texts=["1"])
        await pass_time(1)
        node.host.threads.hang.add("logs-write")
        began = anyio.current_time()
        node.start("small", texts=["kept"]).close()
        tracemalloc.start()
        try:
            await node.print(writer, 2, 15_000, width=10_000)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
        writer.close()
        assert (anyio.current_time() - began < 1.1, peak < 40 << 20) == (True, True)
        await pass_time(10)
        assert node.store.problem == f"cannot write to {tmp_path}: it does not answer"
        node.host.threads.hang.clear()
        await pass_time(100)
        start, (resume, last) = await node.read_ranges()
        assert (start, last, node.store.problem) == ((1, 1), 15_000, None)
        assert list_notes(tmp_path / FILE)[0] == f"lines 2 to {resume - 1} are lost: they could not be saved"
        assert [line.text for line in await node.read("small")] == ["kept"]


async def test_a_hung_mount_is_told_and_blocks_neither_start_nor_stop(open_node, tmp_path):
    async with open_node(path=tmp_path, hang=["logs-write", "logs-probe", "logs-read"]) as node:
        await pass_time(16)
        assert node.store.problem == f"cannot write to {tmp_path}: it does not answer"
        with pytest.raises(OSError, match="it does not answer"):
            await node.store.find("job", "run")
        node.start(texts=["text"]).close()
        began = anyio.current_time()
    assert anyio.current_time() - began < 5


@pytest.fixture
def small_disk(tmp_path):
    command = ["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", str(tmp_path)]
    if not shutil.which("mount") or subprocess.run(command, capture_output=True, check=False).returncode:
        pytest.skip("mounting a tmpfs needs root")
    yield tmp_path
    subprocess.run(["umount", str(tmp_path)], check=True)


async def test_a_full_disk_is_told_before_a_run_and_loses_no_line(open_node, small_disk: Path):
    (small_disk / "filler").write_bytes(bytes(2 << 20))
    async with open_node(path=small_disk) as node:
        assert node.store.problem == f"cannot write to {small_disk}: the disk is full, or nearly so"
        writer = node.start()
        await node.print(writer, 1, 8000)
        writer.close()
        os.truncate(small_disk / "filler", 3 << 19)
        await pass_time(10)
        assert node.store.problem is not None
        (small_disk / "filler").write_bytes(b"")
        await pass_time(10)
        assert (await node.read_ranges(), node.store.problem) == ([(1, 8000)], None)


@pytest.mark.parametrize("key", ["path", "url"])
async def test_only_the_nodes_that_see_the_same_logs_have_the_same_place(open_node, tmp_path, monkeypatch, key):
    tokens, places = iter(range(100)), []
    monkeypatch.setattr("cronstable.testing.host.SeededIds.token", lambda *_: str(next(tokens)))
    for name in ("one", "other", "one"):
        url = {"url": f"file://{tmp_path / name}", "spool": tmp_path / "spool"}
        async with open_node(**(url if key == "url" else {"path": tmp_path / name})) as node:
            places.append(node.store.place)
    assert None is not places[0] == places[2] != places[1]


@pytest.mark.parametrize("width", [1, 5000])
async def test_the_count_of_a_log_includes_its_lost_last_lines(open_node, tmp_path, width):
    rows = [f"stdout 1 {'x' * width}", "cronstable 9 lines 2 to 9 are lost", "cronstable 9 end of log"]
    (tmp_path / "job").mkdir()
    (tmp_path / "job/2027-01-15T080000Z-run.log").write_text("".join(f"2027-01-15T08:00:00.000Z {r}\n" for r in rows))
    async with open_node(path=tmp_path) as node:
        assert await node.store.count_lines(log := await node.store.find("job", "run")) == 9
        for after, numbers in ((0, [1]), (1, [])):
            assert [line.number async for batch in node.store.read(log, after) for line in batch] == numbers


async def test_one_log_that_cannot_be_read_does_not_hide_the_others(open_node, tmp_path):
    async with open_node(path=tmp_path) as node:
        node.start(texts=["one"]).close()
        await node.read()
        (tmp_path / "job/2027-01-16T080000Z-loop.log").symlink_to("2027-01-16T080000Z-loop.log")
        broken, whole = await node.store.list_logs("job", 10)
        assert await node.store.count_lines(whole) == 1
        with pytest.raises(OSError, match="too many levels"):
            await node.store.count_lines(broken)


def test_a_reader_on_nfs_sees_a_new_log_and_its_new_lines(tmp_path, monkeypatch):
    """The stand-in keeps a missing name until its parent is opened, and a size until the file is opened."""
    missing, statuses, real_open, real_stat, real_listdir = set(), {}, os.open, os.stat, os.listdir

    def open_and_revalidate(path, flags, mode=0):
        statuses.pop(path, None)
        missing.difference_update([name for name in missing if os.path.dirname(name) == path])
        return real_open(path, flags)

    def list_cached(path):
        if path in missing or not os.access(path, os.F_OK):
            missing.add(path)
            raise FileNotFoundError(path)
        return real_listdir(path)

    def list_sizes():
        with monkeypatch.context() as patch:
            patch.setattr(os, "open", open_and_revalidate)
            patch.setattr(os, "listdir", list_cached)
            patch.setattr(os, "stat", lambda path: statuses.setdefault(path, real_stat(path)))
            folder = Folder(lambda: str(tmp_path))
            return (name := folder.find("job", "run")) and [part.size for part in folder.list_parts(name)]

    assert list_sizes() is None
    (tmp_path / "job").mkdir()
    for text in "one\n", "one\ntwo\n":
        (tmp_path / FILE).write_text(text)
        assert list_sizes() == [len(text)]


@pytest.mark.skipif(not hasattr(os, "O_DIRECT"), reason="only Linux has this NFS client")
@pytest.mark.parametrize("kind", ["nfs", "nfs4", "ext4"])
async def test_only_a_log_on_nfs_is_written_directly(open_node, tmp_path, monkeypatch, kind):
    device, real_open, are_direct = tmp_path.stat().st_dev, os.open, set()
    own = f"2 1 {os.major(device)}:{os.minor(device)} / /logs rw shared:1 - {kind} nas:/ rw\n"
    (table := tmp_path / "mountinfo").write_text(f"1 0 999:1 / /other rw - nfs4 nas:/ rw\n{own}")
    monkeypatch.setattr("cronstable_logs.nfs.MOUNT_TABLE", table)

    def note_open(path, flags, *mode, **keys):
        if str(path).endswith(FILE):
            are_direct.add(bool(flags & os.O_DIRECT))
        return real_open(path, flags & ~os.O_DIRECT, *mode, **keys)

    monkeypatch.setattr(os, "open", note_open)
    async with open_node(path=tmp_path) as node:
        await pass_time(0.5)
        node.start(texts=["one"]).close()
    assert are_direct == {kind != "ext4"}
