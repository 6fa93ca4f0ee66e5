"""The state store on a disk that is full, read-only, deleted, unmounted, corrupted, hung or contended."""

import errno
import json
import os
import shutil
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from cronstable_fs.layout import Layout
from cronstable_fs.settings import Topology
from cronstable_fs.state import FilesystemStateStore, make
from cronstable_fs.state_settings import StateSettings

from cronstable.api import Damage, HasLockCounts, PluginError, RecordsUnreadable, StoreUnavailable
from cronstable.api import Topology as Reach

LOCAL = "/dev/sda1 / ext4 rw 0 0\n"


class NodeStore:
    """One node's store in the test's shared directory."""

    def __init__(self, share: Any, run: Any, name: str = "a", topology: Topology = Topology.AUTO) -> None:
        self.node = share.node(name)
        self.run = run
        self.root: Path = share.root / "default"
        self.store = FilesystemStateStore(
            self.node.host, StateSettings(str(share.root), topology=topology), platform="linux"
        )

    def open(self) -> Any:
        return self.run(self.store.open())

    def append(self, data: str, stream: str = "runs/a") -> str:
        return str(self.run(self.store.append(stream, data.encode())))

    def read(self, stream: str = "runs/a", **kwargs: Any) -> list[str]:
        return [record.data.decode() for record in self.run(self.store.read(stream, **kwargs))]

    def inspect(self, repair: bool = False) -> list[Damage]:
        async def collect_damage() -> list[Damage]:
            return [damage async for damage in self.store.inspect(repair=repair)]

        found: list[Damage] = self.run(collect_damage())
        return found

    def records(self, stream: str = "runs%2Fa") -> list[Path]:
        return sorted((self.root / "records" / stream).glob("*.json"))


@pytest.fixture
def node_store(share: Any, run: Any) -> NodeStore:
    node_store = NodeStore(share, run)
    node_store.open()
    return node_store


def test_factory_requires_parsed_settings(share: Any) -> None:
    host = share.node("a").host
    assert isinstance(make(StateSettings("/x"), host), FilesystemStateStore)
    with pytest.raises(PluginError):
        make({"path": "/x"}, host)


def test_record_is_a_private_file_of_two_json_lines(node_store: NodeStore) -> None:
    node_store.append('{"schemaVersion": "v1", "data": {}}')
    node_store.run(node_store.store.put("d", b"{}", None))
    (file,) = node_store.records()
    data, add_checksum = file.read_text().splitlines()
    assert json.loads(data) == {"schemaVersion": "v1", "data": {}}
    assert set(json.loads(add_checksum)) == {"mark", "sha256"}
    for path in node_store.root.rglob("*"):
        assert stat.S_IMODE(path.stat().st_mode) == (0o700 if path.is_dir() else 0o600), path


def test_the_locks_of_records_and_documents_are_counted(node_store: NodeStore) -> None:
    assert isinstance(node_store.store, HasLockCounts)
    before = node_store.store.locks()
    node_store.run(node_store.store.put("d", b"{}", None))
    after = node_store.store.locks()
    assert after.acquisitions > before.acquisitions
    assert after.waited == before.waited == 0


@pytest.mark.parametrize("code", ["ENOSPC", "EROFS", "EIO", "EACCES", "ENOTCONN", "ESTALE"])
def test_error_at_any_call_raises_unavailable_and_keeps_acknowledged_data(
    code: str, make_share: Callable[[], Any], run: Any, fail_at: Any
) -> None:
    for number in range(1, 60):
        node_store = NodeStore(make_share(), run)
        node_store.open()
        node_store.append("0")
        version = node_store.run(node_store.store.put("d", b"0", None)).version
        before = len(node_store.node.disk.calls)
        fail_at(node_store.node.disk, number, getattr(errno, code))
        acknowledged, written = ["0"], b"0"
        try:
            node_store.append("1")
            acknowledged.append("1")
            node_store.run(node_store.store.put("d", b"1", version))
            written = b"1"
            node_store.read()
        except StoreUnavailable:
            pass
        else:
            if len(node_store.node.disk.calls) - before < number:
                assert number > 20
                return
        node_store.open()
        found = node_store.read()
        assert found in (acknowledged, ["0", "1"])
        current = run(node_store.store.get("d"))
        assert current.data in {written, b"1"}
        assert node_store.inspect() == []
    pytest.fail("the work never came to its end")


def test_full_disk_leaves_no_temporary_file_and_recovers(node_store: NodeStore) -> None:
    def full(number: int, name: str) -> None:
        if name == "write":
            raise OSError(errno.ENOSPC, "No space left on device")

    node_store.append("1")
    node_store.node.disk.before = full
    with pytest.raises(StoreUnavailable, match="No space left") as caught:
        node_store.append("2")
    assert not caught.value.ambiguous
    with pytest.raises(StoreUnavailable):
        node_store.open()
    assert node_store.read() == ["1"]
    node_store.node.disk.before = lambda number, name: None
    assert os.listdir(node_store.root / "tmp") == []
    node_store.append("3")
    assert node_store.read() == ["1", "3"]


def test_a_full_disk_can_be_trimmed(node_store: NodeStore) -> None:
    for data in ("1", "2", "3"):
        node_store.append(data)
    real = node_store.node.disk.real.write

    def full(fd: int, data: bytes) -> int:
        if len(node_store.records()) == 3:
            raise OSError(errno.ENOSPC, "No space left on device")
        written: int = real(fd, data)
        return written

    node_store.node.disk.real.write = full
    with pytest.raises(StoreUnavailable):
        node_store.append("4")
    node_store.run(node_store.store.trim("runs/a", 1))
    assert node_store.read() == ["3"]
    assert (node_store.root / "records" / "runs%2Fa" / "low").read_text() == "2\n"
    node_store.append("4")
    assert node_store.read() == ["3", "4"]


def test_directories_that_were_removed_below_the_root_are_put_back(node_store: NodeStore) -> None:
    node_store.append("0")
    for name in ("records", "docs", "leases", "quarantine", "tmp"):
        shutil.rmtree(node_store.root / name)
        node_store.append(name)
        assert node_store.read()[-1] == name
        assert node_store.run(node_store.store.put(name, b"1", None)) is not None


def test_only_open_recreates_a_removed_root(node_store: NodeStore) -> None:
    node_store.append("1")
    shutil.rmtree(node_store.root)
    for call in (
        lambda: node_store.append("2"),
        node_store.read,
        lambda: node_store.run(node_store.store.streams()),
        lambda: node_store.run(node_store.store.get("d")),
        lambda: node_store.run(node_store.store.put("d", b"1", None)),
        lambda: node_store.run(node_store.store.lease("l").observe()),
    ):
        with pytest.raises(StoreUnavailable):
            call()
    assert not node_store.root.exists()
    node_store.open()
    node_store.append("3")
    assert node_store.read() == ["3"]


@pytest.mark.parametrize("number", [errno.EEXIST, errno.ESTALE, errno.ENOENT], ids=errno.errorcode.get)
def test_concurrent_directory_creation_succeeds(node_store: NodeStore, number: int) -> None:
    shutil.rmtree(node_store.root)
    real, times = node_store.node.disk.real.makedirs, iter(range(99))

    def reported(path: str, mode: int = 0o700) -> None:
        real(path, mode)
        if next(times) < 2:
            raise OSError(number, os.strerror(number), path)

    node_store.node.disk.real.makedirs = reported
    node_store.open()
    node_store.append("1")
    assert node_store.read() == ["1"]


def test_a_stream_is_created_again_after_a_mkdir_that_failed_with_eexist(node_store: NodeStore) -> None:
    node_store.open()
    real, errors = node_store.node.disk.real.makedirs, [FileExistsError(errno.EEXIST, "File exists")]

    def fail_once(path: str, mode: int = 0o700) -> None:
        if errors:
            raise errors.pop()
        real(path, mode)

    node_store.node.disk.real.makedirs = fail_once
    node_store.append("1")
    assert (errors, node_store.read()) == ([], ["1"])


def test_a_file_that_another_host_made_at_the_same_moment_is_opened(node_store: NodeStore) -> None:
    node_store.open()
    real: Callable[[str, int, int], int] = node_store.node.disk.real.open
    reported: list[str] = []

    def raced(path: str, flags: int, mode: int = 0o600) -> int:
        fd = real(path, flags, mode)
        if flags & os.O_CREAT and not flags & os.O_EXCL and path not in reported:
            reported.append(path)
            node_store.node.disk.real.close(fd)
            raise FileExistsError(errno.EEXIST, "File exists", path)
        return fd

    node_store.node.disk.real.open = raced
    node_store.append("1")
    assert node_store.run(node_store.store.put("d", b"1", None)) is not None
    assert any(path.endswith("d.lock") for path in reported)
    assert node_store.read() == ["1"]


@pytest.mark.parametrize("removed", [True, False], ids=["removed-again", "says-so-always"])
def test_inconsistent_file_existence_is_retried_a_few_times(node_store: NodeStore, removed: bool) -> None:
    node_store.open()
    real: Callable[[str, int, int], int] = node_store.node.disk.real.open
    times = iter(range(99))

    def raced(path: str, flags: int, mode: int = 0o600) -> int:
        if not path.endswith("d.lock"):
            return real(path, flags, mode)
        if not flags & os.O_CREAT:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)
        if next(times) < 2 or not removed:
            raise FileExistsError(errno.EEXIST, "File exists", path)
        return real(path, flags, mode)

    node_store.node.disk.real.open = raced
    if removed:
        assert node_store.run(node_store.store.put("d", b"1", None)) is not None
    else:
        with pytest.raises(StoreUnavailable, match="File exists"):
            node_store.run(node_store.store.put("d", b"1", None))


def test_store_is_not_recreated_on_a_bare_mount_point(node_store: NodeStore, share: Any) -> None:
    node_store.node.disk.mount_table = f"{LOCAL}server:/x {share.root} nfs4 rw 0 0\n"
    assert node_store.open().topology is Reach.SHARED
    node_store.node.disk.mount_table = LOCAL
    shutil.rmtree(node_store.root)
    with pytest.raises(StoreUnavailable, match="not mounted"):
        node_store.open()
    assert not node_store.root.exists()


@pytest.mark.parametrize(
    ("kind", "options", "given", "reach", "warned"),
    [
        ("ext4", "rw", Topology.AUTO, Reach.SINGLE_NODE, False),
        ("nfs4", "rw", Topology.AUTO, Reach.SHARED, False),
        ("fuse.glusterfs", "rw", Topology.AUTO, Reach.SHARED, False),
        ("nfs4", "rw", Topology.SINGLE_NODE, Reach.SINGLE_NODE, False),
        ("ext4", "rw", Topology.SHARED, Reach.SHARED, True),
        ("fuse.mine", "rw", Topology.SHARED, Reach.SHARED, False),
    ],
)
def test_topology_follows_the_mount_type(
    share: Any, run: Any, kind: str, options: str, given: Topology, reach: Reach, warned: bool
) -> None:
    node_store = NodeStore(share, run, topology=given)
    node_store.node.disk.mount_table = f"x / {kind} {options} 0 0\n"
    assert node_store.open().topology is reach
    assert node_store.open().location == str(node_store.root)
    assert len(node_store.node.host.logged("is the share mounted?")) == int(warned)


def test_mount_with_ineffective_locks_is_refused(share: Any, run: Any) -> None:
    node_store = NodeStore(share, run)
    node_store.node.disk.mount_table = "x / nfs4 rw,nolock 0 0\n"
    with pytest.raises(StoreUnavailable, match="nolock"):
        node_store.open()
    node_store.node.disk.mount_table = LOCAL
    node_store.node.disk.lock = lambda fd: True
    with pytest.raises(StoreUnavailable, match="no-ops"):
        node_store.open()


def test_local_locks_get_a_warning_and_are_refused_for_a_shared_topology(share: Any, run: Any) -> None:
    auto, shared = NodeStore(share, run), NodeStore(share, run, "b", Topology.SHARED)
    auto.node.disk.mount_table = shared.node.disk.mount_table = "x / cifs rw,nobrl 0 0\n"
    auto.open()
    assert auto.node.host.logged("has the option nobrl")
    with pytest.raises(StoreUnavailable, match="nobrl"):
        shared.open()


def test_torn_record_is_quarantined(node_store: NodeStore) -> None:
    for data in ("1", "2", "3", "4"):
        node_store.append(data)
    torn, flipped = node_store.records()[1], node_store.records()[3]
    torn.write_bytes(torn.read_bytes()[:-7])
    flipped.write_bytes(b"5" + flipped.read_bytes()[1:])
    assert node_store.read(limit=1) == ["3"]
    assert node_store.read() == ["1", "3"]
    assert len(list((node_store.root / "quarantine" / "records" / "runs%2Fa").iterdir())) == 2
    assert len(node_store.node.host.logged("was damaged")) == 2
    node_store.append("6")
    assert node_store.read() == ["1", "3", "6"]


def test_directory_in_place_of_a_record_is_quarantined(node_store: NodeStore) -> None:
    node_store.append("one")
    (node_store.root / "records" / "runs%2Fa" / f"{2:020}.json").mkdir()
    assert node_store.append("two") == f"{3:020}"
    assert node_store.read() == ["one", "two"]
    assert [path.is_dir() for path in (node_store.root / "quarantine").rglob(f"{2:020}.json")] == [True]
    assert node_store.inspect() == []


def test_torn_document_is_quarantined_and_can_be_rewritten(node_store: NodeStore) -> None:
    node_store.run(node_store.store.put("d", b"1", None))
    file = node_store.root / "docs" / "d.json"
    file.write_bytes(file.read_bytes()[:-3])
    assert node_store.run(node_store.store.get("d")) is None
    assert node_store.run(node_store.store.put("d", b"2", None)) is not None
    file.write_bytes(b"")
    assert node_store.run(node_store.store.put("d", b"3", None)) is not None
    assert node_store.run(node_store.store.get("d")).data == b"3"
    assert len(list((node_store.root / "quarantine" / "docs").iterdir())) == 2


def test_a_mount_that_hangs_is_unavailable_in_time_on_either_lane(node_store: NodeStore) -> None:
    node_store.append("1")
    node_store.node.host.threads.hang.add("cronstable-fs-state")
    with pytest.raises(StoreUnavailable, match="no answer from the mount within 9 s"):
        node_store.read()
    assert node_store.run(node_store.store.lease("l").observe()) is not None
    node_store.node.host.threads.hang.add("cronstable-fs-state-lease")
    with pytest.raises(StoreUnavailable):
        node_store.run(node_store.store.lease("l").observe())


def test_number_dropped_during_an_append_is_not_reused(share: Any, run: Any, node_store: NodeStore) -> None:
    """During the append, another node writes the same number and later ones, then trims them."""
    other = NodeStore(share, run, "b")
    other.open()
    node_store.append("1")

    def overtake(number: int, name: str) -> None:
        if name == "link":
            node_store.node.disk.before = lambda number, name: None
            names = [other.append("2"), other.append("3")]
            run(other.store.trim("runs/a", 0))
            assert names == [f"{2:020d}", f"{3:020d}"]

    node_store.node.disk.before = overtake
    assert node_store.append("4") == f"{4:020d}"
    assert node_store.read() == other.read() == ["4"]


def test_repeated_link_is_recognised_by_its_mark(node_store: NodeStore) -> None:
    real = node_store.node.disk.real.link

    def twice(source: str, target: str) -> None:
        real(source, target)
        real(source, target)

    node_store.node.disk.real.link = twice
    assert [node_store.append("1"), node_store.append("1")] == [f"{1:020d}", f"{2:020d}"]
    assert node_store.read() == ["1", "1"]


def test_reading_the_newest_of_many_opens_one_file_and_asks_for_no_attributes(node_store: NodeStore) -> None:
    for number in range(300):
        node_store.append(str(number))
    node_store.node.disk.calls.clear()
    assert node_store.read(limit=1) == ["299"]
    assert node_store.node.disk.calls.count("open") == 1
    assert node_store.node.disk.calls.count("listdir") == 1
    assert "mtime" not in node_store.node.disk.calls
    node_store.node.disk.calls.clear()
    assert node_store.run(node_store.store.streams()) == ["runs/a"]
    assert node_store.node.disk.calls == ["listdir"]


def test_missing_or_new_stream_does_not_list_all_streams(node_store: NodeStore) -> None:
    """With ten thousand jobs that would be the most expensive call of all."""
    listed: list[str] = []
    real = node_store.node.disk.real.listdir

    def listing(path: str) -> list[str]:
        listed.append(path)
        names: list[str] = real(path)
        return names

    node_store.node.disk.real.listdir = listing
    assert node_store.read("runs/none") == []
    assert node_store.run(node_store.store.get("none")) is None
    node_store.append("1", "runs/new")
    assert str(node_store.root / "records") not in listed
    assert str(node_store.root / "docs") not in listed


def _plant(node_store: NodeStore) -> dict[str, Path]:
    """Create one case of each kind of damage, and return the paths by their reported names."""
    for stream in ("runs/a", "L" * 300):
        for data in ("1", "2"):
            node_store.append(data, stream)
    for document in ("d", "e"):
        node_store.run(node_store.store.put(document, b"1", None))
    old = 1.0
    torn = node_store.records()[0]
    torn.write_bytes(torn.read_bytes()[:5])
    nothing = node_store.root / "records" / "runs%2Fa" / f"{9:020d}.json"
    nothing.write_bytes(b"")
    os.utime(nothing, (old, old))
    half = node_store.root / "tmp" / "abc.tmp"
    half.write_bytes(b"half")
    os.utime(half, (old, old))
    planted = {
        "00000000000000000001": torn,
        "00000000000000000009": nothing,
        "tmp/abc.tmp": half,
        "notes.txt": node_store.root / "notes.txt",
        "records/README": node_store.root / "records" / "README",
        "stream 'runs/a', core": node_store.root / "records" / "runs%2Fa" / "core",
        "docs/x.txt": node_store.root / "docs" / "x.txt",
        "leases/y": node_store.root / "leases" / "y",
        "docs/e.json": node_store.root / "docs" / "e.json",
        "leases/slots%2Fa.lease": node_store.root / "leases" / "slots%2Fa.lease",
    }
    for path in planted.values():
        if not path.exists():
            path.write_text("what is this?")
    (node_store.root / "docs" / "e.json").write_bytes((node_store.root / "docs" / "d.json").read_bytes())
    (name,) = (node_store.root / "records").glob("%4C*/name")
    name.unlink()
    return {**planted, "records/%4C": name.parent}


def test_inspection_finds_and_repairs_all_damage(node_store: NodeStore) -> None:
    planted = _plant(node_store)
    found = node_store.inspect()
    for what in planted:
        assert [damage for damage in found if what in damage.what], what
    assert len(found) == len(planted)
    assert not any(damage.repaired for damage in found)
    assert all(path.exists() for path in planted.values())
    repaired = node_store.inspect(repair=True)
    assert len(repaired) == len(planted)
    assert all(damage.repaired for damage in repaired)
    assert node_store.inspect() == []
    assert node_store.read() == ["2"]
    assert node_store.run(node_store.store.documents()) == ["d"]


@pytest.mark.parametrize("code", ["EIO", "EBADMSG"])
def test_unreadable_record_is_reported_and_quarantined_only_by_repair(code: str, node_store: NodeStore) -> None:
    for data in ("1", "2", "3"):
        node_store.append(data)
    node_store.append("1", "runs/b")
    bad = str(node_store.records()[1])
    real = node_store.node.disk.real.open

    def failing(path: str, flags: int, mode: int = 0o600) -> int:
        if path == bad:
            raise OSError(getattr(errno, code), os.strerror(getattr(errno, code)), path)
        fd: int = real(path, flags, mode)
        return fd

    node_store.node.disk.real.open = failing
    for _ in range(20):
        with pytest.raises(RecordsUnreadable, match=f"{2:020d} cannot be read.*--repair") as caught:
            node_store.read()
        assert [record.data for record in caught.value.readable] == [b"1", b"3"]
    # It does not affect newer records, other streams or writes.
    assert node_store.read(limit=1) == ["3"]
    assert node_store.read("runs/b") == ["1"]
    node_store.append("4")
    node_store.node.disk.real.open = real
    assert node_store.read() == ["1", "2", "3", "4"]
    node_store.node.disk.real.open = failing
    (damage,) = node_store.inspect()
    assert f"{2:020d}" in damage.what
    (repaired,) = node_store.inspect(repair=True)
    assert repaired.repaired
    assert node_store.read() == ["1", "3", "4"]
    assert node_store.inspect() == []
    node_store.node.disk.real.open = real
    (aside,) = (node_store.root / "quarantine").rglob(f"{2:020d}.json")
    assert aside.read_bytes().startswith(b"2\n")


def test_many_unreadable_records_fail_the_read(node_store: NodeStore) -> None:
    for number in range(40):
        node_store.append(str(number))
    real = node_store.node.disk.real.open

    def dying(path: str, flags: int, mode: int = 0o600) -> int:
        if "/records/" in path and path.endswith(".json"):
            raise OSError(errno.EIO, "Input/output error", path)
        fd: int = real(path, flags, mode)
        return fd

    node_store.node.disk.calls.clear()
    node_store.node.disk.real.open = dying
    with pytest.raises(StoreUnavailable) as caught:
        node_store.read()
    assert not isinstance(caught.value, RecordsUnreadable)
    # Each try on such a disk may take seconds.
    assert node_store.node.disk.calls.count("open") <= 17


def test_forbidden_record_stays_and_its_remedy_is_chown(node_store: NodeStore) -> None:
    node_store.append("1")
    forbidden = str(node_store.records()[0])
    real = node_store.node.disk.real.open

    def denied(path: str, flags: int, mode: int = 0o600) -> int:
        if path == forbidden:
            raise PermissionError(errno.EACCES, "Permission denied", path)
        fd: int = real(path, flags, mode)
        return fd

    node_store.node.disk.real.open = denied
    with pytest.raises(RecordsUnreadable, match="chown"):
        node_store.read()
    (found,) = node_store.inspect(repair=True)
    assert "chown" in found.detail
    node_store.node.disk.real.open = real
    assert node_store.read() == ["1"]


def test_unreadable_directory_is_reported_but_not_repaired(node_store: NodeStore) -> None:
    node_store.append("1")
    node_store.append("1", "runs/b")
    real = node_store.node.disk.real.listdir

    def denied(path: str) -> list[str]:
        if path.endswith("runs%2Fb"):
            raise PermissionError(errno.EACCES, "Permission denied", path)
        names: list[str] = real(path)
        return names

    node_store.node.disk.real.listdir = denied
    (damage,) = node_store.inspect(repair=True)
    assert damage.what == "records/runs%2Fb"
    assert "Permission denied" in damage.detail
    assert not damage.repaired
    assert node_store.read() == ["1"]


def test_election_files_are_not_reported_as_unknown(node_store: NodeStore) -> None:
    layout = Layout.of(str(node_store.root.parent), node_store.root.name, "cluster/leader")
    for directory in (layout.reboot, layout.claims, layout.entries):
        os.makedirs(directory, exist_ok=True)
    for file in (layout.identity, layout.lock):
        Path(file).write_text("an election's\n")
    node_store.append("1")
    assert node_store.inspect(repair=True) == []
    assert Path(layout.identity).exists()


def test_the_reserve_is_overwritten_in_place_and_needs_no_open(share: Any, run: Any, node_store: NodeStore) -> None:
    run(node_store.store.write_reserve(b""))
    before = (node_store.root / "tmp" / "reserve").stat()
    later = NodeStore(share, run, "b").store
    for data in (b"x\n" * 120 * 1024, b"short", b""):
        run(later.write_reserve(data))
        assert run(NodeStore(share, run, "c").store.read_reserve()) == data
        after = (node_store.root / "tmp" / "reserve").stat()
        assert (after.st_ino, after.st_size) == (before.st_ino, before.st_size)
    os.utime(node_store.root / "tmp" / "reserve", (0, 0))
    node_store.open()
    assert (node_store.inspect(), os.listdir(node_store.root / "tmp")) == ([], ["reserve"])


@pytest.mark.parametrize("offset", [0, 7, 9])
def test_a_damaged_reserve_is_empty(node_store: NodeStore, offset: int) -> None:
    node_store.run(node_store.store.write_reserve(b"data"))
    with (node_store.root / "tmp" / "reserve").open("r+b") as file:
        file.seek(offset)
        file.write(b"?")
    assert node_store.run(node_store.store.read_reserve()) == b""


def test_a_shared_store_has_no_reserve(share: Any, run: Any, node_store: NodeStore) -> None:
    run(node_store.store.write_reserve(b"data"))
    shared = NodeStore(share, run, "b", Topology.SHARED).store
    assert run(shared.read_reserve()) == b""
    with pytest.raises(StoreUnavailable, match="shared"):
        run(shared.write_reserve(b"other"))
