"""Asks Linux which user has the other end of a TCP connection on this machine, with sock_diag(7)."""

import ipaddress
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from msgspec import Struct

_SOCK_DIAG: Final = 4
_BY_FAMILY: Final = 20
_DUMP_REQUEST: Final = 0x301
_ALL_STATES: Final = 0xFFFF
_ESTABLISHED: Final = 1
_HEADER: Final = struct.Struct("=IHH8x")
"""The length, type and flags in ``nlmsghdr``."""
_REQUEST: Final = struct.Struct("=BB2xI4s44x")
"""The family, protocol, states and the two ports in ``inet_diag_req_v2``."""
_ANSWER: Final = struct.Struct("=8x16s16s24xII")
"""The two addresses, the user and the inode in ``inet_diag_msg``."""

type _Address = ipaddress.IPv4Address | ipaddress.IPv6Address


class _Socket(Struct, frozen=True):
    addresses: tuple[_Address, _Address]  # its own, and its peer's
    uid: int
    is_open: bool  # The kernel shows root as the user of a socket that its process has closed.


def may_be_root(connected: socket.socket) -> bool:
    """Return True if root has connected, or if the kernel does not say who has.

    A caller who has left does not count. Otherwise anybody could send a request and hang up at once.
    """
    try:
        own, peer = connected.getsockname(), connected.getpeername()
    except OSError:
        return False
    addresses = (_parse(peer[0]), _parse(own[0]))
    with suppress(OSError, AttributeError):  # Only Linux has this interface.
        for found in _list_sockets(peer[1], own[1]):
            if found.addresses == addresses:
                return found.uid == 0 and found.is_open
        # The caller has left, or a sandbox or an address translation hides its socket.
        return connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == _ESTABLISHED
    return True


def _list_sockets(port: int, peer_port: int) -> Iterator[_Socket]:
    """Yield the sockets with these ports. A lookup of one socket would miss a caller who is bound to an interface."""
    ports = struct.pack("!HH", port, peer_port)
    # An IPv6 socket can connect to an IPv4 address.
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        for answer in _ask(_REQUEST.pack(family, socket.IPPROTO_TCP, _ALL_STATES, ports)):
            address, peer_address, uid, inode = _ANSWER.unpack_from(answer)
            yield _Socket((_parse(address[:size]), _parse(peer_address[:size])), uid, is_open=inode != 0)


def _ask(request: bytes) -> Iterator[bytes]:
    """Yield the kernel's answers. It makes them during the calls, so none of those waits."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _BY_FAMILY, _DUMP_REQUEST) + request)
        while data := kernel.recv(65536):
            while data:
                length, kind, _ = _HEADER.unpack_from(data)
                if kind != _BY_FAMILY:
                    return  # the end, or an error
                yield data[_HEADER.size : length]
                data = data[length:]


def _parse(address: str | bytes) -> _Address:
    parsed = ipaddress.ip_address(address)
    return getattr(parsed, "ipv4_mapped", None) or parsed
