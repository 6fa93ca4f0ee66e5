"""Runs the contract kit against the plugin's checks of the configuration."""

import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness

CONFIG = """
jobs:
  - name: a
    schedule: "@daily"
    celery: {task: send, broker: {value: "redis://127.0.0.1/0"}}
    environment: [{key: MODE, value: full}]  # problem: does not reach
"""


class TestChecks(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("celery", CONFIG)
