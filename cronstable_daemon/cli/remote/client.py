"""A blocking HTTP client for the API of a running node."""

import base64
import http.client
import json
import re
import socket
import ssl
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any, Final, TypeGuard, cast
from urllib.parse import quote, unquote_to_bytes, urlsplit

import click
from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.job import Json
from cronstable.system.keepalive import list_keepalive_options
from cronstable.system.text_files import read_leniently
from cronstable.system.tls.trust import UNKNOWN_ISSUER, describe_cas, load_system_cas
from cronstable_daemon.cli.remote.refusals import is_about_node, read_job, read_refusal, word_refusal
from cronstable_daemon.http_api.common import Answer, ErrorJson
from cronstable_daemon.http_api.runs import RunRowJson, RunsJson
lazy from cronstable_daemon.http_api.events import LogEndJson, LogGapJson, LogStartJson, UnfinishedJson
lazy from cronstable_daemon.http_api.logs import LogLineJson

NODE_TIMEOUT: Final[Seconds] = 10.0
"""Socket timeout of a query, in seconds."""
ACTION_TIMEOUT: Final[Seconds] = 40.0
"""Socket timeout of an action, in seconds. The node itself gives up after 30 s and answers 504."""
STREAM_TIMEOUT: Final[Seconds] = 45.0
"""Seconds without data after which an event stream times out. The node sends a keep-alive every 15 s."""
MAX_RESPONSE_BYTES: Final = 64 << 20
"""Maximum bytes read from a response. The largest real response, 10,000 decisions, has a few MiB."""
MAX_TOKEN_BYTES: Final = 64 << 10
"""Maximum bytes read from a token file, which could be an endless device such as /dev/zero."""
MAX_CERTIFICATE_BYTES: Final = 1 << 20
MAX_PATH_BYTES: Final = 8_190
"""A node refuses a request whose path and query are longer."""
READ_BYTES: Final = 256 << 10
LOOPBACK_FOR_WILDCARD: Final = {"0.0.0.0": "127.0.0.1", "*": "127.0.0.1", "::": "::1"}
_PROXY_FAILURES: Final = (502, 503, 504)
_DATE_ERRORS: Final = (9, 10)
"""OpenSSL's codes for a trusted certificate that is not yet valid, or has expired."""


type EventData = LogStartJson | LogLineJson | LogGapJson | UnfinishedJson | LogEndJson
"""The data of the events that commands read. The name of an event says which it has."""
type Opener = Callable[[Seconds], http.client.HTTPConnection]
"""A function that creates an unopened connection with the given timeout."""


class NodeError(click.ClickException):
    """A failed request to a node. The command prints the message and exits with 1."""


class ErrorResponse(NodeError):
    """An error response from the node. ``status`` is its HTTP status, and ``document`` its body."""

    def __init__(self, message: str, status: int, document: ErrorJson) -> None:
        super().__init__(message)
        self.status = status
        self.document = document
        self.refusal = read_refusal(str(document.get("error", "")), document)


class UnknownJobs(click.ClickException):
    """A command has found that these typed names or patterns select no job."""

    def __init__(self, message: str, names: Sequence[str]) -> None:
        super().__init__(message)
        self.names = names


class ConnectionLost(NodeError):
    """A connection that could not be opened, broke or timed out. It may be that of a proxy to the node."""


class Message(Struct, frozen=True):
    """A server-sent event. ``id`` is the position from which to resume the stream, or empty.

    ``has_next``: the next event has arrived too, so that reading it does not wait.
    """

    event: str
    data: EventData
    id: str
    has_next: bool = False


class _TcpConnection(http.client.HTTPConnection):
    """A connection with keepalive. An audit can take minutes to answer."""

    def connect(self) -> None:
        super().connect()
        for option in list_keepalive_options():
            self.sock.setsockopt(*option)


class _TlsConnection(_TcpConnection):
    """Accepts the server that has the certificate in the file ``pinned``, or one that a trusted CA has issued for it.

    A node's own certificate rarely names its loopback address, and its CA may be private.
    """

    default_port = http.client.HTTPS_PORT

    def __init__(self, host: str, port: int | None, timeout: Seconds, pinned: str | None) -> None:
        super().__init__(host, port, timeout=timeout)
        self._pinned = pinned

    def connect(self) -> None:
        if self._pinned is not None and (context := _trust_only(self._pinned)) is not None:
            try:
                self._connect_with(context)
            except ssl.SSLCertVerificationError as error:
                if error.verify_code in _DATE_ERRORS:
                    raise
            else:
                return
        self._connect_with(load_system_cas())

    def _connect_with(self, context: ssl.SSLContext) -> None:
        # The strict mode rejects a private CA without a key identifier.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        super().connect()
        self.sock = context.wrap_socket(self.sock, server_hostname=self.host)


def _trust_only(path: str) -> ssl.SSLContext | None:
    """Return a context that trusts a file's first certificate under any name, or None if that cannot be read."""
    with suppress(OSError):
        text = read_leniently(path, MAX_CERTIFICATE_BYTES)
        if found := re.search("-----BEGIN CERTIFICATE-----[A-Za-z0-9+/= \t\r\n]+-----END CERTIFICATE-----", text):
            context = ssl.create_default_context(cadata=found[0])
            context.check_hostname = False
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            return context
    return None


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout: Seconds) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


@dataclass(frozen=True, slots=True)
class NodeClient:
    """A client for one node. ``label`` names the node in messages. ``prefix`` is prepended to each path.

    An answer is taken for the type ``kind`` unchecked, because another release has more or fewer fields.
    """

    label: str
    open: Opener = field(repr=False)
    prefix: str = ""
    token: str | None = field(default=None, repr=False)
    proxy_login: bytes = field(default=b"", repr=False)
    token_source: str = ""
    """The file or variable that ``token`` came from."""
    token_hint: str = "--token-file names a file with a token"
    """What to say if the node needs a token, and there is none."""
    reason: str | None = None
    """Why the caller acts. Each action carries it."""

    def get[A: Answer](self, kind: type[A], path: str, timeout: Seconds = NODE_TIMEOUT) -> A:
        """Fetch the JSON object at ``path``, or raise ``NodeError``."""
        return self._parse_object(kind, path, *self._exchange("GET", path, timeout=timeout))

    def get_rows[A: Answer](self, kind: type[A], path: str) -> list[A]:
        """Fetch the list of JSON objects at ``path``, or raise ``NodeError``."""
        status, body = self._exchange("GET", path)
        rows = _parse_json(body)
        if status != http.HTTPStatus.OK or not isinstance(rows, list):
            self._parse_object(ErrorJson, path, status, body)
            raise self._explain_bad_response(status)
        return to_rows(rows)

    def get_runs(self, job: str, query: str = "") -> list[RunRowJson]:
        """Fetch the run history of a job, newest first."""
        return to_rows(self.get(RunsJson, build_job_path(job, f"/runs{query}")).get("runs"))

    def get_bytes(self, path: str, kind: str) -> bytes:
        """Fetch the body at ``path`` in the media type ``kind``, or raise ``NodeError``."""
        status, body = self._exchange("GET", path, accept=kind)
        if status != http.HTTPStatus.OK:
            self._parse_object(ErrorJson, path, status, body)
        return body

    def post[A: Answer](
        self, kind: type[A], path: str, body: dict[str, Json] | None = None, key: str | None = None
    ) -> A:
        """Post an action with the idempotency ``key``.

        Return the JSON response, or raise ``ErrorResponse`` if it fails.
        """
        if self.reason is not None:
            body = {**(body or {}), "reason": self.reason}
        content = b"" if body is None else json.dumps(body).encode("ascii")
        return self._parse_object(kind, path, *self._exchange("POST", path, content, ACTION_TIMEOUT, key=key))

    def stream(self, path: str, after: str = "", idle: Seconds | None = None) -> Generator[Message]:
        """Yield the events that follow the ID ``after``, until the node closes the stream.

        Raises ``ConnectionLost`` if the connection breaks, and ``TimeoutError`` after ``STREAM_TIMEOUT`` without data.
        ``idle`` replaces that timeout after the first event.
        """
        connection = self.open(NODE_TIMEOUT)
        headers = self._build_headers("text/event-stream") | ({"Last-Event-ID": after} if after else {})
        try:
            # Close explicitly. A close by the garbage collector swallows exceptions, including Ctrl-C.
            sock, response = self._send(connection, "GET", path, b"", headers)
            with closing(response):
                if response.status != http.HTTPStatus.OK:
                    self._parse_object(ErrorJson, path, response.status, response.read(MAX_RESPONSE_BYTES))
                    raise self._explain_bad_response(response.status)
                sock.settimeout(STREAM_TIMEOUT)
                with closing(_parse_events(response)) as messages:
                    for message in messages:
                        yield message
                        if idle is not None:
                            sock.settimeout(idle)
        except (ConnectionError, http.client.HTTPException) as error:
            raise ConnectionLost(f"{self.label}: the connection broke: {str(error) or type(error).__name__}") from None
        finally:
            connection.close()

    def _exchange(
        self,
        method: str,
        path: str,
        body: bytes = b"",
        timeout: Seconds = NODE_TIMEOUT,
        accept: str = "application/json",
        key: str | None = None,
    ) -> tuple[int, bytes]:
        headers = self._build_headers(accept) | ({} if key is None else {"Idempotency-Key": key})
        connection = self.open(timeout)
        try:
            _, response = self._send(connection, method, path, body, headers)
            with closing(response):
                content = response.read(MAX_RESPONSE_BYTES + 1)
            if len(content) > MAX_RESPONSE_BYTES:
                raise NodeError(f"{self.label}: the response is larger than {MAX_RESPONSE_BYTES >> 20} MiB")
            return response.status, content
        except (OSError, http.client.HTTPException) as error:
            raise self._explain_failure(error, timeout) from None
        finally:
            connection.close()

    def _send(
        self, connection: http.client.HTTPConnection, method: str, path: str, body: bytes, headers: dict[str, str]
    ) -> tuple[socket.socket, http.client.HTTPResponse]:
        if len(path) > MAX_PATH_BYTES:
            excess = f"the request has {len(path):,} characters, and a node accepts {MAX_PATH_BYTES:,}"
            raise NodeError(f"{excess}; name fewer jobs, or use a pattern such as 'billing-*'")
        try:
            connection.request(method, self.prefix + path, body=body or None, headers=headers)
            # Keep the socket. getresponse() detaches it if the response ends the connection, as streams do.
            sock = connection.sock
            return sock, connection.getresponse()
        except (OSError, http.client.HTTPException) as error:
            raise self._explain_failure(error, connection.timeout) from None

    def _build_headers(self, accept: str) -> dict[str, str]:
        headers = {"Accept": accept}
        if self.proxy_login:
            headers["Authorization"] = f"Basic {base64.b64encode(self.proxy_login).decode()}"
            if self.token is not None:
                headers["X-Cronstable-Token"] = self.token
        elif self.token is not None:
            headers["Authorization"] = f"Bearer {self.token}"
        return headers

    def _parse_object[A: Answer](self, kind: type[A], path: str, status: int, body: bytes) -> A:
        document: ErrorJson | None = _parse_json(body)
        if not isinstance(document, dict):
            raise self._explain_bad_response(status)
        if status == http.HTTPStatus.UNAUTHORIZED and self.token is not None and self.token_source:
            refusal = f"the token in {self.token_source} was refused; use one from the `web` section of that node"
            raise ErrorResponse(f"{self.label}: {refusal}", status, document)
        if status != http.HTTPStatus.OK:
            refusal = str(document.get("error", f"status {status}"))
            message = word_refusal(refusal, document, read_job(path))
            if is_about_node(status, document):
                message = f"{self.label}: {message}"
            if status == http.HTTPStatus.UNAUTHORIZED:
                if self.proxy_login:
                    message += "; the proxy has sent none that is valid"
                message += f"; {self.token_hint}"
            raise ErrorResponse(message, status, document)
        return cast("A", document)

    def _explain_bad_response(self, status: int) -> NodeError:
        text = f"{self.label} answers {status}"
        if status == http.HTTPStatus.UNAUTHORIZED and self.proxy_login:
            return NodeError(f"{text}: the proxy has refused the user or the password")
        if status == http.HTTPStatus.UNAUTHORIZED:
            return NodeError(f"{text}; if a proxy needs a password, use https://USER:PASSWORD@HOST")
        if status == http.HTTPStatus.FORBIDDEN:
            return NodeError(f"{text}: a proxy or another server has refused the request")
        if status in _PROXY_FAILURES:
            return ConnectionLost(f"{text}: a proxy gets no answer from the node")
        return NodeError(f"{text} without a JSON object: is this the API of cronstable 3?")

    def _explain_failure(self, error: Exception, timeout: Seconds | None) -> ConnectionLost:
        if isinstance(error, TimeoutError):
            return ConnectionLost(f"{self.label} does not answer within {timeout:g} s")
        hint = "; is the daemon running?" if isinstance(error, ConnectionRefusedError | FileNotFoundError) else ""
        if isinstance(error, PermissionError):
            hint = "; use sudo"
        if isinstance(error, ssl.SSLCertVerificationError):
            hint = "; use --url with a name that the certificate has, and name a private CA in SSL_CERT_FILE"
            if error.verify_code in _DATE_ERRORS:
                hint = "; renew the certificate, or correct the clock"
            elif error.verify_code in UNKNOWN_ISSUER:
                hint = f"; {describe_cas()}{hint}"
        return ConnectionLost(f"{self.label} cannot be reached: {str(error) or type(error).__name__}{hint}")


def _is_object[M: Mapping[str, object]](value: M | None) -> TypeGuard[M]:
    return isinstance(value, dict)


def to_object[M: Mapping[str, object]](value: M | None) -> M:
    """Return a JSON object. Any other value gives an empty one, so read the result with ``get``."""
    return value if _is_object(value) else cast("M", {})


def to_rows[M: Mapping[str, object]](value: Sequence[M | None] | None) -> list[M]:
    """Return the objects in a JSON list. Any other value gives an empty list."""
    if not isinstance(value, list):
        return []
    return [row for row in value if _is_object(row)]


def build_job_path(job: str, rest: str = "") -> str:
    """Return the API path of a job, with its name URL-encoded and ``rest`` appended."""
    return f"/jobs/{quote(job, safe='')}{rest}"


def _parse_json(body: bytes | str) -> Any:
    try:
        return json.loads(body)
    except ValueError:
        return None


def _parse_events(response: http.client.HTTPResponse) -> Generator[Message]:
    """Parse a stream of server-sent events. The node always sends ``data`` on a single line."""
    rest, last = b"", ""
    while len(rest) < MAX_RESPONSE_BYTES and (received := response.read1(READ_BYTES)):
        *blocks, rest = (rest + received).replace(b"\r\n", b"\n").split(b"\n\n")
        found = []
        for block in blocks:
            fields = {}
            for line in block.decode("utf-8", "replace").split("\n"):
                name, _, value = line.partition(":")
                fields[name] = value.removeprefix(" ")
            last = fields.get("id", last)
            if data := fields.get("data"):
                found.append((fields.get("event", "message"), _parse_data(data), last))
        for number, (event, document, position) in enumerate(found, 1):
            yield Message(event, document, position, has_next=number < len(found))


def _parse_data(data: str) -> EventData:
    parsed: EventData | None = _parse_json(data)
    return parsed if isinstance(parsed, dict) else {}


def create_client(address: str, token: str | None = None, certificate: str | None = None) -> NodeClient:
    """Create a client for an ``http://``, ``https://`` or ``unix://`` address, or raise ``ValueError``.

    ``certificate`` is the file from which the node takes its own certificate.
    """
    url = urlsplit(address)
    if url.scheme == "unix" and url.path:
        return create_socket_client(url.path, token)
    if url.scheme not in ("http", "https") or not url.hostname:
        raise ValueError(f"{address!r} is not http://HOST:PORT, https://HOST:PORT or unix:///PATH")
    host, port = LOOPBACK_FOR_WILDCARD.get(url.hostname, url.hostname), url.port

    def connect(timeout: Seconds) -> http.client.HTTPConnection:
        if url.scheme == "http":
            return _TcpConnection(host, port, timeout=timeout)
        return _TlsConnection(host, port, timeout, certificate)

    login = unquote_to_bytes(f"{url.username}:{url.password or ''}") if url.username else b""
    place = url.netloc.rpartition("@")[2].replace("*", host)
    return NodeClient(f"{url.scheme}://{place}", connect, url.path.rstrip("/"), token, login)


def create_socket_client(path: str, token: str | None = None) -> NodeClient:
    """Create a client for the node on the Unix socket ``path``."""
    return NodeClient(path, lambda timeout: _UnixConnection(path, timeout), token=token)


def read_token(path: str) -> str:
    """Read a token from a file. Raise ``NodeError`` unless the file holds one line of printable ASCII."""
    try:
        text = read_leniently(path, MAX_TOKEN_BYTES).strip()
    except OSError as error:
        raise NodeError(f"the token file {path} cannot be read: {error.strerror or error}") from None
    if not text or not text.isascii() or not text.isprintable():
        raise NodeError(f"the token file {path} holds {'an invalid token' if text else 'no token'}")
    return text
