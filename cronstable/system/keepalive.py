"""TCP keepalive, which keeps a firewall from forgetting a quiet connection, and ends one whose peer is gone."""

import socket
from typing import Final

IDLE: Final = 30
"""Seconds of silence before the first probe. Some firewalls forget a connection after two minutes."""
INTERVAL: Final = 15
PROBES: Final = 4
"""The number of unanswered probes that end a connection."""


def list_keepalive_options(probes: int = PROBES) -> list[tuple[int, int, int]]:
    """Return the arguments of the ``setsockopt`` calls that keep a firewall from forgetting an idle connection.

    A probe is sent after 30 s of silence, and then every 15 s. The connection ends after ``probes`` without an answer.
    """
    # TCP_KEEPALIVE is macOS's name for TCP_KEEPIDLE.
    timers = {"TCP_KEEPIDLE": IDLE, "TCP_KEEPALIVE": IDLE, "TCP_KEEPINTVL": INTERVAL, "TCP_KEEPCNT": probes}
    return [
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        *((socket.IPPROTO_TCP, getattr(socket, name), n) for name, n in timers.items() if hasattr(socket, name)),
    ]
