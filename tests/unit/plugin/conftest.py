"""The tests of this folder see only the builtin plugins and the distributions that they install."""

import pytest

from cronstable.plugin import discovery


@pytest.fixture(autouse=True)
def _hide_installed_plugins(no_installed_plugins):
    pass


@pytest.fixture
def no_builtins(_hide_installed_plugins, monkeypatch):
    """Hide the builtin plugins too."""
    listed = discovery.entry_points
    monkeypatch.setattr(
        discovery,
        "entry_points",
        lambda group: [each for each in listed(group=group) if each.dist.name != "cronstable"],
    )
