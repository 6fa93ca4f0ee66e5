"""Finds the mistakes in a connection URL. No message quotes a value or a possible part of a password."""

import re
from collections.abc import Iterator
from difflib import get_close_matches
from typing import Final
from urllib.parse import unquote

lazy from psycopg import Error, pq

from cronstable.api import Problem

_URL: Final = re.compile(r"postgres(?:ql)?://(?:[^@/]*@)?(?P<hosts>[^@/?]*)(?:/[^@?]*)?(?:\?(?P<query>[^@]*))?")
_HOST: Final = re.compile(r"(?:\[[^\]]+\]|[^:\[\]]*)(?::(?P<port>[0-9]{1,5}))?")
_NUMBER: Final = re.compile(r"\s*[-+]?[0-9]+(?:\.[0-9]*)?\s*")

_SECRETS: Final = ("password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key")
_NUMBERS: Final = (
    "connect_timeout", "keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout"
)  # fmt: skip
# libpq checks these values only when it connects.
_CHOICES: Final = {
    "sslmode": ("disable", "allow", "prefer", "require", "verify-ca", "verify-full"),
    "sslcertmode": ("disable", "allow", "require"),
    "sslnegotiation": ("postgres", "direct"),
    "channel_binding": ("disable", "prefer", "require"),
    "gssencmode": ("disable", "prefer", "require"),
    "load_balance_hosts": ("disable", "random"),
    "target_session_attrs": ("any", "read-write", "primary", "prefer-standby"),
}
_FOREIGN_HINTS: Final = {
    name: hint
    for names, hint in {
        "pgbouncer prepareThreshold prepared_statements statement_cache_size pool_mode": (
            "remove it; cronstable detects a pooler by itself and prepares no statements"
        ),
        "supa": "remove it; it is a label that Supabase adds, and the connection works without it",
        "connection_limit pool_timeout pool pool_size pool_max_conns socket_timeout": (
            "remove it; cronstable manages its own connections and timeouts"
        ),
        "schema currentSchema search_path": "remove it, and set the key `schema` beside `url`",
        "ssl sslaccept sslfactory sslidentity uselibpqcompat": "remove it, and set the key `tls` beside `url`",
    }.items()
    for name in names.split()
}
"""What to do with the parameters that providers add for other clients."""


def check_url(url: str, *, has_tls: bool) -> Iterator[Problem]:
    """Yield the problems of ``url``. ``has_tls`` means that the section has the key ``tls``."""
    parts = _URL.fullmatch(url)
    if error := _check_form(url, parts):
        hint = "write postgresql://USER@HOST:PORT/DATABASE, and percent-encode special characters"
        yield Problem(("url",), f"url is not usable: {error}", hint=hint)
    elif parts is not None and parts["query"]:
        yield from _check_parameters(parts["query"].removesuffix("&").split("&"), has_tls=has_tls)


def _check_form(url: str, parts: re.Match[str] | None) -> str | None:
    if not url.startswith(("postgresql://", "postgres://")):
        return "it must begin with postgresql:// or postgres://"
    # libpq would take a part of such a password for the host or port, and quote it in errors.
    if parts is None or re.search(r" |%(?![0-9a-fA-F]{2})|%00", url):
        return "it contains an unencoded @, /, % or space"
    try:
        unquote(url, errors="strict")
    except UnicodeError:
        return "its percent-encoded text is not UTF-8"
    for text in parts["hosts"].split(","):
        host = _HOST.fullmatch(text)
        if host is None or (host["port"] and not 0 < int(host["port"]) < 65536):
            return "its port is not a number from 1 to 65535"
    return None


def _check_parameters(pairs: list[str], *, has_tls: bool) -> Iterator[Problem]:
    # The names depend on libpq's version. A URL without parameters is validated without this slow import.
    known = [option.keyword.decode() for option in pq.Conninfo.parse(b"")]
    values: dict[str, str] = {}
    for number, pair in enumerate(pairs, 1):
        name, _, value = map(unquote, pair.partition("="))
        try:
            # The final separator makes libpq refuse an empty pair.
            pq.Conninfo.parse(f"postgresql://?{pair}&".encode())
        except Error:
            yield _explain_refusal(name, number, known, follows_secret=not values.keys().isdisjoint(_SECRETS))
            values.setdefault(name, "")
        else:
            values[name] = value
    # The key `tls` replaces sslmode.
    if has_tls and values.pop("sslmode", None) == "disable":
        yield Problem(("tls",), "tls contradicts sslmode=disable in url", hint="remove one of them")
    for name, value in values.items():
        if value and name in _CHOICES and value not in _CHOICES[name]:
            message = f"the parameter {name!r} of url has a value that cannot work"
            yield Problem(("url",), message, allowed=_CHOICES[name], hint="choose an allowed value, or remove it")
        elif value and name in _NUMBERS and not _NUMBER.fullmatch(value):
            yield Problem(("url",), f"the parameter {name!r} of url is not a number", hint="write it without a unit")


def _explain_refusal(name: str, number: int, known: list[str], *, follows_secret: bool) -> Problem:
    if name in known:
        message = f"the parameter {name!r} of url needs exactly one ="
        return Problem(("url",), message, hint="write NAME=VALUE, and write each = in the value as %3D")
    if not name:
        return Problem(("url",), f"parameter number {number} of url has no name", hint="remove the extra & or =")
    hint = _FOREIGN_HINTS.get(name)
    if hint is None and follows_secret:
        message = f"libpq does not know parameter number {number} of url, which may be a part of a password"
        return Problem(("url",), message, hint="write each & in a password as %26, or remove the parameter")
    if hint is None:
        similar = get_close_matches(name.lower(), known, n=1, cutoff=0.75)
        hint = f"did you mean {similar[0]!r}? Otherwise remove it" if similar else "remove it"
        hint += "; providers add parameters for other clients, and a server setting goes into options=-cNAME%3DVALUE"
    return Problem(("url",), f"url has the parameter {name!r}, which libpq does not know", hint=hint)
