"""Derives an engine's address from a job's keys and Docker's variables."""

import os
from collections.abc import Callable, Mapping
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

from msgspec import Struct

from cronstable.api import TlsFiles

DEFAULT_HOST: Final = "unix:///var/run/docker.sock"
PLAIN_PORT: Final = 2375
TLS_PORT: Final = 2376
_OWN_MACHINE: Final = ("localhost", "host.docker.internal", "host.containers.internal")


class Address(Struct, frozen=True):
    """Where an engine listens: at the path ``socket``, or else at ``url``."""

    url: str
    socket: str | None
    tls: TlsFiles

    def __str__(self) -> str:
        return self.socket or self.url

    @property
    def is_local(self) -> bool:
        """True if the address means another engine on each machine."""
        name = (urlsplit(self.url).hostname or "").removesuffix(".")
        try:
            address = ip_address(name)
        except ValueError:
            return self.socket is not None or name in _OWN_MACHINE or name.endswith(".localhost")
        return address.is_loopback or address.is_unspecified


def parse_address(host: str, tls: TlsFiles, *, wants_tls: bool = False) -> Address:
    """Parse an address in the form of ``DOCKER_HOST``. Raise ``ValueError`` with a text that does not quote it."""
    scheme, _, rest = host.strip().partition("://") if "://" in host else ("tcp", "", host.strip())
    if tls and scheme in ("unix", "http"):
        raise ValueError(f"{scheme}:// has no TLS; remove `tls`, or write tcp://")
    if scheme == "unix" and rest.startswith("/"):
        return Address("http://docker", rest, tls)
    if scheme == "ssh":
        raise ValueError("ssh:// is not supported; forward the socket with `ssh -L`, or use TLS")
    return Address(_build_url(scheme, rest, wants_tls=wants_tls or bool(tls)), None, tls)


def _build_url(scheme: str, rest: str, *, wants_tls: bool) -> str:
    try:
        parts = urlsplit(f"//{rest}")
        name, port = parts.hostname, parts.port
    except ValueError:
        name = None
    if scheme not in ("tcp", "http", "https") or not name or any(mark in rest for mark in "@?# "):
        raise ValueError(f"is not an engine's address; write for example {DEFAULT_HOST} or tcp://docker:2376")
    suggests_tls = wants_tls or port == TLS_PORT
    is_secure = scheme == "https" or (scheme == "tcp" and suggests_tls)
    default_port = TLS_PORT if is_secure else PLAIN_PORT
    location = parts.netloc if port else f"{parts.netloc}:{default_port}"
    return f"{'https' if is_secure else 'http'}://{location}{parts.path.rstrip('/')}"


def choose_address(
    host: str | None, tls: TlsFiles, environ: Mapping[str, str], exists: Callable[[str], bool]
) -> Address:
    """Return the address for a job's ``host`` and ``tls``. The variables fill in what the job leaves out."""
    host = host or environ.get("DOCKER_HOST") or DEFAULT_HOST
    wants_tls = any(environ.get(name) for name in ("DOCKER_TLS_VERIFY", "DOCKER_TLS", "DOCKER_CERT_PATH"))
    address = parse_address(host, tls, wants_tls=wants_tls)
    if tls or not address.url.startswith("https:"):
        return address
    folder = environ.get("DOCKER_CERT_PATH") or get_config_folder(environ)
    paths = [os.path.join(folder, f"{name}.pem") for name in ("ca", "cert", "key")]
    return Address(address.url, None, TlsFiles(*(path if exists(path) else None for path in paths)))


def get_config_folder(environ: Mapping[str, str]) -> str:
    """Return the folder of Docker's own configuration."""
    return environ.get("DOCKER_CONFIG") or os.path.join(environ.get("HOME") or os.path.expanduser("~"), ".docker")
