"""Protocols through which plugins use randomness, threads, files, HTTP and processes."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from types import MappingProxyType
from typing import Protocol, runtime_checkable
lazy import ssl

from cronstable.model.clock import Seconds


class Rng(Protocol):
    """Randomness for jitter; never for secrets or identity."""

    def random(self) -> float:
        """Return a number in [0, 1)."""


class Ids(Protocol):
    """Unguessable identifiers: tokens, nonces, run ids."""

    def token(self, nbytes: int = 6) -> str:
        """Return ``nbytes`` random bytes as lower-case hex."""


class Threads(Protocol):
    """Worker threads that keep blocking calls off the event loop."""

    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        """Run ``call`` in a thread and return its result. Raise ``TimeoutError`` after ``timeout`` seconds.

        A call that timed out cannot be stopped and may still take effect. Each ``lane`` is a small pool of threads.
        A limited number of hung threads is replaced. Beyond that, new calls in the lane time out without starting.
        """


class FileSystem(Protocol):
    """The ``os`` functions that stores use. They block, so call them through ``Threads``.

    What root creates in a directory that only one other user may write to belongs to that user.
    """

    def open(self, path: str, flags: int, mode: int = 0o600) -> int: ...
    def read(self, fd: int, n: int) -> bytes: ...
    def write(self, fd: int, data: bytes) -> int: ...
    def fsync(self, fd: int) -> None: ...
    def close(self, fd: int) -> None: ...
    def lock(self, fd: int) -> bool:
        """Take an exclusive advisory lock without waiting; False when another descriptor has it."""

    def unlock(self, fd: int) -> None: ...
    def replace(self, source: str, target: str) -> None: ...
    def link(self, source: str, target: str) -> None: ...
    def unlink(self, path: str) -> None: ...
    def makedirs(self, path: str, mode: int = 0o700) -> None: ...
    def listdir(self, path: str) -> list[str]: ...
    def mtime(self, path: str) -> float: ...
    def inode(self, fd: int) -> tuple[int, int]:
        """Return the device and inode number, which identify a file on this machine while it is open."""

    def mounts(self) -> str | None:
        """Return the text of /proc/self/mounts, or None if the system has no such file."""


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A complete HTTP response. Header names are lower-case."""

    status: int
    headers: Mapping[str, str]
    content: bytes


class Http(Protocol):
    """An HTTP client that ignores the environment's proxies and credentials and does not follow redirects.

    Use it instead of a library, so that tests can replace it.
    Without ``tls``, it uses ``load_system_cas(with_certifi=True)``. See also ``with_proxy``.
    """

    # The daemon loads httpx only on first use.

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> HttpResponse:
        """Send a request and return the response. Raise ``OSError`` if no complete response arrives.

        ``TimeoutError`` means that ``timeout`` expired. ``ConnectionResetError`` means that the connection broke after
        sending began, so the server may have executed the request.
        """


@dataclass(frozen=True, slots=True)
class HttpStream:
    """A streaming HTTP response. ``lines`` yields lines without line endings. Header names are lower-case.

    Reading raises ``OSError`` if the connection breaks or a line exceeds 1 MiB. The reader must set its own timeout.
    """

    status: int
    headers: Mapping[str, str]
    lines: AsyncIterator[bytes]


@dataclass(frozen=True, slots=True)
class HttpByteStream(HttpStream):
    """An ``HttpStream`` that also offers its body as ``pieces``, without a limit on lines. Read only one of the two.

    ``pieces`` raises ``OSError`` if the body breaks off, and ``ValueError`` after a whole body that cannot be unpacked.
    """

    pieces: AsyncIterator[bytes]


@runtime_checkable
class HttpStreams(Protocol):
    """An ``Http`` client that can stream responses, such as a watch. Each stream occupies a pooled connection.

    The daemon's client can stream, but a fake need not. Check with ``isinstance`` and fall back to polling.
    """

    def stream(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> AbstractAsyncContextManager[HttpStream]:
        """Open a stream. Entering the context raises ``OSError`` if no response begins within ``timeout`` seconds."""


class HttpConnection(HttpStreams, Protocol):
    """One connection outside the client's pool, for one stream at a time. Its owner must close it.

    A stream reuses the socket if it has the same server and TLS context as the last one, and follows within a second.
    """

    async def close(self) -> None:
        """Close the socket, also in a cancelled task. The next stream opens a new one."""


@runtime_checkable
class HttpConnections(Protocol):
    """An ``Http`` client that offers connections outside its pool, so that many slow requests cannot fill the pool."""

    def create_connection(self) -> HttpConnection:
        """Return a connection. Its first stream opens the socket."""


@dataclass(frozen=True, slots=True)
class ProcessEnd:
    """The result of ``Processes.run``. ``exit_code`` is -N after signal N, and None if unknown.

    ``timed_out`` means that the timeout ended the process. ``output`` is the tail of its stdout and stderr.
    """

    exit_code: int | None
    timed_out: bool = False
    output: bytes = b""


class Processes(Protocol):
    """A runner of programs that never blocks the event loop."""

    async def run(
        self, argv: Sequence[str], *, env: Mapping[str, str] = MappingProxyType({}), timeout: Seconds
    ) -> ProcessEnd:
        """Run ``argv`` in a new session with empty stdin. ``env`` extends the daemon's environment.

        A timeout or cancellation ends the program and its descendants. Raise ``OSError`` if it cannot start.
        """


@runtime_checkable
class UserProcesses(Protocol):
    """A ``Processes`` that can run a program as a job's user."""

    async def run_as(
        self, user: str | int | None, argv: Sequence[str], *, env: Mapping[str, str], timeout: Seconds
    ) -> ProcessEnd:
        """Like ``run``, but as ``user``, in ``/``, and with the variables of ``inheritEnvironment: false``.

        None is the daemon's user. Raise ``OSError`` also if the node lacks the user, or cannot become that user.
        """


class Started(Protocol):
    """The object through which a ``run`` coroutine signals readiness (an ``anyio.abc.TaskStatus``)."""

    def started(self, value: None = None) -> None:
        """Signal that the task is ready, so that its caller can continue."""
