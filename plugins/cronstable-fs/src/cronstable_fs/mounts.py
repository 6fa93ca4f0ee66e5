"""Finds the mount of a directory, and judges its type and options."""

import os.path
import re
from typing import Final

from msgspec import Struct

from cronstable.api import FileSystem

_NETWORK_TYPES: Final = frozenset(
    {"nfs", "nfs3", "nfs4", "efs", "cifs", "smb3", "smbfs", "lustre", "glusterfs", "ceph", "cephfs", "sshfs"}
)
"""Types of file system that several hosts share. FUSE mounts have the prefix ``fuse.``."""

_LOCAL_TYPES: Final = frozenset(
    {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "ramfs", "overlay", "vfat"}
)
_UNSTABLE_INODES: Final = frozenset({"vfat"})
"""Types of file system whose inode numbers are not persistent."""
_LOCAL_LOCK_OPTIONS: Final = {
    "nfs": ("nolock", "local_lock=flock", "local_lock=all"),
    "cifs": ("nobrl",),
    "smb3": ("nobrl",),
    "lustre": ("localflock",),
    "gfs2": ("localflocks",),
    "ocfs2": ("localflocks",),
    "afs": ("flock=local",),
}
"""Mount options that keep locks on one host, by type of file system."""
_LOCAL_LOCK_TYPES: Final = frozenset({"sshfs", "s3fs", "gcsfuse", "rclone"})
"""Types of shared file system that never send locks to their server."""


class Mount(Struct, frozen=True):
    """One line of the mount table."""

    point: str
    kind: str
    options: tuple[str, ...]

    @property
    def is_network(self) -> bool:
        """Whether this is a network file system."""
        return self.kind.removeprefix("fuse.") in _NETWORK_TYPES

    @property
    def is_nfs(self) -> bool:
        """Whether this is NFS."""
        return self.kind.startswith("nfs") or self.kind == "efs"


def read_mount(fs: FileSystem, path: str) -> Mount | None:
    """Return the mount that contains ``path``, or None without a mount table. Blocks."""
    # The path is resolved first, because that makes an automounter mount the share.
    resolved = os.path.realpath(path)
    return find_mount(fs.mounts() or "", resolved)


def find_mount(table: str, path: str) -> Mount | None:
    """Return the mount that contains ``path``, which must be absolute with symlinks resolved.

    A later mount hides earlier ones at or below its mount point. The root is an exception, because early boot mounts
    /proc and /run first and then moves them into it.
    """
    best: Mount | None = None
    lines = (line.split(" ") for line in table.splitlines())
    for _, point, kind, options, *_ in (fields for fields in lines if len(fields) >= 4):
        mount = Mount(_unescape(point), kind, tuple(options.split(",")))
        prefix = mount.point.rstrip("/") + "/"
        inside = path == mount.point or path.startswith(prefix)
        if inside and (best is None or mount.point != "/" or best.point == "/"):
            best = mount
    return best


def _unescape(text: str) -> str:
    """Decode the octal escapes that the mount table uses for whitespace and backslashes."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), text)


def check_mount_options(mount: Mount | None, *, one_host: bool = False) -> str | None:
    """Return an error message if the mount's type or options keep locks from reaching other hosts.

    With ``one_host``, local locks are enough. NFS is refused even then, because a remount always repairs it.
    """
    if mount is None or (one_host and not mount.is_nfs):
        return None
    kind = "nfs" if mount.is_nfs else mount.kind.removeprefix("fuse.")
    option = next((option for option in _LOCAL_LOCK_OPTIONS.get(kind, ()) if option in mount.options), None)
    if option is None and kind not in _LOCAL_LOCK_TYPES:
        return None
    cause = f"has the option {option}" if option else "locks files only locally"
    problem = f"mount at {mount.point} {cause}: its locks do not reach other hosts"
    if mount.is_nfs:
        return f"the NFS {problem}"
    remedy = "mount it without that option" if option else "use another file system"
    return f"the {kind} {problem}; {remedy}, or set topology: single-node if no other host uses the directory"


def check_nfs_options(mount: Mount | None) -> str | None:
    """Return a warning if the options of an NFS mount let a node read old data, or keep the others waiting."""
    if mount is None or not mount.is_nfs:
        return None
    if "nocto" in mount.options:
        return (
            f"the NFS mount at {mount.point} has the option nocto: this node may read old data, and its delegations "
            "can stop all jobs if it dies; mount it without that option"
        )
    if "vers=4.0" in mount.options:
        return (
            f"the mount at {mount.point} uses NFS 4.0, which cannot decline delegations: if this node dies, all jobs "
            "can stop for two minutes; mount it with vers=4.1 or newer, or set fs.leases-enable=0 on the server"
        )
    return None


def check_shared(mount: Mount | None) -> str | None:
    """Return a message if a directory with ``topology: shared`` is on a local disk."""
    if mount is None or not _is_local(mount):
        return None
    return f"topology says shared, but {mount.point} is a local {mount.kind} file system: is the share mounted?"


def _is_local(mount: Mount) -> bool:
    """Return True if the file system is of a type that only this host can mount."""
    return mount.kind in _LOCAL_TYPES


def is_one_kernel(mount: Mount) -> bool:
    """Return True if one kernel manages all locks of the mount and its inode numbers are stable."""
    return _is_local(mount) and mount.kind not in _UNSTABLE_INODES
