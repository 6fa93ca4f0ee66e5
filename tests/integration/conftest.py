import pytest

from tests.integration.daemon import Daemon


@pytest.fixture
def daemon(tmp_path):
    """A daemon that has not started yet."""
    with Daemon(tmp_path, may_fork=True) as daemon:
        yield daemon
