"""Parses and checks the nodes that ``cronstable certs`` is given, and formats their ``cluster`` section."""

import ipaddress
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import click
from msgspec import Struct

from cronstable_gossip.settings import Address

PORT: Final = 8443
MAX_NAME_LENGTH: Final = 64
"""The limit of a common name in X.509."""
_PART: Final = re.compile(r"[A-Za-z0-9:_][A-Za-z0-9.:_-]*")
_LABEL: Final = r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)"
_HOST_NAME: Final = re.compile(rf"({_LABEL}\.)*(?!\d+$){_LABEL}")
"""A DNS name. Its last label is not a number, so a mistyped address does not match."""


class Node(Struct, frozen=True):
    """A node's name, and the hosts that were given for it."""

    name: str
    hosts: tuple[str, ...]

    @property
    def all_hosts(self) -> tuple[str, ...]:
        """The hosts for the certificate. Peers connect to the first one."""
        return tuple(dict.fromkeys((*self.hosts, self.name, "localhost", "127.0.0.1")))


def parse_node(text: str) -> Node:
    """Parse ``NAME`` or ``NAME=HOST,HOST``."""
    name, _, more = text.partition("=")
    hosts = tuple(host for host in more.split(",") if host)
    if not all(_PART.fullmatch(part) for part in (name, *hosts)):
        raise click.ClickException(
            f"`{text}` is not NAME or NAME=HOST,HOST; use letters, digits and `.-_`, or an address without brackets"
        )
    if name == "ca":
        raise click.ClickException("a node cannot be called `ca` here, because the CA's files have that name")
    if len(name) > MAX_NAME_LENGTH:
        raise click.ClickException(f"`{name}` has more than {MAX_NAME_LENGTH} characters; write SHORT-NAME={name}")
    return Node(name, hosts)


def check_for_production(nodes: Sequence[Node]) -> None:
    """Refuse a repeated name, and a host that no peer could connect to."""
    for name, count in Counter(node.name for node in nodes).items():
        if count > 1:
            raise click.ClickException(f"`{name}` is given {count} times; list its hosts as {name}=HOST,HOST")
    for host in (host for node in nodes for host in node.all_hosts):
        if not is_address(host) and not _HOST_NAME.fullmatch(host):
            raise click.ClickException(
                f"`{host}` is not a host name or an IP address; write it without a port, as in node-a=10.0.0.1"
            )


def is_address(host: str) -> bool:
    """Return True if ``host`` is an IP address."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def find_peer_problems(members: Sequence[Node]) -> Iterator[str]:
    """Yield the reasons why the section of ``members`` needs a change before it is used."""
    if len(members) % 2 == 0:
        yield f"the section has {len(members)} nodes; use an odd number, such as three or five"
    for host, count in Counter(node.all_hosts[0] for node in members).items():
        if count > 1:
            yield f"{count} nodes have the host {host}; correct it with --renew NAME=HOST, or give each its own port"


def format_section(members: Sequence[Node]) -> str:
    """Return the ``cluster`` section that all ``members`` share."""
    peers = [Address(node.all_hosts[0], PORT) for node in members]
    # The wildcard `*` covers both address families. A name may resolve to either.
    is_ipv4 = all(is_address(peer.host) and ":" not in peer.host for peer in peers)
    listen = Address("0.0.0.0" if is_ipv4 else "*", PORT)
    return "\n".join(
        [
            "cluster:",
            f'  listen: "{listen}"',
            "  tls: {ca: /etc/cronstable/ca.pem, cert: /etc/cronstable/node.pem, key: /etc/cronstable/node.key}",
            "  electLeader: true",
            "  peers:",
            *(f'    - host: "{peer}"  # {node.name}' for node, peer in zip(members, peers, strict=True)),
        ]
    )
