"""Runs the contract kit against both checks."""

import pytest

from cronstable.testing import ValidatorContract, ValidatorHarness

JOBS = """
jobs:
  - {name: bill, command: ./bill, schedule: "@daily", extrasTeam: billing}
  - {name: clean, command: [./clean, --all], schedule: "@daily"}  # problem: no team
"""
CRONTAB = """
@daily ./bill  # problem: same command
@daily ./clean --all  # problem: same command
"""


class TestChecks(ValidatorContract):
    @pytest.fixture
    def harness(self):
        return ValidatorHarness("extras", {"jobs.yaml": JOBS, "old.crontab": CRONTAB})
