"""Runs the contract kit against a notifier that does not speak HTTP."""

import pytest
from cronstable_extras.journal import Journal

from cronstable.testing.notifier_contract import NotifierContract, NotifierHarness


class TestJournal(NotifierContract):
    @pytest.fixture
    def harness(self, tmp_path, monkeypatch):
        harness = NotifierHarness("journal", f"file: {tmp_path}/journal", has_statuses=False)
        append = Journal._append

        def append_if_accepted(journal, line):
            if harness.receive(line) != 200:
                raise OSError("the disk is full")
            append(journal, line)

        monkeypatch.setattr(Journal, "_append", append_if_accepted)
        return harness
