"""Parses a job's ``http`` section. Secrets are not read until a run starts."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec import Struct

from cronstable.api import InvalidSettings, Problem, Seconds, SecretSource

HEADER_VALUE: Final = re.compile(r"[\t\x20-\x7e]+")
NOT_A_URL: Final = "must be a URL that begins with http:// or https:// and has no spaces"

_HEADER_NAME: Final = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_OWN_HEADERS: Final = frozenset({"content-type", "content-length", "transfer-encoding", "idempotency-key"})


class HttpSettings(Struct, frozen=True):
    """A parsed ``http`` section. An empty ``expected`` accepts every 2xx status. ``str`` gives a public summary."""

    method: str
    url: SecretSource
    public_server: str | None
    headers: Mapping[str, SecretSource]
    secrets: Mapping[str, SecretSource]
    content_type: str
    body: str | None
    timeout: Seconds
    expected: tuple[int, ...]

    def __str__(self) -> str:
        return f"HTTP {self.method} {self.public_server or '(secret URL)'}"


def find_server(url: str) -> str | None:
    """Return the host and port of an HTTP URL, or None if it is invalid. The other parts may be secret."""
    try:
        parts = urlsplit(url)
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            return parts.netloc.rpartition("@")[2] if url.isprintable() and " " not in url else None
    except ValueError:
        pass
    return None


def parse(section: Mapping[str, Any]) -> HttpSettings:
    """Parse a validated section, or raise ``InvalidSettings``."""
    url, expected = section["url"], section.get("expectedStatus", [])
    settings = HttpSettings(
        method=section["method"],
        url=SecretSource.of(url) or SecretSource(),
        public_server=find_server(url) if isinstance(url, str) else None,
        headers=_parse_sources(section.get("headers", {})),
        secrets=_parse_sources(section.get("secrets", {})),
        content_type=section["contentType"].strip(),
        body=section.get("body"),
        timeout=section["timeout"],
        expected=tuple(expected) if isinstance(expected, list) else (expected,),
    )
    if problems := list(_check(settings)):
        raise InvalidSettings(problems)
    return settings


def _parse_sources(section: Mapping[str, Any]) -> dict[str, SecretSource]:
    return {name: SecretSource.of(value) or SecretSource() for name, value in section.items()}


def _check(settings: HttpSettings) -> Iterator[Problem]:
    if settings.url.value is not None and find_server(settings.url.value) is None:
        yield Problem(("url",), NOT_A_URL)
    if not HEADER_VALUE.fullmatch(settings.content_type):
        yield Problem(("contentType",), "is not a media type", hint="for example application/json")
    for name, source in settings.headers.items():
        if not _HEADER_NAME.fullmatch(name):
            yield Problem(("headers", name), "is not a valid header name")
        elif name.lower() in _OWN_HEADERS:
            hint = "set `contentType`" if name.lower() == "content-type" else "leave it out"
            yield Problem(("headers", name), "this header is set by cronstable", hint=hint)
        elif source.value is not None and not HEADER_VALUE.fullmatch(source.value.strip()):
            yield Problem(("headers", name), "must be one non-empty line of printable ASCII")
    if settings.body is not None:
        from cronstable.builtin.http.body import check_body

        yield from check_body(settings.body)
