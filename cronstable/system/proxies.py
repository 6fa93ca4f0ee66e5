"""Chooses the proxy for a URL from the usual environment variables."""

from collections.abc import Mapping
from contextlib import suppress
from http.client import responses
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

from msgspec import Struct

from cronstable.system.network import ProxyFault


class Proxy(Struct, frozen=True):
    """The value of a proxy variable. Messages name only the ``variable``, because the ``url`` may hold a password."""

    variable: str
    url: str

    def __repr__(self) -> str:
        return f"Proxy({self.variable})"

    def blame(self, fault: str) -> ProxyFault:
        """Return the error for something that this proxy did."""
        return ProxyFault(f"the proxy in {self.variable} {fault}")

    def blame_for_status(self, status: int) -> ProxyFault:
        """Return the error for a refusal of this proxy."""
        return self.blame(f"answers {status} {responses.get(status, '')}".rstrip())


def find_proxy(scheme: str, host: str, port: int, environ: Mapping[str, str]) -> Proxy | None:
    """Return the proxy for a server, or None to connect directly. Raise ``ProxyFault`` if its variable is unusable."""
    variable = _find_variable(environ, f"{scheme}_proxy") or _find_variable(environ, "all_proxy")
    exempt = environ.get(_find_variable(environ, "no_proxy"), "").lower().replace(",", " ").split()
    if not variable or any(_covers(entry, host.lower().rstrip("."), port) for entry in exempt):
        return None
    text = environ[variable].strip()
    proxy = Proxy(variable, text if "://" in text else f"http://{text}")
    if not _is_usable(proxy.url):
        raise proxy.blame("must be an http:// or https:// address; percent-encode special characters in its login")
    return proxy


def fall_back_on_http_proxy(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return variables in which an unset ``HTTPS_PROXY`` has the value of ``HTTP_PROXY``."""
    http_variable = _find_variable(environ, "http_proxy")
    if not http_variable or _find_variable(environ, "https_proxy"):
        return environ
    return {**environ, "HTTPS_PROXY": environ[http_variable]}


def _find_variable(environ: Mapping[str, str], name: str) -> str:
    """Return the spelling of ``name`` that has a value, or an empty string. Lower case wins, as in curl."""
    return next((each for each in (name, name.upper()) if environ.get(each, "").strip()), "")


def _covers(entry: str, host: str, port: int) -> bool:
    """Return True if an entry of ``NO_PROXY`` is ``*``, a network with the host, or the host or one of its domains."""
    name = entry.removesuffix(f":{port}").strip("[]")
    with suppress(ValueError):  # One of the two is a name.
        return ip_address(host) in ip_network(name, strict=False)
    return name == "*" or f".{host}".endswith(f".{name.strip('*.')}")


def _is_usable(url: str) -> bool:
    try:
        parts = urlsplit(url)
        # A bare `/`, `?` or `#` in a password ends the address early, and would turn the user into the host.
        is_whole = "@" not in parts.path + parts.query + parts.fragment and url.isprintable()
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0 and is_whole
    except ValueError:
        return False
