"""Runs the contract kit against the built-in checks of the configuration."""

import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness

STATE = """
state:
  path: /var/lib/cronstable
  gcGraceSeconds: 60  # problem: less than a day
  maxRunsPerJob: 1  # problem: raised to 2
"""
OPEN_WEB = """
web:
  listen: ["http://127.0.0.1:8080"]
  socketMode: "0660"  # problem: has no effect
"""


class TestState(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("builtin.state", STATE)


class TestWeb(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("builtin.web", OPEN_WEB)
