"""Protocols through which plugins use randomness, threads, files, HTTP and processes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from types import MappingProxyType
from typing import TYPE_CHECKING, Protocol, TypeVar, runtime_checkable

from cronstable.model.clock import Seconds

if TYPE_CHECKING:
    import ssl


T = TypeVar("T")


class Rng(Protocol):
    """Randomness for jitter; never for secrets or identity."""

    def random(self) -> float:
        """A number in [0, 1)."""
        ...


class Ids(Protocol):
    """Unguessable identifiers: tokens, nonces, run ids."""

    def token(self, nbytes: int = 6) -> str:
        """``nbytes`` of fresh randomness as lower-case hex."""
        ...


class Threads(Protocol):
    """Blocking calls off the event loop."""

    async def run(self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        """Run ``call`` in a thread and return its result.

        Raises ``TimeoutError`` when it does not end within ``timeout`` seconds. The call is then abandoned, not stopped
        (a hung mount cannot be interrupted), and may still take effect. A lane runs a few calls at once; while it
        is full of hung calls, new ones time out without having started.
        """
        ...


class FileSystem(Protocol):
    """The calls of ``os`` that stores use, under their own names. Blocking: call them through ``Threads``."""

    def open(self, path: str, flags: int, mode: int = 0o600) -> int: ...
    def read(self, fd: int, n: int) -> bytes: ...
    def write(self, fd: int, data: bytes) -> int: ...
    def fsync(self, fd: int) -> None: ...
    def close(self, fd: int) -> None: ...
    def lock(self, fd: int) -> bool:
        """Take an exclusive advisory lock without waiting; False when another descriptor has it."""
        ...

    def unlock(self, fd: int) -> None: ...
    def replace(self, source: str, target: str) -> None: ...
    def link(self, source: str, target: str) -> None: ...
    def unlink(self, path: str) -> None: ...
    def makedirs(self, path: str, mode: int = 0o700) -> None: ...
    def listdir(self, path: str) -> list[str]: ...
    def mtime(self, path: str) -> float: ...
    def inode(self, fd: int) -> tuple[int, int]:
        """Device and number of an open file. While it is open, no other file of this machine has the same."""
        ...

    def mounts(self) -> str | None:
        """The text of /proc/self/mounts, or None where there is none."""
        ...


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A complete answer; ``headers`` have lower-case names."""

    status: int
    headers: Mapping[str, str]
    content: bytes


class Http(Protocol):
    """An HTTP client. Proxies and credentials of the environment are not used, redirects are not followed."""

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
        """One exchange. Raises ``OSError`` when no complete answer came.

        ``TimeoutError``: not within ``timeout`` seconds. ``ConnectionResetError``: the connection broke when the
        request had been sent, at least in part: it may have been carried out.
        """
        ...


@dataclass(frozen=True, slots=True)
class HttpStream:
    """An answer that is still coming; ``lines`` are its lines as they arrive, without their ends.

    Reading them raises ``OSError`` when the connection breaks or a line is longer than 1 MiB, and never by itself when
    nothing comes: bound the wait. ``headers`` have lower-case names.
    """

    status: int
    headers: Mapping[str, str]
    lines: AsyncIterator[bytes]


@runtime_checkable
class HttpStreams(Protocol):
    """Optional side of ``Http``: answers without an end, such as a watch. The daemon's client has it."""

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
        """Begin an exchange; entering raises ``OSError`` when no answer began within ``timeout`` seconds."""
        ...


@dataclass(frozen=True, slots=True)
class ProcessEnd:
    """How a process of ``Processes`` ended. ``exit_code``: -N after signal N, None when it is not known.

    ``timed_out``: it was ended because its time was up. ``output``: the tail of what it wrote to stdout and stderr.
    """

    exit_code: int | None
    timed_out: bool = False
    output: bytes = b""


class Processes(Protocol):
    """Runs programs for plugins: never blocking the loop, never leaving a process behind."""

    async def run(
        self, argv: Sequence[str], *, env: Mapping[str, str] = MappingProxyType({}), timeout: Seconds
    ) -> ProcessEnd:
        """Run ``argv`` in a session of its own, ``env`` on top of the daemon's environment, stdin empty.

        After ``timeout`` seconds, and when the caller is cancelled, its whole process group is ended. Raises
        ``OSError`` when it cannot be started.
        """
        ...


class Started(Protocol):
    """What a ``run`` coroutine is given to say that it is ready (an ``anyio.abc.TaskStatus``)."""

    def started(self, value: None = None) -> None:
        """Ready: whoever started this may go on."""
        ...
