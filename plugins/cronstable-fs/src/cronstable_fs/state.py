"""The ``filesystem`` state store. Every call runs in a worker thread and has a timeout."""

import errno
import os.path
import sys
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final

from cronstable.api import (
    Damage,
    Document,
    LeaseStore,
    LockCount,
    PluginError,
    RecordsUnreadable,
    Seconds,
    StoredRecord,
    StoreInfo,
    StoreUnavailable,
    Topology,
)
from cronstable_fs import disk, settings, state_reserve
from cronstable_fs.access import Access
from cronstable_fs.checksum import Damaged
from cronstable_fs.layout import Layout
from cronstable_fs.lease import FilesystemLeaseStore
from cronstable_fs.locked_file import Attempt
from cronstable_fs.mounts import Mount, check_mount_options, check_nfs_options, check_shared
from cronstable_fs.probe import check_locks, sweep
from cronstable_fs.state_documents import DocumentFiles
from cronstable_fs.state_inspect import OWNER_REMEDY, Check, DamagedRecord, Inspection
from cronstable_fs.state_layout import StateLayout
from cronstable_fs.state_records import NoLinksError, ReadResult, ReusedNumberError, StreamFiles
from cronstable_fs.state_settings import StateSettings
lazy from cronstable.api import Host

LANE: Final = "cronstable-fs-state"
LEASE_LANE: Final = "cronstable-fs-state-lease"
"""A separate thread lane for leases, so that a renewal never queues behind record operations."""
OP_TIMEOUT: Final = 9.0
"""Seconds allowed per call. It is just below the host's timeout, so that the error can name the cause."""
SWEEP_AGE: Final = 86_400.0
"""Age in seconds at which ``open`` removes temporary files. ``cronstable state check`` reports them earlier."""
DEFAULT_TTL: Final = 30.0
"""The ttl in seconds for a lease file that stores none."""


def make(config: object, host: Host) -> FilesystemStateStore:
    """Create the store without accessing any file."""
    if not isinstance(config, StateSettings):
        raise PluginError(f"cronstable-fs: state was not parsed by this plugin: {config!r}")
    return FilesystemStateStore(host, config)


class FilesystemStateStore:
    """A ``StateStore`` in a directory. No file stays open.

    It also implements ``HasBatches``, ``HasLockCounts``, ``HasPages``, ``HasReserve`` and ``Inspectable``.
    """

    def __init__(
        self, host: Host, config: StateSettings, *, op_timeout: Seconds = OP_TIMEOUT, platform: str = sys.platform
    ) -> None:
        self._host = host
        self._config = config
        self._op_timeout = op_timeout
        self._platform = platform
        self._layout = layout = StateLayout.of(config.path, config.deployment)
        access = partial(Access, host, layout.root, layout.directories, op_timeout=op_timeout, platform=platform)
        expects_share = config.topology is settings.Topology.SHARED
        self._access = access(lane=LANE, created=True, expects_share=expects_share)
        self._lease_access = access(lane=LEASE_LANE, created=True, expects_share=expects_share)
        self._streams = StreamFiles(self._access.fs, layout, host.ids.token, platform)
        self._log_error = partial(host.log.error, "state: %s")
        self._documents = DocumentFiles(self._access.fs, layout, host.ids.token, platform, self._log_error)
        self._leases: dict[str, FilesystemLeaseStore] = {}
        self._mount: Mount | None = None
        self._topology: Topology | None = None
        self._warned = False
        self._no_links = False

    # -- HasLockCounts

    def locks(self) -> LockCount:
        """Return the number of locks taken and the time spent waiting for them."""
        both = (self._access, self._lease_access)
        return LockCount(sum(access.acquisitions for access in both), sum(access.waited for access in both))

    # -- StateStore

    async def open(self) -> StoreInfo:
        """Create the directories and test the locks. Fail if the mount has changed since the first call."""
        topology, warning = await self._access.run_unlocked("open", self._layout.root, self._open)
        if warning is not None and not self._warned:
            self._warned = True
            self._host.log.warning("state: %s", warning)
        self._topology, self._streams.shared = topology, topology is Topology.SHARED
        return StoreInfo("filesystem", topology, self._layout.root)

    async def aclose(self) -> None:
        """Do nothing, because no file stays open."""

    async def append(self, stream: str, data: bytes) -> str:
        """See ``StateStore.append``."""
        operation, mark, suspect_number = f"append to {stream!r}", self._host.ids.token(), None
        if not self._no_links:
            try:
                return await self._run_with_recovery(
                    operation, lambda attempt: self._streams.append(attempt, stream, data, mark)
                )
            except NoLinksError:
                self._no_links = True
            except ReusedNumberError as error:
                suspect_number = error.number
        return await self._append_locked(stream, data, mark, suspect_number)

    async def append_many(self, records: Mapping[str, bytes]) -> Mapping[str, str]:
        """See ``HasBatches.append_many``."""
        if self._no_links:
            return {}
        token = self._host.ids.token()
        marks = {stream: f"{token}{index:02x}" for index, stream in enumerate(records)}
        try:
            names, suspects = await self._access.run_attempt(
                f"append to {_count_streams(records)}",
                self._layout.root,
                lambda attempt: self._streams.append_many(attempt, records, marks),
            )
            for stream, number in suspects.items():
                names[stream] = await self._append_locked(stream, records[stream], marks[stream], number)
        except StoreUnavailable as error:
            raise StoreUnavailable(str(error), ambiguous=True) from None
        return names

    async def _append_locked(self, stream: str, data: bytes, mark: str, suspect_number: int | None) -> str:
        return await self._access.run_locked(
            f"append to {stream!r}",
            self._streams.locate_lock(stream),
            lambda section: self._streams.append_locked(section, stream, data, mark, suspect_number),
        )

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        """See ``StateStore.read``."""
        if limit is not None and limit <= 0:
            return ()
        return await self._read(stream, lambda attempt: self._streams.read(stream, limit, after))

    async def read_before(self, stream: str, before: str | None = None) -> Sequence[StoredRecord]:
        """See ``HasPages.read_before``."""
        return await self._read(stream, lambda attempt: self._streams.read_before(stream, before))

    async def _read(self, stream: str, read: Callable[[Attempt], ReadResult]) -> Sequence[StoredRecord]:
        operation = f"read {stream!r}"
        found = await self._run_with_recovery(operation, read)
        for name, damage in found.damaged.items():
            await self.put_aside(stream, name)
            self._log_error(
                f"record {name} of {stream!r} was damaged ({damage.detail}) and is in {self._layout.quarantine}"
            )
        for name, error in found.unreadable.items():
            where = f"{disk.describe(error)} ({self._layout.locate_stream(stream)})"
            is_forbidden = isinstance(error, PermissionError)
            remedy = OWNER_REMEDY if is_forbidden else "`cronstable state check --repair` puts it aside"
            raise RecordsUnreadable(f"{operation}: record {name} cannot be read: {where}; {remedy}", found.records)
        return found.records

    async def trim(self, stream: str, keep: int) -> None:
        """See ``StateStore.trim``."""
        operation = f"trim {stream!r}"
        if await self._run_with_recovery(operation, lambda attempt: self._streams.has_more(stream, keep)):
            place = self._streams.locate_lock(stream)
            await self._access.run_locked(operation, place, lambda section: self._streams.trim(section, stream, keep))

    async def trim_many(self, keep: Mapping[str, int]) -> Collection[str]:
        """See ``HasBatches.trim_many``. It deletes nothing, and returns the streams that need no trim."""
        operation = f"trim {_count_streams(keep)}"
        return await self._run_with_recovery(operation, lambda attempt: self._streams.list_trimmed(attempt, keep))

    async def put_aside(self, stream: str, name: str) -> None:
        """See ``StateStore.put_aside``."""
        operation = f"put a record of {stream!r} aside"
        if await self._run_with_recovery(operation, lambda attempt: self._streams.has(stream, name)):
            place = self._streams.locate_lock(stream)
            await self._access.run_locked(
                operation, place, lambda section: self._streams.put_aside(section, stream, name)
            )

    async def get(self, document: str) -> Document | None:
        """See ``StateStore.get``."""
        operation = f"read {document!r}"
        found = await self._run_with_recovery(operation, lambda attempt: self._documents.get(document))
        if not isinstance(found, Damaged):
            return found
        place = self._layout.locate_document(document)
        await self._access.run_locked(
            operation, place, lambda section: self._documents.verify(section, document, section.read())
        )
        return await self.get(document)

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        """See ``StateStore.put``."""
        new, stored = self._documents.encode(document, data)
        done = await self._access.run_locked(
            f"write {document!r}",
            self._layout.locate_document(document),
            lambda section: self._documents.write(section, document, new, expect),
        )
        return stored if done else None

    async def delete(self, document: str, expect: str) -> bool:
        """See ``StateStore.delete``."""
        return await self._access.run_locked(
            f"delete {document!r}",
            self._layout.locate_document(document),
            lambda section: self._documents.remove(section, document, expect),
        )

    async def streams(self, prefix: str = "") -> Sequence[str]:
        """See ``StateStore.streams``."""
        return await self._run_with_recovery("list the streams", lambda attempt: self._streams.list_names(prefix))

    async def documents(self, prefix: str = "") -> Sequence[str]:
        """See ``StateStore.documents``."""
        return await self._run_with_recovery("list the documents", lambda attempt: self._documents.list_names(prefix))

    def lease(self, name: str) -> LeaseStore:
        """Return the store of the lease ``name``. It is cached because it remembers a term whose lock was lost."""
        if name not in self._leases:
            self._leases[name] = FilesystemLeaseStore(
                self._host,
                Layout.of(os.path.dirname(self._layout.root), self._config.deployment, name),
                name,
                ttl=DEFAULT_TTL,
                op_timeout=self._op_timeout,
                platform=self._platform,
                access=self._lease_access,
            )
        return self._leases[name]

    # -- HasReserve

    async def read_reserve(self) -> bytes:
        """See ``HasReserve.read_reserve``."""
        if self._is_shared:
            return b""
        read = partial(state_reserve.read, self._access.fs, self._layout.reserve)
        return await self._access.run_unlocked("read the reserve", self._layout.reserve, read)

    async def write_reserve(self, data: bytes) -> None:
        """See ``HasReserve.write_reserve``. The file is created only after ``open`` has found the store to be local."""
        if self._is_shared:
            raise StoreUnavailable("a shared store has no reserve")
        path = self._layout.reserve
        write = partial(state_reserve.write, self._access.fs, path, data, may_create=self._topology is not None)
        await self._access.run_unlocked("write the reserve", path, write)

    @property
    def _is_shared(self) -> bool:
        return self._topology is Topology.SHARED or self._config.topology is settings.Topology.SHARED

    # -- Inspectable

    async def inspect(self, *, repair: bool) -> AsyncIterator[Damage]:
        """See ``Inspectable.inspect``."""
        inspection = Inspection(self._access.fs, self._layout, self._streams, self._host.ids.token)
        now = await self._access.run_unlocked("check the store", self._layout.root, self._read_server_time)
        checks = await self._access.run_unlocked("check the store", self._layout.root, inspection.list_checks)
        for operation, check in checks:
            run_check = partial(_run_check, check, now, repair)
            for damage in await self._access.run_unlocked(f"check {operation}", self._layout.root, run_check):
                yield await self._handle_damage(damage, repair)

    async def _handle_damage(self, damage: Damage | DamagedRecord, repair: bool) -> Damage:
        if isinstance(damage, Damage):
            return damage
        if repair:
            await self.put_aside(damage.stream, damage.name)
        return Damage(f"stream {damage.stream!r}, {damage.name}", damage.detail, repaired=repair)

    # -- blocking

    def _open(self) -> tuple[Topology, str | None]:
        layout, fs = self._layout, self._access.fs
        mount = fs.check_mount()
        if self._mount is not None and mount is not None and mount.point != self._mount.point:
            # Recreating the store on the bare mount point would give an empty store that no other node sees.
            raise OSError(errno.ENODEV, f"it was on the mount {self._mount.point}, which is not mounted now")
        # A single daemon can keep its state under local locks, so ``auto`` only warns about them.
        refusal = check_mount_options(mount, one_host=self._config.topology is not settings.Topology.SHARED)
        if refusal is None:
            self._access.make_directories()
            scratch = layout.locate_temporary(self._host.ids.token())
            with disk.create_temporary(fs, scratch, b"probe\n"):
                refusal = check_locks(fs, scratch)
                sweep(fs, layout.tmp, fs.mtime(scratch), SWEEP_AGE)
        if refusal is not None:
            raise OSError(errno.ENOLCK, f"documents and leases need locks, but {refusal}")
        self._mount = mount
        return self._resolve_topology(mount)

    def _resolve_topology(self, mount: Mount | None) -> tuple[Topology, str | None]:
        config = self._config.topology
        if config is settings.Topology.AUTO:
            shared = mount is not None and mount.is_network
            warning = check_mount_options(mount) or check_nfs_options(mount)
            return (Topology.SHARED if shared else Topology.SINGLE_NODE), warning
        if config is settings.Topology.SINGLE_NODE:
            return Topology.SINGLE_NODE, None
        return Topology.SHARED, check_shared(mount) or check_nfs_options(mount)

    def _read_server_time(self) -> float:
        scratch = self._layout.locate_temporary(self._host.ids.token())
        with disk.create_temporary(self._access.fs, scratch, b""):
            return self._access.fs.mtime(scratch)

    async def _run_with_recovery[R](self, operation: str, call: Callable[[Attempt], R]) -> R:
        """Run ``call`` in a thread, recreating missing directories and retrying stale file handles.

        EEXIST is retried too. GlusterFS reports it, and undoes the mkdir, if another host looks up a new directory.
        """

        def retry(attempt: Attempt) -> R:
            for _ in range(disk.STALE_RETRIES):
                try:
                    return call(attempt)
                except OSError as error:
                    # Never repeat a write that may have succeeded.
                    if attempt.written or error.errno not in (errno.ENOENT, errno.ESTALE, errno.EEXIST):
                        raise
                    if error.errno == errno.ENOENT:
                        self._access.restore_directories()
                attempt.check_deadline()
            return call(attempt)

        return await self._access.run_attempt(operation, self._layout.root, retry)


def _run_check(check: Check, now: float, repair: bool) -> list[Damage | DamagedRecord]:
    return list(check(now, repair))


def _count_streams(names: Collection[str]) -> str:
    return "1 stream" if len(names) == 1 else f"{len(names)} streams"
