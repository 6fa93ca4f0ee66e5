"""Parses the ``webhook`` section. Secrets are not read until a message is sent."""

import re
from dataclasses import dataclass
from typing import Final

from cronstable.api import InvalidSettings, Json, Problem, Seconds, SecretSource, Section
lazy from cronstable_notify_webhook.body import find_syntax_error, find_variables

_HEADER_NAME: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_RESERVED_HEADERS: Final = frozenset({"content-type", "content-length", "host", "transfer-encoding"})
_JSON_TYPE: Final = re.compile(r"application/(?:[a-z0-9.-]+\+)?json", re.IGNORECASE)
BODYLESS_METHODS: Final = frozenset({"GET", "DELETE"})
"""Methods that send nothing unless a ``body`` is given."""


@dataclass(frozen=True, slots=True)
class Signature:
    """The HMAC key, and the name of the header that carries the signature."""

    secret: SecretSource
    header: str


@dataclass(frozen=True, slots=True)
class WebhookSettings:
    """A parsed ``webhook`` section. ``body`` is a template, or None for the default. ``timeout`` is per request."""

    url: SecretSource
    method: str
    content_type: str
    headers: tuple[tuple[str, SecretSource], ...]
    body: str | None
    timeout: Seconds
    signature: Signature | None
    use_proxy: bool

    @property
    def is_json(self) -> bool:
        """Whether the content type is JSON."""
        return _JSON_TYPE.fullmatch(self.content_type.split(";")[0].strip()) is not None


def parse(section: Section) -> WebhookSettings | None:
    """Parse a validated section. Return None if it has no URL, and raise ``InvalidSettings`` for mistakes."""
    url = SecretSource.of(section.get("url"))
    if url is None:
        return None
    problems: list[Problem] = []
    headers = _parse_headers(section.get("headers"), problems)
    signature = _parse_signature(section.get("signature"), problems)
    content_type = section.get("contentType")
    if not isinstance(content_type, str) or not re.fullmatch(r"[\x21-\x7e][\x20-\x7e]*", content_type):
        problems.append(Problem(("contentType",), "is not a media type", hint="for example application/json"))
    body, timeout = section.get("body"), section.get("timeout")
    if isinstance(body, str):
        error = find_syntax_error(body)
        if error is not None:
            problems.append(Problem(("body",), error))
    if problems:
        raise InvalidSettings(problems)
    return WebhookSettings(
        url=url,
        method=str(section.get("method") or "POST"),
        content_type=str(content_type),
        headers=headers,
        body=body if isinstance(body, str) else None,
        timeout=float(timeout) if isinstance(timeout, int | float) else 10.0,
        signature=signature,
        use_proxy=section.get("proxyFromEnvironment") is True,
    )


def list_variables(settings: WebhookSettings) -> set[str]:
    """Return the variables of the request's body."""
    if settings.body is None:
        return set() if settings.method in BODYLESS_METHODS else {"subject", "short_message"}

    return find_variables(settings.body)


def _parse_headers(section: Json, problems: list[Problem]) -> tuple[tuple[str, SecretSource], ...]:
    headers: list[tuple[str, SecretSource]] = []
    for name, value in section.items() if isinstance(section, dict) else ():
        source = SecretSource.of(value)
        if _HEADER_NAME.fullmatch(name) is None:
            problems.append(Problem(("headers", name), "is not a valid header name"))
        elif name.lower() in _RESERVED_HEADERS:
            hint = "set `contentType`" if name.lower() == "content-type" else "leave it out"
            problems.append(Problem(("headers", name), "this header is set by cronstable", hint=hint))
        elif source is None:
            problems.append(Problem(("headers", name), "the header has no value"))
        else:
            headers.append((name, source))
    return tuple(headers)


def _parse_signature(section: Json, problems: list[Problem]) -> Signature | None:
    if not isinstance(section, dict):
        return None
    secret, header = SecretSource.of(section.get("secret")), str(section.get("header") or "X-Cronstable-Signature")
    if _HEADER_NAME.fullmatch(header) is None:
        problems.append(Problem(("signature", "header"), "is not a valid header name"))
    if secret is None:
        problems.append(Problem(("signature", "secret"), "the secret has no source"))
        return None
    return Signature(secret, header)
