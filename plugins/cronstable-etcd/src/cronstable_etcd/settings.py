"""Parses the ``cluster.etcd`` and ``state.etcd`` sections."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import urlsplit

from msgspec import convert

from cronstable.api import (
    InvalidSettings,
    Problem,
    Seconds,
    SecretSource,
    Section,
    Severity,
    TlsFiles,
    redact_url,
)

ADVISED_TTL: Final = 9.0
"""The ttl in seconds below which one request gets less than a second: (ttl - ttl / 3 - 1) / 5."""

DEFAULT_TTL: Final = 15.0
DEFAULT_ENDPOINTS: Final = ("http://127.0.0.1:2379",)
DEFAULT_ELECTION: Final = "cronstable/leader"
DEFAULT_PREFIX: Final = "cronstable/state"


@dataclass(frozen=True, slots=True)
class EtcdSettings:
    """The parsed ``cluster.etcd`` section. ``username`` and ``password`` are both set or both None."""

    endpoints: tuple[str, ...] = DEFAULT_ENDPOINTS
    election: str = DEFAULT_ELECTION
    ttl: Seconds = DEFAULT_TTL
    username: str | None = None
    password: SecretSource | None = None
    tls: TlsFiles = field(default_factory=TlsFiles)


@dataclass(frozen=True, slots=True)
class StateSettings:
    """The parsed ``state.etcd`` section. ``prefix`` has no trailing slash."""

    endpoints: tuple[str, ...] = DEFAULT_ENDPOINTS
    prefix: str = DEFAULT_PREFIX
    username: str | None = None
    password: SecretSource | None = None
    tls: TlsFiles = field(default_factory=TlsFiles)


def parse_state(section: Section) -> StateSettings:
    """Validate ``state.etcd`` beyond its JSON Schema. Raise ``InvalidSettings`` with all problems."""
    problems: list[Problem] = []
    endpoints, username, password, tls = _parse_connection(problems, section)
    prefix = _parse_key(problems, section, "prefix", DEFAULT_PREFIX, padding="/")
    if problems:
        raise InvalidSettings(problems)
    return StateSettings(endpoints, prefix.rstrip("/"), username, password, tls)


def parse(section: Section) -> EtcdSettings:
    """Validate ``cluster.etcd`` beyond its JSON Schema. Raise ``InvalidSettings`` with all problems."""
    problems: list[Problem] = []
    endpoints, username, password, tls = _parse_connection(problems, section)
    election = _parse_key(problems, section, "electionName", DEFAULT_ELECTION)
    ttl = convert(section.get("ttl", DEFAULT_TTL), float)
    if problems:
        raise InvalidSettings(problems)
    return EtcdSettings(endpoints, election, ttl, username, password, tls)


def find_advisories(section: Section) -> Iterator[Problem]:
    """Yield an advisory if the ttl leaves less than a second per request."""
    ttl = section.get("ttl")
    if isinstance(ttl, int | float) and ttl < ADVISED_TTL:
        budget = (ttl - max(1.0, ttl / 3) - 1) / 5
        yield Problem(
            ("ttl",),
            f"ttl {ttl:g} gives each request to etcd {budget:.2f} s",
            severity=Severity.ADVISORY,
            hint=f"fine for a nearby etcd; a ttl of {ADVISED_TTL:g} gives each request one second",
        )


def _parse_connection(
    problems: list[Problem], section: Section
) -> tuple[tuple[str, ...], str | None, SecretSource | None, TlsFiles]:
    endpoints = _parse_endpoints(problems, convert(section.get("endpoints", DEFAULT_ENDPOINTS), list[str]))
    username, password = _parse_credentials(problems, section)
    tls = TlsFiles.parse(section.get("tls"), problems)
    problems += _check_encryption(endpoints, username is not None or password is not None, tls)
    return endpoints, username, password, tls


def _parse_key(problems: list[Problem], section: Section, name: str, default: str, padding: str = "") -> str:
    value = section.get(name, default)
    if isinstance(value, str) and value.strip().strip(padding) and "\0" not in value:
        return value
    hint = f"leave the key out for {default}"
    problems.append(Problem((name,), f"{name} must be a key: not blank, no NUL character", hint=hint))
    return default


def _parse_endpoints(problems: list[Problem], texts: Sequence[str]) -> tuple[str, ...]:
    urls: list[str] = []
    for i, url in enumerate(map(str.strip, texts)):
        error = _check_url(url)
        if error is not None:
            hint = "write http://HOST:PORT or https://HOST:PORT"
            problems.append(Problem(("endpoints", i), f"{redact_url(url)!r} is not usable: {error}", hint=hint))
        elif url.rstrip("/") not in urls:
            urls.append(url.rstrip("/"))
    return tuple(urls)


def _check_url(url: str) -> str | None:
    # Check this first, so that no other message can quote a password.
    if "@" in url:
        return "user and password do not belong in the URL; use the keys username and password"
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        return "its port is not a number from 1 to 65535"
    if parts.scheme not in ("http", "https"):
        return "it must begin with http:// or https://"
    if not parts.hostname or any(c.isspace() for c in url):
        return "it names no host"
    if port == 0:
        return "its port is not a number from 1 to 65535"
    if parts.path not in ("", "/") or parts.query or parts.fragment:
        return "nothing may follow the port"
    return None


def _parse_credentials(problems: list[Problem], section: Section) -> tuple[str | None, SecretSource | None]:
    username, password = section.get("username"), SecretSource.of(section.get("password"))
    if username is not None and (not isinstance(username, str) or not username.strip()):
        problems.append(
            Problem(("username",), "username must not be blank", hint="leave it out if etcd has no authentication")
        )
        return None, password
    if username is not None and password is None:
        hint = "give password one of value, fromFile, fromEnvVar"
        problems.append(Problem(("username",), "username has no password", hint=hint))
    if username is None and password is not None:
        problems.append(Problem(("password",), "password has no username", hint="name the etcd user in username"))
    return username if isinstance(username, str) else None, password


def _check_encryption(endpoints: Sequence[str], auth: bool, tls: TlsFiles) -> Iterator[Problem]:
    plain = [url for url in endpoints if url.startswith("http://")]
    if auth and plain:
        message = f"a password would cross the network in the clear to {', '.join(plain)}"
        yield Problem(("endpoints",), message, hint="with username and password every endpoint must be https://")
    if tls and endpoints and len(plain) == len(endpoints):
        yield Problem(("tls",), "tls has no effect: no endpoint is https://", hint="use https:// or leave tls out")
