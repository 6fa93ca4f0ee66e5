"""Keeps a share that hangs from holding up the load of a configuration.

The limit travels in a context variable, so that it also covers the plugins' calls of ``read_text_file``.
"""

import errno
import threading
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager
from contextvars import Context, ContextVar
from typing import Any, Final

from msgspec import Struct, field

from cronstable.model.clock import Seconds
from cronstable.system.mounts import Mounts

TIMEOUT: Seconds = 5.0
NO_ANSWER: Final = "its mount does not answer"
"""The ``strerror`` of a read that timed out."""

type _Read = tuple[Callable[..., Any], tuple[Hashable, ...]]


class NoAnswer(TimeoutError):
    """A share has not answered a read in time, and has no earlier result for it."""


class _Share(Struct):
    """The unfinished reads of one mount, in order. ``is_late``: one has timed out, so the others do not wait."""

    reads: dict[_Read, Future[Any]] = field(default_factory=dict)
    is_late: bool = False


class ShareReads:
    """Reads from each share in one thread. It lasts as long as the daemon, and remembers the last result of a read."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._busy: dict[str, _Share] = {}
        self._results: dict[_Read, Any] = {}

    @contextmanager
    def limit(self) -> Iterator[dict[str, None]]:
        """Limit each ``read_in_time`` of this thread. The yielded keys are the paths that have not answered."""
        limit = _Limit(self, Mounts())
        token = _limit.set(limit)
        try:
            yield limit.unanswered
        finally:
            _limit.reset(token)

    def attempt(self, mount: str, read: _Read) -> Future[Any]:
        """Queue a read, and wait a limited time for it."""
        with self._lock:
            if (share := self._busy.get(mount)) is None:
                share = _Share()
                try:
                    threading.Thread(target=Context().run, args=(self._work, mount, share), daemon=True).start()
                except RuntimeError as error:
                    raise OSError(errno.EAGAIN, str(error)) from error
                self._busy[mount] = share
            future = share.reads.setdefault(read, Future())
        if not share.is_late:
            share.is_late = not wait([future], TIMEOUT).done
        return future

    def wait_again(self) -> None:
        """Give each late share the full time at its next read."""
        with self._lock:
            for share in self._busy.values():
                share.is_late = False

    def recall(self, read: _Read) -> Any:
        """Return the last result of a read, or raise ``NoAnswer``."""
        if read not in self._results:
            raise NoAnswer(errno.ETIMEDOUT, NO_ANSWER)
        return self._results[read]

    def _work(self, mount: str, share: _Share) -> None:
        while True:
            with self._lock:
                if not share.reads:
                    del self._busy[mount]
                    return
                read = next(iter(share.reads))
            call, args = read
            try:
                self._results[read] = call(*args)
            except Exception as error:  # noqa: BLE001 - it is raised in the thread that waits
                self._take(share, read).set_exception(error)
            else:
                self._take(share, read).set_result(self._results[read])

    def _take(self, share: _Share, read: _Read) -> Future[Any]:
        with self._lock:
            return share.reads.pop(read)


class _Limit(Struct):
    reads: ShareReads
    mounts: Mounts
    unanswered: dict[str, None] = field(default_factory=dict)


_limit: Final[ContextVar[_Limit | None]] = ContextVar("limit", default=None)


def read_in_time[T](call: Callable[..., T], path: str, *args: Hashable) -> T:
    """Return ``call(path, *args)``.

    Within ``ShareReads.limit``, a share that is late gives the call's last result, or else ``NoAnswer``.
    """
    limit = _limit.get()
    shared = None if limit is None else limit.mounts.find_share(path)
    if limit is None or shared is None:
        return call(path, *args)
    read = (call, (path, *args))
    future = limit.reads.attempt(shared.mount, read)
    result: T
    if future.done():
        result = future.result()
    else:
        limit.unanswered[path] = None
        result = limit.reads.recall(read)
    return result


def check_in_time(check: Callable[[str], object], path: str) -> bool:
    """Return whether a path passes a check. A path that has never answered passes."""
    try:
        return bool(read_in_time(check, path))
    except OSError:
        return True
