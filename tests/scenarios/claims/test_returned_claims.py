"""Tests that a claim is not lost if its node loses the lease between the append and the spawn."""

from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import CancelRun
from cronstable.model.runs import Outcome
from cronstable.testing.clock import until
from cronstable.testing.memory import Point
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.claims.cluster import Cluster, Member, job
from tests.scenarios.runners import Engine

NIGHTLY = "0 0 * * * * *"
ONE_RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 3, "maximumDelay": 3, "backoffMultiplier": 1}}
WINDOW = {"catchUp": {"window": 40}}


class UnluckyMember(Member):
    """A node whose store fails for all nodes between writing a certain claim and answering."""

    async def reach_election(self, point, operation):
        f = self.fleet
        if (operation, point) == ("append", Point.BEFORE_ANSWER) and f.fatal_claim in f.claims():
            f.fatal_claim = None
            for node in f.nodes:
                node.election_down = True
        await super().reach_election(point, operation)


class UnluckyCluster(Cluster):
    node_class = UnluckyMember
    fatal_claim = (0, 0)  # the second and the attempt

    @asynccontextmanager
    async def outage(self, seconds, successor):
        """Start two nodes, and enter when the store fails under "a". Leave when ``successor`` has led for a while."""
        a, b = await self.start_two()
        await until(lambda: self.fatal_claim is None, within=100)
        end = self.clock.now().wall - DUE + seconds
        yield a, b
        await self.wait_until(end)
        winner, loser = (b, a) if successor == "b" else (a, b)
        if successor == "a again":
            self.lease.released = True  # The store has expired the lease, so "a" gets a new term.
        winner.election_down = False
        await until(lambda: winner.leads, within=20)
        await anyio.sleep(0.5)
        loser.election_down = False
        await anyio.sleep(30)

    async def sit_out(self, seconds, successor):
        async with self.outage(seconds, successor) as nodes:
            return nodes

    def list_rows(self):
        """Return the second, the attempt and the outcome or reason of each row that any node has made."""
        rows = {row for node in self.nodes for row in node.get_rows()}
        return sorted((row.key.scheduled_at - DUE, row.key.attempt, row.skip_reason or row.outcome) for row in rows)


each_successor = pytest.mark.parametrize("successor", ["a", "a again", "b"])


@each_successor
@pytest.mark.parametrize("state", [None, "shared"])
@pytest.mark.parametrize("unfinished", ["skip", "rerun"])
@virtual
async def test_keep_claims_rule_starts_a_claim_whose_answer_an_outage_has_lost(successor, state, unfinished):
    async with UnluckyCluster(job(NIGHTLY, onFailure=REPORT, onUnfinishedClaim=unfinished), state=state).running() as f:
        await f.sit_out(12, successor)
        assert f.attempts() == [(successor[0], 0)]
        assert f.list_rows() == [(0, 0, Outcome.SUCCESS)]
        assert f.messages == []


@each_successor
@pytest.mark.parametrize(
    ("keys", "row"),
    [
        ({}, "outside-window"),
        ({"onMissed": "run-once"}, Outcome.SUCCESS),
        ({"onMissed": "run-all"}, Outcome.SUCCESS),
        ({"onMissed": "run-once", "startingDeadlineSeconds": 50}, "starting-deadline"),
    ],
)
@virtual
async def test_after_a_long_outage_the_claim_has_the_fate_of_any_missed_occurrence(successor, keys, row):
    async with UnluckyCluster(job(NIGHTLY, **keys), state="shared", cluster=WINDOW).running() as f:
        await f.sit_out(200, successor)
        assert f.list_rows() == [(0, 0, row)]
        assert len(f.starts) == (row is Outcome.SUCCESS)


@each_successor
@pytest.mark.parametrize("seconds", [12, 200])
@pytest.mark.parametrize("runner", [{"idempotent": True}, {"idempotent": False}, {"node_local": True}], ids=str)
@virtual
async def test_the_claim_of_a_durable_run_is_started_too(successor, seconds, runner):
    durable = {"name": "job", "schedule": NIGHTLY, "engine": {"lasts": 2}, "onMissed": "run-once"}
    f = UnluckyCluster(durable, state="shared", cluster=WINDOW)
    engine = Engine(f)
    engine.declare(**runner)
    async with f.running():
        await f.sit_out(seconds, successor)
        assert len(engine.runs) == 1
        assert f.list_rows() == [(0, 0, Outcome.SUCCESS)]


@pytest.mark.parametrize(
    ("successor", "state"), [("a", "shared"), ("a again", "shared"), ("a again", None), ("b", "shared")]
)
@virtual
async def test_the_claim_of_the_last_retry_is_started_once(successor, state):
    f = UnluckyCluster(job(NIGHTLY, onFailure=ONE_RETRY, onPermanentFailure=REPORT), state=state, failing=["job"])
    f.fatal_claim = (0, 1)
    async with f.running():
        async with f.outage(12, successor):
            f.failing.clear()
        assert f.attempts() == [("a", 0), (successor[0], 1)]
        assert f.list_rows() == [(0, 0, Outcome.FAILURE), (0, 1, Outcome.SUCCESS)]
        assert f.messages == []


async def stop_during_claim_of_retry(f):
    """Stop the leader while it waits for the answer to the claim of a retry. Return that node."""
    a, _ = await f.start_two()
    await f.wait_until(2.9)
    a.may_answer = anyio.Event()
    await until(lambda: (0, 1) in f.claims(), within=5)
    a.request_stop()
    await anyio.sleep(0.1)
    a.may_answer.set()
    await f.wait_until(30)
    return a


@pytest.mark.parametrize("state", [None, "local"])
@virtual
async def test_a_retry_that_a_stop_has_given_up_does_not_start_on_the_next_leader(state):
    charge = job(NIGHTLY, onFailure=ONE_RETRY, onPermanentFailure=REPORT)
    async with Cluster(charge, state=state, failing=["job"]).running() as f:
        await stop_during_claim_of_retry(f)
        assert f.attempts() == [("a", 0)]
        assert [message.event for message in f.messages] == ["onPermanentFailure"]


@virtual
async def test_a_stop_returns_the_claim_of_a_retry_whose_append_is_in_progress():
    async with Cluster(job(NIGHTLY, onFailure=ONE_RETRY), state="shared", failing=["job"]).running() as f:
        a = await stop_during_claim_of_retry(f)
        assert f.attempts() == [("a", 0), ("b", 1)]
        assert (bool(a.logged("1 claimed runs are returned")), bool(a.logged("has not started"))) == (True, False)


@each_successor
@virtual
async def test_a_retry_that_is_cancelled_during_the_outage_does_not_start(successor):
    f = UnluckyCluster(job(NIGHTLY, onFailure=ONE_RETRY), state="shared", failing=["job"])
    f.fatal_claim = (0, 1)
    async with f.running():
        async with f.outage(12, successor) as (a, _):
            await anyio.sleep(8)
            await a.do(CancelRun("job"))
        assert f.attempts() == [("a", 0)]


@each_successor
@virtual
async def test_an_occurrence_that_has_started_without_its_claim_does_not_start_again(successor):
    async with UnluckyCluster(job(NIGHTLY, clusterPolicy="PreferLeader")).running() as f:
        await f.sit_out(12, successor)
        assert f.attempts() == [("a", 0)]


@each_successor
@virtual
async def test_the_returned_claim_of_a_replace_job_neither_overlaps_nor_replaces_the_wrong_run(successor):
    async with UnluckyCluster(job("0,50 0,59 * * * * *", concurrencyPolicy="Replace"), lasts=45).running() as f:
        await f.sit_out(12, successor)
        earlier, returned = f.starts[:2]
        assert (earlier.at - DUE, returned.at - DUE) == (-10, 0)
        assert earlier.killed_by is not None
        assert earlier.ended_at <= returned.when


@each_successor
@virtual
async def test_a_returned_claim_does_not_replace_a_newer_occurrence(successor):
    async with UnluckyCluster(job("0,5 0 * * * * *", concurrencyPolicy="Replace"), lasts=20).running() as f:
        await f.sit_out(12, successor)
        assert f.list_rows()[-1] == (5, 0, Outcome.SUCCESS)


@virtual
async def test_keep_claims_rule_returns_a_won_claim_once_another_node_leads():
    async with Cluster(job(NIGHTLY, onFailure=REPORT), prepare=0.5).running() as f:
        a, b = await f.start_two()
        await f.wait_until(0.3)
        a.pause()
        await until(lambda: b.leads, within=20)
        a.heal()
        await anyio.sleep(30)
        assert f.attempts() == [("b", 0)]
        assert f.messages == []


@virtual
async def test_a_leader_that_comes_back_does_not_start_the_claim_that_it_has_returned():
    """Its note says that this run ID never starts. After a crash, the next leader would start the night again."""
    async with Cluster(job(NIGHTLY, onFailure=REPORT), prepare=0.5).running() as f:
        a, b = await f.start_two()
        await f.wait_until(0.3)
        (returned,) = (claim.run_id for record in f.records() for claim in record.list_claims())
        a.pause()
        await until(lambda: b.leads, within=20)
        b.kill()
        a.heal()
        await until(lambda: any(returned.encode() in note for note in f.lease.entries.values()), within=5)
        await anyio.sleep(30)
        assert f.attempts() == [("a", 0)]
        assert f.starts[0].run_id != returned


@pytest.mark.parametrize("stop_at", [1, 12])
@virtual
async def test_a_leader_that_stops_during_the_outage_names_the_run_that_it_has_not_started(stop_at):
    async with UnluckyCluster(job(NIGHTLY, onFailure=REPORT)).running() as f:
        a, b = await f.start_two()
        await f.wait_until(stop_at)
        await a.stop()
        b.election_down = False
        await f.wait_until(60)
        assert a.logged("job job: this node has not started its run for 2027-01-15T08:00:00Z; the claim log does not")
        assert not a.logged("claimed runs are returned")
        assert f.starts == []
        assert [message.record.fail_reason for message in f.messages] == ["interrupted: may have started"]


@virtual
async def test_a_claim_that_is_returned_too_late_is_reported_and_does_not_start():
    async with UnluckyCluster(job(NIGHTLY, onFailure=REPORT)).running() as f:
        a, b = await f.start_two()
        await f.wait_until(1)
        b.election_down = False
        await f.wait_until(30)
        a.election_down = False
        await f.wait_until(60)
        assert f.starts == []
        assert [message.record.fail_reason for message in f.messages] == ["interrupted: may have started"]
