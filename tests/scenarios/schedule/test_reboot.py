"""Tests @reboot jobs that wait for an owner, on virtual time."""

import asyncio
import json
from functools import partial

import anyio
import pytest

from cronstable.api import ClusterView
from cronstable.model.decision import Reason
from cronstable.model.events import Decided
from tests.daemons import Fleet, Node, ScriptedElection, virtual
from tests.terminal import type_in

pytestmark = pytest.mark.smoke


def reboot(name="job", **keys):
    return {"name": name, "command": "true", "schedule": "@reboot", **keys}


class Ledger(ScriptedElection):
    """An election with the cluster's @reboot marks. ``known`` is None while they cannot be read.

    Another node is first to mark the jobs in ``refuses``. Asking for a job in ``broken`` raises.
    """

    def __init__(self, node):
        super().__init__(node)
        self.known, self.refuses, self.broken, self.on_marked = set(), set(), set(), lambda: None

    def reboot_ran(self, job):
        if job in self.broken:
            raise KeyError(job)
        return None if self.known is None else job in self.known

    async def mark_reboot_ran(self, job):
        if self.known is None or job in self.refuses:
            return False
        self.known.add(job)
        self.on_marked()
        return True


class Member(Node):
    def make_election(self, *_):
        self.ledger = Ledger(self)
        return self.ledger

    def view(self):
        return ClusterView("filesystem", self.name, "", available=True) if self.election_down else super().view()

    def list_reasons(self):
        return [event.record.decision.reason for event in self.events if isinstance(event, Decided)]

    def get_pending_and_ran(self):
        return self.snapshot().reboot_pending, self.snapshot().reboot_ran


class Cluster(Fleet):
    """A cluster in which node b leads at first."""

    node_class = Member

    def __init__(self, *jobs, election="scripted"):
        super().__init__(*(jobs or [reboot()]), election=election)
        self.leader = "b"

    async def elect_a(self):
        await anyio.sleep(5)
        self.leader = "a"
        await anyio.sleep(3)

    def started(self):
        return [start.job for start in self.starts]


@virtual
async def test_a_deferred_job_runs_once_and_only_when_the_gate_opens():
    async with Cluster().running() as cluster:
        node = await cluster.start(wait=10)
        assert (cluster.started(), node.list_reasons()) == ([], [Reason.REBOOT_DEFERRED])
        await cluster.elect_a()
        assert (cluster.started(), node.list_reasons()) == (["job"], [Reason.REBOOT_DEFERRED, Reason.LEADER])
        assert node.get_pending_and_ran() == (set(), {"job"})


@pytest.mark.parametrize(("policy", "election"), [("EveryNode", "scripted"), ("Leader", None)])
@virtual
async def test_every_node_and_a_node_without_an_election_do_not_wait(policy, election):
    async with Cluster(reboot(clusterPolicy=policy), election=election).running() as cluster:
        node = await cluster.start()
        assert (cluster.started(), node.get_pending_and_ran()) == (["job"], (set(), {"job"}))


@virtual
async def test_a_job_that_another_node_ran_is_dropped():
    async with Cluster().running() as cluster:
        node = await cluster.start()
        node.ledger.known = {"job"}
        await cluster.elect_a()
        assert (cluster.started(), node.list_reasons()[-1]) == ([], Reason.REBOOT_ALREADY_RAN)


@virtual
async def test_a_leader_waits_until_it_has_read_the_marks():
    async with Cluster().running() as cluster:
        node = await cluster.start()
        node.ledger.known = None
        await cluster.elect_a()
        await anyio.sleep(30)
        assert cluster.started() == []
        node.ledger.known = set()
        await anyio.sleep(3)
        assert cluster.started() == ["job"]


@virtual
async def test_a_mark_that_is_refused_starts_nothing():
    async with Cluster(reboot(), reboot("other")).running() as cluster:
        node = await cluster.start()
        node.ledger.refuses = {"job"}
        await cluster.elect_a()
        assert (cluster.started(), node.snapshot().reboot_pending) == (["other"], {"job"})


@pytest.mark.parametrize("delay", [0.0, 0.5])
@virtual
async def test_a_marked_job_starts_although_another_node_leads_by_then(delay):
    """No other node would start it. Leadership passes during the mark, or between the admission and the spawn."""
    async with Cluster().running() as cluster:
        node, cluster.prepare = await cluster.start(), 1.0
        elect_b = partial(setattr, cluster, "leader", "b")
        node.ledger.on_marked = partial(asyncio.get_running_loop().call_later, delay, elect_b) if delay else elect_b
        await cluster.elect_a()
        assert (cluster.leader, cluster.started()) == ("b", ["job"])


@virtual
async def test_prefer_leader_runs_unrecorded_while_the_store_cannot_be_asked():
    async with Cluster(reboot(clusterPolicy="PreferLeader")).running() as cluster:
        node = await cluster.start(wait=5)
        assert cluster.started() == []
        node.ledger.known, node.election_down = None, True
        await anyio.sleep(3)
        assert cluster.started() == ["job"]


@virtual
async def test_prefer_leader_without_quorum_is_marked_if_the_election_accepts_it():
    async with Cluster(reboot(clusterPolicy="PreferLeader")).running() as cluster:
        node = await cluster.start(wait=5)
        node.election_down = True
        await anyio.sleep(3)
        assert (cluster.started(), node.ledger.known) == (["job"], {"job"})


@pytest.mark.parametrize(("edited", "marks"), [(False, {"job"}), (True, set())])
@virtual
async def test_a_run_during_an_outage_is_marked_afterwards_under_the_same_job_set(edited, marks):
    async with Cluster(reboot(clusterPolicy="PreferLeader")).running() as cluster:
        node = await cluster.start(wait=5)
        node.ledger.refuses, node.election_down = {"job"}, True
        await anyio.sleep(10)
        assert (cluster.started(), node.ledger.known, node.snapshot().reboot_pending) == (["job"], set(), set())
        if edited:
            await node.reload(reboot(clusterPolicy="PreferLeader", command="false"))
        node.ledger.refuses, node.election_down = set(), False
        await cluster.elect_a()
        assert (cluster.started(), node.ledger.known) == (["job"], marks)


@virtual
async def test_a_mark_that_hangs_or_raises_does_not_delay_prefer_leader_jobs():
    async def mark(job):
        if job == "job":
            await anyio.sleep_forever()
        raise KeyError(job)

    jobs = [reboot(name, clusterPolicy="PreferLeader") for name in ("job", "other")]
    async with Cluster(*jobs).running() as cluster:
        node = await cluster.start(wait=5)
        node.ledger.mark_reboot_ran, node.election_down, cluster.expects_tracebacks = mark, True, True
        await anyio.sleep(3)
        assert sorted(cluster.started()) == ["job", "other"]
        await anyio.sleep(100)
        assert len(node.logged("cannot record its @reboot run")) == 1


@virtual
async def test_a_job_that_is_absent_for_a_while_keeps_its_place():
    async with Cluster().running() as cluster:
        node = await cluster.start()
        await node.reload(reboot("other", enabled=False))
        await cluster.elect_a()
        assert (cluster.started(), node.snapshot().reboot_pending) == ([], {"job"})
        await node.reload(reboot(command="false"))
        await anyio.sleep(3)
        assert cluster.started() == ["job"]


@virtual
async def test_a_start_refused_by_the_final_gate_check_is_not_a_run():
    async with Cluster().running() as cluster:
        node = await cluster.start()
        node.ledger.on_marked = node.request_stop
        await cluster.elect_a()
        assert (node.ledger.known, cluster.started(), node.snapshot().reboot_ran) == ({"job"}, [], set())


@virtual
async def test_a_ledger_error_delays_only_that_job():
    async with Cluster(reboot(), reboot("other")).running() as cluster:
        node = await cluster.start()
        node.ledger.broken, cluster.expects_tracebacks = {"job"}, True
        await cluster.elect_a()
        await anyio.sleep(20)
        assert cluster.started() == ["other"]
        node.ledger.broken = set()
        await anyio.sleep(3)
        assert cluster.started() == ["other", "job"]
        assert len(node.logged("cannot determine whether")) == 1


@pytest.mark.parametrize(
    ("election", "policy", "repeats"),
    [("claims", "Leader", True), ("claims", "EveryNode", False), (None, "Leader", False)],
)
@virtual
async def test_diff_warns_if_an_edit_makes_the_next_start_repeat_the_job(tmp_path, election, policy, repeats):
    job = {"name": "job", "command": "true", "schedule": "@reboot", "clusterPolicy": policy, "workingDirectory": "/"}
    edited = [job, job | {"name": "other", "schedule": "@manual"}]
    async with Fleet(job, election=election, state="shared").running() as fleet:
        node = await fleet.start(wait=10)
        for jobs, warns in [([job | {"description": "no new job set"}], False), (edited, repeats)]:
            (tmp_path / "new.yaml").write_text(json.dumps({"jobs": jobs}))
            said = await type_in(node, f"diff {tmp_path}/new.yaml")
            assert (said.code, "job: the edit changes the job set" in said.text) == (3, warns)
        await node.reload(*edited)
        await anyio.sleep(70)
        assert len(fleet.starts) == 1
        await node.stop()
        await fleet.start(wait=10)
        assert len(fleet.starts) == 1 + repeats
