"""The kit's pytest plugin. It provides ``memory_path``, ``free_ports``, and the two names of a module's harness.

A module names its fixture ``harness`` or, as in earlier releases, ``door``. The suites request ``door``. Its default
here returns ``harness``, and a module's own ``door`` overrides that default.
"""

import functools
import inspect
import os
import socket
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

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


@pytest.fixture
def door(harness: object) -> object:
    """Return the fixture ``harness`` under its earlier name, for the contract suites of cronstable."""
    return harness


def request_as_door(test: Callable[..., Awaitable[None]]) -> Callable[..., Any]:
    """Make pytest fill the ``harness`` parameter of a shipped test from ``door``. Return other tests unchanged."""
    shipped = test.__module__.startswith("cronstable.testing.")
    if not shipped or list(inspect.signature(test).parameters) != ["self", "harness"]:
        return test

    async def run(self: object, door: object) -> None:
        await test(self, door)

    vars(run)["__signature__"] = inspect.signature(run)
    return functools.wraps(test)(run)
