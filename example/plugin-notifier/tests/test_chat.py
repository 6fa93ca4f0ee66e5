"""Runs the contract kit against the chat notifier."""

import pytest

from cronstable.testing import NotifierContract, NotifierHarness

SECTION = """
room: https://chat.example.org/rooms/ops
token: {value: "${SECRET}"}
"""


class TestChat(NotifierContract):
    @pytest.fixture
    def harness(self):
        return NotifierHarness("chat", SECTION)
