"""Parses and checks the gossip keys of ``cluster`` and ``cluster.observability``."""

import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from msgspec import Struct

from cronstable.api import Json, Problem, Seconds, Severity

_WILDCARDS: Final[Mapping[str, tuple[str, ...]]] = {
    "0.0.0.0": ("127.0.0.1",),
    "::": ("::1",),
    "*": ("127.0.0.1", "::1"),
    "": ("127.0.0.1", "::1"),
}
"""The loopback addresses that each wildcard listen host covers."""
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
REQUIRED: Final = ("listen", "tls", "peers")
_TLS_PATHS: Final = ("ca", "cert", "key")
_OBSERVABILITY: Final = ("cluster", "observability")


class BadAddress(ValueError):
    """The text is not ``host:port``; the message says why."""


class Address(Struct, frozen=True):
    """A host without brackets, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class TlsFiles(Struct, frozen=True):
    """Paths of PEM files."""

    ca: str
    cert: str
    key: str


class Settings(Struct, frozen=True):
    """The parsed gossip keys. ``peers`` lists each other member once."""

    listen: Address
    tls: TlsFiles
    peers: tuple[Address, ...]
    interval: Seconds = 30.0
    drift_after: int = 3


class MeshSettings(Struct, frozen=True):
    """The parsed ``cluster.observability`` section. A ``node_name`` of None means the node's own name."""

    exchange: Settings
    node_name: str | None
    connect_timeout: Seconds
    share_node_stats: bool


def parse_address(text: str, *, listen: bool = False) -> Address:
    """Parse ``host:port`` or ``[IPv6 address]:port``. With ``listen``, the host may be empty."""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if not bracket or not rest.startswith(":"):
            raise BadAddress(f"`{text}` is not [address]:port")
        port = rest[1:]
    else:
        host, colon, port = text.rpartition(":")
        if ":" in host:
            raise BadAddress(f"`{text}`: an IPv6 address must be in brackets, as in [2001:db8::1]:8443")
        if not colon:
            raise BadAddress(f"`{text}` has no port; write host:port")
    if not host and not listen:
        raise BadAddress(f"`{text}` has no host; write host:port")
    if any(c.isspace() or not c.isprintable() or c in "/@?#" for c in host):
        raise BadAddress(f"the host of `{text}` is not a name or an address")
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and 1 <= int(port) <= 65535):
        raise BadAddress(f"the port of `{text}` is not a number from 1 to 65535")
    return Address(host, int(port))


def normalise(listen: Address, peers: Sequence[Address], node_name: str) -> tuple[Address, ...]:
    """Return ``peers`` without duplicates and without entries that are certainly this node.

    Names are not resolved or matched in part. Dropping a real member by mistake would shrink the quorum, and both sides
    of a partition could then reach it.
    """
    return tuple(peer for peer in dict.fromkeys(peers) if not _is_local_node(peer, listen, node_name))


def find_possible_self(listen: Address, peers: Sequence[Address], node_name: str) -> Iterator[Address]:
    """Yield the peers that look like this node itself, although only a poll can prove it."""
    for peer in peers:
        if peer.port == listen.port and _may_be_local(peer.host.lower(), listen.host.lower(), node_name.lower()):
            yield peer


def _may_be_local(host: str, listen: str, node_name: str) -> bool:
    if listen not in _WILDCARDS:
        return host == listen or ("localhost" in (host, listen) and host in _LOOPBACK and listen in _LOOPBACK)
    if _is_numeric(host):
        return host in _LOOPBACK or host in _WILDCARDS or host.startswith("127.")
    # One name may extend the other by a domain. `cron.east` and `cron.west` are different hosts.
    return host == "localhost" or f"{host}.".startswith(f"{node_name}.") or node_name.startswith(f"{host}.")


def _is_local_node(peer: Address, listen: Address, node_name: str) -> bool:
    if peer == listen:
        return True
    family = _WILDCARDS.get(listen.host)
    return family is not None and peer.port == listen.port and (peer.host == node_name or peer.host in family)


def _is_numeric(host: str) -> bool:
    return ":" in host or host.replace(".", "").isdigit()


def get_node_name(section: Mapping[str, Json]) -> str:
    """Return ``nodeName``, or the host name if it is blank."""
    name = section.get("nodeName")
    return name.strip() if isinstance(name, str) and name.strip() else socket.gethostname()


def read(section: Mapping[str, Json], name: str) -> Settings:
    """Parse a validated section for the node ``name``. Raise ``ValueError`` if it is malformed."""
    tls, peers = section["tls"], section["peers"]
    if not isinstance(tls, dict) or not isinstance(peers, list):
        raise BadAddress("`tls` must be a mapping and `peers` a list")
    listen = parse_address(str(section["listen"]), listen=True)
    others = [parse_address(str(peer.get("host"))) for peer in peers if isinstance(peer, dict)]
    interval, drift = section.get("interval", 30), section.get("driftAfter", 3)
    return Settings(
        listen=listen,
        tls=TlsFiles(*(str(tls[key]) for key in _TLS_PATHS)),
        peers=normalise(listen, others, name),
        interval=float(interval) if isinstance(interval, int | float) else 30.0,
        drift_after=drift if isinstance(drift, int) else 3,
    )


def shares_node_stats(observability: object) -> bool:
    """Return whether the ``observability`` section exists and does not disable ``shareNodeStats``."""
    return isinstance(observability, Mapping) and observability.get("shareNodeStats") is not False


def parse_mesh(section: Mapping[str, Json]) -> MeshSettings | None:
    """Parse ``cluster.observability``. Return None if it defines no listener, as with ``backend: gossip``."""
    if any(key not in section for key in REQUIRED):
        return None
    name, timeout = section.get("nodeName"), section.get("connectTimeout", 10)
    own = name.strip() if isinstance(name, str) and name.strip() else None
    try:
        exchange = read(section, own or "")
    except ValueError, KeyError:
        # ``check_mesh`` reports the mistake with its location.
        return None
    seconds = float(timeout) if isinstance(timeout, int | float) else 10.0
    return MeshSettings(exchange, own, seconds, shares_node_stats(section))


# -- findings ---------------------------------------------------------------------------------------------------------


def check_cluster(section: Mapping[str, Json]) -> Iterator[Problem]:
    """Yield the errors and advisories for a ``cluster`` section with ``backend: gossip``."""
    missing = [key for key in REQUIRED if key not in section]
    for key in missing:
        yield Problem(("cluster",), f"`backend: gossip` needs `{key}`", hint=_HINTS[key])
    found = [
        *_check_tls(section.get("tls"), missing),
        *_check_addresses(section),
        *_check_observability(section.get("observability")),
    ]
    yield from found
    if missing or found:
        return
    name = get_node_name(section)
    yield from _check_member_count(read(section, name), elects=section.get("electLeader") is True)
    yield from _check_own_entries(section, name, ("cluster",))


_HINTS: Final = {
    "listen": 'the address that peers connect to, such as "0.0.0.0:8443"',
    "tls": "the paths of `ca`, `cert` and `key`; `cronstable certs` makes them",
    "peers": "every other member, as `- host: NAME:PORT`; an empty list for a cluster of one",
}


def check_mesh(cluster: Mapping[str, Json]) -> Iterator[Problem]:
    """Yield the errors and advisories in ``cluster.observability`` for a backend other than gossip."""
    section = cluster.get("observability")
    if not isinstance(section, dict):
        return
    missing = [key for key in REQUIRED if key not in section]
    for key in missing:
        hint = f"{_HINTS[key]}; required unless the backend is gossip"
        yield Problem(_OBSERVABILITY, f"`observability` needs `{key}`", hint=hint)
    found = [*_check_tls(section.get("tls"), missing), *_check_addresses(section)]
    for problem in found:
        yield replace(problem, path=(*_OBSERVABILITY, *problem.path[1:]))
    if not found and (mesh := parse_mesh(section)) is not None:
        yield from _check_own_entries(section, mesh.node_name or get_node_name(cluster), _OBSERVABILITY)


def _check_observability(section: Json) -> Iterator[Problem]:
    """Reject connection keys in ``observability``, because the gossip backend uses those of ``cluster``."""
    for key in section if isinstance(section, dict) else ():
        if key != "shareNodeStats":
            yield Problem(
                (*_OBSERVABILITY, key),
                f"`{key}` does not belong here with `backend: gossip`",
                allowed=("shareNodeStats",),
                hint=f"the election's connections are reused; set `cluster.{key}` instead",
            )


def _check_tls(tls: Json, missing: Sequence[str]) -> Iterator[Problem]:
    if "tls" in missing or not isinstance(tls, dict):
        return
    for key in _TLS_PATHS:
        path = tls.get(key)
        if path is None:
            yield Problem(("cluster", "tls"), f"`tls` needs `{key}`", hint="give the path of a PEM file")
        elif not isinstance(path, str) or not path.strip():
            yield Problem(
                ("cluster", "tls", key),
                "the path is blank",
                hint="if it comes from a variable, check that the variable is set",
            )


def _check_addresses(section: Mapping[str, Json]) -> Iterator[Problem]:
    listen = section.get("listen")
    if isinstance(listen, str):
        yield from _check_address(("cluster", "listen"), listen, listen=True)
    peers = section.get("peers")
    for i, peer in enumerate(peers if isinstance(peers, list) else ()):
        host = peer.get("host") if isinstance(peer, dict) else None
        if isinstance(host, str):
            yield from _check_address(("cluster", "peers", i, "host"), host, listen=False)
        else:
            yield Problem(("cluster", "peers", i), "a peer needs `host`", hint="as in `- host: cron-b:8443`")


def _check_address(path: tuple[str | int, ...], text: str, *, listen: bool) -> Iterator[Problem]:
    try:
        parse_address(text, listen=listen)
    except BadAddress as error:
        yield Problem(path, str(error))


def _check_member_count(settings: Settings, *, elects: bool) -> Iterator[Problem]:
    size = len(settings.peers) + 1
    if elects and size == 2:
        yield Problem(
            ("cluster", "peers"),
            "electing among two is strictly worse than a single replica: if either node fails, there is no leader",
            hint="add a third member, or set `electLeader: false`",
        )
    elif elects and size % 2 == 0:
        yield Problem(
            ("cluster", "peers"),
            f"{size} members tolerate no more failures than {size - 1}",
            severity=Severity.ADVISORY,
            hint="use an odd number of members",
        )


def _check_own_entries(section: Mapping[str, Json], name: str, path: tuple[str, ...]) -> Iterator[Problem]:
    """Name each entry of ``peers`` that is, or looks like, the node ``name`` itself.

    An entry with the node's own name gets only a note, because a list that all nodes share must have it.
    """
    settings, entries = read(section, name), section["peers"]
    possible = set(find_possible_self(settings.listen, settings.peers, name))
    for i, entry in enumerate(entries if isinstance(entries, list) else ()):
        if not isinstance(entry, dict):
            continue
        peer, size = parse_address(str(entry["host"])), len(settings.peers) + 1
        if peer in possible:
            message = (
                f"`{peer}` looks like this node itself; it counts as a member until a poll proves that, "
                f"and the cluster size is then {size - len(possible)}, not {size}"
            )
        elif peer not in settings.peers:
            message = f"`{peer}` is this node itself, so the entry is ignored and the cluster size is {size}"
        else:
            continue
        hint = "remove the entry, unless all nodes share this list"
        is_shared_list = peer.host == name and peer not in possible
        severity = Severity.NOTE if is_shared_list else Severity.ADVISORY
        yield Problem((*path, "peers", i, "host"), message, severity, hint=hint)
