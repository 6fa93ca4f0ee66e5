"""Parses the URL, including redis-py's options. No message quotes a value, which may be a password."""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, urlsplit
lazy import ssl

from msgspec import Struct

from cronstable.api import InvalidSettings, Problem

Address = tuple[str, int]

_FORM: Final = "write redis://HOST:PORT/DATABASE, and percent-encode a password in it"


class Url(Struct, frozen=True):
    """A parsed URL. ``shown`` has no credentials. ``options`` includes ``db``, ``username`` and ``password``."""

    shown: str
    uses_tls: bool
    addresses: tuple[Address, ...]
    options: Mapping[str, Any]


def _choose(values: Mapping[str, object]) -> Callable[[str], object]:
    return lambda text: values[text.lower()]


def _match(pattern: str, text: str) -> str:
    if not re.fullmatch(pattern, text):
        raise ValueError(pattern)
    return text


def _parse_flags(text: str) -> int:
    return sum({ssl.VerifyFlags[name] for name in re.findall(r"\w+", text)})


def _check_ciphers(text: str) -> str:
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).set_ciphers(text)
    return text


def _check_certificates(text: str) -> str:
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=text)
    return text


_BOOLEAN: Final = _choose(
    dict.fromkeys(("1", "t", "true", "y", "yes"), True) | dict.fromkeys(("0", "f", "false", "n", "no"), False)
)
# Celery writes CERT_NONE. For a client, "optional" verifies as "required" does.
_VERIFIES: Final = _choose(
    {
        spelling: name != "none"
        for number, name in enumerate(("none", "optional", "required"))
        for spelling in (name, f"cert_{name}", f"ssl.cert_{name}", str(number))
    }
)
_OPTIONS: Final[Mapping[str, tuple[Callable[[str], object], str]]] = {
    "db": (lambda text: int(_match("[0-9]{1,9}", text)), "a database number"),
    "username": (str, "text"),
    "password": (str, "text"),
    "client_name": (lambda text: _match("[!-~]+", text), "ASCII text without spaces"),
    "socket_keepalive": (_BOOLEAN, "true or false"),
    "ssl_cert_reqs": (_VERIFIES, "required, optional or none"),
    "ssl_check_hostname": (_BOOLEAN, "true or false"),
    "ssl_ca_certs": (str, "a path"),
    "ssl_ca_path": (str, "a path"),
    "ssl_ca_data": (_check_certificates, "percent-encoded PEM certificates"),
    "ssl_certfile": (str, "a path"),
    "ssl_keyfile": (str, "a path"),
    "ssl_ciphers": (_check_ciphers, "a cipher list of OpenSSL"),
    "ssl_min_version": (_choose({"771": 771, "772": 772}), "771 for TLS 1.2 or 772 for TLS 1.3"),
    "ssl_include_verify_flags": (_parse_flags, "names from Python's ssl.VerifyFlags"),
    "ssl_exclude_verify_flags": (_parse_flags, "names from Python's ssl.VerifyFlags"),
}
IGNORED: Final = frozenset(
    {"socket_timeout", "socket_connect_timeout", "timeout", "retry_on_timeout", "retry_on_error"}
    | {"health_check_interval", "max_connections", "socket_read_size", "protocol", "legacy_responses"}
    | {"decode_responses", "encoding", "encoding_errors", "lib_name", "lib_version"}
)
"""Options that tune an application's client. The election sets its own timeouts and must not resend a write."""


def parse_url(text: str, *, has_sentinel: bool) -> Url:
    """Parse ``text``, or raise ``InvalidSettings``. A list of Sentinels may name several hosts."""
    parts = re.fullmatch(r"(rediss?)://(?:([^/?#]*)@)?([^/?#]*)([^?#]*)(?:\?([^#]*))?#?", text.strip())
    if parts is None:
        if "sentinel" in text.partition(":")[0]:
            hint = "write redis://HOST:PORT,HOST:PORT and add sentinel: {name: NAME}"
            raise _refuse("must begin with redis:// or rediss://", hint)
        raise _refuse("must begin with redis:// or rediss://, and have no # in it", _FORM)
    scheme, credentials, hosts, path, query = parts.groups("")
    addresses = tuple(_parse_address(host, 26379 if has_sentinel else 6379) for host in hosts.split(","))
    if len(addresses) > 1 and not has_sentinel:
        raise _refuse("must name one host", "for Sentinels, add sentinel: {name: NAME}; for a cluster, keep one")
    if not re.fullmatch(r"/?[0-9]{0,9}", path):
        raise _refuse("may have only a database number and options after the port", _FORM)
    username, _, password = map(unquote, credentials.partition(":"))
    # As in redis-py, the option db overrides the path, and credentials before the host override the options.
    options = {"db": int(path[1:] or 0), **_parse_options(query, scheme)}
    options |= {name: value for name, value in (("username", username), ("password", password)) if value}
    shown = f"{scheme}://{hosts}{path if options['db'] == int(path[1:] or 0) else '/' + str(options['db'])}"
    return Url(shown, scheme == "rediss", addresses, options)


def _parse_address(text: str, default_port: int) -> Address:
    try:
        url = urlsplit(f"//{text}")
        if url.port != 0:
            return _match(r"[\w.:%-]+", url.hostname or ""), url.port or default_port
    except ValueError:
        pass  # a malformed host or port gets the message below
    raise _refuse("must name a host, with an optional port from 1 to 65535", _FORM)


def _parse_options(query: str, scheme: str) -> dict[str, object]:
    options: dict[str, object] = {}
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name == "ssl_password":
            raise _refuse("has the option ssl_password", "use a key without a passphrase")
        if name not in _OPTIONS and name not in IGNORED:
            # The text may be the rest of a password that contains a question mark.
            named = f" {name}" if value and "@" not in query and re.fullmatch(r"\w+", name) else ""
            raise _refuse(f"has an unknown option{named}", f"remove it; the options are {', '.join(_OPTIONS)}")
        if name in IGNORED or not value:
            continue
        if name.startswith("ssl_") and scheme == "redis":
            raise _refuse(f"has the option {name}, which has no effect with redis://", "use rediss:// or remove it")
        convert, expected = _OPTIONS[name]
        try:
            options.setdefault(name, convert(value))
        except KeyError, ValueError, TypeError, OSError:
            raise _refuse(f"has a wrong value for {name}", f"write {expected}") from None
    return options


def _refuse(mistake: str, hint: str) -> InvalidSettings:
    return InvalidSettings([Problem(("url",), f"url {mistake}", hint=hint)])
