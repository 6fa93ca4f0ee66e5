"""The stores on a stand-in for Linux's NFS client, with its cache of names and its delegations."""

import errno
import os
import stat
from contextlib import suppress
from unittest.mock import Mock

import pytest
from cronstable_fs.lease import FilesystemLeaseStore
from cronstable_fs.probe import examine
from cronstable_fs.settings import Topology
from cronstable_fs.state import FilesystemStateStore
from cronstable_fs.state_settings import StateSettings
from cronstable_fs.store_files import StoreFiles

from cronstable.api import Fenced, Held, StoreUnavailable, Taken, Vacant, Won
from cronstable.system.files import SystemFiles

pytestmark = pytest.mark.skipif(not hasattr(os, "O_DIRECT"), reason="only Linux has this NFS client")

LOCAL = "/dev/vda / ext4 rw 0 0\n"


class NfsClient(SystemFiles):
    """Remembers what each name stood for, until it opens the name's directory or writes the name itself.

    A replaced file stays readable, as it does while any client has it open. ``delegations`` has the names of the files
    that the server would have delegated.
    """

    def __init__(self, cache):
        super().__init__()
        self.delegations, self._cache = set(), cache
        self._names = {}  # by path: a link to the file, or None if it was missing
        cache.mkdir()

    def _look_up(self, path):
        if path != "/":
            self._look_up(os.path.dirname(path))
        if path not in self._names:
            self._names[path] = path if os.path.exists(path) else None
            if os.path.isfile(path):
                self._names[path] = self._cache / str(os.stat(path).st_ino)
                with suppress(FileExistsError):
                    os.link(path, self._names[path])
        if self._names[path] is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return self._names[path]

    def open(self, path, flags, mode=0o600):
        if flags & os.O_CREAT:
            self._look_up(os.path.dirname(path))
            self._names.pop(path, None)
        fd = super().open(path if flags & os.O_CREAT else self._look_up(path), flags & ~os.O_DIRECT, mode)
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            self._names = {name: file for name, file in self._names.items() if os.path.dirname(name) != path}
            if flags & os.O_DIRECT:
                self.close(fd)
                raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), path)
        elif not flags & os.O_DIRECT:
            self.delegations.add(os.path.basename(path))
        return fd

    def listdir(self, path):
        self.close(self.open(path, os.O_RDONLY))
        return super().listdir(path)

    def mtime(self, path):
        return super().mtime(self._look_up(path))

    def replace(self, source, target):
        self._names.pop(target, None)
        super().replace(source, target)

    def link(self, source, target):
        self._names.pop(target, None)
        super().link(source, target)

    def unlink(self, path):
        self._names.pop(path, None)
        super().unlink(path)

    def makedirs(self, path, mode=0o700):
        self._names.pop(path, None)
        super().makedirs(path, mode)


def mount(share, node, options="vers=4.2"):
    node.disk.mount_table = f"{LOCAL}nas:/ {share.root} nfs4 rw,{options} 0 0\n"


@pytest.fixture
def nodes(share, run, tmp_path):
    """Two nodes on NFS, each with an open ``state``. No test may leave them a delegation."""
    nodes = share.node("a"), share.node("b")
    for node in nodes:
        mount(share, node)
        node.disk.real = NfsClient(tmp_path / node.name)
        node.state = FilesystemStateStore(node.host, StateSettings(str(share.root)))
        run(node.state.open())
    yield nodes
    assert [node.disk.real.delegations for node in nodes] == [set(), set()]


def test_a_follower_sees_a_new_lease_and_each_renewal(nodes):
    a, b = nodes
    assert isinstance(b.observe(), Vacant)
    grant = a.win()
    assert b.seen().record.nonce == grant.nonce
    a.renew(grant, "second")
    assert b.seen().record.nonce == "second"


def test_a_takeover_does_not_trust_the_lease_that_it_read_before(nodes):
    a, b = nodes
    grant, before = a.win(), b.seen()
    a.renew(grant)
    assert not isinstance(b.acquire(before), Held)


def test_a_replaced_leader_neither_renews_nor_claims(nodes, run):
    a, b = nodes
    grant = a.win()
    b.win(b.seen())
    assert run(a.store.append(grant, 1, b"claim")) == Fenced()
    assert not isinstance(a.renew(grant), Held)


def test_a_document_is_read_after_it_was_missing_replaced_and_deleted(nodes, run):
    a, b = nodes
    assert run(b.state.get("answer")) is None
    first = run(a.state.put("answer", b"1", None))
    assert run(b.state.get("answer")) == first
    second = run(a.state.put("answer", b"2", first.version))
    assert run(b.state.put("answer", b"3", first.version)) is None
    assert run(a.state.delete("answer", second.version))
    assert run(b.state.get("answer")) is None


def test_what_was_missing_is_found_once_another_node_has_written_it(nodes, run):
    a, b = nodes

    def read_all():
        return [
            run(b.store.read(1)),
            run(b.store.read_start_keys(0)),
            run(b.store.reboot_marks("set")),
            run(b.store.entries()),
            [record.data for record in run(b.state.read("runs"))],
        ]

    grant = a.win()
    assert not any(read_all())
    assert isinstance(run(a.store.append(grant, 1, b"claim")), Won)
    run(a.store.swap_start_keys(0, b"", b"keys"))
    run(a.store.mark_reboot(grant, "set", "job", nonce="n"))
    run(a.store.put_entry(b"note"))
    run(a.state.append("runs", b"row"))
    assert read_all() == [b"claim", b"keys", {"job"}, [b"note"], [b"row"]]


def test_a_directory_in_place_of_a_record_counts_as_damaged(nodes, run):
    grant = (a := nodes[0]).win()
    os.mkdir(f"{a.layout.claims}/{1:012}")
    assert run(a.store.append(grant, 1, b"claim")) == Taken(b"")


def test_a_share_that_is_mounted_after_the_start_is_noticed(nodes, share):
    a, b = nodes
    b.disk.mount_table = LOCAL
    assert isinstance(b.observe(), Vacant)
    mount(share, b)
    b.clock.advance(5)
    assert a.win().nonce == b.seen().record.nonce


@pytest.mark.parametrize(
    ("options", "remedy"),
    [("vers=4.0", "fs.leases-enable=0"), ("vers=4.2,nocto", "without that option"), ("vers=4.1", ""), ("vers=3", "")],
)
def test_a_mount_that_keeps_delegations_gets_a_warning(share, run, options, remedy):
    mount(share, node := share.node("a"), options)
    run(FilesystemStateStore(node.host, StateSettings(str(share.root))).open())
    findings = examine(node.disk, node.clock, node.layout, "unique", Topology.AUTO, "linux")
    warnings = node.host.logged("delegations") + [text for text in findings.warnings if "delegations" in text]
    assert [remedy in text for text in warnings] == ([True, True] if remedy else [])


@pytest.mark.parametrize(("code", "is_named"), [(errno.EACCES, True), (errno.EROFS, True), (errno.ENOSPC, False)])
def test_an_error_on_the_bare_mount_point_names_the_missing_mount(share, run, fail_at, code, is_named):
    node = share.node("a")
    node.disk.mount_table = LOCAL
    state = FilesystemStateStore(node.host, StateSettings(str(share.root), topology=Topology.SHARED))
    lease = FilesystemLeaseStore(node.host, node.layout, "leader", ttl=15, op_timeout=2, expects_share=True)
    for operation in state.open, lease.observe:
        fail_at(node.disk, 1, code)
        with pytest.raises(StoreUnavailable, match=os.strerror(code)) as failure:
            run(operation())
        assert ("/ is a local ext4 file system: is the share mounted?" in str(failure.value)) == is_named


@pytest.mark.parametrize(("flags", "stays_direct"), [(os.O_WRONLY | os.O_CREAT, True), (os.O_RDONLY, False)])
def test_a_write_leaves_no_cached_data_that_a_spawn_would_wait_for(monkeypatch, flags, stays_direct):
    monkeypatch.setattr("fcntl.fcntl", set_flags := Mock())
    files = StoreFiles(Mock(mounts=lambda: "nas:/ / nfs4 rw 0 0\n"), Mock(), "/store", "linux")
    files.check_mount()
    files.open("/store/file", flags)
    assert set_flags.called is not stays_direct
