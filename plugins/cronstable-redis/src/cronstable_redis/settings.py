"""Parses ``cluster.redis`` and ``state.redis``."""

import re
from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from cronstable.api import InvalidSettings, Problem, Seconds, SecretSource, Section, TlsFiles
from cronstable_redis.schema import DEFAULT_ELECTION, DEFAULT_NAMESPACE, DEFAULT_TTL
from cronstable_redis.url import Address, parse_url


class Login(Struct, frozen=True):
    """The credentials for a server."""

    username: str | None
    password: SecretSource | None


class SentinelSettings(Struct, frozen=True):
    """The primary's name in Sentinel, and the credentials for the Sentinels."""

    name: str
    login: Login


class TlsSettings(Struct, frozen=True):
    """How to verify a server. The fields from ``ca_path`` on come from redis-py's URL options."""

    files: TlsFiles
    server_name: str | None
    verifies_chain: bool
    verifies_name: bool
    ca_path: str | None
    ca_data: str | None
    ciphers: str | None
    min_version: int | None
    included_flags: int
    excluded_flags: int


class Settings(Struct, frozen=True):
    """The parsed section. ``url`` has no credentials. ``tls`` is None for an unencrypted connection.

    ``addresses`` holds the Sentinels if there is a ``sentinel``, and otherwise one server. ``owner`` is ``cluster``
    or ``state``. ``name`` is the election's name or the state's namespace.
    """

    owner: str
    url: str
    addresses: tuple[Address, ...]
    database: int
    name: str
    ttl: Seconds
    login: Login
    sentinel: SentinelSettings | None
    tls: TlsSettings | None
    connection_options: Mapping[str, object]


def parse(section: Section) -> Settings:
    """Validate ``cluster.redis`` beyond its schema. Raise ``InvalidSettings`` with all problems."""
    return _parse(section, "cluster", "electionName", DEFAULT_ELECTION)


def parse_state(section: Section) -> Settings:
    """Validate ``state.redis`` beyond its schema. Raise ``InvalidSettings`` with all problems."""
    return _parse(section, "state", "namespace", DEFAULT_NAMESPACE)


def _parse(section: Section, owner: str, name_key: str, default_name: str) -> Settings:
    problems: list[Problem] = []
    files = TlsFiles.parse(section.get("tls"), problems)
    name = str(section.get(name_key, default_name))
    ttl = float(str(section.get("ttl", DEFAULT_TTL)))
    if not name.strip() or not name.isprintable() or {"{", "}"} & set(name):
        message = f"{name_key} must be printable text without braces"
        problems.append(Problem((name_key,), message, hint=f"leave the key out for {default_name}"))
    sentinel = _parse_sentinel(section.get("sentinel"), problems)
    try:
        url = parse_url(str(section.get("url", "")), has_sentinel=sentinel is not None)
    except InvalidSettings as error:
        raise InvalidSettings([*error.problems, *problems]) from None
    username = str(section.get("username") or url.options.get("username", ""))
    password = SecretSource.of(section.get("password")) or SecretSource.of(url.options.get("password"))
    login = Login(username or None, password)
    _check_login(login, ("username" if section.get("username") else "url",), problems)
    keys = section.get("tls")
    tls = _parse_tls(keys if isinstance(keys, dict) else {}, files, url.options, problems)
    if not url.uses_tls and (files or tls.server_name or not tls.verifies_chain):
        problems.append(Problem(("tls",), "tls has no effect with redis://", hint="use rediss:// or leave tls out"))
    if problems:
        raise InvalidSettings(problems)
    return Settings(
        owner=owner,
        url=url.shown,
        addresses=url.addresses,
        database=url.options["db"],
        name=name,
        ttl=ttl,
        login=login,
        sentinel=sentinel,
        tls=tls if url.uses_tls else None,
        connection_options={key: url.options[key] for key in ("client_name", "socket_keepalive") if key in url.options},
    )


def _parse_sentinel(keys: object, problems: list[Problem]) -> SentinelSettings | None:
    if not isinstance(keys, dict):
        return None
    name, login = str(keys.get("name", "")), Login(keys.get("username"), SecretSource.of(keys.get("password")))
    if not name.strip() or not name.isprintable():
        hint = "write the name that follows `sentinel monitor` in sentinel.conf"
        problems.append(Problem(("sentinel", "name"), "sentinel.name must be printable text", hint=hint))
    _check_login(login, ("sentinel", "username"), problems)
    return SentinelSettings(name, login)


def _check_login(login: Login, path: tuple[str, ...], problems: list[Problem]) -> None:
    if login.username and not login.password:
        problems.append(Problem(path, "the user has no password", hint="add password: {fromFile: PATH}"))


def _parse_tls(
    keys: Mapping[str, Any], files: TlsFiles, options: Mapping[str, Any], problems: list[Problem]
) -> TlsSettings:
    """Merge the ``tls`` section with the URL's options. A key overrides an option."""
    cert, key = options.get("ssl_certfile"), options.get("ssl_keyfile")
    if key and not cert:
        problems.append(Problem(("url",), "url has ssl_keyfile without ssl_certfile", hint="give both or neither"))
    name, verify = keys.get("serverName"), keys.get("verify")
    verifies_chain = options.get("ssl_cert_reqs", True) if verify is None else verify
    verifies_name = bool(verifies_chain and (verify or name or options.get("ssl_check_hostname", True)))
    if name is not None and not re.fullmatch(r"[\w:-]{1,63}(\.[\w-]{1,63})*", name):
        hint = "write one name from the certificate, without a wildcard"
        problems.append(Problem(("tls", "serverName"), "tls.serverName must be a host name", hint=hint))
    return TlsSettings(
        files=TlsFiles(files.ca or options.get("ssl_ca_certs"), files.cert or cert, files.key or key or cert),
        server_name=name,
        verifies_chain=verifies_chain,
        verifies_name=verifies_name,
        ca_path=options.get("ssl_ca_path"),
        ca_data=options.get("ssl_ca_data"),
        ciphers=options.get("ssl_ciphers"),
        min_version=options.get("ssl_min_version"),
        included_flags=options.get("ssl_include_verify_flags", 0),
        excluded_flags=options.get("ssl_exclude_verify_flags", 0),
    )


def describe_weak_tls(settings: Settings) -> str | None:
    """Return a warning if the settings turn a part of the verification off."""
    if settings.tls is None or settings.tls.verifies_name:
        return None
    unchecked = "name" if settings.tls.verifies_chain else "certificate"
    harm = "pick the leader" if settings.owner == "cluster" else "change the state"
    return f"the Redis server's {unchecked} is not verified, so an impostor can read the password and {harm}"
