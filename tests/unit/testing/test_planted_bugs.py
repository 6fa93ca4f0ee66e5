"""The contract suites catch every planted bug and pass the reference store."""

import pytest

from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.kit import violations
from cronstable.testing.lease_contract import LeaseStoreContract
from cronstable.testing.marks_contract import RebootMarksContract
from cronstable.testing.memory import MemoryHarness
from cronstable.testing.planted import PLANTED_BUGS, PLANTED_CLAIM_BUGS, PLANTED_MARK_BUGS


def test_the_reference_store_violates_nothing() -> None:
    assert violations(LeaseStoreContract, MemoryHarness) == {}
    assert violations(RebootMarksContract, MemoryHarness) == {}
    assert violations(ClaimLogContract, MemoryHarness) == {}


@pytest.mark.slow
@pytest.mark.parametrize("bug", sorted(PLANTED_BUGS))
def test_the_contract_catches(bug: str) -> None:
    assert violations(LeaseStoreContract, lambda: MemoryHarness(PLANTED_BUGS[bug]))


@pytest.mark.parametrize("bug", sorted(PLANTED_MARK_BUGS))
def test_the_marks_contract_catches(bug: str) -> None:
    assert violations(RebootMarksContract, lambda: MemoryHarness(PLANTED_MARK_BUGS[bug]))


@pytest.mark.slow
@pytest.mark.parametrize("bug", sorted(PLANTED_CLAIM_BUGS))
def test_the_claims_contract_catches(bug: str) -> None:
    assert violations(ClaimLogContract, lambda: MemoryHarness(PLANTED_CLAIM_BUGS[bug]))


def test_planted_bugs_are_collected_and_documented() -> None:
    assert len(PLANTED_BUGS) >= 25
    assert len(PLANTED_MARK_BUGS) >= 4
    assert len(PLANTED_CLAIM_BUGS) >= 13
    assert all(kind.__doc__ for kind in PLANTED_BUGS.values())
