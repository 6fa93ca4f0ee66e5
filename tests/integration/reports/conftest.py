"""Real daemons, and SMTP and HTTP servers that receive their reports."""

import asyncio
import os
import signal
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from email import message_from_bytes, policy
from email.message import EmailMessage
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, cast

import pytest
import trustme
import yaml
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session

from tests.integration.forks import Fork

CASES = Path(__file__).parents[2] / "cases"
WAIT_TIMEOUT = 60.0
"""Timeout of every wait in seconds, long enough for a busy machine."""


def until(condition: Callable[[], object], what: Callable[[], object]) -> None:
    """Wait for a condition. On timeout, fail with the description from ``what``."""
    deadline = time.monotonic() + WAIT_TIMEOUT
    pause = threading.Event()
    while not condition():
        assert time.monotonic() < deadline, what()
        pause.wait(0.02)


@pytest.fixture
def wait_until() -> Callable[[Callable[[], object], Callable[[], object]], None]:
    """``until`` for test modules."""
    return until


@pytest.fixture
def case() -> Callable[[str], dict[str, Any]]:
    """A case by its file's name."""
    return lambda name: cast("dict[str, Any]", yaml.safe_load((CASES / f"{name}.yaml").read_text("utf-8")))


# -- daemons ----------------------------------------------------------------------------------------------------------


@dataclass
class Daemon:
    """A daemon process. ``text`` is its stderr so far."""

    process: subprocess.Popen[bytes] | Fork
    path: Path
    stderr: Path

    @property
    def text(self) -> str:
        return self.stderr.read_text("utf-8", errors="replace")

    @property
    def log(self) -> list[str]:
        return self.text.splitlines()

    def wait_for(self, text: str) -> None:
        until(lambda: text in self.text, lambda: self.text)

    def reload(self, config: str) -> None:
        """Replace the daemon's configuration."""
        self.path.write_text(config, encoding="utf-8")
        self.process.send_signal(signal.SIGHUP)

    def stop(self) -> int:
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        return self.process.wait(WAIT_TIMEOUT)


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Callable[..., Daemon]]:
    """``daemon(yaml text, level="INFO", may_fork=True, **environment)``; stopped at the end whatever happens."""
    started: list[Daemon] = []

    def start(config: str, *, level: str = "INFO", may_fork: bool = True, **environment: str) -> Daemon:
        path = tmp_path / f"cronstable-{len(started)}.yaml"
        path.write_text(config, encoding="utf-8")
        stderr = path.with_suffix(".log")
        arguments, env = ["-c", str(path), "-l", level], os.environ | environment
        with stderr.open("wb") as log:
            if may_fork:
                process = Fork(arguments, stdout=os.devnull, stderr=stderr, env=env)
            else:
                command = [sys.executable, "-m", "cronstable", *arguments]
                process = subprocess.Popen(
                    command, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=log
                )
        started.append(Daemon(process, path, stderr))
        return started[-1]

    yield start
    for instance in started:
        if instance.process.poll() is None:
            instance.process.kill()
        instance.process.wait(WAIT_TIMEOUT)
        # Shown by pytest when the test failed.
        print(instance.text)


# -- mail -------------------------------------------------------------------------------------------------------------


class MailServer:
    """An SMTP handler that records mails, commands and login credentials."""

    def __init__(self) -> None:
        self.mails: list[EmailMessage] = []
        self.receivers: list[list[str]] = []
        self.commands: list[str] = []
        self.logins: list[tuple[bytes, bytes]] = []
        self.port = 0

    async def handle_EHLO(
        self, server: SMTP, session: Session, envelope: Envelope, hostname: str, responses: list[str]
    ) -> list[str]:
        self.commands.append("EHLO")
        session.host_name = hostname
        return responses

    def handle_STARTTLS(self, server: SMTP, session: Session, envelope: Envelope) -> bool:
        self.commands.append("STARTTLS")
        return True

    async def handle_RCPT(self, server, session, envelope, address, options) -> str:
        if address.startswith("gone@"):
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        assert isinstance(envelope.content, bytes)
        self.mails.append(message_from_bytes(envelope.content, policy=policy.default))
        self.receivers.append(list(envelope.rcpt_tos))
        return "250 taken"

    def authenticate(
        self, server: SMTP, session: Session, envelope: Envelope, mechanism: str, data: LoginPassword
    ) -> AuthResult:
        self.commands.append("AUTH")
        self.logins.append((data.login, data.password))
        return AuthResult(success=data.password == b"sesame street", handled=False)

    def arrived(self, count: int = 1) -> list[EmailMessage]:
        until(lambda: len(self.mails) >= count, lambda: (self.mails, self.commands))
        return self.mails


class ClosingController(Controller):
    """Closes the server-side connections that stay open after a failed TLS handshake."""

    def factory(self) -> SMTP:
        instance = cast("SMTP", super().factory())
        self.made = [*getattr(self, "made", []), instance]
        return instance

    def stop(self, no_assert: bool = False) -> None:
        asyncio.run_coroutine_threadsafe(self._close(), self.loop).result(WAIT_TIMEOUT)
        super().stop(no_assert)

    async def _close(self) -> None:
        for smtp in getattr(self, "made", []):
            for transport in (smtp.transport, smtp._original_transport):
                if transport is not None:
                    transport.abort()
        # A transport is closed by the loop, one round later.
        for _ in range(3):
            await asyncio.sleep(0)


@pytest.fixture
def authority(tmp_path: Path) -> tuple[trustme.CA, str]:
    """A certificate authority and the file that daemons trust it by."""
    ca = trustme.CA()
    path = tmp_path / "ca.pem"
    ca.cert_pem.write_to_path(str(path))
    return ca, str(path)


@pytest.fixture
def mail_server(
    authority: tuple[trustme.CA, str], free_ports: Callable[[int], list[int]]
) -> Iterator[Callable[..., MailServer]]:
    """``mail_server(starttls=..., tls=..., login=...)``: a server on a port of the loopback address."""
    controllers: list[Controller] = []

    def start(*, starttls: bool = False, tls: bool = False, login: bool = False, is_strict: bool = True) -> MailServer:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        authority[0].issue_cert("localhost", "127.0.0.1").configure_cert(context)
        server = MailServer()
        options: dict[str, Any] = {}
        if starttls:
            options |= {"tls_context": context, "require_starttls": is_strict}
        if login:
            # aiosmtpd recognizes only STARTTLS as TLS, and warns without it.
            options |= {"authenticator": server.authenticate, "auth_required": not tls, "auth_require_tls": not tls}
        (server.port,) = free_ports(1)
        controller = ClosingController(
            server, hostname="127.0.0.1", port=server.port, ssl_context=context if tls else None, **options
        )
        controller.start()
        controllers.append(controller)
        return server

    yield start
    for controller in controllers:
        controller.stop()


# -- HTTP -------------------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Request:
    """A request that the endpoint received."""

    method: str
    path: str
    headers: dict[str, str]
    body: bytes
    at: float


class Endpoint(ThreadingHTTPServer):
    """Answers by the first word of the path: ``ok``, ``busy`` (503 once), ``away`` (302), ``no`` (403), ``hang``.

    ``deleted`` gets the answer of healthchecks.io for a check that does not exist.
    """

    daemon_threads = True
    block_on_close = False

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests: list[Request] = []
        self.released = threading.Event()
        self.url = f"http://127.0.0.1:{self.server_address[1]}"

    def of(self, path: str) -> list[Request]:
        return [request for request in self.requests if request.path.startswith(path)]

    def arrived(self, count: int = 1, path: str = "/") -> list[Request]:
        until(lambda: len(self.of(path)) >= count, lambda: self.requests)
        return self.of(path)


class Handler(BaseHTTPRequestHandler):
    server: Endpoint

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        before = len(self.server.of(self.path))
        request = Request(self.command, self.path, dict(self.headers.items()), body, time.monotonic())
        self.server.requests.append(request)
        word = self.path.split("/")[1]
        if word == "hang":
            self.server.released.wait(WAIT_TIMEOUT * 2)
            return
        status = {"away": 302, "no": 403}.get(word, 200)
        if word == "busy" and before == 0:
            status = 503
        self.send_response(status)
        if status == 302:
            self.send_header("Location", f"{self.server.url}/ok/redirected")
        text = b"OK (not found)" if word == "deleted" else b""
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_PUT = do_GET = do_POST

    def log_message(self, format: str, *args: object) -> None:
        """Suppress the request log."""


@pytest.fixture
def endpoint() -> Iterator[Endpoint]:
    """An HTTP server on a port of the loopback address."""
    server = Endpoint()
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True)
    thread.start()
    yield server
    server.released.set()
    server.shutdown()
    thread.join(WAIT_TIMEOUT)
    server.server_close()
