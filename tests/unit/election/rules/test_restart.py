"""Tests which records a process takes over at once, given the nonces of a dead process."""

import pytest

from cronstable.election.rules.lease import list_own_nonces, step
from cronstable.election.rules.lease_state import (
    Acquire,
    Answered,
    DriverIdle,
    LeaseState,
    LeaseTiming,
    Renew,
)
from cronstable.model.clock import Instant
from cronstable.model.lease import Grant, Holder, LeaseRecord, Seen, Unreadable

ME, OLD = Holder("a", "new"), Holder("a", "old")
TIMING = LeaseTiming.for_ttl(15)


def seen(nonce, holder=OLD, fence=7):
    return Seen(LeaseRecord(holder, fence, nonce, 15.0, expires_at=15.0, mark=nonce))


CASES = {
    "its last write": ({}, [seen("dead.1")], True),
    "a store that expires leases": ({"expires_itself": True}, [seen("dead.1")], True),
    "its renewal arrives during the takeover": ({}, [seen("dead.1"), seen("dead.2")], True),
    "no proof": ({"dead_writes": frozenset()}, [seen("dead.1")], False),
    "a second daemon of its name": ({}, [seen("twin.1", Holder("a", "twin"))], False),
    "a clone with its token has renewed": ({}, [seen("clone.2")], False),
    "a record without a nonce": ({}, [seen("")], False),
    "another node was faster": ({}, [seen("dead.1"), seen("b.1", Holder("b", "b"), 8)], False),
    "the store forgot a later term": ({}, [seen("b.1", Holder("b", "b"), 8), seen("dead.1")], False),
    "the lease became unreadable": ({}, [seen("dead.1"), Unreadable("torn")], False),
    "a drained node": ({"is_drained": True}, [seen("dead.1")], False),
}


@pytest.mark.parametrize(("fields", "answers", "takes_over"), CASES.values(), ids=CASES)
def test_restart_rule_replaces_only_a_write_of_the_dead_process(fields, answers, takes_over):
    state = LeaseState(ME, TIMING, **{"dead_writes": frozenset({"dead.1", "dead.2"}), **fields})
    state, commands = step(state, DriverIdle("new.0", "token"), Instant(0, 0))
    for second, answer in enumerate(answers):
        state, _ = step(state, Answered(answer), Instant(second, second))
        state, commands = step(state, DriverIdle("new.1", "token"), Instant(second + 0.9, second + 0.9))
    assert [each.over for each in commands if isinstance(each, Acquire)] == ([answers[-1]] if takes_over else [])


def test_the_own_nonces_include_the_unanswered_writes():
    state = LeaseState(ME, TIMING, unsettled=("lost",))
    assert list_own_nonces(state, Acquire(ME, 15, "next", None, 0)) == ("lost", "next")
    grant = Grant(ME, 7, "confirmed", 15, tried=("lost",))
    assert list_own_nonces(state, Renew(grant, "next", 0)) == ("confirmed", "lost", "next")
