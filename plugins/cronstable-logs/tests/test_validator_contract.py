"""Runs the contract kit against the plugin's checks of the configuration."""

import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness

CONFIG = """
logs:
  path: /var/log/jobs
  keep: 30  # problem: after 30 seconds
"""


class TestChecks(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("logs", CONFIG)
