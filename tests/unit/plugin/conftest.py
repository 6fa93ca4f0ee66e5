"""The tests of this folder see only the distributions that they install."""

import pytest


@pytest.fixture(autouse=True)
def _hide_installed_plugins(no_installed_plugins):
    pass
