"""Formats a request for ``cronstable try --dry-run``, without its secrets."""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final
from urllib.parse import urlsplit

from msgspec import structs

from cronstable.api import StartRefused, StartRequest, is_secret_variable
from cronstable_daemon.builtin.http.body import render_body
from cronstable_daemon.builtin.http.charsets import parse_charset
from cronstable_daemon.builtin.http.settings import HttpSettings

_MASK: Final = "[redacted]"
_STAND_IN: Final = "73105864920573"
"""Takes a secret's place in the template. Digits need no escape, and are valid JSON with and without quotes."""
_TOKEN: Final = re.compile(r"(?=[a-zA-Z0-9]*[A-Z0-9])[a-zA-Z0-9]{16,}|[0-9a-f-]{32,}|(\d+[a-zA-Z]+){2}")
"""A part of a generated value, such as the last segment of a webhook's URL."""
_NAMED_VALUES: Final = (
    re.compile(r'"(?P<name>[\w.-]+)"\s*:\s*"(?P<value>(?:\\.|[^"\\])*)'),
    re.compile(r'(?<![\w.-])(?P<name>[\w.-]+)="?(?P<value>[^\s&"]+)'),
    re.compile(r"<(?P<name>[\w.:-]+)>(?P<value>[^<\s][^<]*)"),
)


def format_request(settings: HttpSettings, url: str, headers: Mapping[str, str], request: StartRequest) -> str:
    """Return the method, URL, headers and body. ``url`` and ``headers`` are those that would be sent."""
    request = _replace_secrets(request)
    shown = dict(headers)
    for name in settings.headers:
        if name in settings.secret_headers or is_secret_variable(name, headers[name.lower()]):
            shown[name.lower()] = _MASK
    if request.params:
        shown["cronstable-params"] = json.dumps(dict(request.params), separators=(",", ":"))
    lines = [f"{settings.method} {_mask_url(url, is_secret=settings.public_server is None)}"]
    lines += (f"{name}: {value}" for name, value in shown.items())
    lines += ["", _format_body(settings, request)]
    return "\n".join(lines).rstrip().replace(_STAND_IN, _MASK)


def _replace_secrets(request: StartRequest) -> StartRequest:
    secret_params = dict.fromkeys(request.options.secret_params, _STAND_IN)
    params = {**request.params, **secret_params}
    variables = {name: _replace_secret(name, value) for name, value in request.variables.items()}
    return replace(request, variables=variables | params, params=params)


def _replace_secret(name: str, value: str) -> str:
    return _STAND_IN if is_secret_variable(name, value) else value


def _format_body(settings: HttpSettings, request: StartRequest) -> str:
    """Render the body again from stand-ins. A search in the real body would miss a secret that a filter has changed."""
    if settings.body is None:
        return ""
    variables = tuple((marker, name, _replace_secret(name, value)) for marker, name, value in settings.body.variables)
    body = structs.replace(settings.body, variables=variables)
    try:
        content = render_body(body, settings.content_type, request, dict.fromkeys(settings.secrets, _STAND_IN))
    except StartRefused:
        return "(the body cannot be rendered without its secrets)"
    return _mask_named(content.decode(parse_charset(settings.content_type)))


def _mask_url(url: str, *, is_secret: bool) -> str:
    parts = urlsplit(url)
    login, _, server = parts.netloc.rpartition("@")
    if login:
        server = f"{_MASK}@{server}"
    if is_secret:
        return f"{parts.scheme}://{server}/{_MASK}"
    rest = parts._replace(scheme="", netloc="", fragment="").geturl()
    words = (_MASK if _TOKEN.search(word) else word for word in re.split("([/?&=])", rest))
    return f"{parts.scheme}://{server}{_mask_named(''.join(words))}"


def _mask_named(text: str) -> str:
    """Mask the values in JSON, a query or XML whose names suggest a secret."""
    for pattern in _NAMED_VALUES:
        text = pattern.sub(_mask_value, text)
    return text


def _mask_value(found: re.Match[str]) -> str:
    if is_secret_variable(found["name"], found["value"]):
        return found[0].removesuffix(found["value"]) + _MASK
    return found[0]
