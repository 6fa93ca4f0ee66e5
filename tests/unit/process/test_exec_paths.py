"""Which starts would touch a share."""

import struct

import pytest

from cronstable.process.exec_paths import ExecPaths
from cronstable.system.mounts import Mounts
from tests.shares import Share


def make_binary(loader):
    header = b"\x7fELF\2".ljust(32, b"\0") + struct.pack("=Q14xHH6x", 64, 56, 1)
    return header + struct.pack("=I4xQ16xQ16x", 3, 120, len(loader) + 1) + loader + b"\0"


@pytest.mark.parametrize(
    ("program", "path", "cwd", "may_hang"),
    [
        ("/bin/sh", "nas", None, False),
        ("sh", "/usr/bin:/bin", "/", False),
        ("./local", "", None, False),
        ("./missing", "", None, False),
        ("./loop", "", None, False),
        ("the share2/x", "", None, False),
        ("the share/x", "", None, True),
        ("nas/../local", "", None, True),
        ("./link", "", None, True),
        ("../link", "", "folder", True),
        ("./script", "", None, True),
        ("./nested", "", None, True),
        ("./binary", "", None, True),
        ("./damaged", "", None, True),
        ("sh", "nas:/bin", None, True),
        ("link", "/bin:", None, True),
        ("/bin/sh", "", "nas", True),
    ],
)
def test_each_path_of_a_start_is_followed(tmp_path, monkeypatch, program, path, cwd, may_hang):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "folder").mkdir()
    for name, target in {"nas": Share(tmp_path, monkeypatch).path, "link": "nas/x", "loop": "loop"}.items():
        (tmp_path / name).symlink_to(target)
    scripts = {"local": b"#!/bin/sh\n", "script": b"#! nas/sh -e\n", "nested": b"#!./script"}
    for name, data in {**scripts, "binary": make_binary(b"nas/ld.so"), "damaged": b"\x7fELF\2"}.items():
        (tmp_path / name).write_bytes(data)
        (tmp_path / name).chmod(0o755)
    assert ExecPaths().may_hang(program, {"PATH": path}, cwd) is may_hang


@pytest.mark.parametrize("mount", ["ext4 /dev/sda1", "ext4 /dev/rbd0", "fuse.sshfs a:", "autofs x", "overlay none"])
def test_only_a_local_disk_is_no_share(tmp_path, monkeypatch, mount):
    (tmp_path / "table").write_text(f"2 1 0:50 / /data rw - {mount} rw\n")
    monkeypatch.setattr("cronstable.system.mounts.MOUNT_TABLE", str(tmp_path / "table"))
    assert (Mounts().find_share("/data/x") is None) == ("sda" in mount)
