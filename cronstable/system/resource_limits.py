"""Recognizes temporary errors of this machine: a limit of processes, threads, files or memory, and a failed import."""

import errno
import os
from collections.abc import Iterator
from typing import Final

from cronstable.plugin.contract.system import FileSystem

_ERRNOS: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.EAGAIN, errno.ENOMEM, errno.ENOBUFS})


def is_resource_limit(error: BaseException) -> bool:
    """Return True if a limit caused the error, or an error that led to it. ``raise ... from None`` hides nothing."""
    return any(map(_is_limit, _list_causes(error)))


def is_local_fault(error: BaseException) -> bool:
    """Return True for a limit, or for a failed import. An installer takes a library away for a moment."""
    return any(isinstance(cause, ImportError) or _is_limit(cause) for cause in _list_causes(error))


def _list_causes(error: BaseException) -> Iterator[BaseException]:
    """Yield the error, and each error that led to it."""
    waiting = [error]
    seen = set[int]()
    while waiting:
        error = waiting.pop()
        if id(error) in seen:
            continue
        yield error
        seen.add(id(error))
        waiting += [cause for cause in (error.__cause__, error.__context__) if cause is not None]
        waiting += error.exceptions if isinstance(error, BaseExceptionGroup) else ()


def _is_limit(error: BaseException) -> bool:
    match error:
        case OSError():
            return error.errno in _ERRNOS
        case RuntimeError():
            return "can't start new thread" in str(error)
        case ImportError():
            # The loader of an extension module gives only a text.
            return any(os.strerror(number) in str(error) for number in _ERRNOS)
    return isinstance(error, MemoryError)


def is_out_of_files(fs: FileSystem) -> bool:
    """Return True if no file can be opened now. Some libraries do not say why a connection has failed."""
    try:
        fs.close(fs.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        return _is_limit(error)
    return False
