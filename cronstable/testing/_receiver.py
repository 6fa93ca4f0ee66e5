"""The receiver of the notifier contract, and the HTTP server in front of it."""

import gzip
import json
import re
import threading
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final
from urllib.parse import parse_qs, urlsplit

from cronstable.testing._messages import FORGED

LONGEST_SILENCE: float = 20.0
"""Real seconds after which a silent receiver gives up. Only a notifier that hangs waits so long."""
SECRET: Final = "5ec2e70f7b3c4a1d9e8f6a5b4c3d2e1f"
_MOVED: Final = "/moved"
"""A redirect leads to the same path below this one."""


def has_secret(text: str) -> bool:
    """Return True if the text has the secret, as it is or in the credentials of HTTP Basic authentication."""
    for login in re.findall(r"Basic ([\w+/=]+)", text):
        with suppress(ValueError):  # The word may be ordinary text.
            text += b64decode(login).decode()
    return SECRET in text


class Mode(Enum):
    """What the receiver does with a message. The value completes "the receiver ..."."""

    ACCEPTING = "accepts"
    BUSY = "is busy (503)"
    REFUSING = "refuses for good (403)"
    DROPPING = "drops the connection"
    SILENT = "does not answer"


@dataclass(frozen=True, slots=True)
class Status:
    """A further answer, which only the kit's HTTP server gives. ``is_temporary`` is None if a retry is optional."""

    code: int
    is_temporary: bool | None
    retry_after: str | None = None

    @property
    def is_redirect(self) -> bool:
        return self.code < 400

    @property
    def value(self) -> str:
        """The end of "the receiver ...", as for a ``Mode``."""
        header = "" if self.retry_after is None else " with Retry-After"
        return f"{'redirects with' if self.is_redirect else 'answers'} {self.code}{header}"


class Receiver:
    """Records what arrives, from any thread. ``flaws`` describes each malformed HTTP request.

    ``requests`` has the method, the path and the body of each request to the kit's HTTP server.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Prepare for a new test."""
        self.mode: Mode | Status = Mode.ACCEPTING
        self.requests: list[tuple[str, str, str]] = []
        self.texts: list[str] = []
        self.flaws: list[str] = []
        self.on_silence: Callable[[], object] = lambda: None
        self.released = threading.Event()
        self.has_waited_in_vain = False

    def receive(self, text: str) -> int:
        """Implement ``NotifierHarness.receive``."""
        mode, released = self.mode, self.released  # The test may go on meanwhile.
        self.texts.append(text)
        if isinstance(mode, Status):
            return 200  # An author's server knows only three statuses. The kit's own server looks at the mode.
        if mode is Mode.SILENT:
            self.on_silence()
            if not released.wait(LONGEST_SILENCE):
                self.has_waited_in_vain = True
        if mode in (Mode.SILENT, Mode.DROPPING):
            raise ConnectionResetError("the receiver has dropped the connection")
        return {Mode.ACCEPTING: 200, Mode.BUSY: 503, Mode.REFUSING: 403}[mode]

    def has_followed_redirect(self) -> bool:
        """Return True if a request has come to the new address, with the method and the body that it had before."""
        return any((method, _MOVED + path, body) in self.requests for method, path, body in self.requests)

    def count_copies(self) -> int:
        """Return how often the most frequent POST has arrived. HTTP lets a client repeat GET, PUT and DELETE."""
        posts = [request for request in self.requests if request[0] == "POST"]
        return max(map(posts.count, posts), default=0)


class _Server(ThreadingHTTPServer):
    def __init__(self, receiver: Receiver, answer: tuple[int, bytes]) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.receiver = receiver
        self.answer = answer


class _Handler(BaseHTTPRequestHandler):
    server: _Server

    def handle(self) -> None:
        with suppress(ConnectionError):  # Either side may drop the connection.
            super().handle()

    def do_POST(self) -> None:
        body = self._read_body().decode(errors="replace")
        receiver = self.server.receiver
        receiver.flaws += self._find_flaws(body)
        receiver.requests.append((self.command, self.path, body))
        mode, headers = receiver.mode, {}
        status = receiver.receive(f"{self.path}\n{self.headers}{body}")
        if isinstance(mode, Status) and not self.path.startswith(f"{_MOVED}/"):
            status, headers = mode.code, self._make_headers(mode)
        if status == 200:
            status, content = self.server.answer
        else:
            # Real services quote the credentials or the URL in their error pages.
            content = f"cannot serve {SECRET}".encode()
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("Content-Type", "application/json" if content.startswith(b"{") else "text/plain")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_PATCH = do_DELETE = do_POST

    def _make_headers(self, status: Status) -> dict[str, str]:
        if status.is_redirect:
            return {"Location": f"http://127.0.0.1:{self.server.server_port}{_MOVED}{self.path}"}
        return {} if status.retry_after is None else {"Retry-After": status.retry_after}

    def _read_body(self) -> bytes:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Transfer-Encoding") == "chunked":
            while size := int(self.rfile.readline(), 16):
                body += self.rfile.read(size)
                self.rfile.readline()
            self.rfile.readline()
        return gzip.decompress(body) if self.headers.get("Content-Encoding") == "gzip" else body

    def _find_flaws(self, body: str) -> Iterator[str]:
        kind = self.headers.get_content_type()
        if FORGED in self.headers:
            yield "its text has added a header. Keep line breaks out of headers"
        fields = parse_qs(urlsplit(self.path).query)
        if kind == "application/x-www-form-urlencoded":
            fields |= parse_qs(body)
        if FORGED in fields:
            yield "its text has added a field to the query or the form. Use urllib.parse.urlencode"
        if kind == "application/json" and body:
            keys: set[str] = set()
            try:
                json.loads(body, object_hook=keys.update)
            except ValueError:
                yield "the body is not valid JSON. Build it with json.dumps"
            if FORGED in keys:
                yield "its text has added a key to the JSON. Build the body with json.dumps"

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing, because a request's path may hold the secret."""


@contextmanager
def serve_http(receiver: Receiver, answer: tuple[int, bytes]) -> Iterator[str]:
    """Serve on the loopback address, and yield ``host:port``. An accepted request gets ``answer``."""
    with _Server(receiver, answer) as server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            receiver.released.set()
            server.shutdown()
