"""Reads the text files that users write: YAML, crontabs, env files and secrets."""

import errno
import json
import os
import re
import select
import stat
from contextlib import suppress
from typing import BinaryIO, Final

from cronstable.system.share_reads import read_in_time

MAX_CONFIG_BYTES: Final = 64 << 20
"""Maximum bytes of one YAML file or crontab. Ten thousand realistic jobs take a few MiB."""
MAX_SMALL_FILE_BYTES: Final = 1 << 20
"""Maximum bytes of one env file or secret file."""
PIPE_TIMEOUT: Final = 2
"""Seconds for which a named pipe may have no writer."""


def read_text_file(path: str, *, limit: int = MAX_SMALL_FILE_BYTES) -> str:
    """Read a file such as a secret. It may be UTF-8, or UTF-16 or UTF-32 with a byte order mark.

    This blocks. Raise ``OSError`` if the file is unusable or has more than ``limit`` bytes. Its ``strerror`` names the
    cause, never the content.
    """
    text = read_leniently(path, limit)
    if (at := find_bad_byte(text)) is not None:
        line = len(split_lines(text[:at]))
        raise OSError(errno.EILSEQ, f"line {line} is not UTF-8; save the file as UTF-8")
    return text


def read_secret_file(path: str) -> str:
    """Read a secret, without the white space around it and with line feeds as its line ends. Raise ``OSError``."""
    return read_text_file(path).strip().replace("\r\n", "\n").replace("\r", "\n")


def read_leniently(path: str, limit: int = MAX_SMALL_FILE_BYTES) -> str:
    """Open a file and return the result of ``read_stream``. While a configuration loads, a share has limited time."""
    return read_in_time(read_without_timeout, path, limit)


def read_without_timeout(path: str, limit: int) -> str:
    """Work like ``read_leniently``, but wait for as long as a share takes."""
    try:
        with open(path, "rb", opener=_open) as file:
            return read_stream(file, limit)
    except ValueError:
        raise OSError(errno.EINVAL, "not a usable path") from None


def _open(path: str, flags: int) -> int:
    """Work like ``os.open``, which would wait for ever for the writer of a named pipe."""
    if not stat.S_ISFIFO(os.stat(path).st_mode):
        return os.open(path, flags)
    descriptor = os.open(path, flags | os.O_NONBLOCK)
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    # Reading would block if there is a writer, however slow it is.
    with suppress(BlockingIOError):
        if not poll.poll(PIPE_TIMEOUT * 1000):
            os.read(descriptor, 1)
            os.close(descriptor)
            raise OSError(errno.EPIPE, "it is a named pipe without a writer; use a regular file")
    os.set_blocking(descriptor, True)
    return descriptor


def read_stream(file: BinaryIO, limit: int) -> str:
    """Read and decode at most ``limit`` bytes. Raise ``OSError`` if there are more, as with /dev/zero.

    Bytes that are not UTF-8 become lone surrogates, so that a parser can name their line, or keep them in a command.
    """
    data = file.read(limit + 1)
    if len(data) > limit:
        raise OSError(errno.EFBIG, f"it has more than {limit} bytes")
    try:
        return data.decode(json.detect_encoding(data), "surrogateescape")
    except UnicodeDecodeError:  # Damaged UTF-16 or UTF-32 can have bytes for which there is no surrogate.
        raise OSError(errno.EILSEQ, "it is not UTF-8; save the file as UTF-8") from None


def find_bad_byte(text: str) -> int | None:
    """Return the index in ``text`` of the first byte that was not UTF-8, or None."""
    found = None if text.isascii() else re.search("[\udc80-\udcff]", text)
    return None if found is None else found.start()


def has_bad_bytes(text: str) -> bool:
    """Return True if ``text`` came from bytes that are not UTF-8."""
    return find_bad_byte(text) is not None


def split_lines(text: str) -> list[str]:
    """Split at LF or CRLF, or at CR in a file without LF.

    Universal newlines would cut a crontab's command that passes a carriage return to ``tr``.
    """
    end = "\n" if "\n" in text else "\r"
    return [line.rstrip("\r") for line in text.split(end)]
