"""Runs the contract kit against the webhook notifier."""

import pytest

from cronstable.testing.notifier_contract import NotifierContract, NotifierHarness

SECTION = """
url: {value: "http://${RECEIVER}/hooks/${SECRET}"}
signature: {secret: {value: "${SECRET}"}}
"""


class TestWebhook(NotifierContract):
    @pytest.fixture
    def harness(self):
        return NotifierHarness("webhook", SECTION)


class TestTemplate(NotifierContract):
    @pytest.fixture
    def harness(self):
        return NotifierHarness("webhook", SECTION + """body: '{"title": "{{ subject }}", "log": "{{ stderr }}"}'""")
