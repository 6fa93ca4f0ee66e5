"""The kit's pytest plugin. It provides the fixtures ``memory_path`` and ``free_ports``."""

import os
import socket
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

_MEMORY = "/dev/shm"
_PORTS = range(20_000, 32_000)
"""Ports for test servers. They are below the ephemeral range, so no outgoing connection can take one."""


@pytest.fixture
def memory_path() -> Iterator[Path]:
    """Return an empty directory in memory, or in the temporary directory on a system without ``/dev/shm``.

    The contract suites make a store commit about 700 times. On a busy disk, those syncs take minutes.
    """
    with tempfile.TemporaryDirectory(prefix="cronstable-", dir=_MEMORY if os.access(_MEMORY, os.W_OK) else None) as top:
        # One level down, a test may rename the directory and still have it removed.
        (path := Path(top, "test")).mkdir()
        yield path


def _iterate_ports() -> Iterator[int]:
    """Yield this pytest worker's share of the ports. The starting point differs between concurrent test runs."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    share = _PORTS[worker :: int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))]
    first = os.getpid() * 97 % len(share)
    yield from (*share[first:], *share[:first])


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        # Bind as a server does, so that a port in TIME_WAIT counts as free.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


@pytest.fixture(scope="session")
def free_ports() -> Callable[[int], list[int]]:
    """Return a function that reserves a number of free loopback ports. No port is returned twice."""
    free = filter(_is_free, _iterate_ports())
    return lambda count: [next(free) for _ in range(count)]
