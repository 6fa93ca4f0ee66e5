"""One process of OpenSSH's client, with a shell at its other end."""

import os
import re
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import anyio
from anyio.abc import Process
from anyio.streams.buffered import BufferedByteReceiveStream

from cronstable.api import RunnerUnavailable, Seconds, strip_controls

AUTHENTICATED: Final = "cronstable-authenticated"
READY: Final = "cronstable-ready"
EXIT_TIMEOUT: Final[Seconds] = 1.0
MAX_BYTES: Final = 1 << 16
MAX_REASON: Final = 300

_OPTIONS: Final = (
    "BatchMode=yes",
    "StrictHostKeyChecking=yes",
    "RequestTTY=no",
    "ForwardAgent=no",
    "ForwardX11=no",
    "ClearAllForwardings=yes",
    "ControlPath=none",
    "RemoteCommand=none",
    "LogLevel=ERROR",
    "PermitLocalCommand=yes",
    f"LocalCommand=echo {AUTHENTICATED}",
)
_SHELL: Final = str(Path(__file__).with_name("shell.sh"))
_VARIABLES: Final = {"SHELL": _SHELL if os.access(_SHELL, os.X_OK) else "/bin/sh", "SSH_ASKPASS_REQUIRE": "never"}
"""``LocalCommand`` and ``ProxyJump`` run in ``$SHELL``, which is ``nologin`` for a service's account."""
_LOGIN: Final = (
    "exec /bin/sh -c 'read cronstable_login _ </proc/uptime; export cronstable_login; "
    f"echo; echo {READY}; exec /bin/sh'"
)
"""Works in any login shell. The blank line ends whatever that shell has printed."""
_NOISE: Final = re.compile(
    r"^(kex_exchange_identification|ssh: connect to host \S+ port \d+|ssh|\S+@\S+): |.* by UNKNOWN port.*"
)


class Connection:
    """A login. The caller limits the time of each read and write."""

    def __init__(self, process: Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        self._process, self._input, self._errors = process, process.stdin, process.stderr
        self._output = BufferedByteReceiveStream(process.stdout)
        self._skipped = b""  # the last line since an answer, with which ``nologin`` gives its reason

    @classmethod
    async def open(cls, target: str, config_file: str | None, environ: Mapping[str, str]) -> Connection:
        """Start the client. Its own session keeps it and its jump hosts from the daemon's terminal."""
        config = () if config_file is None else ("-F", config_file)
        argv = ("ssh", *config, *(f"-o{option}" for option in _OPTIONS), "--", target, _LOGIN)
        try:
            # A cancelled call would hide whether the client has logged in.
            with anyio.CancelScope(shield=True):
                process = await anyio.open_process(argv, env={**environ, **_VARIABLES}, start_new_session=True)
        except FileNotFoundError:
            raise RunnerUnavailable("the daemon's PATH has no `ssh`, so install openssh-client") from None
        except OSError as error:
            raise RunnerUnavailable(f"the daemon cannot run `ssh`: {error.strerror}") from None
        return cls(process)

    async def send(self, data: bytes) -> None:
        """Write to the shell. A broken connection shows at the next read."""
        with suppress(OSError, anyio.BrokenResourceError, anyio.ClosedResourceError):
            await self._input.send(data)

    async def expect(self, *words: str) -> tuple[str, str]:
        """Skip to a line that begins with one of ``words``. Return that word and the rest, or blanks at the end."""
        while True:
            try:
                line = await self._output.receive_until(b"\n", MAX_BYTES)
            except anyio.DelimiterNotFound:
                line = await self._output.receive()
            except anyio.IncompleteRead:
                return "", ""
            word, _, rest = line.decode(errors="replace").partition(" ")
            if word in words:
                self._skipped = b""
                return word, rest
            self._skipped = line.strip() or self._skipped

    async def read_answer(self, *words: str) -> str:
        """Return the rest of the next line that begins with one of ``words``, or raise ``RunnerUnavailable``."""
        word, rest = await self.expect(*words)
        if not word:
            raise RunnerUnavailable(await self.read_error())
        return rest

    async def receive(self, length: int) -> bytes:
        """Return ``length`` bytes, or raise ``RunnerUnavailable``."""
        try:
            return await self._output.receive_exactly(length)
        except anyio.IncompleteRead:
            raise RunnerUnavailable(await self.read_error()) from None

    @contextmanager
    def limit_silence(self, heartbeat: Seconds) -> Iterator[None]:
        """Raise ``RunnerUnavailable`` if the block takes far longer than two heartbeats."""
        with anyio.move_on_after(2 * heartbeat + 3) as scope:
            yield
        if scope.cancelled_caught:
            raise RunnerUnavailable("the connection has gone silent")

    async def read_error(self) -> str:
        """Return the last words of a client that has ended."""
        text = self._skipped + b"\n"
        with anyio.move_on_after(EXIT_TIMEOUT):
            async for data in self._errors:
                text = (text + data)[-MAX_BYTES:]
        if b"kex_exchange_identification" in text:  # The client had a connection, so a failed one is its proxy's.
            text = text.replace(b"ssh: connect to host", b"jump host")
        lines = (_NOISE.sub("", line).strip(" .") for line in text.decode(errors="replace").splitlines())
        last_lines = [line for line in lines if line][-3:]
        return shorten(", ".join(last_lines)) or "Connection closed"

    async def wait(self) -> int | None:
        """Give the client a moment to log out, so that sshd logs no broken connection. Return its exit code."""
        with anyio.move_on_after(EXIT_TIMEOUT):
            await self._process.wait()
        return self._process.returncode

    async def close(self) -> None:
        """End the client and its proxies, and release its pipes."""
        if self._process.returncode is None:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, signal.SIGKILL)
        with anyio.move_on_after(EXIT_TIMEOUT, shield=True):
            await self._process.aclose()


def shorten(text: str) -> str:
    """Return a text as one printable line of limited length."""
    line = " ".join(strip_controls(text).split())
    return line if len(line) <= MAX_REASON else line[: MAX_REASON - 3] + "..."
