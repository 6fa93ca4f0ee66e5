"""The state machine of one node: candidacy, stale views, unreachable leaders and poll timing."""

from collections.abc import Callable
from typing import Any

import pytest
from cronstable_gossip.candidacy import (
    Candidacy,
    advance,
    find_indirect_peers,
    find_step_down_deadlines,
    require_confirmation,
)
from cronstable_gossip.membership import Node, Timing, parse_scheme
from cronstable_gossip.model import Claim, LocalNode, Member, PollFailure, PollSuccess, Report
from msgspec.structs import replace

MakeMe = Callable[..., LocalNode]
TIMING = Timing(interval=10.0, timeout=4.0)
LAG = 1.0


@pytest.fixture
def node(make_me: MakeMe) -> Node:
    """Node ``b`` of a, b, c at boot second 100."""
    return Node(make_me("b"), ["a:1", "c:1"], TIMING, now=100.0)


def make_report(name: str, **changes: Any) -> Report:
    lists = (Member(name, f"i-{name}", True), Member("b", "i-b", True))
    report = Report(name, "v1:0", "v1", f"i-{name}", 3, "single-leader", True, lists, frozenset({"b"}))
    return replace(report, **changes)


def pass_time(node: Node, until: float) -> None:
    """Advance the time without a stall."""
    while node._last_beat < until:
        assert not node.beat(min(until, node._last_beat + 0.9 * LAG))


def get_claim(node: Node) -> Claim:
    return node.candidacy.claim


def receive_report(node: Node, index: int, at: float, *, name: str = "", **changes: Any) -> None:
    pass_time(node, at)
    node.record_poll(index, PollSuccess(make_report(name or "ac"[index], **changes), at, at), at)
    node.settle(at)


def fail_poll(node: Node, index: int, at: float, **how: bool) -> bool:
    pass_time(node, at)
    doubts = node.record_poll(index, PollFailure("gone", at, **how), at)
    node.settle(at)
    return doubts


def lead(node: Node) -> None:
    """Make b the leader: a's port is closed and c agrees."""
    fail_poll(node, 0, 100.1, refused=True)
    receive_report(node, 1, 100.2)
    receive_report(node, 1, 100.3)
    assert node.get_view(100.3).is_leader


# -- candidacy --------------------------------------------------------------------------------------------------------


def test_an_elected_node_leads_only_after_another_poll(node: Node) -> None:
    fail_poll(node, 0, 100.1, refused=True)
    receive_report(node, 1, 100.2)
    assert node.candidacy == Candidacy(Claim.STANDING, asked=100.2)
    assert not node.get_view(100.2).is_leader
    assert node.build_report(100.2, None).claim is Claim.STANDING
    receive_report(node, 1, 100.3)
    assert node.candidacy == Candidacy(Claim.LEADING, asked=100.2, since=100.3)
    assert node.get_view(100.3).since == 100.3
    assert node.build_report(100.3, None).claim is Claim.LEADING


@pytest.mark.parametrize("claim", [Claim.STANDING, Claim.LEADING])
def test_a_rival_blocks_candidacy_and_leadership(node: Node, claim: Claim) -> None:
    fail_poll(node, 0, 100.1, refused=True)
    receive_report(node, 1, 100.2, claim=claim)
    assert get_claim(node) is Claim.NONE
    receive_report(node, 1, 100.3)
    assert get_claim(node) is Claim.STANDING
    receive_report(node, 1, 100.4, claim=claim)
    assert get_claim(node) is Claim.STANDING
    receive_report(node, 1, 100.5)
    assert get_claim(node) is Claim.LEADING


def test_a_waiting_node_shows_the_acting_leader(node: Node) -> None:
    fail_poll(node, 0, 100.1, refused=True)
    receive_report(node, 1, 100.2, claim=Claim.LEADING)
    assert node.get_view(100.2).leader == "c"
    receive_report(node, 1, 100.3)
    assert node.get_view(100.3).leader is None


def test_a_lower_name_that_is_eligible_ends_our_term(node: Node) -> None:
    lead(node)
    receive_report(node, 0, 101.0)
    assert get_claim(node) is Claim.NONE
    assert node.get_view(101.0).leader == "a"


def test_the_wait_for_a_silent_leader_starts_at_its_last_poll(node: Node) -> None:
    receive_report(node, 0, 100.1, claim=Claim.LEADING)
    receive_report(node, 1, 100.2)
    node.record_caller("i-a", 103.0)
    fail_poll(node, 0, 104.1)
    for at in (104.2, 110.0, 116.9):
        receive_report(node, 1, at)
        assert get_claim(node) is Claim.STANDING
    receive_report(node, 1, 117.1)
    assert get_claim(node) is Claim.LEADING, "103 + interval + connectTimeout"


@pytest.mark.parametrize(("is_follower", "claim"), [(False, Claim.STANDING), (True, Claim.LEADING)])
def test_an_unreachable_leader_that_keeps_polling_is_waited_for_until_it_follows(node, is_follower, claim):
    receive_report(node, 0, 100.1, claim=Claim.LEADING)
    receive_report(node, 1, 100.2)
    fail_poll(node, 0, 104.1)
    for at in range(105, 160, 5):
        node.record_caller("i-a", at, is_follower=is_follower)
        receive_report(node, 1, at + 0.1, members=None)
    assert get_claim(node) is claim


def test_a_leader_with_a_closed_port_is_not_waited_for(node: Node) -> None:
    receive_report(node, 0, 100.1, claim=Claim.LEADING)
    receive_report(node, 1, 100.2)
    fail_poll(node, 0, 101.0, refused=True)
    receive_report(node, 1, 101.1)
    receive_report(node, 1, 101.2)
    assert node.get_view(101.2).is_leader


def test_a_lost_elected_peer_counts_as_a_possible_leader(node: Node) -> None:
    receive_report(node, 0, 100.1)
    receive_report(node, 1, 100.2)
    fail_poll(node, 0, 104.1)
    assert find_step_down_deadlines(node.peers, lambda _: None, TIMING.max_report_age) == {
        "a": 100.1 + TIMING.max_report_age
    }
    assert node.build_report(104.2, None).waiting_for == {"a"}
    assert node.build_report(100.1 + TIMING.max_report_age, None).waiting_for == frozenset()


def test_a_peer_that_waits_for_a_silent_leader_blocks_leadership(node: Node) -> None:
    fail_poll(node, 0, 100.1, refused=True)
    receive_report(node, 1, 100.2)
    receive_report(node, 1, 100.3, waiting_for=frozenset({"a"}))
    assert get_claim(node) is Claim.STANDING, "it may have lived on the evidence of c"
    receive_report(node, 1, 100.4, waiting_for=frozenset({"b"}))
    assert get_claim(node) is Claim.LEADING


def test_an_indirectly_reachable_node_delays_leadership_by_two_intervals(make_me: MakeMe) -> None:
    node = Node(make_me("b"), ["x:1", "c:1"], TIMING, now=100.0)
    node.record_poll(0, PollSuccess(make_report("x"), 100.1, 100.1), 100.1)
    receive_report(node, 1, 100.2, mutual_agreeing=frozenset({"b", "x"}))
    fail_poll(node, 0, 104.0)
    assert find_indirect_peers(node.peers, node.me) == {"x"}
    start = node.candidacy.asked
    for at in (104.1, start + 19.9):
        receive_report(node, 1, at, mutual_agreeing=frozenset({"b", "x"}))
        assert get_claim(node) is Claim.STANDING
    receive_report(node, 1, start + 20.1, mutual_agreeing=frozenset({"b", "x"}))
    assert get_claim(node) is Claim.LEADING


@pytest.mark.parametrize(("agreed", "claim"), [(True, Claim.STANDING), (False, Claim.LEADING)])
def test_a_node_that_a_peer_agrees_with_delays_leadership_before_the_agreement_is_mutual(
    node: Node, agreed: bool, claim: Claim
) -> None:
    members = (*make_report("c").members, Member("x", "i-x", agreed))
    fail_poll(node, 0, 100.1)
    for at in (100.2, 100.3):
        receive_report(node, 1, at, members=members)
    assert get_claim(node) is claim


def test_the_convergence_wait_starts_when_the_listener_opens(node: Node) -> None:
    strangers = (Member("c", "i-c", True), Member("b", "of-before", True))
    node.begin(100.5)
    fail_poll(node, 0, 100.6, refused=True)
    for at in (100.7, 101.2, 101.7, 109.0, 110.4):
        receive_report(node, 1, at, members=strangers)
        assert not node.get_view(at).available
        assert not node.get_view(at).settled
    receive_report(node, 1, 110.5, members=strangers)
    assert node.get_view(110.5).available


def test_a_single_node_leads_at_once_and_a_minority_never(make_me: MakeMe) -> None:
    alone = Node(make_me("b"), [], TIMING, now=100.0)
    alone.settle(100.0)
    alone.settle(100.0)
    assert alone.get_view(100.0).is_leader
    cut = Node(make_me("b"), ["a:1", "c:1"], TIMING, now=100.0)
    fail_poll(cut, 0, 100.1)
    fail_poll(cut, 1, 100.2)
    assert not cut.get_view(100.2).quorate
    assert cut.candidacy.claim is Claim.NONE


def test_there_is_no_candidacy_without_election_or_under_spread(make_me: MakeMe) -> None:
    for changes in ({"elect_leader": False}, {"distribution": "spread"}):
        node = Node(make_me("b", **changes), [], TIMING, now=100.0)
        node.settle(100.0)
        node.settle(100.1)
        assert node.candidacy == Candidacy()
        assert not node.get_view(100.1).is_leader


def test_the_spread_view_includes_the_previous_owners(make_me: MakeMe) -> None:
    node = Node(make_me("b", distribution="spread"), ["a:1", "c:1"], TIMING, now=100.0)
    alone = frozenset({"b"})
    fail_poll(node, 0, 100.1, refused=True)
    receive_report(node, 1, 100.2, distribution="spread", mutual_agreeing=alone)
    view = node.get_view(100.2)
    assert (view.owners, view.since, view.owners_before, view.since_before) == (("b", "c"), 100.2, (), 100.0)
    receive_report(node, 0, 105.0, distribution="spread", mutual_agreeing=alone)
    view = node.get_view(105.0)
    assert (view.owners, view.since, view.owners_before, view.since_before) == (
        ("a", "b", "c"),
        105.0,
        ("b", "c"),
        100.2,
    )
    assert node.beat(105.0 + TIMING.timeout + 0.1), "long enough for others to have given our jobs away"
    view = node.get_view(109.1)
    assert (view.since, view.owners_before, view.since_before) == (109.1, (), 109.1)


def test_an_unelected_node_has_no_claim(make_me: MakeMe) -> None:
    for before in (Candidacy(), Candidacy(Claim.STANDING, 1.0), Candidacy(Claim.LEADING, 1.0, 2.0)):
        found = advance(before, [], make_me("b"), elected=False, silent_until=0.0, relay_delay=0.0, now=5.0)
        assert found == Candidacy()
        assert require_confirmation(Candidacy(), 5.0) == Candidacy()


# -- stale views ------------------------------------------------------------------------------------------------------


def test_a_stall_makes_the_view_stale_until_all_peers_are_polled(node: Node) -> None:
    lead(node)
    view = node.get_view(100.3 + LAG + 0.01)
    assert (view.stale, view.is_leader, view.quorate, view.leader) == (True, False, False, None)
    assert node.beat(105.0)
    assert node.get_view(105.0).stale
    assert node.build_report(105.0, None).mutual_agreeing == frozenset()
    node.record_poll(1, PollSuccess(make_report("c"), 104.9, 105.1), 105.1)
    assert node.get_view(105.1).stale, "sent before the doubt: no evidence"
    receive_report(node, 1, 105.2)
    view = node.get_view(105.2)
    assert (view.stale, view.is_leader, view.since) == (False, True, 100.3)


def test_a_short_stall_keeps_the_view_valid(node: Node) -> None:
    lead(node)
    assert not node.beat(100.3 + LAG)
    assert not node.get_view(100.3 + LAG).stale


def test_a_leader_that_wakes_beside_another_has_lost_its_term(node: Node) -> None:
    lead(node)
    node.beat(150.0)
    receive_report(node, 1, 150.1, claim=Claim.LEADING)
    assert not node.get_view(150.1).is_leader
    receive_report(node, 1, 150.2)
    assert node.get_view(150.2).since == 150.2


def test_old_reports_make_the_view_stale(node: Node) -> None:
    lead(node)
    pass_time(node, 114.2)
    assert not node.get_view(114.2).stale
    pass_time(node, 114.31)
    assert node.get_view(114.31).stale, "older than interval + connectTimeout"


def test_a_leader_that_loses_a_peer_asks_the_others_first(make_me: MakeMe) -> None:
    node = Node(make_me("a"), ["b:1", "c:1"], TIMING, now=100.0)
    for at in (100.1, 100.2):
        for index, name in enumerate("bc"):
            lists = (Member(name, f"i-{name}", True), Member("a", "i-a", True))
            node.record_poll(index, PollSuccess(make_report(name, members=lists), at, at), at)
            node.settle(at)
    assert node.get_view(100.2).is_leader
    assert fail_poll(node, 0, 100.3)
    assert node.get_view(100.3).stale
    assert not fail_poll(node, 0, 100.4), "it was lost before"
    lists = (Member("c", "i-c", True), Member("a", "i-a", True))
    node.record_poll(1, PollSuccess(make_report("c", members=lists), 100.5, 100.5), 100.5)
    node.settle(100.5)
    assert node.get_view(100.5).is_leader
    assert node.get_view(100.5).since == 100.2


def test_a_follower_that_loses_a_peer_keeps_a_valid_view(node: Node) -> None:
    receive_report(node, 0, 100.1, claim=Claim.LEADING)
    receive_report(node, 1, 100.2)
    assert not fail_poll(node, 1, 100.3)
    assert not node.get_view(100.3).stale


def test_only_a_long_stall_restarts_ownership_under_spread(make_me: MakeMe) -> None:
    node = Node(make_me("b", distribution="spread"), ["c:1"], TIMING, now=100.0)
    receive_report(node, 0, 100.2, name="c", distribution="spread", cluster_size=2)
    since = node.get_view(100.2).since
    node.beat(103.0)
    receive_report(node, 0, 103.1, name="c", distribution="spread", cluster_size=2)
    assert node.get_view(103.1).since == since
    node.beat(110.0)
    receive_report(node, 0, 110.1, name="c", distribution="spread", cluster_size=2)
    assert node.get_view(110.1).since == 110.0
    assert node.build_report(120.0, None).mutual_agreeing == {"c"}, (
        "all would own all if those who doubt had no candidates"
    )


# -- poll timing ------------------------------------------------------------------------------------------------------


def test_peers_are_asked_start_to_start_and_up_to_a_tenth_earlier(node: Node) -> None:
    receive_report(node, 0, 100.1, claim=Claim.LEADING)
    receive_report(node, 1, 100.1)
    assert node.compute_poll_delay(0, 100.1, 102.1, 0.0) == pytest.approx(8.0)
    assert node.compute_poll_delay(0, 100.1, 102.1, 0.999) == pytest.approx(7.0, abs=0.01)
    assert node.compute_poll_delay(0, 100.1, 200.0, 0.5) == 0.0


def test_a_peer_that_does_not_list_this_node_is_polled_fast_for_a_while(node: Node) -> None:
    receive_report(node, 1, 100.1, members=())
    assert node.compute_poll_delay(1, 100.1, 100.1, 0.0) == pytest.approx(TIMING.fast_interval)
    late = 100.1 + 2 * TIMING.interval + TIMING.timeout
    assert node.compute_poll_delay(1, late, late, 0.0) == pytest.approx(TIMING.interval)


def test_a_candidate_polls_at_once(node: Node) -> None:
    fail_poll(node, 0, 100.1, refused=True)
    receive_report(node, 1, 100.2)
    assert node.compute_poll_delay(1, 100.2, 100.2, 0.0) < 0.01


@pytest.mark.parametrize(("interval", "fast_interval"), [(0.01, 0.01), (0.2, 0.05), (1.0, 0.1), (30.0, 0.5)])
def test_the_fast_interval_is_a_bounded_tenth_of_the_interval(interval: float, fast_interval: float) -> None:
    assert Timing(interval, 10.0).fast_interval == pytest.approx(fast_interval)


@pytest.mark.parametrize(("timeout", "max_stall"), [(2.0, 0.5), (10.0, 1.0)])
def test_the_lag_bound_is_a_quarter_of_the_timeout_and_a_second_at_most(timeout: float, max_stall: float) -> None:
    assert Timing(30.0, timeout).max_stall == max_stall


# -- the rest ---------------------------------------------------------------------------------------------------------


def test_reboot_runs_are_bounded_and_tied_to_the_job_set(node: Node) -> None:
    assert node.mark_ran("v1:0", ["x"])
    assert not node.mark_ran("v1:0", ["x"])
    assert not node.mark_ran("v1:1", ["y"])
    node.mark_ran("v1:0", [f"j{i}" for i in range(1000)])
    assert len(node.get_reboot_runs()) == 512
    node.set_job_set("v1:1")
    assert node.get_reboot_runs() == set()


def test_callers_are_bounded_and_first_calls_detected(node: Node) -> None:
    assert [node.record_caller("i-a", 100.2), node.record_caller("i-a", 100.2)] == [True, False]
    for i in range(5000):
        assert node.record_caller(f"x{i}", 100.3)
    assert len(node._callers) == 4096


def test_an_instance_is_known_while_it_is_reachable(node: Node) -> None:
    assert not node.is_known("i-a")
    receive_report(node, 0, 100.1)
    assert node.is_known("i-a")
    fail_poll(node, 0, 100.2)
    assert not node.is_known("i-a")


@pytest.mark.parametrize(("text", "version"), [("v1:00", "v1"), ("v2:00", "v2"), ("00", "v1"), (":00", "v1")])
def test_the_scheme_is_the_prefix_of_the_job_set_id(text: str, version: str) -> None:
    assert parse_scheme(text) == version


@pytest.mark.parametrize(("answered_at", "leads"), [(114.0, True), (114.5, False)])
def test_a_leader_whose_reports_expired_waits_for_a_node_that_only_others_reach(node, answered_at, leads):
    """The others may have elected that node meanwhile."""
    for at in (100.1, 100.2):
        receive_report(node, 0, at, name="bb")
        receive_report(node, 1, at)
    assert node.get_view(100.2).is_leader
    fail_poll(node, 0, 110.0)
    receive_report(node, 1, answered_at, mutual_agreeing=frozenset({"b", "bb"}))
    assert node.get_view(answered_at).is_leader is leads
    assert (node.candidacy.since is not None) is leads
