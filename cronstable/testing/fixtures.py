"""The kit's pytest plugin, which lets a test module name its fixture ``harness`` or, as in earlier releases, ``door``.

The suites request ``door``. Its default here returns ``harness``, and a module's own ``door`` overrides that default.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable
from typing import Any

import pytest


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
