"""Access control: bearer tokens with scopes, and protection against cross-site requests."""

from __future__ import annotations

import hashlib
import hmac
import logging
from collections.abc import Iterable
from dataclasses import dataclass, field

from aiohttp import web

from cronstable.api import Clock
from cronstable_builtin.web.server.responses import fail
from cronstable_builtin.web.server.throttled_warning import ThrottledWarning
from cronstable_builtin.web.settings import ALL_SCOPES, ANONYMOUS, CONTROL, VIEW, Token, normalize_origin

TOKEN_HEADER = "X-Cronstable-Token"
"""Carries the token where a proxy uses ``Authorization`` for its own password."""
SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
"""Read-only HTTP methods. They need the ``view`` scope and are allowed from any origin."""


@dataclass(frozen=True, slots=True)
class Caller:
    """The sender of a request. If it is ``authenticated``, ``secret`` holds its token."""

    label: str
    scopes: frozenset[str]
    authenticated: bool = False
    secret: bytes = field(default=b"", repr=False, compare=False)


class AccessControl:
    """Authenticates and authorizes requests with the configured tokens."""

    def __init__(self, tokens: Iterable[Token], anonymous: frozenset[str], clock: Clock, log: logging.Logger) -> None:
        self._anonymous = anonymous
        # Compare digests, because the timing of compare_digest reveals the length of its input.
        self._tokens = tuple((hashlib.sha256(token.secret).digest(), token) for token in tokens)
        self._warning = ThrottledWarning(clock, log)

    def identify(self, secret: str | None, peer: str) -> Caller | None:
        """Return the caller who sent the token ``secret``, or None if a required token is missing or wrong."""
        if not self._tokens:
            return Caller(ANONYMOUS, ALL_SCOPES)
        if secret is None:
            return Caller(ANONYMOUS, self._anonymous) if self._anonymous else None
        given = hashlib.sha256(secret.strip().encode("utf-8", "surrogateescape")).digest()
        match = None
        for digest, token in self._tokens:  # no early exit: timing must not reveal which token matched
            if hmac.compare_digest(digest, given):
                match = token
        if match is not None:
            return Caller(match.label, match.scopes, authenticated=True, secret=match.secret)
        self._warning.log(f"web: refused a request from {peer} with a wrong token")
        return None

    def authorize(self, caller: Caller, method: str, *, token_needed: bool) -> None:
        """Fail with 401 or 403 unless ``caller`` may use ``method``. ``token_needed`` refuses anonymous callers."""
        if token_needed and not self._tokens:
            fail(403, "this needs a token, and web.authToken and web.authTokens are not set")
        scope = VIEW if method in SAFE_METHODS else CONTROL
        if not caller.authenticated and (token_needed or scope not in caller.scopes):
            fail(401, "a valid token is needed")
        if scope not in caller.scopes:
            fail(403, f"token {caller.label!r} lacks the scope {scope!r} that this needs")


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
    scheme = normalized.partition("://")[0]
    return normalized not in allowed and (host is None or normalize_origin(f"{scheme}://{host}") != normalized)
