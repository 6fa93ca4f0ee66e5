"""Which jobs a difference between the nodes stops."""

import pytest
from msgspec.structs import replace

from cronstable.api import ClusterPolicy, ClusterView
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus
from cronstable_daemon.features.monitors.rules.stopped_jobs import Lead, Peer, Plan, describe, find_lead
from tests.daemons import make_job

EXPORT = make_job("export")
A_LEADS = Lead(frozenset("a"))


def pin(*nodes):
    return make_job("export", cluster_policy=ClusterPolicy.EVERY_NODE, raw={"onNodes": [*nodes]})


def make_peer(node, jobs, *, elects=True):
    duties = Plan(node, jobs, elects=elects).duties
    return Peer(node, True, duties.as_leader, duties.as_follower)


@pytest.mark.parametrize(
    ("a", "b", "c", "is_stopped"),
    [
        ([make_job("export", "@manual")], [EXPORT], [], True),
        ([], [pin("b", "c")], [], True),
        ([], [pin("c")], [EXPORT], True),
        ([make_job("export", "0 3 * * *")], [EXPORT], [], False),
        ([pin("a")], [EXPORT], [], False),
        ([pin("c")], [EXPORT], [pin("c")], False),
        ([EXPORT], [pin("c")], [EXPORT], False),
        ([], [make_job("export", enabled=False)], [], False),
        ([], [pin("d")], [], False),
    ],
)
def test_a_job_of_a_follower_is_stopped_unless_some_node_starts_it_instead(a, b, c, is_stopped):
    stopped = Plan("b", b, elects=True).find_stopped([make_peer("a", a), make_peer("c", c)], A_LEADS)
    assert list(stopped) == (["export"] if is_stopped else [])


def test_without_an_election_only_jobs_for_other_nodes_count():
    peers = [make_peer("a", [], elects=False)]
    assert not Plan("b", [EXPORT], elects=False).find_stopped(peers, Lead())
    assert Plan("b", [pin("a")], elects=False).find_stopped(peers, Lead())
    assert not Plan("b", [pin("a")], elects=False).find_stopped([make_peer("a", [EXPORT], elects=False)], Lead())


def test_a_peer_that_has_not_shared_its_duties_yet_stops_no_job():
    plan = Plan("b", [EXPORT], elects=True)
    peers = [Peer("a", True, None, None)]
    assert (plan.find_stopped(peers, A_LEADS), plan.list_unfit(peers, A_LEADS)) == ({}, [])


def test_one_job_among_thousands_is_found():
    jobs = [make_job(f"job-{number}") for number in range(2000)]
    assert list(Plan("b", [*jobs, EXPORT], elects=True).find_stopped([make_peer("a", jobs)], A_LEADS)) == ["export"]


def test_a_node_that_never_leads_needs_no_job_of_the_leader():
    plan, peer = Plan("a", [EXPORT], elects=True), make_peer("mail", [])
    assert plan.list_unfit([peer], A_LEADS) == ["mail"]
    assert plan.list_unfit([replace(peer, is_candidate=False)], A_LEADS) == []


def test_the_leader_is_found_although_its_lease_has_another_name():
    duties = replace(Plan("a", [], elects=True).duties, is_leader=True)
    view = ClusterView("kubernetes", "b", "new", quorate=True, leader="pod-7")
    assert find_lead(view, [NodeStatus("a", "token", "old", "", duties=duties)]) == A_LEADS


def test_a_lack_of_nodes_is_not_blamed_on_their_jobs():
    view = ClusterView("gossip", "b", "new", cluster_size=5, quorum=3)
    assert find_lead(view, [NodeStatus("a", "token", "old", "")]) == Lead()


def test_a_message_names_a_few_jobs():
    text = describe({"b": {f"job-{number}": "why" for number in range(9)}})
    assert text.count("does not run") == 5
    assert text.endswith("`cronstable status` on b lists more such jobs")
