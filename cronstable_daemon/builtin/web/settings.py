"""Parses the ``web`` section and resolves its secrets."""

import hmac
import itertools
import math
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final
from urllib.parse import urlsplit

from msgspec import Struct, convert

from cronstable.api import InvalidSettings, Json, KeyPath, Problem, Section, read_text_file

STATE: Final = "state"
"""The part of ``view`` that shows no command and no output. Only a caller without a token can be limited to it."""
VIEW: Final = "view"
START: Final = "start"
CONTROL: Final = "control"
ALL_SCOPES: Final = frozenset({VIEW, CONTROL})
ANONYMOUS: Final = "anonymous"

DEFAULT_PORTS: Final[Mapping[str, int]] = {"http": 80, "https": 443}

_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_CONTROL_EXCEPT_TAB = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_SECRET_HEADERS = ("authorization", "cookie", "x-cronstable-token")
_LISTEN_FORMS = ("http://HOST:PORT", "https://HOST:PORT", "unix:///PATH")


class Tcp(Struct, frozen=True):
    """A TCP listener; port 0 lets the system choose."""

    host: str
    port: int
    tls: bool

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https' if self.tls else 'http'}://{host}:{self.port}"


class Unix(Struct, frozen=True):
    """A unix socket."""

    path: str

    def __str__(self) -> str:
        return f"unix://{self.path}"


@dataclass(frozen=True, slots=True)
class Secret:
    """The source of a secret. ``path`` is its key path in the section, for error messages."""

    path: KeyPath
    value: str | None = field(default=None, repr=False)
    from_file: str | None = None
    from_env_var: str | None = None


@dataclass(frozen=True, slots=True)
class Token:
    """A bearer token. If ``scopes`` contains ``control``, it also contains ``view``.

    ``jobs``: the names and patterns to which it is limited, if any. ``file``: where ``secret`` was read.
    """

    label: str
    scopes: frozenset[str]
    secret: bytes = field(repr=False)
    jobs: tuple[str, ...] = ()
    user_header: str | None = None
    file: str | None = field(default=None, repr=False)


class Tls(Struct, frozen=True):
    """Paths of the PEM files for https. If ``client_ca`` is set, clients need a certificate from that CA."""

    cert: str
    key: str
    client_ca: str | None = None


class NodeHistory(Struct, frozen=True):
    """Settings of the node's load history: seconds between samples and the number of samples kept."""

    enabled: bool = True
    interval: float = 5.0
    points: int = 720


class MetricsSettings(Struct, frozen=True, rename={"buckets": "durationBuckets"}):
    """Settings of GET /metrics. ``buckets`` are the upper bounds of the run duration histogram, in seconds."""

    enabled: bool = True
    public: bool = False
    buckets: tuple[float, ...] = (0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0)


class WebSettings(Struct, frozen=True):
    """The parsed ``web`` section. ``origins`` holds normalized origins, or ``*`` to allow any."""

    listen: tuple[Tcp | Unix, ...]
    headers: tuple[tuple[str, str], ...] = ()
    origins: frozenset[str] = frozenset()
    tokens: tuple[Token, ...] = ()
    anonymous: frozenset[str] = frozenset()
    socket_mode: int | None = None
    tls: Tls | None = None
    ui: bool = True
    metrics: MetricsSettings = MetricsSettings()
    node_history: NodeHistory = NodeHistory()
    scheduled_at_header: str | None = None


def parse(section: Section) -> WebSettings:
    """Parse a ``web`` section that passed schema validation, and read its secrets from files and the environment.

    Raises ``InvalidSettings`` with all problems found.
    """
    problems: list[Problem] = []
    listen = _parse_listeners(section, problems)
    tokens = _parse_tokens(section, problems)
    anonymous = frozenset(_get_texts(section.get("anonymousScopes")))
    if CONTROL in anonymous:
        anonymous = ALL_SCOPES
    limited = next((token for token in tokens if token.jobs), None)
    if anonymous and limited is not None:
        message = (
            f"anonymousScopes shows all jobs to everyone, so the `jobs` of token {limited.label!r} would hide none"
        )
        problems.append(Problem(path=("anonymousScopes",), message=message, hint="remove one of the two keys"))
    headers = _parse_headers(section, problems)
    settings = WebSettings(
        listen=listen,
        headers=headers,
        origins=_parse_origins(section, headers, problems),
        tokens=tokens,
        anonymous=anonymous,
        socket_mode=_parse_socket_mode(section, problems),
        tls=_parse_tls(section, listen, problems),
        ui=section.get("ui") is not False,
        metrics=convert(_expand_switch(section.get("metrics")), MetricsSettings),
        node_history=convert(_expand_switch(section.get("nodeHistory")), NodeHistory, strict=False),
        scheduled_at_header=convert(section.get("scheduledAtHeader"), str | None),
    )
    if settings.scheduled_at_header and not _HEADER_NAME.fullmatch(settings.scheduled_at_header):
        hint = "write only the name, such as X-CloudScheduler-ScheduleTime"
        problems.append(Problem(path=("scheduledAtHeader",), message="this is not the name of a header", hint=hint))
    if (url := section.get("publicUrl")) and not str(url).startswith(("http://", "https://")):
        hint = "check the value of its variable"
        problems.append(Problem(path=("publicUrl",), message="this does not begin with http:// or https://", hint=hint))
    if not all(low < high for low, high in itertools.pairwise((0, *settings.metrics.buckets, math.inf))):
        message = "the buckets must be finite, above 0 and in increasing order"
        problems.append(Problem(path=("metrics", "durationBuckets"), message=message))
    if problems:
        raise InvalidSettings(problems)
    return settings


def resolve_secret(
    secret: Secret, environ: Mapping[str, str] = os.environ, read: Callable[[str], str] = read_text_file
) -> str | Problem:
    """Return the secret from the first source that is set (value, fromFile, fromEnvVar), or a ``Problem``.

    An empty secret is a problem. Messages never contain the secret.
    """
    if secret.value is not None:
        text = secret.value.strip()
        source = "its value"
        key = "value"
    elif secret.from_file is not None:
        source = f"file {secret.from_file}"
        key = "fromFile"
        try:
            text = read(secret.from_file).strip()
        except (OSError, ValueError) as error:
            reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
            return Problem(path=(*secret.path, key), message=f"the {source} cannot be read: {reason}")
    elif secret.from_env_var is not None:
        source = f"environment variable {secret.from_env_var}"
        key = "fromEnvVar"
        if secret.from_env_var not in environ:
            return Problem(path=(*secret.path, key), message=f"the {source} is not set")
        text = environ[secret.from_env_var].strip()
    else:
        return Problem(
            path=secret.path, message="the secret has no source", allowed=("value", "fromFile", "fromEnvVar")
        )
    if not text:
        return Problem(
            path=(*secret.path, key),
            message=f"the secret is empty: {source}",
            hint="an empty token would let anybody in",
        )
    return text


def normalize_origin(text: str) -> str | None:
    """Return ``text`` as lower-case ``scheme://host:port``, or None if it is not an origin."""
    try:
        url = urlsplit(text.strip().lower())
        port = url.port or DEFAULT_PORTS.get(url.scheme)
    except ValueError:
        return None
    if not url.hostname or port is None or url.path not in ("", "/") or url.query or url.fragment:
        return None
    return f"{url.scheme}://{url.hostname}:{port}"


def _get_texts(value: Json) -> tuple[str, ...]:
    if not isinstance(value, list):
        return ()
    return tuple(item for item in value if isinstance(item, str))


def _get_text(value: Json) -> str | None:
    return value if isinstance(value, str) else None


def _parse_listeners(section: Section, problems: list[Problem]) -> tuple[Tcp | Unix, ...]:
    listen: list[Tcp | Unix] = []
    for index, text in enumerate(_get_texts(section.get("listen"))):
        result = _parse_address(text)
        if isinstance(result, str):
            problems.append(Problem(path=("listen", index), message=result, allowed=_LISTEN_FORMS))
        elif result in listen:
            problems.append(Problem(path=("listen", index), message=f"{result} is listed twice"))
        else:
            listen.append(result)
    return tuple(listen)


def _parse_address(text: str) -> Tcp | Unix | str:
    """Return the listener for an address, or an error message with any user name and password masked."""
    masked = re.sub(r"//[^/]*@", "//***@", text)
    try:
        url = urlsplit(text.strip())
        port = url.port
    except ValueError as error:
        return f"{masked!r} is not an address: {error}"
    if url.scheme == "unix":
        if url.netloc or not url.path.startswith("/") or url.path == "/":
            return f"{masked!r} needs an absolute path, with three slashes before it"
        return Unix(url.path)
    if url.scheme not in DEFAULT_PORTS:
        return f"{masked!r} has no known scheme"
    if url.username is not None or url.password is not None:
        return f"{masked!r} must not contain a user name or password; use authToken"
    if not url.hostname:
        return f"{masked!r} needs a host and a port" if port is None else f"{masked!r} needs a host"
    if port is None:
        return f"{masked!r} needs a port"
    if url.path not in ("", "/") or url.query or url.fragment:
        return f"{masked!r} must end after the port"
    return Tcp(url.hostname, port, tls=url.scheme == "https")


def _parse_tokens(section: Section, problems: list[Problem]) -> tuple[Token, ...]:
    tokens: list[Token] = []
    single = section.get("authToken")
    many = section.get("authTokens")
    if isinstance(single, dict):
        _add_token(tokens, Token("authToken", ALL_SCOPES, secret=b""), _parse_secret(single, ("authToken",)), problems)
    items = many if isinstance(many, list) else []
    for index, item in enumerate(items):
        if not isinstance(item, dict):
            continue
        label = _get_text(item.get("label")) or f"authTokens[{index}]"
        if label == ANONYMOUS or any(label == token.label for token in tokens):
            why = "is reserved" if label == ANONYMOUS else "is used twice"
            problems.append(Problem(path=("authTokens", index, "label"), message=f"the label {label!r} {why}"))
        scopes = frozenset(_get_texts(item.get("scopes")))
        if CONTROL in scopes:
            scopes = ALL_SCOPES
        header = _get_text(item.get("userHeader"))
        if header is not None and (not _HEADER_NAME.fullmatch(header) or header.lower() in _SECRET_HEADERS):
            message = "this is not a header for a person's name"
            hint = "write only its name, such as X-Forwarded-Email"
            problems.append(Problem(path=("authTokens", index, "userHeader"), message=message, hint=hint))
        token = Token(label, scopes, secret=b"", jobs=_get_texts(item.get("jobs")), user_header=header)
        _add_token(tokens, token, _parse_secret(item, ("authTokens", index)), problems)
    return tuple(tokens)


def _add_token(tokens: list[Token], token: Token, source: Secret, problems: list[Problem]) -> None:
    """Read the token's secret from ``source``, and append the token with it."""
    result = resolve_secret(source)
    if isinstance(result, Problem):
        problems.append(result)
        return
    secret = result.encode("utf-8", "surrogateescape")
    if any(hmac.compare_digest(secret, other.secret) for other in tokens):
        problems.append(Problem(path=source.path, message=f"token {token.label!r} is the same as an earlier token"))
    tokens.append(replace(token, secret=secret, file=source.from_file if source.value is None else None))


def _parse_secret(item: Mapping[str, Json], path: KeyPath) -> Secret:
    return Secret(
        path, _get_text(item.get("value")), _get_text(item.get("fromFile")), _get_text(item.get("fromEnvVar"))
    )


def _parse_headers(section: Section, problems: list[Problem]) -> tuple[tuple[str, str], ...]:
    """Return the configured response headers. Content-Type is ignored, and framing headers are reported as problems."""
    raw = section.get("headers")
    if not isinstance(raw, dict):
        return ()
    headers: list[tuple[str, str]] = []
    for name, value in raw.items():
        text = value if isinstance(value, str) else str(value)
        if not _HEADER_NAME.fullmatch(name):
            problems.append(Problem(path=("headers", name), message=f"{name!r} cannot be the name of a header"))
        elif _CONTROL_EXCEPT_TAB.search(text):
            problems.append(Problem(path=("headers", name), message="a header's value must be one line of text"))
        elif name.lower() in ("content-length", "transfer-encoding", "connection"):
            problems.append(Problem(path=("headers", name), message=f"{name} is set by the server"))
        elif name.lower() != "content-type":
            headers.append((name, text))
    return tuple(headers)


def _parse_origins(section: Section, headers: tuple[tuple[str, str], ...], problems: list[Problem]) -> frozenset[str]:
    """Return the trusted origins: ``allowedOrigins``, the one in a CORS header, and the site of ``publicUrl``."""
    origins: set[str] = set()
    for index, text in enumerate(_get_texts(section.get("allowedOrigins"))):
        origin = _parse_origin(text)
        if origin is None:
            forms = ("https://HOST[:PORT]", "http://HOST[:PORT]", "*")
            problems.append(
                Problem(path=("allowedOrigins", index), message=f"{text!r} is not an origin", allowed=forms)
            )
        else:
            origins.add(origin)
    implied = [value for name, value in headers if name.lower() == "access-control-allow-origin"]
    if site := re.match(r"https?://[^/]+", _get_text(section.get("publicUrl")) or ""):
        implied.append(site[0])
    for text in implied:
        if origin := _parse_origin(text):
            origins.add(origin)
    return frozenset(origins)


def _parse_origin(text: str) -> str | None:
    return "*" if text.strip() == "*" else normalize_origin(text)


def _parse_socket_mode(section: Section, problems: list[Problem]) -> int | None:
    text = section.get("socketMode")
    if text is None:
        return None
    digits = str(text).removeprefix("0o")
    if not re.fullmatch(r"0?[0-7]{3}", digits):
        problems.append(
            Problem(path=("socketMode",), message=f"{text!r} is not a file mode", allowed=("three octal digits: 0660",))
        )
        return None
    return int(digits, 8)


def _parse_tls(section: Section, listen: tuple[Tcp | Unix, ...], problems: list[Problem]) -> Tls | None:
    raw = section.get("tls")
    has_https = any(isinstance(item, Tcp) and item.tls for item in listen)
    if not isinstance(raw, dict):
        if has_https:
            problems.append(Problem(path=("listen",), message="an https listener needs tls.cert and tls.key"))
        return None
    before = len(problems)
    for key in ("cert", "key", "clientCa"):
        value = raw.get(key)
        if isinstance(value, str) and not value.strip():
            problems.append(Problem(path=("tls", key), message=f"tls.{key} is blank"))
        elif value is None and key != "clientCa":
            problems.append(Problem(path=("tls",), message=f"tls.{key} is missing: cert and key go together"))
    if not has_https:
        problems.append(
            Problem(path=("tls",), message="tls is set but nothing listens on https", hint="use an https:// address")
        )
    if len(problems) > before:
        return None
    return Tls(str(raw["cert"]), str(raw["key"]), _get_text(raw.get("clientCa")))


def _expand_switch(value: Json) -> Json:
    """Expand the shorthand ``true`` or ``false`` to a mapping with the key ``enabled``."""
    return value if isinstance(value, dict) else {"enabled": value is not False}
