"""The startup checks of locks, topology and clock skew."""

import errno
import os
from typing import Any

import pytest
from cronstable_fs.mounts import find_mount
from cronstable_fs.probe import Findings, examine
from cronstable_fs.settings import Topology

LOCAL_TABLE = "/dev/vda / ext4 rw,relatime 0 0\n"


def run_probe(
    node: Any, topology: Topology = Topology.AUTO, platform: str = "linux", table: str | None = None
) -> Findings:
    node.disk.mount_table = table
    return examine(node.disk, node.clock, node.layout, "unique", topology, platform)


def align_clock(node: Any, share: Any) -> None:
    """Set the node's clock to the file system's time."""
    share.root.mkdir(exist_ok=True)
    node.clock.wall = os.stat(share.root).st_mtime


def shared_table(share: Any, kind: str = "nfs4", options: str = "rw,vers=4.2") -> str:
    return f"{LOCAL_TABLE}server:/x {share.root} {kind} {options} 0 0\n"


def test_working_network_mount_has_no_findings(share: Any) -> None:
    node = share.node("a")
    align_clock(node, share)
    assert run_probe(node, table=shared_table(share)) == Findings(identity="unique")
    assert os.listdir(share.root / "default" / "leases") == []
    assert node.disk.fds == set()


def test_a_mount_that_grants_a_lock_twice_is_refused(share: Any) -> None:
    node = share.node("a")
    node.disk.lock = lambda fd: True
    assert run_probe(node).refusal == "it grants two exclusive locks on one file (its locks are no-ops)"


@pytest.mark.parametrize("code", [errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP])
def test_a_mount_that_cannot_lock_is_refused(share: Any, code: int) -> None:
    node = share.node("a")

    def inject_fault(n: int, name: str) -> None:
        if name == "lock":
            raise OSError(code, os.strerror(code))

    node.disk.before = inject_fault
    assert "it does not lock files" in str(run_probe(node).refusal)


@pytest.mark.parametrize("code", [errno.EPERM, errno.EOPNOTSUPP, errno.EXDEV])
def test_mount_without_hard_links_is_refused(share: Any, code: int) -> None:
    node = share.node("a")

    def inject_fault(n: int, name: str) -> None:
        if name == "link":
            raise OSError(code, os.strerror(code))

    node.disk.before = inject_fault
    assert "it has no hard links, which the claim log needs" in str(run_probe(node).refusal)
    assert os.listdir(node.layout.claims) == []
    assert os.listdir(node.layout.leases) == []


@pytest.mark.parametrize("step", range(1, 15))
def test_failed_probe_warns_but_does_not_refuse(share: Any, step: int) -> None:
    node = share.node("a")

    def inject_fault(n: int, name: str) -> None:
        if n == step:
            raise OSError(errno.EACCES, "Permission denied")

    node.disk.before = inject_fault
    findings = run_probe(node)
    assert findings.refusal is None
    reported = any("could not be tested" in text for text in findings.warnings)
    # Only a failure of the final cleanup gives no warning.
    assert reported or node.disk.calls[step - 1] in ("close", "unlock", "unlink", "listdir")


def test_a_new_file_that_is_locked_already_is_inconclusive(share: Any) -> None:
    node = share.node("a")
    node.disk.lock = lambda fd: False
    findings = run_probe(node)
    assert findings.refusal is None
    assert any("locked already" in text for text in findings.warnings)


@pytest.mark.parametrize("option", ["nolock", "local_lock=flock", "local_lock=all"])
def test_nfs_options_that_fake_locks_are_refused(share: Any, option: str) -> None:
    findings = run_probe(share.node("a"), table=shared_table(share, "nfs", f"rw,{option},vers=3"))
    assert option in str(findings.refusal)
    assert not (share.root / "default").exists()


@pytest.mark.parametrize(
    ("kind", "options", "cause"),
    [
        ("fuse.sshfs", "rw,user_id=0", "sshfs"),
        ("fuse.rclone", "rw", "rclone"),
        ("cifs", "rw,vers=3.1.1,nobrl", "nobrl"),
        ("smb3", "rw,nobrl", "nobrl"),
        ("lustre", "rw,localflock,lazystatfs", "localflock"),
        ("gfs2", "rw,localflocks", "localflocks"),
    ],
)
def test_local_locks_are_accepted_only_for_a_single_host(share: Any, kind: str, options: str, cause: str) -> None:
    node, table = share.node("a"), shared_table(share, kind, options)
    for topology in (Topology.AUTO, Topology.SHARED):
        refusal = str(run_probe(node, topology, table=table).refusal)
        assert cause in refusal
        assert "its locks do not reach other hosts" in refusal
    assert not (share.root / "default").exists()
    assert run_probe(node, Topology.SINGLE_NODE, table=table).refusal is None


def test_harmless_mount_options_are_accepted(share: Any) -> None:
    assert run_probe(share.node("a"), table=shared_table(share, "nfs4", "rw,local_lock=none")).refusal is None
    assert run_probe(share.node("b"), table=shared_table(share, "cifs", "rw,nolock")).refusal is None


@pytest.mark.parametrize("kind", ["nfs", "nfs4", "cifs", "lustre", "ceph", "fuse.glusterfs", "efs"])
def test_network_mount_is_detected_as_shared(share: Any, kind: str) -> None:
    node = share.node("a")
    align_clock(node, share)
    assert run_probe(node, table=shared_table(share, kind)).warnings == ()


def test_local_directory_gets_a_single_node_warning(share: Any) -> None:
    node = share.node("a")
    align_clock(node, share)
    (text,) = run_probe(node, table=LOCAL_TABLE).warnings
    assert "its locks only exclude processes on THIS host" in text
    assert "cluster.filesystem.topology: shared" in text


def test_shared_asserted_over_a_local_disk_asks_whether_the_share_is_mounted(share: Any) -> None:
    node = share.node("a")
    align_clock(node, share)
    (text,) = run_probe(node, Topology.SHARED, table=LOCAL_TABLE).warnings
    assert "is the share mounted?" in text


@pytest.mark.parametrize(("platform", "locks"), [("win32", "byte-range locks"), ("darwin", "file locks")])
def test_shared_topology_without_a_mount_table_gets_a_warning(share: Any, platform: str, locks: str) -> None:
    node = share.node("a")
    align_clock(node, share)
    (text,) = run_probe(node, Topology.SHARED, platform, LOCAL_TABLE).warnings
    assert text.startswith("cross-host lock fidelity cannot be verified on this platform (no /proc/mounts)")
    assert locks in text


@pytest.mark.parametrize("platform", ["win32", "darwin"])
def test_where_there_is_no_mount_table_auto_counts_as_single_node(share: Any, platform: str) -> None:
    node = share.node("a")
    align_clock(node, share)
    (text,) = run_probe(node, Topology.AUTO, platform).warnings
    assert "its locks only exclude processes on THIS host" in text


def test_recover_lost_locks_gets_a_warning(share: Any, monkeypatch: Any, tmp_path: Any) -> None:
    parameter = tmp_path / "recover_lost_locks"
    monkeypatch.setattr("cronstable_fs.probe._RECOVER_LOST_LOCKS", str(parameter))
    node = share.node("a")
    align_clock(node, share)
    parameter.write_text("N\n")
    assert run_probe(node, table=shared_table(share)).warnings == ()
    parameter.write_text("Y\n")
    (text,) = run_probe(node, table=shared_table(share)).warnings
    assert "nfs.recover_lost_locks is on" in text


@pytest.mark.parametrize(("skew", "word"), [(2.5, "2.5 s ahead of"), (-2.5, "2.5 s behind"), (0.9, ""), (-0.9, "")])
def test_clock_skew_above_a_second_gets_a_warning(share: Any, skew: float, word: str) -> None:
    node = share.node("a")
    written: list[float] = []
    real = node.disk.mtime

    def mtime(path: str) -> float:
        # The manual clock does not advance, so align it with the disk before adding the skew.
        if not written:
            written.append(node.clock.wall)
        real(path)
        return written[0] + skew

    node.disk.mtime = mtime
    warnings = run_probe(node, table=shared_table(share)).warnings
    assert [word in text for text in warnings] == ([True] if word else [])


def test_only_old_temporary_files_are_swept(share: Any) -> None:
    node = share.node("a")
    node.observe()
    tmp = share.root / "default" / "tmp"
    for name in ("dead.tmp", "alive.tmp", "other"):
        (tmp / name).write_bytes(b"")
    for name in ("dead.tmp", "other"):
        os.utime(tmp / name, (1, 1))
    run_probe(node)
    assert share.list_temporary_files() == ["alive.tmp", "other"]


def test_the_latest_mount_that_covers_a_path_holds_it() -> None:
    table = "a / ext4 rw 0 0\nb /mnt nfs rw 0 0\nc /mnt/deep xfs rw 0 0\nd /mnt/deep tmpfs rw 0 0\nshort line\n"
    assert getattr(find_mount(table, "/mnt/deep/x"), "kind", None) == "tmpfs"
    assert getattr(find_mount(table, "/mnt/deeper"), "kind", None) == "nfs"
    assert getattr(find_mount(table, "/srv"), "kind", None) == "ext4"
    assert find_mount("b /mnt nfs rw 0 0\n", "/srv") is None


def test_a_share_that_is_mounted_above_a_local_mount_hides_it() -> None:
    table = "a / ext4 rw 0 0\nb /data/x ext4 rw 0 0\nc /data nfs4 rw 0 0\n"
    assert getattr(find_mount(table, "/data/x/y"), "kind", None) == "nfs4"


def test_a_root_that_is_mounted_late_hides_nothing() -> None:
    table = "rootfs / rootfs rw 0 0\na /run tmpfs rw 0 0\nb / ext4 rw 0 0\n"
    assert getattr(find_mount(table, "/run/x"), "kind", None) == "tmpfs"
    assert getattr(find_mount(table, "/srv"), "kind", None) == "ext4"


def test_blanks_in_a_mount_point_are_unescaped() -> None:
    mount = find_mount("srv /mnt/my\\040share\\134x nfs rw,nolock 0 0\n", "/mnt/my share\\x/dir")
    assert mount is not None
    assert mount.options == ("rw", "nolock")
