"""Reads files up to a size limit, so that an endless device such as /dev/zero gives an error."""

from __future__ import annotations

import errno
from typing import Final

MAX_CONFIG_BYTES: Final = 64 << 20
"""Maximum bytes of one configuration file. Ten thousand realistic jobs take a few MiB."""

MAX_ENV_FILE_BYTES: Final = 1 << 20
"""Maximum bytes of one ``env_file``."""


def read_up_to(path: str, limit: int) -> bytes:
    """Read a whole file or pipe. Raise ``OSError`` (EFBIG) if it has more than ``limit`` bytes."""
    with open(path, "rb") as file:
        data = file.read(limit + 1)
    if len(data) > limit:
        raise OSError(errno.EFBIG, f"it has more than {limit} bytes", path)
    return data
