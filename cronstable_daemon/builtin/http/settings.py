"""Parses a job's ``http`` section. Secrets are not read until a run starts."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec import Struct

from cronstable.api import InvalidSettings, JobOptions, Problem, Seconds, SecretSource, Severity, TlsFiles
lazy from cronstable_daemon.builtin.http.body import check_body
lazy from cronstable_daemon.builtin.http.variables import Body, mark_variables

HEADER_VALUE: Final = re.compile(r"[\t\x20-\x7e]+")
NOT_A_URL: Final = "must be a URL that begins with http:// or https:// and has no spaces"
NEEDS_HTTPS: Final = "needs a URL that begins with https://"

_HEADER_NAME: Final = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_PLACEHOLDER: Final = re.compile(r"\{\{.*\}\}")
_NOT_A_TEMPLATE: Final = "has a {{ placeholder }}, but only `body` is a template"
_OWN_HEADERS: Final = {
    "connection": "set `keepAlive`",
    "content-type": "set `contentType`",
    **dict.fromkeys(("content-length", "transfer-encoding", "idempotency-key"), "leave it out"),
}
"""The headers that a job cannot set, each with its remedy."""


class HttpSettings(Struct, frozen=True):
    """A parsed ``http`` section. An empty ``expected`` accepts every 2xx status. ``str`` gives a public summary.

    ``secret_headers`` names the headers that are given as a secret.
    """

    method: str
    url: SecretSource
    public_server: str | None
    headers: Mapping[str, SecretSource]
    secret_headers: frozenset[str]
    secrets: Mapping[str, SecretSource]
    content_type: str
    body: Body | None
    timeout: Seconds
    expected: tuple[int, ...]
    tls: TlsFiles
    keep_alive: bool
    quote_key: bool
    use_proxy: bool

    def __str__(self) -> str:
        return f"HTTP {self.method} {self.public_server or '(secret URL)'}"


def find_server(url: str) -> str | None:
    """Return the host and port of an HTTP URL, or None if it is invalid. The other parts may be secret."""
    with suppress(ValueError):  # The URL is invalid.
        parts = urlsplit(url)
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            parts.hostname.encode("idna")  # raises for an empty or overlong label
            return parts.netloc.rpartition("@")[2] if url.isprintable() and " " not in url else None
    return None


def parse(section: Mapping[str, Any]) -> HttpSettings:
    """Parse a validated section, or raise ``InvalidSettings``."""
    url = section["url"]
    expected = section.get("expectedStatus", [])
    headers = section.get("headers", {})
    secret_headers = frozenset(name for name, value in headers.items() if not isinstance(value, str))
    problems: list[Problem] = []
    settings = HttpSettings(
        method=section["method"],
        url=SecretSource.of(url) or SecretSource(),
        public_server=find_server(url.strip()) if isinstance(url, str) else None,
        headers=_parse_sources(headers),
        secret_headers=secret_headers,
        secrets=_parse_sources(section.get("secrets", {})),
        content_type=section["contentType"].strip(),
        body=_parse_body(section["body"]) if "body" in section else None,
        timeout=section["timeout"],
        expected=tuple(expected) if isinstance(expected, list) else (expected,),
        tls=TlsFiles.parse(section.get("tls"), problems),
        keep_alive=section["keepAlive"],
        quote_key=section.get("quoteIdempotencyKey", False),
        use_proxy=section.get("proxyFromEnvironment", False),
    )
    problems += _check(settings)
    problems += _check_body(settings)
    if any(problem.severity is Severity.ERROR for problem in problems):
        raise InvalidSettings(problems)
    return settings


def list_warnings(settings: HttpSettings, options: JobOptions) -> Iterator[Problem]:
    """Yield the warnings about a valid section. Their paths start at the job."""
    for problem in _check_body(settings):
        yield replace(problem, path=("http", *problem.path))
    if settings.secrets and (settings.body is None or "secrets" not in settings.body.source):
        hint = "write `{{ secrets.NAME }}` in `body`; a header takes `fromFile` or `fromEnvVar` itself"
        yield Problem(("http", "secrets"), "has no effect, because no `body` uses it", Severity.ADVISORY, hint=hint)
    if 409 in settings.expected and options.has_retries:
        message = "409 counts as a success, but a server may answer a retry with 409 while the first request still runs"
        hint = "remove 409, unless this server uses it only for work that is done"
        yield Problem(("http", "expectedStatus"), message, Severity.ADVISORY, hint=hint)


def _parse_body(text: str) -> Body:
    return mark_variables(text)


def _parse_sources(section: Mapping[str, Any]) -> dict[str, SecretSource]:
    return {name: SecretSource.of(value) or SecretSource() for name, value in section.items()}


def _check(settings: HttpSettings) -> Iterator[Problem]:
    names = [name.lower() for name in settings.headers]
    if settings.url.value is not None:
        url = settings.url.value.strip()
        if _PLACEHOLDER.search(url):
            yield Problem(("url",), _NOT_A_TEMPLATE, hint="send the value in the body")
        elif find_server(url) is None:
            yield Problem(("url",), NOT_A_URL)
        elif settings.tls and urlsplit(url).scheme != "https":
            yield Problem(("tls",), NEEDS_HTTPS)
        elif "authorization" in names and "@" in urlsplit(url).netloc:
            yield Problem(("url",), "has a login, which would replace the header Authorization", hint="remove one")
    if not HEADER_VALUE.fullmatch(settings.content_type):
        yield Problem(("contentType",), "is not a media type", hint="for example application/json")
    for index, (name, source) in enumerate(settings.headers.items()):
        if not _HEADER_NAME.fullmatch(name):
            yield Problem(("headers", name), "is not a valid header name")
        elif name.lower() in names[:index]:
            yield Problem(("headers", name), "is given twice, because case does not matter", hint="remove one")
        elif hint := _OWN_HEADERS.get(name.lower()):
            yield Problem(("headers", name), "this header is set by cronstable", hint=hint)
        elif source.value is not None and not HEADER_VALUE.fullmatch(source.value.strip()):
            yield Problem(("headers", name), "must be one non-empty line of printable ASCII")
        elif _PLACEHOLDER.search(source.value or ""):
            yield Problem(("headers", name), _NOT_A_TEMPLATE, hint="for a secret, use `fromFile` or `fromEnvVar`")


def _check_body(settings: HttpSettings) -> Iterator[Problem]:
    if settings.body is not None:
        yield from check_body(settings.body, settings.content_type, tuple(settings.secrets))
