"""The effect of one poll on a peer's state, and the scenarios in scenarios.txt."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cronstable_gossip.cluster_state import (
    MAX_CANDIDATES,
    ClusterState,
    count_members,
    derive,
    find_mutual_peers,
    find_owners,
    has_converged,
)
from cronstable_gossip.model import LocalNode, Member, Peer, PollFailure, PollSuccess, Report, observe
from cronstable_gossip.summaries import build_fleet, build_own_entry
from msgspec.structs import replace

from cronstable.api import PeerStatus

MakeMe = Callable[..., LocalNode]
KEYWORDS = ("attests", "lists", "silent", "mutual", "vouched", "size", "spread", "observes", "as", "members")


# -- scenarios --------------------------------------------------------------------------------------------------------


def scenarios() -> Iterator[tuple[str, list[str], str]]:
    text = Path(__file__).with_name("scenarios.txt").read_text(encoding="utf-8")
    for block in text.split("\n## ")[1:]:
        lines = [line for line in block.splitlines() if line.strip()]
        yield lines[0], lines[1:-1], lines[-1].removeprefix("= ")


def parse_words(line: str) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    key = ""
    for word in line.split()[2:]:
        if word in KEYWORDS:
            key = word
            found[key] = []
        else:
            found[key].append(word)
    return found


def parse_peer(line: str, me: LocalNode) -> Peer:
    host, status = line.split()[:2]
    first_poll = parse_words(line)
    name, _, instance = first_poll.get("as", [f"{host}#i-{host}"])[0].partition("#")
    own = Member(name, instance, True)
    lists: tuple[Member, ...] | None = (own,)
    if "attests" in first_poll or "lists" in first_poll:
        lists = (own, Member(me.name, me.instance_id, "attests" in first_poll))
    if "members" in first_poll:
        lists = tuple(Member(m, me.instance_id if m == me.name else f"i-{m}", True) for m in first_poll["members"])
    if "silent" in first_poll:
        lists = None
    report = Report(
        name,
        me.job_set_id,
        "v1",
        instance,
        int(first_poll["size"][0]) if "size" in first_poll else None,
        "spread" if "spread" in first_poll else "single-leader",
        "observes" not in first_poll,
        lists,
        frozenset(first_poll.get("mutual", [])),
        frozenset(first_poll.get("vouched", [])),
    )
    fresh = status not in ("unknown", "unreachable", "untrusted")
    return Peer(host, PeerStatus(status), report if fresh else None, name, instance, me.job_set_id)


def describe(view: ClusterState, me: LocalNode) -> str:
    facts = [
        f"quorate {len(view.live)} of {view.size}" if view.quorate else "not quorate",
        f"elects {view.elected or 'nobody'}",
        f"available {min(view.available)}",
        f"owners {' '.join(sorted(find_owners(view, me))) or 'nobody'}",
    ]
    for name in ("names", "sizes", "policies", "swapped"):
        values = getattr(view, {"names": "conflict_names", "swapped": "swapped"}.get(name, f"conflicting_{name}"))
        facts += [f"{name} {'; '.join(map(str, values))}"] if values else []
    return ", ".join(facts)


@pytest.mark.parametrize(("lines", "expected"), [pytest.param(x, y, id=title) for title, x, y in scenarios()])
def test_each_scenario_gives_its_expected_conclusions(lines: list[str], expected: str, make_me: MakeMe) -> None:
    me = make_me("b")
    peers = tuple(parse_peer(line, me) for line in lines)
    assert describe(derive(peers, me), me) == expected
    assert describe(derive(peers[::-1], me), me) == expected
    assert derive(peers, me).conflict == any(word in expected for word in ("names", "sizes", "policies"))


# -- one poll ---------------------------------------------------------------------------------------------------------


@pytest.fixture
def me(make_me: MakeMe) -> LocalNode:
    return make_me("b")


def seen(**changes: Any) -> PollSuccess:
    return PollSuccess(replace(Report("a", "v1:0", "v1", "i-a"), **changes), sent=5.0, wall=100.0)


FAILED = PollFailure("no route", 6.0)


def test_a_peer_with_our_job_set_agrees(me: LocalNode) -> None:
    peer = observe(Peer("a:1"), seen(), me)
    assert (peer.status, peer.mismatch, peer.last_seen, peer.evidence) == (PeerStatus.AGREED, None, 100.0, 5.0)


def differing(sent: float) -> PollSuccess:
    return replace(seen(job_set_id="v1:1"), sent=sent)


def test_another_job_set_is_syncing_for_three_intervals_however_often_it_is_polled(me: LocalNode) -> None:
    peer = Peer("a:1")
    for second in range(100):
        peer = observe(peer, differing(second), me)
        assert peer.status is (PeerStatus.SYNCING if second < 90 else PeerStatus.DRIFTED)
    assert observe(peer, seen(), me).mismatch is None


def test_a_failure_neither_advances_nor_clears_the_mismatch(me: LocalNode) -> None:
    peer = Peer("a:1")
    for outcome in (differing(0), differing(30), PollFailure("no route", 600), differing(630)):
        peer = observe(peer, outcome, me)
    assert peer.mismatch == 60
    conflict = observe(peer, seen(node_name="b", instance_id="other"), me)
    assert (conflict.status, conflict.mismatch) == (PeerStatus.CONFLICT, 60)


def test_another_scheme_is_drifted_at_once(me: LocalNode) -> None:
    assert observe(Peer("a:1"), seen(scheme_version="v2", job_set_id="v2:0"), me).status is PeerStatus.DRIFTED


def test_a_peer_identified_as_this_node_stays_so(me: LocalNode) -> None:
    for instance in ("i-b", None):
        peer = observe(Peer("a:1", mismatch=2), seen(node_name="b", instance_id=instance), me)
        assert (peer.status, peer.mismatch, peer.is_self) == (PeerStatus.SELF, None, True)
        assert observe(peer, FAILED, me).status is PeerStatus.SELF
    assert count_members([peer, Peer("c:1")]) == 2


def test_a_failure_clears_the_report_and_keeps_the_identity(me: LocalNode) -> None:
    before = observe(Peer("a:1"), seen(summaries={"j": 1}), me)
    peer = observe(before, FAILED, me)
    assert (peer.status, peer.report, peer.last_error) == (PeerStatus.UNREACHABLE, None, "no route")
    assert (peer.node_name, peer.instance_id, peer.summaries) == ("a", "i-a", {"j": 1})
    assert (peer.last_seen, peer.evidence, peer.sent) == (100.0, 5.0, 6.0)
    assert observe(before, replace(FAILED, untrusted=True), me).status is PeerStatus.UNTRUSTED
    assert observe(peer, seen(), me).last_error is None


def test_countdowns_continue_across_cached_reports(me: LocalNode) -> None:
    jobs: Any = {"j": {"scheduled_in": 90.0, "running": 0}, "k": {"scheduled_in": None}, "l": "of another version"}
    first_poll = seen(summaries=jobs)
    peer = observe(Peer("a:1"), first_poll, me)
    own = build_own_entry("b", "b:1", 0.0, {}, truncated=False)

    def shown(peer: Peer, now: float) -> Any:
        return build_fleet(own, [peer], now)[1]["jobs"]

    assert shown(peer, 5.0) == jobs
    peer = observe(peer, replace(first_poll, sent=35.0, wall=130.0), me)
    assert shown(peer, 50.0)["j"] == {"scheduled_in": 45.0, "running": 0}
    peer = observe(observe(peer, FAILED, me), replace(first_poll, sent=65.0, wall=160.0), me)
    assert shown(peer, 70.0)["j"]["scheduled_in"] == 25.0, "also over a failure"
    assert shown(peer, 500.0)["j"]["scheduled_in"] == 0
    assert shown(peer, 500.0)["k"] == {"scheduled_in": None}
    peer = observe(peer, replace(seen(summaries={"j": {"scheduled_in": 80.0}}), sent=95.0), me)
    assert shown(peer, 100.0) == {"j": {"scheduled_in": 75.0}}


# -- counting ---------------------------------------------------------------------------------------------------------


def test_a_node_that_is_listed_twice_is_one_member_also_when_it_dies(me: LocalNode) -> None:
    twice = [observe(Peer(host), seen(), me) for host in ("a:1", "a:2")]
    assert count_members(twice) == 2
    assert count_members([observe(peer, FAILED, me) for peer in twice]) == 2


def test_a_reload_here_ends_the_agreement_before_the_next_poll(me: LocalNode) -> None:
    peer = observe(Peer("a:1"), seen(), me)
    assert find_mutual_peers([peer], me, 2)
    assert not find_mutual_peers([peer], replace(me, job_set_id="v1:1"), 2)


def test_a_second_hand_name_conflict_needs_two_reporters(me: LocalNode) -> None:
    lie = (Member("c", "x", True), Member("c", "y", True))
    liar = observe(Peer("a:1"), seen(members=lie), me)
    honest = observe(Peer("d:1"), seen(node_name="d", instance_id="i-d", members=()), me)
    assert derive((liar, honest), me).conflict_names == ()
    second = observe(Peer("d:1"), seen(node_name="d", instance_id="i-d", members=lie), me)
    assert derive((liar, second), me).conflict_names == ("c",)


def test_the_conflict_of_a_peer_that_fell_silent_is_over(me: LocalNode) -> None:
    peer = observe(Peer("a:1"), seen(cluster_size=9, distribution="spread"), me)
    assert derive((peer,), me).conflict
    assert not derive((observe(peer, FAILED, me),), me).conflict


def test_excess_candidates_are_truncated_and_counted(me: LocalNode) -> None:
    names = frozenset(f"n{i:04}" for i in range(MAX_CANDIDATES + 88))
    peer = observe(Peer("a:1"), seen(members=(Member("b", "i-b", True),), mutual_agreeing=names), me)
    view = derive((peer,), me)
    assert view.truncated == MAX_CANDIDATES + 89
    assert view.vouched[0] == "a"
    assert len(view.vouched) == MAX_CANDIDATES
    assert view.vouched[-1] < max(names)


def test_a_twin_with_a_lower_instance_id_is_listed_with_its_peers(me: LocalNode) -> None:
    for instance, twins in (("a-lower", (("a", "b"),)), ("z-higher", ())):
        twin = observe(Peer("x:1"), seen(node_name="b", instance_id=instance, mutual_agreeing=frozenset({"a"})), me)
        assert derive((twin,), me).twins == twins


# -- the convergence hold ---------------------------------------------------------------------------------------------


def test_a_view_converges_when_all_agreeing_peers_know_this_node(me: LocalNode) -> None:
    known = observe(Peer("a:1"), seen(members=(Member("b", "i-b", False),)), me)
    stranger = observe(Peer("a:1"), seen(members=(Member("b", "of-before", True),)), me)
    assert not has_converged([Peer("a:1")], me, 30.0)
    assert not has_converged([known, Peer("c:1")], me, 30.0)
    assert has_converged([known], me, 30.0)
    assert not has_converged([stranger], me, 30.0)
    assert has_converged([observe(Peer("a:1"), FAILED, me)], me, 30.0), "alone after the first round"
    assert has_converged([observe(Peer("a:1"), seen(members=None), me)], me, 30.0), "an older build"
    assert has_converged([], me, 30.0)


def test_a_peer_that_does_not_know_this_node_is_waited_for_until_the_deadline(me: LocalNode) -> None:
    stranger = Peer("a:1")
    for second in range(30):
        stranger = observe(stranger, replace(seen(members=(Member("b", "of-before", True),)), sent=float(second)), me)
        assert not has_converged([stranger], me, 30.0)
    assert has_converged([replace(stranger, sent=30.0)], me, 30.0)
