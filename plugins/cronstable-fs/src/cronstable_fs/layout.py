"""File names and paths below ``cluster.filesystem.path``."""

import hashlib
import os.path
from typing import Final
from urllib.parse import unquote_to_bytes

from msgspec import Struct

_SAFE_BYTES: Final = frozenset(b"abcdefghijklmnopqrstuvwxyz0123456789_-")
_ESCAPES: Final = tuple(chr(byte) if byte in _SAFE_BYTES else f"%{byte:02X}" for byte in range(256))
_MAX_LENGTH: Final = 180
"""Longest encoded name in bytes. Most file systems allow 255, and suffixes must fit too."""
_TRUNCATED_LENGTH: Final = 100


def encode_name(name: str) -> str:
    """Encode any text as a file name: keep ``[a-z0-9_-]`` and write every other byte as ``%XX``.

    Names stay distinct on case-insensitive file systems. A long name is truncated and ends in a dot and its digest.
    Only truncated names contain a dot, so the two forms cannot collide.
    """
    raw = name.encode("utf-8", "surrogatepass")
    text = raw.decode("latin-1").translate(_ESCAPES)
    if len(text) <= _MAX_LENGTH:
        return text
    return f"{text[:_TRUNCATED_LENGTH]}.{hashlib.sha256(raw).hexdigest()}"


def is_truncated(encoded: str) -> bool:
    """Return True if a result of ``encode_name`` does not hold the whole name."""
    return "." in encoded


def decode_name(encoded: str) -> str | None:
    """Reverse ``encode_name``. Return None if the name was truncated or is not an encoded name."""
    try:
        name = unquote_to_bytes(encoded).decode("utf-8", "surrogatepass")
    except UnicodeDecodeError:
        return None
    return name if encode_name(name) == encoded else None


class LockedPaths(Struct, frozen=True):
    """The paths of a file that is written under a lock.

    ``file`` is in ``directory`` and is staged in ``tmp``. ``limit`` is its maximum size in bytes.
    """

    directory: str
    file: str
    lock: str
    tmp: str
    limit: int


class Layout(Struct, frozen=True):
    """The paths of one lease. The ``lock`` file is only a mutex, and is never replaced or removed.

    ``life`` is the directory of the process locks. The ``identity`` file distinguishes the share from its bare mount
    point.
    """

    root: str
    leases: str
    tmp: str
    reboot: str
    claims: str
    entries: str
    life: str
    lease: str
    lock: str
    identity: str

    @classmethod
    def of(cls, path: str, deployment: str, election: str) -> Layout:
        """Return the absolute paths of the lease ``election`` in one deployment."""
        root = os.path.join(os.path.abspath(path), encode_name(deployment))
        leases = os.path.join(root, "leases")
        lease = os.path.join(leases, encode_name(election))
        return cls(
            root=root,
            leases=leases,
            tmp=os.path.join(root, "tmp"),
            reboot=os.path.join(root, "reboot"),
            claims=os.path.join(root, "claims", encode_name(election)),
            entries=os.path.join(root, "entries", encode_name(election)),
            life=os.path.join(root, "life", encode_name(election)),
            lease=f"{lease}.lease",
            lock=f"{lease}.lock",
            identity=os.path.join(root, "store-id"),
        )

    def locate_temporary(self, unique: str) -> str:
        """Return the path for a temporary file."""
        return os.path.join(self.tmp, f"{unique}.tmp")

    def locate_marks(self, job_set_id: str) -> str:
        """Return the directory of the reboot marks of one job set."""
        return os.path.join(self.reboot, encode_name(job_set_id))
