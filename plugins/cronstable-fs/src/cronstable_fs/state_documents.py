"""State documents: one file each, replaced under a lock in the same way as a lease file."""

import errno
import os
from collections.abc import Callable

from cronstable.api import Document, FileSystem
from cronstable_fs import disk
from cronstable_fs.checksum import MAX_FILE, Damaged, Payload, add_checksum, verify_checksum
from cronstable_fs.layout import decode_name, encode_name
from cronstable_fs.locked_file import Section
from cronstable_fs.state_layout import RECORD, StateLayout


class DocumentFiles:
    """The documents of one deployment. Methods block and raise ``OSError`` or the errors of ``Section``.

    ``unique`` generates versions. ``report`` receives a message for each quarantined document.
    """

    def __init__(
        self,
        fs: FileSystem,
        layout: StateLayout,
        unique: Callable[[], str],
        platform: str,
        report: Callable[[str], None],
    ) -> None:
        self._fs = fs
        self._layout = layout
        self._unique = unique
        self._platform = platform
        self._report = report

    def get(self, name: str) -> Document | Damaged | None:
        """Return the document, ``Damaged`` if its checksum fails, or None if it does not exist."""
        file = disk.read_file(self._fs, self._layout.locate_document(name).file, MAX_FILE)
        if file is None:
            self._fs.mtime(self._layout.documents)
            return None
        payload = verify_checksum(file)
        return Document(payload.data, payload.mark) if isinstance(payload, Payload) else payload

    def write(self, section: Section, name: str, new: bytes, expect: str | None) -> bool:
        """Write the encoded document ``new`` if the stored version is ``expect``. This is safe to retry."""
        before = section.read()
        if before == new:
            return True
        stored = self.verify(section, name, before)
        if (stored.mark if stored is not None else None) != expect:
            return False
        return section.write(before if stored is not None else None, new, durable=True) == new

    def remove(self, section: Section, name: str, expect: str) -> bool:
        """Remove the document if its version is ``expect``."""
        before = section.read()
        if before is None and section.written:
            raise OSError(errno.EIO, "cannot determine whether this node removed it", name)
        stored = self.verify(section, name, before)
        if stored is None or before is None or stored.mark != expect:
            return False
        return section.remove(before) is None

    def verify(self, section: Section, name: str, file: bytes | None) -> Payload | None:
        """Return the payload of ``file``. If it is damaged, quarantine the document and return None."""
        if file is None:
            return None
        payload = verify_checksum(file)
        if isinstance(payload, Payload):
            return payload
        target = self._layout.locate_quarantine("docs")
        self._fs.makedirs(target, 0o700)
        path = os.path.join(target, f"{encode_name(name)}.{self._unique()}{RECORD}")
        self._fs.replace(self._layout.locate_document(name).file, path)
        disk.sync_directory(self._fs, target, self._platform)
        self._report(f"the document {name!r} was damaged ({payload.detail}) and is in {path}")
        return None

    def encode(self, name: str, data: bytes) -> tuple[bytes, Document]:
        """Return the file content and the ``Document`` for a new version."""
        version = self._unique()
        return add_checksum(Payload(data, version, name)), Document(data, version)

    def list_names(self, prefix: str) -> list[str]:
        """Return the sorted names of the documents that start with ``prefix``."""
        names = (self.read_name(entry) for entry in self._fs.listdir(self._layout.documents) if entry.endswith(RECORD))
        return sorted(name for name in names if name is not None and name.startswith(prefix))

    def read_name(self, entry: str) -> str | None:
        """Return the name of the document in the file ``entry``, or None if the file is not a document."""
        encoded = entry.removesuffix(RECORD)
        name = decode_name(encoded)
        if name is not None:
            return name
        file = disk.read_file(self._fs, os.path.join(self._layout.documents, entry), MAX_FILE)
        payload = verify_checksum(file) if file is not None else None
        return payload.name if isinstance(payload, Payload) and encode_name(payload.name) == encoded else None
