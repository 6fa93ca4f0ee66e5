"""A gossip node names the peers that it lacks and the cause, and speaks of no store."""

import json

import pytest

from cronstable.api import CancelRun, Refused, make_judge
from cronstable.testing.clock import until
from cronstable_daemon.builtin.web.documents.cluster_runs import describe_members
from cronstable_daemon.builtin.web.documents.health import count_nodes, list_problems
from cronstable_daemon.builtin.web.documents.peer_conditions import describe_peers
from cronstable_daemon.builtin.web.documents.summary import summarize
from cronstable_daemon.builtin.web.documents.troubles import list_troubles
from tests.daemons import virtual
from tests.gossip import Gossip, GossipNode, every

JOB = every("job", "* * * * *")


def get_conditions(node):
    return describe_peers(node.snapshot())


def get_troubles(node):
    snapshot = node.snapshot()
    troubles = list_troubles(summarize(snapshot, snapshot.at) | count_nodes(snapshot))
    return {each["reason"]: each["message"] for each in troubles}


def judge(node):
    snapshot = node.snapshot()
    health = make_judge(snapshot).judge(snapshot.jobs["job"])
    return health.name, health.note


@pytest.mark.parametrize(
    ("distribution", "place", "roles"),
    [("single-leader", "; a leads, ", ["leader", "follower", None]), ("spread", " run on a, b", ["member"] * 3)],
)
@virtual
async def test_a_node_in_the_minority_says_whether_the_jobs_run_elsewhere_or_nowhere(distribution, place, roles):
    async with Gossip(every("job", "@yearly"), distribution=distribution).running() as world:
        _, b = await world.start("a"), await world.start("b")
        world.jobs = [*world.jobs, every("extra", "@yearly")]
        c = await world.start("c")
        await world.wait_until(10)
        assert place in get_troubles(c)["leader"]
        assert judge(c) == ("ok", None)
        assert [each["role"] for each in describe_members(c.snapshot())["members"]] == roles
        b.kill()
        await world.wait_until(80)
        troubles = get_troubles(c)
        assert list(troubles) == ["leader", "nodes", "different-jobs"]
        assert troubles["leader"] == "no quorum: nobody leads, so Leader jobs do not run on any node"
        assert troubles["nodes"].endswith("; the peer b at b:8443 is unreachable: refused")
        assert judge(c) == ("blocked", "no majority of the nodes has the same jobs, so none leads")


@pytest.mark.parametrize(
    ("members", "cut"),
    [("abc", "ac bc"), ("abcde", "ae be bc bd cd")],
    ids=["a majority is out of reach", "the peers in reach follow a leader without a quorum of their own"],
)
@virtual
async def test_a_node_that_is_cut_off_from_the_leader_does_not_say_that_nobody_leads(members, cut):
    world = Gossip(every("job", "@yearly"))
    world.members = members
    async with world.running():
        world.network.silent |= {link for x, y in cut.split() for link in ((x, y), (y, x))}
        for name in members[:-1]:
            await world.start(name)
        world.jobs = [*world.jobs, every("extra", "@yearly")]
        last = await world.start(members[-1])
        await world.wait_until(-2)
        assert world.up["a"].snapshot().cluster.is_leader
        assert get_troubles(last)["leader"].endswith("cannot tell whether they run elsewhere")
        assert judge(last) == ("blocked", "this node has no quorum, so it cannot tell who leads")


@virtual
async def test_an_untrusted_peer_is_named_with_its_error_although_there_is_a_quorum():
    async with Gossip(JOB).running() as world:
        world.network.untrusted.add(("a", "c"))
        a, b, _ = await world.start_all()
        await world.wait_until(-20)
        assert list(get_conditions(a)) == ["peer-untrusted"]
        assert "the peer c:8443 is untrusted: certificate verify failed; " in get_conditions(a)["peer-untrusted"]
        assert "a peer is untrusted" in list_problems(a.snapshot())
        assert get_conditions(b) == {}


@virtual
async def test_an_unreachable_peer_is_named_if_it_was_never_seen_or_costs_the_quorum():
    async with Gossip(JOB).running() as world:
        a, b = await world.start("a"), await world.start("b")
        await world.wait_until(-25)
        assert get_conditions(a) == {"peer-unreachable": "the peer c:8443 is unreachable: refused"}
        c = await world.start("c")
        await world.wait_until(-10)
        await c.stop()
        await world.wait_until(10)
        assert (get_conditions(a), list_problems(a.snapshot())) == ({}, [])
        assert [each.status for each in a.snapshot().cluster_runs.list_members()] == ["up", "up", "stopped"]
        b.kill()
        await world.wait_until(61)
        assert "the peer b at b:8443 is unreachable: refused" in get_conditions(a)["peer-unreachable"]
        texts = [
            get_conditions(a),
            list_problems(a.snapshot()),
            a.get_decision("job", a.get_rows()[-1].key.scheduled_at).decision.reason.clause,
        ]
        assert "store" not in json.dumps(texts)


@virtual
async def test_a_node_that_its_peers_cannot_reach_names_its_port_until_they_can():
    async with Gossip(JOB).running() as world:
        world.network.silent |= {("b", "a"), ("c", "a")}
        a, b, _ = await world.start_all()
        await until(lambda: get_conditions(a).get("node-unreachable", "").startswith("b, c cannot reach"), within=60)
        assert ":8443; open that port" in get_conditions(a)["node-unreachable"]
        world.network.silent.clear()
        await until(lambda: not get_conditions(a), within=60)
        assert [len(a.logged(text)) for text in ("cannot reach this node", "reaches this node now")] == [2, 2]
        assert not b.logged("cannot reach this node")


@virtual
async def test_cancel_names_a_peer_that_was_never_seen_or_is_cut_off_but_not_one_that_has_stopped():
    async with Gossip(every("job", "@yearly")).running() as world:
        a, _ = await world.start("a"), await world.start("b")
        await world.wait_until(-25)
        assert "confirmed: c:8443 is out of contact" in (await a.do(CancelRun("job"))).reason
        c = await world.start("c")
        await world.wait_until(-10)
        await c.stop()
        await world.wait_until(10)
        assert await a.do(CancelRun("job")) == Refused("the job is not running")
        world.network.silent |= {("a", "b"), ("b", "a")}
        for _ in range(2):
            assert (await a.do(CancelRun("job"))).reason.startswith("no cancellation is confirmed: b ")
            await world.wait_until(60)


@virtual
async def test_a_conflict_is_a_condition_and_a_problem():
    async with Gossip(JOB).running() as world:
        a = await world.start("a")
        await world.start("b")
        world.cluster["distribution"] = "spread"
        await world.start("c")
        await world.wait_until(-20)
        assert get_conditions(a)["conflict"] == (
            "the nodes conflict, so Leader jobs do not run on this node: "
            "a peer has distribution 'spread' != 'single-leader'"
        )
        assert "the nodes conflict" in list_problems(a.snapshot())


@virtual
async def test_a_backend_that_does_not_start_is_named_without_advice_about_a_store():
    class WithoutCertificate(GossipNode):
        def make_election(self, *_):
            raise OSError("node.pem is missing")

    world = Gossip(JOB)
    world.node_class = WithoutCertificate
    async with world.running():
        a = await world.start("a")
        assert get_conditions(a) == {"backend": "the cluster backend does not work: node.pem is missing"}
        assert a.snapshot().cluster_runs.get_coverage().note.endswith("it is not in contact with its peers")
