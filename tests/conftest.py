"""Fixtures and Hypothesis settings for all tests."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

# No deadline per example, so that a slow machine fails no property. Fixed examples make failures reproducible.
settings.register_profile(
    "cronstable", deadline=None, derandomize=True, database=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("cronstable")


def pytest_configure() -> None:
    """Restore SIGINT. A suite started with "&" ignores it, and the tests' processes would inherit that."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture
def anyio_backend() -> str:
    """The backend that the daemon runs on; aiohttp needs it."""
    return "asyncio"


@pytest.fixture(scope="session")
def repo() -> Path:
    """The root of the checkout."""
    return Path(__file__).resolve().parent.parent
