"""The contract of log stores accepts the reference store, and catches every planted bug."""

import pytest

from cronstable.testing.kit import violations
from cronstable.testing.log_contract import LogStoreContract
from cronstable.testing.log_contract.memory import BUGS, MemoryLogs


class TestMemoryLogStore(LogStoreContract):
    @pytest.fixture
    def harness(self):
        return MemoryLogs()


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_caught(bug, monkeypatch):
    monkeypatch.setattr("cronstable.testing.log_contract._TIMEOUT", 1.0)
    assert violations(LogStoreContract, lambda: MemoryLogs(bug))


def test_the_reference_store_passes_where_the_bugs_fail(monkeypatch):
    monkeypatch.setattr("cronstable.testing.log_contract._TIMEOUT", 1.0)
    assert violations(LogStoreContract, MemoryLogs) == {}
