"""Tests which term inherits the run ids that a release returns."""

import pytest

from cronstable.election.rules.lease_state import Acquire, Answered, Event, Observe, Renew, Request, RequestFailed
from cronstable.election.rules.returned_claims import ReturnedClaims
from cronstable.model.lease import Grant, Held, Holder, LeaseRecord, Seen, Unreadable, Vacant

ME, OTHER = Holder("a", "aaa"), Holder("b", "bbb")
ACQUIRE = Acquire(ME, 15.0, "n1", None, 10.0)
GRANT = Grant(ME, 7, "n1", 15.0)
OBSERVE = Observe(10.0)
RUN_IDS = ("run-1", "run-2")
RELEASED = (OBSERVE, Answered(Vacant(6, RUN_IDS)))


def replay(*steps: tuple[Request, Event]) -> ReturnedClaims:
    claims = ReturnedClaims()
    for request, event in steps:
        claims = claims.record_outcome(request, event)
    return claims


def get_inherited(claims: ReturnedClaims) -> tuple[str, ...]:
    term = claims.make_term(GRANT)
    assert term is not None
    return term.returned


def test_the_term_after_a_release_inherits_the_run_ids() -> None:
    assert get_inherited(replay(RELEASED, (ACQUIRE, Answered(Held(GRANT))))) == RUN_IDS


@pytest.mark.parametrize(
    "between", [(), ((OBSERVE, RequestFailed("no answer")),), ((OBSERVE, Answered(Unreadable("torn"))),)]
)
def test_an_adopted_acquisition_inherits_the_run_ids(between: tuple[tuple[Request, Event]]) -> None:
    adopted = (OBSERVE, Answered(Seen(LeaseRecord(ME, 7, "n1", 15.0))))
    renewed = (Renew(GRANT, "n2", 20.0), Answered(Held(GRANT)))
    assert get_inherited(replay(RELEASED, (ACQUIRE, RequestFailed("no answer")), *between, adopted, renewed)) == RUN_IDS


def test_nothing_is_inherited_after_another_node_held_the_lease() -> None:
    others = (OBSERVE, Answered(Seen(LeaseRecord(OTHER, 7, "x1", 15.0))))
    later = (ACQUIRE, Answered(Held(GRANT)))
    assert get_inherited(replay(RELEASED, (ACQUIRE, RequestFailed("no answer")), others, later)) == ()
