"""Runs blocking file operations in threads, with a timeout, lock polling and recovery from transient errors."""

import errno
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct

from cronstable.api import Seconds, StoreUnavailable
from cronstable_fs import disk
from cronstable_fs.layout import LockedPaths
from cronstable_fs.locked_file import BUSY, Attempt, LockLostError, Section, TooLateError
from cronstable_fs.mounts import check_shared
from cronstable_fs.store_files import StoreFiles
lazy from cronstable.api import Host

LOCK_POLL_INTERVAL: Final = 0.02
"""Seconds between tries for a busy lock. A healthy node holds the lock for a few milliseconds."""
_BARE_MOUNT_POINT: Final = frozenset({errno.ENOENT, errno.EACCES, errno.EPERM, errno.EROFS})
"""The errors of a directory on which nothing is mounted."""

type _Failure = OSError | LockLostError | TooLateError


class _Failed(Struct, frozen=True):
    """An error from a worker thread. It is returned, not raised, so that ETIMEDOUT is not mistaken for a timeout."""

    error: _Failure


class Access:
    """Runs the file operations of one store. Its coroutines raise only ``StoreUnavailable``.

    Missing ``directories`` are created, but a ``root`` that disappears is not recreated. Pass ``created`` if the caller
    does the initial creation. Each call may take ``op_timeout`` seconds. ``acquisitions`` counts the locks taken, and
    ``waited`` the seconds spent waiting for them. The operations must use ``fs``. With ``expects_share``, an error that
    a missing mount can cause says so.
    """

    def __init__(
        self,
        host: Host,
        root: str,
        directories: tuple[str, ...],
        *,
        op_timeout: Seconds,
        lane: str,
        platform: str,
        created: bool = False,
        expects_share: bool = False,
    ) -> None:
        self.fs = StoreFiles(host.fs, host.clock, root, platform)
        self.platform = platform
        self._host = host
        self._root = root
        self._directories = directories
        self._op_timeout = op_timeout
        self._lane = lane
        self._created = created
        self._expects_share = expects_share
        self.acquisitions = 0
        self.waited: Seconds = 0.0

    async def run_locked[R](self, operation: str, paths: LockedPaths, body: Callable[[Section], R]) -> R:
        """Run ``body`` under the lock of ``paths``, retrying busy locks and transient errors until the timeout.

        ``body`` may run more than once, so it must recognise its own earlier write.
        """
        deadline = self._host.clock.now().boot + self._op_timeout
        written = refused = False
        retries_left = disk.STALE_RETRIES
        while True:
            attempt = Attempt(self._host.clock, deadline)
            section = Section(self.fs, paths, attempt, self._host.ids.token(), self.platform)
            try:
                result = await self._run_in_thread(partial(section.run, body), deadline)
            except TimeoutError:
                result = _Failed(TooLateError())
            finally:
                # Also on cancellation: a thread that resumes late must not write.
                attempt.abandoned = True
            written = written or attempt.written
            if not isinstance(result, _Failed):
                self.acquisitions += result is not BUSY
            elif isinstance(result.error, LockLostError):
                self.acquisitions += 1
            if result is BUSY:
                refused = True
                await self._wait_for_lock(operation, paths.file, deadline, written)
            elif not isinstance(result, _Failed):
                return result
            elif isinstance(result.error, TooLateError) and refused and not written:
                # The mount did answer: it reported a busy lock, and only the last try timed out.
                raise self._build_busy_error(operation, paths.file, written)
            else:
                retries_left -= 1
                await self._recover(operation, paths.file, result.error, retries_left, written)

    async def run_unlocked[R](self, operation: str, path: str, call: Callable[[], R]) -> R:
        """Run a read or a cleanup once, without a lock."""
        return await self.run_attempt(operation, path, lambda attempt: call())

    async def run_attempt[R](self, operation: str, path: str, call: Callable[[Attempt], R]) -> R:
        """Run ``call`` once, without a lock. It must call ``Attempt.commit`` before it makes a write visible."""
        deadline = self._host.clock.now().boot + self._op_timeout
        attempt = Attempt(self._host.clock, deadline)
        try:
            result = await self._run_in_thread(lambda: call(attempt), deadline)
        except TimeoutError:
            attempt.abandoned = True
            raise self._build_timeout_error(operation, path, attempt.written) from None
        finally:
            attempt.abandoned = True
        if not isinstance(result, _Failed):
            return result
        error = result.error
        detail = self._describe(error) if isinstance(error, OSError) else type(error).__name__
        raise self._build_error(operation, path, detail, attempt.written)

    def make_directories(self) -> None:
        """Create the store's directories, including the root. Blocks, and raises ``OSError``."""
        self.fs.check_mount()
        for directory in self._directories:
            self._make_directory(directory)
        self._created = True

    def _make_directory(self, directory: str) -> None:
        """Create a directory. Retry the errors that occur when several hosts start at once.

        Stale caches cause EEXIST and ESTALE. ENOENT means that GlusterFS has undone the mkdir of a new parent.
        """
        for last in (False,) * (disk.STALE_RETRIES - 1) + (True,):
            try:
                self.fs.makedirs(directory, 0o700)
                return
            except FileExistsError:
                if last:
                    self.fs.listdir(directory)
            except OSError as error:
                if error.errno not in (errno.ESTALE, errno.ENOENT) or last:
                    raise

    def restore_directories(self) -> None:
        """Recreate missing directories below the root. Blocks, and raises ``OSError`` if the root is missing.

        A missing root can mean an unmounted share. Recreating it would give each host a separate, local store.
        """
        self.fs.listdir(self._root)
        self.make_directories()

    async def _recover(self, operation: str, path: str, error: _Failure, retries_left: int, written: bool) -> None:
        """Return if a retry may succeed. Otherwise raise ``StoreUnavailable``."""
        if isinstance(error, LockLostError):
            if error.written or retries_left < 0:
                raise self._build_error(operation, path, "the file server lost the lock during a write", written)
        elif isinstance(error, TooLateError):
            raise self._build_timeout_error(operation, path, written)
        elif error.errno == errno.ENOENT and retries_left >= 0:
            await self.run_unlocked(operation, path, self.restore_directories)
        elif error.errno != errno.ESTALE or retries_left < 0:
            raise self._build_error(operation, path, self._describe(error), written)

    async def _run_in_thread[R](self, call: Callable[[], R], deadline: float) -> R | _Failed:
        """Run ``call`` in a thread and return its result or error. Raise ``TimeoutError`` at the deadline."""

        def catch_errors() -> R | _Failed:
            try:
                self.fs.check_mount_if_due()
                if not self._created:
                    self.make_directories()
                return call()
            except (OSError, LockLostError, TooLateError) as error:
                return _Failed(error)

        left = deadline - self._host.clock.now().boot
        if left <= 0:
            raise TimeoutError
        return await self._host.threads.run(catch_errors, timeout=left, lane=self._lane)

    async def _wait_for_lock(self, operation: str, path: str, deadline: float, written: bool) -> None:
        clock = self._host.clock
        pause = LOCK_POLL_INTERVAL * (1 + self._host.rng.random())
        if clock.now().boot + pause >= deadline:
            raise self._build_busy_error(operation, path, written)
        since = clock.now().boot
        try:
            await clock.sleep(pause)
        finally:
            self.waited += clock.now().boot - since

    def _describe(self, error: OSError) -> str:
        if self._expects_share and error.errno in _BARE_MOUNT_POINT and (missing := check_shared(self.fs.mount)):
            return f"{missing} {disk.describe(error)}"
        if error.errno == errno.EACCES:
            return f"{disk.describe(error)}; use the directory as its owner, or change that with `chown -R`"
        return disk.describe(error)

    def _build_busy_error(self, operation: str, path: str, written: bool) -> StoreUnavailable:
        cause = "a node is dead or frozen while holding it, or its mount hangs"
        detail = f"the lock was not free for {self._op_timeout:g} s: {cause}"
        return self._build_error(operation, path, detail, written)

    def _build_error(self, operation: str, path: str, detail: str, ambiguous: bool) -> StoreUnavailable:
        return StoreUnavailable(f"{operation}: {detail} ({path})", ambiguous=ambiguous)

    def _build_timeout_error(self, operation: str, path: str, ambiguous: bool) -> StoreUnavailable:
        return self._build_error(operation, path, f"no answer from the mount within {self._op_timeout:g} s", ambiguous)
