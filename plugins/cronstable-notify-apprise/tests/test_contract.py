"""Runs the contract kit against the apprise notifier."""

import pytest

from cronstable.testing.notifier_contract import NotifierContract, NotifierHarness

SECTION = """
url: {value: "json://${RECEIVER}/hooks/${SECRET}"}
"""


class TestApprise(NotifierContract):
    @pytest.fixture
    def harness(self):
        return NotifierHarness("apprise", SECTION)
