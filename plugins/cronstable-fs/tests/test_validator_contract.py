"""Runs the contract kit against the plugin's checks of the configuration."""

import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness

CONFIG = """
state:
  path: ~/state  # problem: is not expanded
cluster:
  backend: filesystem
  filesystem:
    path: ~/lease  # problem: is not expanded
"""


class TestChecks(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("fs", CONFIG)
