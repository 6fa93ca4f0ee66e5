"""Access control: bearer tokens with scopes, the rights of callers without one, and cross-site requests."""

import hashlib
import hmac
import os
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from aiohttp import web

from cronstable.api import Host
from cronstable_daemon.builtin.web.server.locality import HostChecker, is_local, is_other_user_than_root
from cronstable_daemon.builtin.web.server.responses import ApiError, fail
from cronstable_daemon.builtin.web.server.throttled_warning import ThrottledWarning
from cronstable_daemon.builtin.web.server.users import UserDirectory, find_uid
from cronstable_daemon.builtin.web.settings import ALL_SCOPES, ANONYMOUS, CONTROL, STATE, VIEW, Token, normalize_origin
from cronstable_daemon.http_api.common import RefusalJson
from cronstable_daemon.http_api.refusal_codes import Code, Refusal

TOKEN_HEADER = "X-Cronstable-Token"
"""Carries the token where a proxy uses ``Authorization`` for its own password."""
MAX_NAME = 100
"""The characters that the history keeps of a caller's name."""
SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
"""Read-only HTTP methods. They are allowed from any origin."""
_NOT_LOCAL = Refusal(
    "only a caller on the node's loopback address or Unix socket may do this without a token, and the node has none; "
    "add one to web.authTokens, or give everyone the scope `view` or `control` with web.anonymousScopes",
    Code.NO_TOKENS,
)
_NOT_ROOT = Refusal(
    "only root may do this without a token, because the daemon runs as root; "
    "use sudo, or add a token to web.authTokens; behind a proxy, the user of the proxy counts",
    Code.NO_TOKENS,
)


@dataclass(frozen=True, slots=True)
class Caller:
    """The sender of a request. If it is ``authenticated``, the fields are those of its ``Token``.

    ``user`` is the person whom a proxy has named in the token's ``user_header``. ``refusal`` is the answer to a request
    beyond ``scopes``, if the caller's address or ``Host`` header has narrowed them. ``is_user``: the caller is a user
    of the machine, on the users' socket.
    """

    label: str
    scopes: frozenset[str]
    authenticated: bool = False
    secret: bytes = field(default=b"", repr=False, compare=False)
    jobs: tuple[str, ...] = ()
    user_header: str | None = None
    user: str = ""
    refusal: Refusal | None = None
    is_user: bool = False

    @property
    def may_view(self) -> bool:
        """Whether the caller may see commands and output."""
        return VIEW in self.scopes

    def has_scope(self, scope: str) -> bool:
        """Return True if the caller has ``scope``, or one that includes it."""
        if scope in self.scopes or CONTROL in self.scopes:
            return True
        return scope == STATE and self.may_view

    @property
    def name(self) -> str:
        """The name under which the caller's actions are recorded. A long one keeps the token's label."""
        if not self.user:
            return self.label
        via = f" via {self.label}"
        room = max(1, MAX_NAME - len(via))
        return self.user[:room] + via


class AccessControl:
    """Authenticates and authorizes requests with the configured tokens."""

    def __init__(self, tokens: Iterable[Token], anonymous: frozenset[str], host: Host) -> None:
        self._warning = ThrottledWarning(host.clock, host.log)
        self.users = UserDirectory(host)
        self.hosts = HostChecker()
        self.configure(tokens, anonymous)

    def configure(self, tokens: Iterable[Token], anonymous: frozenset[str]) -> None:
        """Replace all tokens, and the scopes of a caller without one."""
        self._anonymous = anonymous
        self._tokens: dict[str, tuple[bytes, Token]] = {}  # by label
        for token in tokens:
            self.set_secret(token, token.secret)

    @property
    def has_tokens(self) -> bool:
        """Whether a caller can sign in."""
        return bool(self._tokens)

    def list_tokens(self) -> list[Token]:
        """Return the tokens with their present secrets."""
        return [token for _, token in self._tokens.values()]

    def set_secret(self, token: Token, secret: bytes) -> None:
        """Replace a token's secret. An empty one matches no request, and the API still needs a token."""
        # Compare digests, because the timing of compare_digest reveals the length of its input.
        digest = hashlib.sha256(secret).digest() if secret else b""
        self._tokens[token.label] = (digest, replace(token, secret=secret))

    def identify(self, secret: str | None, peer: str) -> Caller | None:
        """Return the caller who sent the token ``secret``, or None if a required token is missing or wrong."""
        if not self._tokens:
            return Caller(ANONYMOUS, ALL_SCOPES)
        if secret is None:
            return Caller(ANONYMOUS, self._anonymous) if self._anonymous else None
        given = hashlib.sha256(secret.strip().encode("utf-8", "surrogateescape")).digest()
        match = None
        for digest, token in self._tokens.values():  # no early exit: timing must not reveal which token matched
            if hmac.compare_digest(digest, given):
                match = token
        if match is not None:
            return Caller(
                match.label,
                match.scopes,
                authenticated=True,
                secret=match.secret,
                jobs=match.jobs,
                user_header=match.user_header,
            )
        self._warning.log(f"web: refused a request from {peer} with a wrong token")
        return None

    def find_caller(self, request: web.Request) -> Caller:
        """Return the sender of a request, or fail with 401 or 403."""
        if (uid := find_uid(request)) is not None:
            name, jobs = self.users.find(uid)
            return Caller(f"user {name}", ALL_SCOPES, authenticated=True, jobs=jobs, is_user=True)
        caller = self.identify(find_token(request), request.remote or "a unix socket")
        if caller is None:
            fail(401, "a valid token is needed", Code.TOKEN_NEEDED)
        if not caller.authenticated:
            return self._narrow(caller, request)
        if caller.user_header is None:
            return caller
        # With two values, the proxy has added its own to one that the client has sent.
        names = request.headers.getall(caller.user_header, [])
        user = names[0].strip() if len(names) == 1 else ""
        if not user:
            fail(403, f"token {caller.label!r} needs the person's name, once, in the header {caller.user_header}")
        return replace(caller, user="".join(char if char.isprintable() else "?" for char in user))

    def _narrow(self, caller: Caller, request: web.Request) -> Caller:
        """Return a caller without a token, with only the scopes that its address and its ``Host`` header allow."""
        is_open = CONTROL in self._anonymous
        if not (self._tokens or is_open) and (refusal := _check_origin(request)) is not None:
            caller = Caller(ANONYMOUS, self._anonymous or frozenset({STATE}), refusal=refusal)
        if caller.may_view and (name := self.hosts.find_foreign_name(request)) is not None:
            caller = Caller(ANONYMOUS, frozenset({STATE}), refusal=_refuse_host(name[:MAX_NAME]))
        return caller

    def authorize(self, caller: Caller, scope: str | None, *, token_needed: bool) -> None:
        """Fail with 401 or 403 unless ``caller`` has ``scope``. ``token_needed`` refuses anonymous callers."""
        if token_needed and not self._tokens:
            fail(403, "this needs a token, and web.authToken and web.authTokens are not set", Code.NO_TOKENS)
        is_allowed = scope is None or caller.has_scope(scope)
        if not is_allowed and (refusal := caller.refusal) is not None:
            raise ApiError(403, refusal.text, RefusalJson(**refusal.to_fields()))
        if not caller.authenticated and (token_needed or not is_allowed):
            fail(401, "a valid token is needed", Code.TOKEN_NEEDED)
        if not is_allowed:
            missing = VIEW if scope in (STATE, VIEW) else CONTROL
            fail(403, f"token {caller.label!r} lacks the scope {missing!r} that this needs")


def _check_origin(request: web.Request) -> Refusal | None:
    """Return why the caller may not control a node that has no token, or None."""
    if not is_local(request):
        return _NOT_LOCAL
    if os.geteuid() == 0 and is_other_user_than_root(request):
        return _NOT_ROOT
    return None


def _refuse_host(name: str) -> Refusal:
    text = (
        f"the name {name!r} is not allowed for this node; "
        "use the node's address, or add the name to web.publicUrl or web.allowedOrigins"
    )
    return Refusal(text, Code.FOREIGN_HOST, {"host": name})


def find_token(request: web.Request) -> str | None:
    """Return the token that a request carries. An ``Authorization`` scheme other than Bearer belongs to a proxy."""
    if token := request.headers.get(TOKEN_HEADER):
        return token
    scheme, _, credentials = request.headers.get("Authorization", "").strip().partition(" ")
    if scheme.lower() == "bearer":
        return credentials
    # Calendar programs cannot send headers.
    return request.query.get("token") if request.path.endswith(".ics") else None


def is_dashboard_behind_proxy(request: web.Request) -> bool:
    """Return True for a request of the dashboard to which the browser has added a proxy's credentials."""
    return request.headers.get("X-Requested-With") == "cronstable" and "Authorization" in request.headers


def is_cross_site(method: str, origin: str | None, host: str | None, allowed: frozenset[str]) -> bool:
    """Return True for a state-changing request that a browser sent for a page of an untrusted site.

    ``origin`` and ``host`` are the request headers. Their schemes are not compared: behind a proxy that terminates TLS,
    the origin is https while the request arrives as http.
    """
    if method in SAFE_METHODS or origin is None or "*" in allowed:
        return False
    normalized = normalize_origin(origin)
    if normalized is None:
        return True
    if normalized in allowed:
        return False
    scheme = normalized.partition("://")[0]
    return host is None or normalize_origin(f"{scheme}://{host}") != normalized
