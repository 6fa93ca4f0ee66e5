"""Runs the contract kit against the plugin's checks of the configuration."""

import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness

CONFIG = """
cluster:
  backend: redis
  redis:
    url: rediss://127.0.0.1/0
    password: {value: sesame}
    tls:
      verify: false  # problem: verif
"""


class TestChecks(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("redis", CONFIG)
