"""Creates files that have no name, and last as long as their descriptors."""

import os
from contextlib import suppress
from typing import BinaryIO, Final
lazy import ctypes
lazy import tempfile

_MFD_CLOEXEC: Final = 1


def open_unnamed_file() -> BinaryIO:
    """Return an empty file for writing. Prefer memory, because the temporary folder may be read-only or on a share."""
    # conda-forge's Python lacks os.memfd_create. Another may lack ctypes, and an old C library lacks the function.
    with suppress(AttributeError, ImportError, OSError):
        descriptor = ctypes.CDLL(None).memfd_create(b"cronstable", _MFD_CLOEXEC)
        if descriptor >= 0:
            return os.fdopen(descriptor, "wb")
    return tempfile.TemporaryFile()
