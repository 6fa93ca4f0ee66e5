"""Builds responses and parses query parameters and request headers."""

import hashlib
import math
from datetime import datetime
from typing import Final, NoReturn

from aiohttp import web
from msgspec import Struct

from cronstable_daemon.builtin.web.documents.encoding import dumps
from cronstable_daemon.builtin.web.server.routes import MAX_NUMBER
from cronstable_daemon.http_api.common import Answer, ErrorJson, RefusalJson
from cronstable_daemon.http_api.field_refusals import refuse_field, refuse_time
from cronstable_daemon.http_api.refusal_codes import Code, Refusal

LAST_TIME: Final = 4_102_444_799
"""The end of 2099."""


class CachedBody(Struct):
    """A response body that is reused for many requests. ``gzipped`` is filled in on first use."""

    body: bytes
    headers: dict[str, str]
    gzipped: bytes | None = None


class ApiError(Exception):
    """An error that the middleware turns into a JSON response. ``fields`` are added to its body."""

    def __init__(self, status: int, reason: str, fields: RefusalJson | None = None) -> None:
        super().__init__(reason)
        self.status = status
        self.reason = reason
        self.fields = fields


def fail(status: int, reason: str, code: Code = Code.OTHER, **values: str | int | list[str]) -> NoReturn:
    """End the request with this status. A ``code`` is needed if a client decides by the error, or rewords it."""
    fail_with(status, Refusal(reason, code, values))


def fail_with(status: int, refusal: Refusal) -> NoReturn:
    """End the request with this status and this refusal."""
    raise ApiError(status, refusal.text, RefusalJson(**refusal.to_fields()))


def fail_field(name: str, expected: str) -> NoReturn:
    """End the request because a field of its body or its query is not as ``expected``."""
    fail_with(400, refuse_field(name, expected))


def fail_time(name: str) -> NoReturn:
    """End the request because a field is not a valid time."""
    fail_with(400, refuse_time(name))


def respond_json(value: Answer) -> web.Response:
    """Return a 200 response with ``value`` as JSON."""
    return web.Response(body=dumps(value), content_type="application/json")


def mark_truncated(response: web.Response, truncated: bool) -> web.Response:
    """Add ``"truncated": true`` to the JSON object in ``response`` if a limit left entries out."""
    if truncated and isinstance(response.body, bytes):
        response.body = response.body.removesuffix(b"}") + b',"truncated":true}'
    return response


def respond_encoded(body: bytes) -> web.Response:
    """Return a 200 response with already encoded JSON."""
    return web.Response(body=body, content_type="application/json")


def respond_error(status: int, reason: str, fields: RefusalJson | None = None) -> web.Response:
    """Return an error response with the body ``{"error": reason}``, followed by ``fields``."""
    headers = {"WWW-Authenticate": 'Bearer realm="cronstable"'} if status == 401 else None
    body = ErrorJson(error=reason, **(fields or RefusalJson()))
    body.setdefault("code", Code.OTHER)
    return web.Response(status=status, body=dumps(body), content_type="application/json", headers=headers)


def parse_limit(request: web.Request) -> int | None:
    """Return the ``limit`` query parameter, or None if it is absent. Fails with 400 if it is invalid."""
    return parse_number(request, "limit", 1, MAX_NUMBER)


def parse_flag(request: web.Request, name: str) -> bool:
    """Return a boolean query parameter, or False if it is absent. Fails with 400 if it is invalid."""
    text = request.query.get(name, "false")
    if text not in ("true", "false"):
        fail_field(name, f"true or false, not {text[:80]!r}")
    return text == "true"


def parse_number(request: web.Request, name: str, lowest: int, highest: int) -> int | None:
    """Return an integer query parameter, or None if it is absent. Fails with 400 if it is invalid or out of range."""
    text = request.query.get(name)
    if text is None:
        return None
    if not text.isascii() or not text.isdigit() or len(text) > 9 or not lowest <= int(text) <= highest:
        upper = "" if highest >= MAX_NUMBER else f" to {highest}"
        fail_field(name, f"a whole number from {lowest}{upper}, not {text[:80]!r}")
    return int(text)


def parse_time(request: web.Request, name: str) -> int | None:
    """Return a query parameter as Unix time in whole seconds, or None if it is absent. Fails with 400 if it is invalid.

    It is given in Unix seconds, or in ISO 8601 with an offset.
    """
    if (text := request.query.get(name)) is None:
        return None
    if (at := _read_time(text)) is None:
        fail_time(name)
    return at


def _read_time(text: str) -> int | None:
    try:
        if text.isdecimal():
            return int(text) if int(text) <= LAST_TIME else None
        # An unencoded + arrives as a space.
        moment = datetime.fromisoformat(text.upper().replace(" ", "+"))
    except ValueError:
        return None
    if moment.tzinfo is None:
        return None
    # The year may be within the range in UTC, or at the given offset.
    at = moment.timestamp()
    return math.floor(at) if 0 <= int(at) <= LAST_TIME or 1970 <= moment.year <= 2099 else None


def accepts(request: web.Request, media_type: str) -> bool:
    """Return True if the ``Accept`` header names this media type. Wildcards do not count."""
    return media_type in _split_header(request, "Accept")


def accepts_gzip(request: web.Request) -> bool:
    """Return True if the client accepts gzip-compressed responses."""
    return not {"gzip", "*"}.isdisjoint(_split_header(request, "Accept-Encoding"))


def has_etag(request: web.Request, etag: str) -> bool:
    """Return True if ``If-None-Match`` contains this entity tag (weak comparison, RFC 9110 13.1.2)."""
    listed = ",".join(request.headers.getall("If-None-Match", ()))
    tags = [tag.strip().removeprefix("W/") for tag in listed.split(",")]
    return "*" in tags or etag.removeprefix("W/") in tags


def compute_etag(body: bytes) -> str:
    """Return a weak entity tag for ``body``."""
    return f'W/"{hashlib.blake2b(body, digest_size=12).hexdigest()}"'


def respond_with_etag(request: web.Request, body: bytes) -> web.Response:
    """Return encoded JSON with an ``ETag`` header, or 304 if the client already has it."""
    etag = compute_etag(body)
    if has_etag(request, etag):
        return web.Response(status=304, headers={"ETag": etag})
    return web.Response(body=body, content_type="application/json", headers={"ETag": etag})


def _split_header(request: web.Request, header: str) -> list[str]:
    """Return the lower-case entries of a comma-separated header, except those with ``q=0``."""
    entries: list[str] = []
    for part in ",".join(request.headers.getall(header, ())).lower().split(","):
        value, *parameters = (piece.strip() for piece in part.split(";"))
        if value and not any(map(_is_zero_weight, parameters)):
            entries.append(value)
    return entries


def _is_zero_weight(parameter: str) -> bool:
    """Return True for ``q=0``, also as ``q=0.000``."""
    name, _, weight = parameter.partition("=")
    return name.strip() == "q" and set(weight.strip()) <= {"0", "."}
