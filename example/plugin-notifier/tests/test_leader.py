"""Runs the contract kit against the notifier for two events."""

from typing import get_args

import pytest

from cronstable.api import HealthEvent, JobEvent
from cronstable.testing import NotifierContract, NotifierHarness

SECTION = """
room: https://chat.example.org/rooms/ops
token: {value: "${SECRET}"}
"""


class TestLeaderChat(NotifierContract):
    @pytest.fixture
    def harness(self):
        return NotifierHarness("chatLeader", SECTION, ignores={*get_args(JobEvent), *get_args(HealthEvent)})
