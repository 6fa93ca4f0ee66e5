"""HTTP access to etcd's JSON gateway: failover between members, authentication and error mapping."""

import json
import math
import re
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from email.utils import parsedate_to_datetime
from typing import Final

from msgspec import Struct

from cronstable.api import HttpStreams, InvalidSettings, Json, Seconds, SecretSource, StoreUnavailable, TlsLoader
from cronstable_etcd import wire
from cronstable_etcd.logins import Logins
lazy from cronstable.api import Host

UNAUTHENTICATED: Final = 16
NOT_FOUND: Final = 5
PERMISSION_DENIED: Final = 7
INVALID_ARGUMENT: Final = 3
FAILED_PRECONDITION: Final = 9
DENIED_CODES: Final = frozenset({INVALID_ARGUMENT, PERMISSION_DENIED, UNAUTHENTICATED})
"""gRPC codes that an immediate retry would not change."""

FAILOVER_CODES: Final = frozenset({4, 8, 13, 14})
"""gRPC codes that justify trying another member: deadline exceeded, resource exhausted, internal, unavailable."""

STALE_TOKEN_ERRORS: Final = (
    "invalid auth token",
    "user name is empty",
    "revision of auth store is old",
    "revision in header is old",
)
"""Error messages that mean "authenticate again" although their code is not UNAUTHENTICATED."""

NO_ROOM_REMEDIES: Final = {
    "database space exceeded": (
        "run `etcdctl compact REVISION`, `etcdctl defrag` on each member, and `etcdctl alarm disarm`"
    ),
    "request is too large": "raise etcd's --max-request-bytes",
    "message larger than max": "raise etcd's --max-request-bytes",
}
"""The remedies for a request that etcd refuses for its size or for lack of space, by a part of etcd's message."""

_TLS_REFUSAL = re.compile(r"ALERT_(BAD_CERT|CERT|UNKNOWN_CA|HANDSHAKE)|EOF|^ConnectError$")
RESEND_INTERVAL: Seconds = 5.0
LOGIN_TIMEOUT: Final[Seconds] = 20.0
LOGIN_PATIENCE: Final = 3
"""With no other member left to try, a call waits this many times longer for a login than for a request."""

COMMON_NAME_ERROR: Final = "CommonName of client sending a request against gateway"
UNKNOWN_ROUTE_ERROR: Final = "Not Found"
"""etcd 3.6's message for an unknown path. It has the same code as an expired lease."""


class Refused(Exception):
    """etcd rejected the request with the gRPC status ``code``."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


class Denied(StoreUnavailable):
    """etcd denied the request, and a retry would not help."""


class NoRoom(StoreUnavailable):
    """etcd refused the only copy of a request for its size or for lack of space.

    The request cannot take effect later. It may have taken effect already, because etcd applies the write that exceeds
    its quota.
    """


class _MemberFailed(Exception):
    """A member gave no usable answer. ``hung_up`` means that it closed the connection after the request was sent."""

    def __init__(self, message: str, *, hung_up: bool = False) -> None:
        super().__init__(message)
        self.hung_up = hung_up


class _BadToken(Exception):
    """etcd did not process the request because the auth token is no longer valid."""


class Reply(Struct, frozen=True):
    """A member's answer. ``at`` is the Unix time from its ``Date`` header, if any."""

    body: Mapping[str, Json]
    at: float | None


class Credentials(Struct, frozen=True):
    """An etcd user. The password is reread at each login, so it can be rotated."""

    username: str
    password: SecretSource

    @classmethod
    def of(cls, username: str | None, password: SecretSource | None) -> Credentials | None:
        """Return the credentials, or None if none are configured."""
        return None if username is None or password is None else cls(username, password)


class Gateway:
    """Sends requests to an etcd cluster, and moves on to the next member when one fails.

    A request may be sent twice, so callers must recognise their own writes by a nonce. Calls raise ``StoreUnavailable``
    if no member gives a usable answer, and ``Refused`` if etcd rejects the request.

    ``post_timeout`` limits one request to one member. ``where`` is the configuration section named in errors. With
    ``watch_files``, requests also check for rotated certificates.
    """

    def __init__(
        self,
        host: Host,
        endpoints: Sequence[str],
        *,
        post_timeout: Seconds,
        tls: TlsLoader,
        credentials: Credentials | None = None,
        where: str = "cluster.etcd",
        watch_files: bool = False,
    ) -> None:
        self._host = host
        self._endpoints = tuple(endpoints)
        self._post_timeout = post_timeout
        self._tls = tls
        self._credentials = credentials
        self._where = where
        self._watch_files = watch_files
        self._current = 0
        self._token: str | None = None
        self._auth_disabled = False
        self._no_resend_before = -math.inf
        self._logins = Logins(self._authenticate)

    @property
    def endpoints(self) -> Sequence[str]:
        """The client URLs of the members."""
        return self._endpoints

    def close(self) -> None:
        """End the logins in progress. The host owns the connections."""
        self._logins.cancel()

    async def call(self, path: str, body: Mapping[str, Json]) -> Mapping[str, Json]:
        """POST ``body`` to ``path`` and return the body of the answer."""
        return (await self.send(path, body)).body

    async def send(self, path: str, body: Mapping[str, Json]) -> Reply:
        """POST ``body`` to ``path`` and return the answer with the member's time."""
        if self._watch_files:
            await self._tls.refresh_if_due()
        failures: dict[int, str] = {}
        may_retry = True
        while True:
            number = self._pick_member(failures)
            endpoint = self._endpoints[number]
            try:
                await self._wait_for_login(endpoint, is_last=len(failures) == len(self._endpoints) - 1)
                return await self._post_authenticated(endpoint, path, body)
            except NoRoom as error:
                if failures or not may_retry:
                    # An earlier copy of the request may still be on its way.
                    raise StoreUnavailable(str(error), ambiguous=True) from None
                raise
            except _BadToken as error:
                if not may_retry:
                    raise StoreUnavailable(f"{endpoint} refuses a token that it has just issued: {error}") from None
                may_retry = False
            except _MemberFailed as error:
                if error.hung_up and may_retry and self._may_resend():
                    # Some etcd builds hang up on an expired token. An idle pooled connection may also have closed.
                    self._token, may_retry = None, False
                    continue
                failures[number] = f"{endpoint}: {error}"
                if len(failures) == len(self._endpoints):
                    raise StoreUnavailable("; ".join(failures.values()), ambiguous=True) from None
                self._current = self._pick_member(failures)

    async def fetch_metrics(self, endpoint: str, timeout: Seconds) -> bytes:
        """Return one member's metrics, or nothing if it serves none. Raise ``OSError`` without an answer."""
        answer = await self._host.http.request(
            "GET", f"{endpoint}/metrics", timeout=timeout, tls=self._get_tls_context(endpoint)
        )
        return answer.content if answer.status == 200 else b""

    def _pick_member(self, failures: Mapping[int, str]) -> int:
        """Return the index of the current member, or of the next one that this call has not tried.

        Failures are tracked per call, so that concurrent calls cannot make each other skip the only working member.
        """
        number = self._current
        while number in failures:
            number = (number + 1) % len(self._endpoints)
        return number

    def _may_resend(self) -> bool:
        """Rate-limit immediate retries, so that a member that always hangs up does not get twice the load."""
        boot = self._host.clock.now().boot
        if boot < self._no_resend_before:
            return False
        self._no_resend_before = boot + RESEND_INTERVAL
        return True

    @asynccontextmanager
    async def watch(self, request: Mapping[str, Json]) -> AsyncIterator[AsyncIterator[Mapping[str, Json]]]:
        """Stream the messages of a watch from the current member. Opening and reading raise ``StoreUnavailable``."""
        http, endpoint = self._host.http, self._endpoints[self._current]
        if not isinstance(http, HttpStreams):
            raise StoreUnavailable("this host's HTTP client has no streams")
        content = json.dumps({"create_request": dict(request)}).encode()
        try:
            async with (
                http.stream(
                    "POST",
                    f"{endpoint}/v3/watch",
                    headers=self._build_headers(),
                    content=content,
                    timeout=self._post_timeout,
                    tls=self._get_tls_context(endpoint),
                ) as stream,
                aclosing(self._decode_messages(stream.lines)) as messages,
            ):
                yield messages
        except OSError as error:
            raise StoreUnavailable(f"{endpoint}: {self._explain(endpoint, error)}") from None

    def _explain(self, endpoint: str, error: OSError) -> str:
        """Describe a failed request. With TLS 1.3, a refused client certificate often looks like a lost connection."""
        text = _describe(error).removesuffix(": ")
        if endpoint.startswith("https:") and (isinstance(error, ConnectionResetError) or _TLS_REFUSAL.search(text)):
            return f"{text}; if etcd demands a client certificate, check {self._where}.tls.cert and its CA"
        return text

    async def _decode_messages(self, lines: AsyncIterator[bytes]) -> AsyncGenerator[Mapping[str, Json]]:
        async for line in lines:
            try:
                yield _unwrap(wire.parse_object(line))
            except wire.Malformed as error:
                raise StoreUnavailable(f"unexpected answer to a watch: {error}") from None
            except Refused as error:
                raise StoreUnavailable(f"a watch was refused: {error}") from None

    async def _wait_for_login(self, endpoint: str, *, is_last: bool) -> None:
        if self._credentials is not None and self._token is None and not self._auth_disabled:
            timeout = self._post_timeout * (LOGIN_PATIENCE if is_last else 1)
            if not await self._logins.wait(endpoint, timeout):
                raise _MemberFailed(f"no answer to the login within {timeout:g} s")

    async def _post_authenticated(self, endpoint: str, path: str, body: Mapping[str, Json]) -> Reply:
        token = self._token
        try:
            return await self._post(endpoint, path, body, self._post_timeout)
        except Refused as error:
            if self._credentials is not None and _is_stale(error):
                self._auth_disabled = False
                if self._token == token:
                    # Keep a newer token that a concurrent call has fetched.
                    self._token = None
                raise _BadToken(str(error)) from None
            raise

    async def _authenticate(self, endpoint: str) -> None:
        credentials = self._credentials
        assert credentials is not None
        try:
            password = await credentials.password.reveal(self._host)
        except InvalidSettings as error:
            raise StoreUnavailable(f"{self._where}.password: {error}") from None
        try:
            body: dict[str, Json] = {"name": credentials.username, "password": password}
            token = (await self._post(endpoint, "/v3/auth/authenticate", body, LOGIN_TIMEOUT)).body.get("token")
        except Refused as error:
            if error.code == FAILED_PRECONDITION:
                self._auth_disabled = True
                self._host.log.warning("cluster: etcd has no authentication enabled: username and password go unused")
                return
            error_type = Denied if error.code in DENIED_CODES else StoreUnavailable
            raise error_type(f"{endpoint} does not accept the user {credentials.username}: {error}") from None
        if not isinstance(token, str) or not token:
            raise _MemberFailed("it authenticated without giving a token")
        self._token = token

    async def _post(self, endpoint: str, path: str, body: Mapping[str, Json], timeout: Seconds) -> Reply:
        try:
            answer = await self._host.http.request(
                "POST",
                endpoint + path,
                headers=self._build_headers(),
                content=json.dumps(body).encode(),
                timeout=timeout,
                tls=self._get_tls_context(endpoint),
            )
        except TimeoutError:
            raise _MemberFailed(f"no answer within {timeout:g} s") from None
        except OSError as error:
            text = self._explain(endpoint, error)
            raise _MemberFailed(text, hung_up=isinstance(error, ConnectionResetError)) from None
        first = answer.content.lstrip().split(b"\n", 1)[0]
        try:
            found = _unwrap(wire.parse_object(first))
        except wire.Malformed as error:
            if answer.status == 401:
                raise Refused("HTTP 401", UNAUTHENTICATED) from None
            if COMMON_NAME_ERROR.encode() in first:
                raise Refused(_add_hint(first.decode("utf-8", "replace")), INVALID_ARGUMENT) from None
            raise _MemberFailed(f"HTTP {answer.status}: {error}", hung_up=not first) from None
        except Refused as error:
            if _is_stale(error):
                # Some builds and gRPC proxies send these as unknown errors, with HTTP 500.
                raise
            for cause, remedy in NO_ROOM_REMEDIES.items():
                if cause in str(error):
                    raise NoRoom(f"{endpoint}: {error}; {remedy}", ambiguous=True) from None
            if error.code in FAILOVER_CODES or answer.status >= 500 or str(error) == UNKNOWN_ROUTE_ERROR:
                raise _MemberFailed(str(error)) from None
            if answer.status == 401:
                raise Refused(str(error), UNAUTHENTICATED) from None
            raise
        if answer.status != 200:
            raise _MemberFailed(f"HTTP {answer.status}")
        return Reply(found, _parse_date(answer.headers.get("date")))

    def _build_headers(self) -> dict[str, str]:
        headers = {"content-type": "application/json"}
        if self._token is not None:
            # etcd expects the bare token, without "Bearer".
            headers["authorization"] = self._token
        return headers

    def _get_tls_context(self, endpoint: str) -> ssl.SSLContext | None:
        return self._tls.context if endpoint.startswith("https://") else None


def _unwrap(body: Mapping[str, Json]) -> Mapping[str, Json]:
    """Unwrap a plain or streamed answer. Raise ``Refused`` if it contains an error, whatever the HTTP status.

    A plain error has ``code`` and ``message``, and before etcd 3.6 also ``error``. A stream nests it under ``error``.
    """
    error = body.get("error")
    if error is not None or body.get("code"):
        details = error if isinstance(error, Mapping) else body
        message = details.get("message") or (error if isinstance(error, str) else "an error without a message")
        code = details.get("grpc_code", details.get("code"))
        raise Refused(_add_hint(str(message)), wire.convert(code or 0, int))
    result = body.get("result")
    return result if isinstance(result, Mapping) else body


def _parse_date(text: str | None) -> float | None:
    try:
        return None if text is None else parsedate_to_datetime(text).timestamp()
    except ValueError, OverflowError:
        return None


def _is_stale(error: Refused) -> bool:
    return error.code == UNAUTHENTICATED or any(text in str(error) for text in STALE_TOKEN_ERRORS)


def _add_hint(message: str) -> str:
    if COMMON_NAME_ERROR in message:
        return f"{message} (with auth on, etcd's gateway takes no client certificate that has a common name)"
    return message


def _describe(error: OSError) -> str:
    return str(error) or type(error).__name__
