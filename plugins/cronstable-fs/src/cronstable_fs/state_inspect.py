"""Finds and repairs damaged or unknown files for ``cronstable state check``."""

import contextlib
import os
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from msgspec import Struct

from cronstable.api import Damage, FileSystem, Unreadable
from cronstable_fs import disk, record
from cronstable_fs.checksum import MAX_FILE, Damaged, verify_checksum
from cronstable_fs.layout import decode_name, encode_name
from cronstable_fs.probe import LEFTOVER_AGE, find_leftovers
from cronstable_fs.state_layout import DIGITS, LOCK, LOW, MAYBE_EMPTY, NAME, RECORD, StateLayout, is_name
from cronstable_fs.state_records import StreamFiles


class DamagedRecord(Struct, frozen=True):
    """A damaged record. The caller quarantines it, because that needs the stream's lock."""

    stream: str
    name: str
    detail: str


type Check = Callable[[float, bool], Iterator[Damage | DamagedRecord]]
"""A check of one part of the store. It takes the file server's time and whether to repair."""

OWNER_REMEDY: Final = "this is no damage: give the state directory to the daemon's user with `chown -R`"
_FORBIDDEN: Final = f"it cannot be read: Permission denied; {OWNER_REMEDY}"
_KERNEL_PREFIXES: Final = (".nfs", ".fuse_hidden")
"""Prefixes that network file systems give to files that were removed while open."""
_ELECTION_NAMES: Final = frozenset({"reboot", "claims", "entries", "life", "store-id"})
"""Names used by an election with the same path and deployment."""


class Inspection:
    """A scan of the store, split into blocking checks that each fit a timeout. A forbidden file is never moved."""

    def __init__(self, fs: FileSystem, layout: StateLayout, streams: StreamFiles, unique: Callable[[], str]) -> None:
        self._fs = fs
        self._layout = layout
        self._streams = streams
        self._unique = unique

    def list_checks(self) -> list[tuple[str, Check]]:
        """Return each check with a description of the part that it covers."""
        found: list[tuple[str, Check]] = [
            ("the directory", self._check_root),
            ("temporary files", self._check_temporary),
        ]
        for entry in sorted(self._fs.listdir(self._layout.records)):
            found.append((f"records/{entry}", partial(self._check_stream, entry)))
        found.append(("the documents", self._check_documents))
        found.append(("the leases", self._check_leases))
        return found

    def _check_root(self, now: float, repair: bool) -> Iterator[Damage]:
        known = {os.path.basename(path) for path in self._layout.directories} | _ELECTION_NAMES
        for entry in sorted(self._fs.listdir(self._layout.root)):
            if entry not in known:
                yield self._report_unknown(os.path.join(self._layout.root, entry), entry, repair)

    def _check_temporary(self, now: float, repair: bool) -> Iterator[Damage]:
        for path in find_leftovers(self._fs, self._layout.tmp, now):
            if repair:
                disk.unlink_if_exists(self._fs, path)
            yield Damage(f"tmp/{os.path.basename(path)}", "left by a process that died while writing", repaired=repair)

    def _check_stream(self, entry: str, now: float, repair: bool) -> Iterator[Damage | DamagedRecord]:
        directory, label = os.path.join(self._layout.records, entry), f"records/{entry}"
        if entry.endswith((MAYBE_EMPTY, LOCK)):
            return
        try:
            files = sorted(self._fs.listdir(directory))
        except NotADirectoryError:
            yield self._report_unknown(directory, label, repair)
            return
        except PermissionError:
            yield Damage(label, _FORBIDDEN)
            return
        except OSError as error:
            yield Damage(label, f"the directory cannot be read: {disk.describe(error)}")
            return
        name = self._streams.read_name(entry)
        if name is None:
            if files or entry + MAYBE_EMPTY not in self._fs.listdir(self._layout.records):
                yield self._report_unknown(directory, label, repair)
            return
        for file in files:
            yield from self._check_stream_file(name, directory, file, now, repair)

    def _check_stream_file(
        self, stream: str, directory: str, file: str, now: float, repair: bool
    ) -> Iterator[Damage | DamagedRecord]:
        path, stem = os.path.join(directory, file), file[:DIGITS]
        if not is_name(stem) or file[DIGITS:] != RECORD:
            if (
                file not in (NAME, LOW)
                and not file.startswith(_KERNEL_PREFIXES)
                and not (file.startswith(".look-") and self._measure_age(path, now) < LEFTOVER_AGE)
            ):
                yield self._report_unknown(path, f"stream {stream!r}, {file}", repair)
            return
        try:
            data = disk.read_file(self._fs, path, MAX_FILE)
        except PermissionError:
            yield Damage(f"stream {stream!r}, {stem}", _FORBIDDEN)
            return
        except OSError as error:
            yield DamagedRecord(stream, stem, f"it cannot be read: {disk.describe(error)}")
            return
        payload = verify_checksum(data) if data is not None else None
        if isinstance(payload, Damaged) and (data or self._measure_age(path, now) >= LEFTOVER_AGE):
            yield DamagedRecord(stream, stem, payload.detail)

    def _check_documents(self, now: float, repair: bool) -> Iterator[Damage]:
        for file in sorted(self._fs.listdir(self._layout.documents)):
            path, label = os.path.join(self._layout.documents, file), f"docs/{file}"
            if file.endswith(LOCK) or file.startswith(_KERNEL_PREFIXES):
                continue
            if not file.endswith(RECORD):
                yield self._report_unknown(path, label, repair)
                continue
            try:
                data = disk.read_file(self._fs, path, MAX_FILE)
            except OSError as error:
                yield self._report_unreadable(path, label, error, repair)
                continue
            payload = verify_checksum(data) if data is not None else None
            if isinstance(payload, Damaged):
                yield self._report_damage(path, label, payload.detail, repair)
            elif payload is not None and encode_name(payload.name) + RECORD != file:
                yield self._report_damage(
                    path, label, f"it is the document {payload.name!r} under another name", repair
                )

    def _check_leases(self, now: float, repair: bool) -> Iterator[Damage]:
        for file in sorted(self._fs.listdir(self._layout.leases)):
            path, label = os.path.join(self._layout.leases, file), f"leases/{file}"
            if file.endswith(LOCK) or file.startswith(_KERNEL_PREFIXES):
                continue
            if file.startswith(".probe-") and self._measure_age(path, now) < LEFTOVER_AGE:
                continue
            if not file.endswith(".lease"):
                yield self._report_unknown(path, label, repair)
                continue
            name = decode_name(file.removesuffix(".lease"))
            try:
                data = disk.read_file(self._fs, path, record.MAX_BYTES)
            except OSError as error:
                yield self._report_unreadable(path, label, error, repair)
                continue
            found = record.decode(data, name, 1.0) if name is not None else None
            if isinstance(found, Unreadable):
                # Quarantine is safe: the next fence is at least the current Unix time.
                yield self._report_damage(path, label, found.detail, repair)

    # -- repairs

    def _report_unknown(self, path: str, label: str, repair: bool) -> Damage:
        return self._report_damage(path, label, "cronstable does not use this name", repair)

    def _report_unreadable(self, path: str, label: str, error: OSError, repair: bool) -> Damage:
        if isinstance(error, PermissionError):
            return Damage(label, _FORBIDDEN)
        return self._report_damage(path, label, f"it cannot be read: {disk.describe(error)}", repair)

    def _report_damage(self, path: str, label: str, detail: str, repair: bool) -> Damage:
        if repair:
            target = self._layout.locate_quarantine("foreign")
            self._fs.makedirs(target, 0o700)
            self._fs.replace(path, os.path.join(target, f"{self._unique()}-{os.path.basename(path)[-100:]}"))
        return Damage(label, detail, repaired=repair)

    def _measure_age(self, path: str, now: float) -> float:
        with contextlib.suppress(OSError):
            return now - self._fs.mtime(path)
        return 0.0
