"""File names and paths below ``state.path``."""

import os.path
from typing import Final

from msgspec import Struct

from cronstable_fs.checksum import MAX_FILE
from cronstable_fs.layout import LockedPaths, encode_name

DIGITS: Final = 20
RECORD: Final = ".json"
LOW: Final = "low"
"""The file in a stream's directory that holds the highest dropped record number."""
MAYBE_EMPTY: Final = ".empty"
"""Suffix of a marker file beside a stream's directory, present when the stream may have no records."""
LOCK: Final = ".lock"
"""Suffix of the lock file of a stream, a document or a lease."""
NAME: Final = "name"
"""The file in a stream's directory that holds the stream's full name, if the directory name is truncated."""


def is_name(text: str) -> bool:
    """Return True if ``text`` is a valid record name."""
    return len(text) == DIGITS and text.isascii() and text.isdigit()


class StateLayout(Struct, frozen=True):
    """The paths of one deployment."""

    root: str
    records: str
    documents: str
    leases: str
    quarantine: str
    tmp: str

    @classmethod
    def of(cls, path: str, deployment: str) -> StateLayout:
        """Return the absolute paths of one deployment below ``path``."""
        root = os.path.join(os.path.abspath(path), encode_name(deployment))
        names = ("records", "docs", "leases", "quarantine", "tmp")
        return cls(root, *(os.path.join(root, name) for name in names))

    @property
    def directories(self) -> tuple[str, ...]:
        """The directories that are created when the store opens."""
        return (self.records, self.documents, self.leases, self.quarantine, self.tmp)

    @property
    def reserve(self) -> str:
        """The reserve file. It is in ``tmp``, where no release takes it for damage or removes it."""
        return os.path.join(self.tmp, "reserve")

    def locate_stream(self, name: str) -> str:
        """Return the directory of a stream."""
        return os.path.join(self.records, encode_name(name))

    def locate_document(self, name: str) -> LockedPaths:
        """Return the paths of a document and its lock."""
        path = os.path.join(self.documents, encode_name(name))
        return LockedPaths(self.documents, f"{path}{RECORD}", f"{path}{LOCK}", self.tmp, MAX_FILE)

    def locate_temporary(self, unique: str) -> str:
        """Return the path for a temporary file."""
        return os.path.join(self.tmp, f"{unique}.tmp")

    def locate_quarantine(self, *parts: str) -> str:
        """Return a path in the quarantine directory."""
        return os.path.join(self.quarantine, *parts)
