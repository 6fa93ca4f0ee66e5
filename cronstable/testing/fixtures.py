"""The kit's pytest plugin. It provides ``memory_path``, and the two names of a test module's harness.

A module names its fixture ``harness`` or, as in earlier releases, ``door``. The suites request ``door``. Its default
here returns ``harness``, and a module's own ``door`` overrides that default.
"""

from __future__ import annotations

import functools
import inspect
import os
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

_MEMORY = "/dev/shm"


@pytest.fixture
def memory_path() -> Iterator[Path]:
    """Return an empty directory in memory, or in the temporary directory on a system without ``/dev/shm``.

    The contract suites make a store commit about 700 times. On a busy disk, those syncs take minutes.
    """
    with tempfile.TemporaryDirectory(prefix="cronstable-", dir=_MEMORY if os.access(_MEMORY, os.W_OK) else None) as top:
        # One level down, a test may rename the directory and still have it removed.
        (path := Path(top, "test")).mkdir()
        yield path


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
