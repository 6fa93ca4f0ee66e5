"""Replaces crontabs: all of them, or none."""

import errno
import os
import signal
import stat
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from msgspec import Struct


class Edit(Struct, frozen=True):
    """A file, the content that it must still have, and its new content."""

    file: str
    old: bytes
    new: bytes


def apply_edits(edits: Sequence[Edit]) -> None:
    """Replace all files, or raise ``OSError`` with the name of one and change none.

    The copies for both directions are written first, so a full disk cannot keep a file from being restored. A power cut
    between two files leaves a part replaced. The same command then does the rest.
    """
    with _hold_signals(), ExitStack() as copies:
        prepared = []
        for edit in edits:
            with _name_errors(edit.file):
                file = os.path.realpath(edit.file)  # Renaming would replace a link.
                prepared.append((edit, file, _copy(file, edit.new, copies), _copy(file, edit.old, copies)))
        with ExitStack() as undo:
            for edit, file, new, old in prepared:
                with _name_errors(edit.file):
                    if Path(file).read_bytes() != edit.old:
                        raise OSError(errno.EBUSY, "it has just been edited")
                    # Cron notices a new file in its folder, but not always an edit in place.
                    os.replace(new, file)
                undo.callback(os.replace, old, file)
            undo.pop_all()


def _copy(file: str, content: bytes, copies: ExitStack) -> str:
    """Write a file beside ``file`` with its owner, mode and labels. No cron reads a name that begins with a dot."""
    info = os.stat(file)
    descriptor, path = tempfile.mkstemp(prefix=".cronstable-", dir=os.path.dirname(file))
    copies.callback(Path(path).unlink, missing_ok=True)
    with open(descriptor, "wb") as copy:
        copy.write(content)
        copy.flush()
        os.fchown(descriptor, info.st_uid, info.st_gid)
        os.fchmod(descriptor, stat.S_IMODE(info.st_mode))
        with suppress(OSError):  # Not every file system has extended attributes.
            for name in os.listxattr(file):
                os.setxattr(descriptor, name, os.getxattr(file, name))
        os.fsync(descriptor)
    return path


@contextmanager
def _name_errors(file: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise OSError(error.errno, error.strerror, file) from None


@contextmanager
def _hold_signals() -> Iterator[None]:
    """Let Ctrl-C or a lost connection end the process only afterwards."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
