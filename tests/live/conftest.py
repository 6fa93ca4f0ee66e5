"""Fixtures for clusters of real daemons."""

import pytest

from tests.live.backends import Directory, open_backend
from tests.live.fleet import STAMP, Fleet


@pytest.fixture
def backend(request, tmp_path, free_ports):
    """Start the backend that ``on_backends`` names."""
    with open_backend(request.param, tmp_path, free_ports) as backend:
        yield backend


@pytest.fixture
def make_fleet(tmp_path, free_ports):
    """Provide a fleet factory. Its fleets are always stopped, and their logs are shown if the test fails."""
    fleets = []

    def make(count=3, *, backend_of=None, jobs=STAMP):
        fleets.append(Fleet(tmp_path, free_ports(count), backend_of or Directory(tmp_path / "shared").section, jobs))
        return fleets[-1]

    yield make
    for fleet in fleets:
        fleet.stop()
        fleet.print_logs()
