"""Turns TCP keepalive on for the connections that stay open between two tasks.

A firewall forgets an idle connection, and the next publish would then hang. Celery has no setting for the timers, and
a result backend can use any driver, such as that of Django's database. This module therefore works on the sockets.
"""

import os
import socket
from contextlib import suppress

from cronstable.api import list_keepalive_options


def keep_connections_alive() -> None:
    """Send probes on each TCP socket of this process. A timer that the app or a driver has set stays as it is."""
    timers = {option: value for level, option, value in list_keepalive_options() if level == socket.IPPROTO_TCP}
    with suppress(OSError):
        with socket.socket() as fresh:
            defaults = {option: fresh.getsockopt(socket.IPPROTO_TCP, option) for option in timers}
        for name in os.listdir("/dev/fd"):
            with suppress(OSError):  # It is not a TCP socket.
                _set_timers(int(name), timers, defaults)


def _set_timers(descriptor: int, timers: dict[int, int], defaults: dict[int, int]) -> None:
    is_blocking = os.get_blocking(descriptor)
    sock = socket.socket(fileno=descriptor)
    try:
        for option, value in timers.items():
            if sock.getsockopt(socket.IPPROTO_TCP, option) == defaults[option] != value:
                sock.setsockopt(socket.IPPROTO_TCP, option, value)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    finally:
        # The constructor changes the mode if the app has set a default timeout.
        os.set_blocking(sock.detach(), is_blocking)
