"""Startup checks of a directory: locks, hard links, mount type and clock skew. The functions block."""

import contextlib
import errno
import os
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from cronstable.api import Clock, FileSystem, Seconds
from cronstable_fs import disk
from cronstable_fs.layout import Layout
from cronstable_fs.mounts import Mount, check_mount_options, check_nfs_options, check_shared
from cronstable_fs.settings import Topology
from cronstable_fs.store_files import StoreFiles

CLOCK_TOLERANCE: Final = 1.0
"""Seconds by which the file server's clock may differ from the local one without a warning."""

LEFTOVER_AGE: Final = 600.0
"""Seconds after which a temporary file counts as left behind by a dead process."""
SWEEP_LIMIT: Final = 1000
MAX_IDENTITY_BYTES: Final = 200

_NO_LOCKS: Final = frozenset({errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL})
_NO_LINKS: Final = disk.NO_LINKS | {errno.EXDEV}
"""Errors that mean no usable hard links. EXDEV comes from file systems that link only within a directory."""

_RECOVER_LOST_LOCKS: Final = "/sys/module/nfs/parameters/recover_lost_locks"


class Findings(Struct, frozen=True):
    """The result of the startup checks.

    ``refusal`` is the reason why the directory is unsafe for an election, if any. ``identity`` is the content of its
    ``store-id`` file, if known.
    """

    refusal: str | None = None
    warnings: tuple[str, ...] = ()
    identity: str | None = None


def examine(
    system: FileSystem,
    clock: Clock,
    layout: Layout,
    unique: str,
    topology: Topology,
    platform: str,
    known: str | None = None,
) -> Findings:
    """Test locks and hard links, check the mount and the clocks, and remove old temporary files.

    ``known`` is the identity of the directory that this process used before. A different directory is refused and left
    untouched. An ``OSError`` is returned as a finding.
    """
    fs = StoreFiles(system, clock, layout.leases, platform)
    mount = fs.check_mount()
    if known is not None and (refusal := check_identity(fs, layout, known)) is not None:
        return Findings(refusal)
    identity = known
    refusal = check_mount_options(mount, one_host=topology is Topology.SINGLE_NODE)
    if refusal is not None:
        return Findings(refusal)
    warnings = list(_check_topology(topology, mount, platform))
    warnings.extend(_check_lock_recovery(system, mount))
    if topology is not Topology.SINGLE_NODE and (warning := check_nfs_options(mount)):
        warnings.append(warning)
    scratch = os.path.join(layout.leases, f".probe-{unique}")
    try:
        fs.makedirs(layout.leases, 0o700)
        before = clock.now().wall
        with disk.create_temporary(fs, scratch, b"probe\n"):
            after = clock.now().wall
            refusal = check_locks(fs, scratch) or check_links(fs, scratch, layout.claims)
            written = fs.mtime(scratch)
            warnings.extend(_check_clock(before, written, after))
            sweep(fs, layout.tmp, written)
            identity = identity or identify(fs, layout, unique)
    except OSError as error:
        warnings.append(f"its locks could not be tested: {disk.describe(error)}")
    return Findings(refusal, tuple(warnings), identity)


def check_identity(fs: FileSystem, layout: Layout, known: str) -> str | None:
    """Return an error message unless the directory has the identity ``known``."""
    try:
        found = disk.read_file(fs, layout.identity, MAX_IDENTITY_BYTES)
    except OSError as error:
        return f"cannot verify that it is still the same directory: {disk.describe(error)}"
    if found is not None and found.decode("utf-8", "replace").strip() == known:
        return None
    difference = "is missing" if found is None else "has changed"
    return (
        f"it is not the directory that this daemon elected over before ({layout.identity} {difference}): is the share "
        "mounted? If the change is intended, restart the daemon"
    )


def identify(fs: FileSystem, layout: Layout, unique: str) -> str | None:
    """Return the directory's identity, setting it to ``unique`` if it has none. Raises ``OSError``."""
    found = disk.read_file(fs, layout.identity, MAX_IDENTITY_BYTES)
    if found is None:
        scratch = f"{layout.identity}.{unique}"
        with disk.create_temporary(fs, scratch, unique.encode() + b"\n"), contextlib.suppress(FileExistsError):
            fs.link(scratch, layout.identity)
        found = disk.read_file(fs, layout.identity, MAX_IDENTITY_BYTES)
    return (found or b"").decode("utf-8", "replace").strip() or None


def check_locks(fs: FileSystem, path: str) -> str | None:
    """Return an error message unless two locks on ``path`` exclude each other."""
    with disk.closing(fs, fs.open(path, os.O_RDWR)) as first, disk.closing(fs, fs.open(path, os.O_RDWR)) as second:
        try:
            if not fs.lock(first):
                raise OSError(errno.EAGAIN, "a new file is locked already", path)
            twice = fs.lock(second)
        except OSError as error:
            if error.errno in _NO_LOCKS:
                return f"it does not lock files ({disk.describe(error)})"
            raise
        return "it grants two exclusive locks on one file (its locks are no-ops)" if twice else None


def check_links(fs: FileSystem, path: str, directory: str) -> str | None:
    """Return an error message unless ``path`` can be hard-linked into ``directory``, as claim records are."""
    fs.makedirs(directory, 0o700)
    second = os.path.join(directory, os.path.basename(path))
    try:
        fs.link(path, second)
    except OSError as error:
        if error.errno not in _NO_LINKS:
            raise
        reason = disk.describe(error)
        return f"it has no hard links, which the claim log needs ({reason}): use another mount or backend"
    disk.unlink_quietly(fs, second)
    return None


def _check_topology(topology: Topology, mount: Mount | None, platform: str) -> Iterator[str]:
    is_network = mount is not None and mount.is_network
    if topology is Topology.SHARED:
        if mount is None:
            lock_kind = "byte-range locks" if platform == "win32" else "file locks"
            yield (
                "cross-host lock fidelity cannot be verified on this platform (no /proc/mounts); the election is safe "
                f"only if the mount honours {lock_kind} across hosts"
            )
        elif missing := check_shared(mount):
            yield f"{missing} Without it, this machine can elect its own leader, which runs every job a second time"
    elif is_network if topology is Topology.SINGLE_NODE else not is_network:
        kind = f" ({mount.kind} at {mount.point})" if mount is not None else ""
        yield (
            f"the directory counts as single-node{kind}: its locks only exclude processes on THIS host; set "
            "cluster.filesystem.topology: shared if it really is a mount that other hosts share, or single-node if no "
            "other host uses it"
        )


def _check_lock_recovery(fs: FileSystem, mount: Mount | None) -> Iterator[str]:
    if mount is None or not mount.is_nfs:
        return
    try:
        value = disk.read_file(fs, _RECOVER_LOST_LOCKS, 16)
    except OSError:
        return
    if value is not None and value.strip() in (b"Y", b"1"):
        yield "nfs.recover_lost_locks is on: the kernel silently retakes lost locks; turn it off"


def _check_clock(before: float, written: float, after: float) -> Iterator[str]:
    skew: Seconds = max(written - after, before - written)
    if skew > CLOCK_TOLERANCE:
        side = "ahead of" if written > after else "behind"
        yield (
            f"the file server's clock is {skew:.1f} s {side} ours: run NTP on every host, since a takeover compares "
            "clocks (it also waits until the lease stops changing)"
        )


def sweep(fs: FileSystem, directory: str, now: float, age: Seconds = LEFTOVER_AGE) -> None:
    """Remove the temporary files older than ``age`` seconds. ``now`` is the file server's time."""
    with contextlib.suppress(OSError):
        for path in find_leftovers(fs, directory, now, age):
            disk.unlink_quietly(fs, path)


def find_leftovers(fs: FileSystem, directory: str, now: float, age: Seconds = LEFTOVER_AGE) -> Iterator[str]:
    """Yield the paths of the temporary files older than ``age`` seconds."""
    for name in sorted(fs.listdir(directory))[:SWEEP_LIMIT]:
        path = os.path.join(directory, name)
        if name.endswith(".tmp") and fs.mtime(path) < now - age:
            yield path
