"""One process of OpenSSH's client, with a shell at its other end."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Mapping
from contextlib import suppress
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
_VARIABLES: Final = {"SHELL": "/bin/sh", "SSH_ASKPASS_REQUIRE": "never"}
"""``LocalCommand`` and ``ProxyJump`` run in ``$SHELL``, which is ``nologin`` for a service's account."""
_LOGIN: Final = (
    "exec /bin/sh -c 'read cronstable_login _ </proc/uptime; export cronstable_login; "
    f"echo; echo {READY}; exec /bin/sh'"
)
"""Works in any login shell. The blank line ends whatever that shell has printed."""
_NOISE: Final = re.compile(
    r"^(kex_exchange_identification|ssh: connect to host \S+ port \d+|ssh): |.* by UNKNOWN port.*"
)


class Connection:
    """A login. The caller limits the time of each read and write."""

    def __init__(self, process: Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        self._process, self._input, self._errors = process, process.stdin, process.stderr
        self._output = BufferedByteReceiveStream(process.stdout)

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
        with suppress(anyio.BrokenResourceError, OSError):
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
                return word, shorten(rest)

    async def receive(self, limit: int) -> bytes:
        """Return up to ``limit`` bytes, or none at the end."""
        try:
            return await self._output.receive(min(limit, MAX_BYTES))
        except anyio.EndOfStream:
            return b""

    async def read_error(self) -> str:
        """Return the last words of a client that has ended."""
        text = b""
        with anyio.move_on_after(EXIT_TIMEOUT):
            async for data in self._errors:
                text = (text + data)[-MAX_BYTES:]
        lines = (_NOISE.sub("", line).strip(" .") for line in text.decode(errors="replace").splitlines())
        return shorten(", ".join([line for line in lines if line][-3:])) or "Connection closed"

    async def wait(self) -> None:
        """Give the client a moment to log out, so that sshd logs no broken connection."""
        with anyio.move_on_after(EXIT_TIMEOUT):
            await self._process.wait()

    async def abort(self) -> bool:
        """End a login. Return True if it got through at the last moment, and may have run another program."""
        self._kill()
        with anyio.move_on_after(EXIT_TIMEOUT):
            return bool((await self.expect(AUTHENTICATED))[0]) and not (await self.expect(READY))[0]
        return True

    def _kill(self) -> None:
        """End the client and its proxies. What it has printed can still be read."""
        if self._process.returncode is None:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, signal.SIGKILL)

    async def close(self) -> None:
        """End the client, and release its pipes."""
        self._kill()
        with anyio.move_on_after(EXIT_TIMEOUT, shield=True):
            await self._process.aclose()


def shorten(text: str) -> str:
    """Return a text as one printable line of limited length."""
    line = " ".join(strip_controls(text).split())
    return line if len(line) <= MAX_REASON else line[: MAX_REASON - 3] + "..."
