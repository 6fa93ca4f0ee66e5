"""What a gossip cluster reports, starts late and leaves out, case by case."""

import anyio
import pytest

from cronstable.api import Outcome, StartRun
from tests.daemons import DUE, virtual
from tests.gossip import NAMES, Gossip, GossipNode, every, once

pytestmark = pytest.mark.slow

RETRY = {"retry": {"maximumRetries": 3, "initialDelay": 100, "maximumDelay": 100}}
each_store = pytest.mark.parametrize("state", [None, "shared"])


def list_permanent(world, job="job"):
    """Return the reporting machine and the row of each permanent failure."""
    return [(each.host, each.record) for each in world.list_told(job) if each.event == "onPermanentFailure"]


def list_alerts(world, job="job"):
    return [each.record.skip_reason for each in world.list_told(job) if each.alert is not None]


def get_status(node, other):
    return next(member.status for member in node.snapshot().cluster_runs.list_members() if member.name == other)


class MuteNode(GossipNode):
    """While ``is_mute`` is set, it neither sends nor answers messages."""

    is_mute = False

    def filter_sent(self, body):
        if self.is_mute:
            raise OSError("this plugin sends nothing")
        return body

    async def answer(self, body):
        if self.is_mute:
            raise ValueError("the message is malformed")
        return await super().answer(body)


class Mixed(Gossip):
    node_class = MuteNode


# -- occurrences ------------------------------------------------------------------------------------------------------


@pytest.mark.rotate("state")
@each_store
@virtual
async def test_an_occurrence_that_a_silent_leader_may_have_started_is_told_and_not_started(state):
    async with Gossip(once("job", 0, onMissed="run-once"), state=state).running() as world:
        a, b, c = await world.start_all()
        await world.wait_until(-1)
        a.freeze()
        await world.wait_until(90)
        assert (world.starts, list_alerts(world)) == ([], ["fate-unknown"])
        assert [node.get_runs("job").missed.key.scheduled_at for node in (b, c)] == [DUE, DUE]
        a.heal()
        await world.wait_until(200)
        assert a.leads
        assert (world.starts, world.list_missed("job")) == ([], [(0, 0, "fate-unknown")])


@pytest.mark.rotate("state", "distribution")
@pytest.mark.parametrize(
    ("state", "distribution"), [(None, "single-leader"), (None, "spread"), ("local", "spread"), ("shared", "spread")]
)
@virtual
async def test_on_missed_starts_what_every_node_says_it_did_not_start(state, distribution):
    jobs = [once(f"late{n}", 0, onMissed="run-once") for n in range(6)]
    async with Gossip(*jobs, once("job", 0), state=state, distribution=distribution).running() as world:
        _, b, c = await world.start_all()
        await world.wait_until(-5)
        await b.stop()
        await c.stop()
        await world.wait_until(100)
        await world.start("b")
        await world.start("c")
        await world.wait_until(160)
        assert sorted((start.job, start.at) for start in world.starts) == [(job["name"], DUE) for job in jobs]
        assert [each.job.name for each in world.list_told()] == ["job"]
        assert list_alerts(world) in (["outside-window"], ["downtime"])


@virtual
async def test_a_killed_node_cannot_say_what_it_did_even_after_its_restart():
    async with Gossip(once("job", 0, onMissed="run-once"), interval=5).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-1)
        a.freeze()
        await world.wait_until(1)
        a.kill()
        await world.start("a")
        await world.wait_until(100)
        assert (world.starts, list_alerts(world)) == ([], ["fate-unknown"])


@virtual
async def test_a_short_freeze_of_the_leader_is_caught_up():
    async with Gossip(once("job", 0, onMissed="run-once"), interval=120).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-1)
        a.freeze()
        await world.wait_until(14)
        a.heal()
        await world.wait_until(60)
        assert (len(world.starts), world.list_told()) == (1, [])


@virtual
async def test_a_queued_occurrence_is_not_missed_until_its_node_dies():
    async with Gossip(every("job", "0 * * * *", concurrencyPolicy="Queue"), at=DUE - 40, lasts=500).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-10)
        await a.do(StartRun("job"))
        await world.wait_until(100)
        assert world.list_missed("job") == []
        a.kill()
        await world.wait_until(130)
        assert world.list_missed("job") == [(0, 0, "fate-unknown")]


@virtual
async def test_an_owner_that_returns_from_a_freeze_starts_nothing_twice():
    jobs = [once(f"rare{n}", 15) for n in range(12)]
    # The overdue job makes the node poll again at once, before its peers have seen that it has a quorum.
    overdue = once("overdue", 12)
    async with Gossip(*jobs, overdue, seed=17, distribution="spread", interval=5, timeout=4).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(0.9)
        a.freeze()
        await world.wait_until(14.9)
        a.heal()
        await world.wait_until(20)
        assert [len(world.list_starts(job["name"])) for job in jobs] == [1] * 12


# -- no false alarm ---------------------------------------------------------------------------------------------------


@pytest.mark.rotate("state", "distribution")
@pytest.mark.parametrize(("state", "distribution"), [(None, "single-leader"), (None, "spread"), ("shared", "spread")])
@virtual
async def test_the_first_start_and_a_new_job_miss_nothing(state, distribution):
    async with Gossip(every("job", "* * * * * * *"), state=state, distribution=distribution).running() as world:
        for name in "cba":
            await world.start(name, wait=20 if name == "c" else 0.7)
        await world.wait_until(10)
        world.jobs.append(every("added", "* * * * * * *"))
        await world.up["c"].reload()
        await world.wait_until(40)
        await world.up["a"].reload()
        await world.up["b"].reload()
        await world.wait_until(70)
        assert world.list_starts("added")
        assert world.list_missed("added") == []
        assert [each for each in world.list_missed("job") if each[0] < 10 and each[2] != "downtime"] == []


@virtual
async def test_a_follower_that_was_cut_off_hides_no_result_and_tells_no_miss():
    async with Gossip(every("job", "*/2 * * * * * *"), interval=5).running() as world:
        a, _, c = await world.start_all()
        await world.wait_until(0.5)
        world.network.cut("c", NAMES, silent=True)
        await world.wait_until(100.5)
        assert c.get_rows()[-1].skip_reason == "no-quorum"
        world.network.heal()
        await world.wait_until(111)
        assert {row.outcome for row in c.get_runs("job").history} == {Outcome.SUCCESS}
        await a.stop()
        await world.up["b"].stop()
        await world.start("b")
        await world.wait_until(150)
        assert [each for each in world.list_missed("job") if each[0] < 111] == []


@virtual
async def test_a_skip_for_lack_of_quorum_does_not_hide_the_failure_before_a_running_run():
    async with Gossip(every("job", "* * * * *"), interval=5).running() as world:
        world.failing.add("job")
        _, _, c = await world.start_all()
        await world.wait_until(30)
        world.lasts = 50
        world.network.cut("c", NAMES, silent=True)
        await world.wait_until(65)
        world.network.heal()
        await world.wait_until(90)
        assert [row.outcome for row in c.get_runs("job").history] == [Outcome.FAILURE]


@pytest.mark.parametrize("returns", [True, False])
@virtual
async def test_a_daemon_that_sends_no_messages_ends_the_absence_of_its_node(returns):
    async with Mixed(once("job", 4, onMissed="run-once"), interval=1, timeout=4).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(0)
        await a.stop()
        await anyio.sleep(1)
        a = await world.start("a", wait=0)
        a.is_mute = True
        await world.wait_until(4.003)
        await a.stop()
        if returns:
            await world.start("a")
        await world.wait_until(70)
        # Only a daemon that shares its runs is expected to show this one.
        assert (world.list_starts("job"), list_alerts(world)) == ([("a", 4)], [])


@virtual
async def test_nothing_starts_late_while_a_peer_does_not_answer():
    async with Mixed(once("job", 0, onMissed="run-once"), interval=120).running() as world:
        a, _, c = await world.start_all()
        await world.wait_until(-1)
        c.is_mute = True
        a.freeze()
        await world.wait_until(14)
        a.heal()
        await world.wait_until(60)
        assert world.starts == []
        c.is_mute = False
        await world.wait_until(90)
        assert [at for _, at in world.list_starts("job")] == [0]


@pytest.mark.rotate("state")
@each_store
@virtual
async def test_a_healthy_cluster_asks_no_questions(state):
    async with Gossip(every("job", "*/10 * * * * * *"), state=state, lasts=12).running() as world:
        await world.start_all()
        await world.wait_until(60)
        assert [each for each in world.exchanged if each[2] == "fates"] == []


# -- runs and retries -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("state", "downtime"), [(None, 1), (None, 60), ("local", 1), ("local", 60), ("shared", 60)])
@virtual
async def test_the_run_of_a_dead_leader_is_interrupted_once(state, downtime):
    async with Gossip(once("job", 0), state=state, lasts=300).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(5)
        a.kill()
        await anyio.sleep(downtime)
        await world.start("a")
        await world.wait_until(120)
        assert [(row.interrupted, row.node) for _, row in list_permanent(world)] == [(True, "a")]
        assert [node.get_runs("job").last.run.interrupted for node in world.up.values()] == [True] * 3


@pytest.mark.rotate("seed")
@pytest.mark.parametrize("seed", range(4))
@virtual
async def test_the_owner_reports_a_run_at_once_although_a_peer_saw_it_later(seed):
    at = DUE - 14 - 0.7 * seed
    async with Gossip(once("job", 0), seed=seed, at=at, lasts=300, interval=5, timeout=4).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(2)
        a.kill()
        await world.wait_until(20)
        assert [row.interrupted for _, row in list_permanent(world)] == [True]


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "local"])
@virtual
async def test_an_interrupted_run_is_repeated_once_on_request(state):
    async with Gossip(once("job", 0, onUnfinishedClaim="rerun"), state=state, lasts=10).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(5)
        a.kill()
        await world.wait_until(60)
        await world.start("a")
        await world.wait_until(100)
        assert [(start.node, start.attempt) for start in world.starts] == [("a", 0), ("b", 1)]
        assert list_permanent(world) == []


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@pytest.mark.parametrize("returns", [False, True])
@virtual
async def test_a_repeat_follows_the_next_run_or_is_given_up_when_the_job_moves(state, returns):
    job = every("job", "0,8 0 * * * * *", concurrencyPolicy="Forbid", onUnfinishedClaim="rerun")
    async with Gossip(job, state=state, lasts=50, interval=5).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(3)
        a.kill()
        await world.wait_until(35)
        if returns:
            await world.start("a")
        await world.wait_until(65)
        assert world.list_starts("job") == [("a", 0), ("b", 8), ("b", 0)][: 3 - returns]
        assert [row.key.run_id for _, row in list_permanent(world)] == [world.starts[0].run_id] * returns
        assert world.list_missed("job") == [(0, 0, "wait-abandoned")] * returns


@virtual
async def test_a_restarted_leader_adopts_the_process_that_its_peers_saw():
    async with Gossip(once("job", 0), lasts=100).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(5)
        a.kill(with_jobs=False)
        a = await world.start("a")
        await world.wait_until(90)
        assert ([*a.snapshot().live], world.list_told()) == (["job"], [])


@virtual
async def test_the_leader_tells_the_run_of_a_dead_follower():
    async with Gossip(once("job", 0, clusterPolicy="EveryNode"), lasts=30).running() as world:
        _, _, c = await world.start_all()
        await world.wait_until(5)
        c.kill()
        await world.wait_until(60)
        assert [(host, row.node) for host, row in list_permanent(world)] == [("a", "c")]


@pytest.mark.parametrize("downtime", [1, 60])
@virtual
async def test_the_retry_of_a_dead_leader_is_a_permanent_failure(downtime):
    async with Gossip(once("job", 0, onFailure=RETRY)).running() as world:
        world.failing.add("job")
        a, _, _ = await world.start_all()
        await world.wait_until(5)
        a.kill()
        await anyio.sleep(downtime)
        await world.start("a")
        await world.wait_until(150)
        assert [(row.key.run_id, row.exit_code) for _, row in list_permanent(world)] == [(world.starts[0].run_id, 1)]
        rows = [row for node in world.nodes for row in node.get_rows() if row.outcome is Outcome.CANCELLED]
        assert [row.fail_reason for row in rows] == ["the retry was abandoned: its node was lost"]


@pytest.mark.parametrize(("state", "fault"), [(None, "freeze"), ("local", "kill")])
@virtual
async def test_a_retry_that_was_reported_as_lost_is_not_made_when_its_node_returns(state, fault):
    async with Gossip(once("job", 0, onFailure=RETRY), state=state).running() as world:
        world.failing.add("job")
        a, _, _ = await world.start_all()
        await world.wait_until(5)
        getattr(a, fault)()
        await world.wait_until(120)
        a.heal() if fault == "freeze" else await world.start("a")
        await world.wait_until(240)
        assert world.up["a"].leads
        assert (len(world.starts), [host for host, _ in list_permanent(world)]) == (1, ["b"])


@virtual
async def test_a_manual_success_on_a_stopping_node_ends_the_retry():
    async with Gossip(once("job", 0, onFailure=RETRY)).running() as world:
        world.failing.add("job")
        _, _, c = await world.start_all()
        await world.wait_until(5)
        world.failing, world.lasts = set(), 20
        await c.do(StartRun("job"))
        await anyio.sleep(1)
        await c.stop()
        await world.wait_until(130)
        assert [start.node for start in world.starts] == ["a", "c"]


@virtual
async def test_a_node_that_has_told_one_loss_tells_the_next_one_too():
    async with Gossip(every("job", "*/2 * * * *"), lasts=20).running() as world:
        await world.start_all()
        for second in (5, 245):
            await world.wait_until(second)
            world.up["a"].kill()
            await anyio.sleep(40)
            await world.start("a")
        assert [each.alert.kind for each in world.messages if each.alert] == ["failing", "recovered", "failing"]


@virtual
async def test_a_peer_without_the_shared_store_still_shares_its_rows():
    async with Gossip(once("job", 0), state="shared").running() as world:
        a, b, _ = await world.start_all()
        await world.wait_until(-20)
        a.state_down = True
        await world.wait_until(30)
        assert ([row.outcome for row in b.get_runs("job").history], world.list_told()) == ([Outcome.SUCCESS], [])


@virtual
async def test_a_node_that_only_the_leader_cannot_reach_has_lost_nothing():
    async with Gossip(once("job", 0, clusterPolicy="EveryNode"), lasts=100, interval=5).running() as world:
        await world.start_all()
        await world.wait_until(5)
        world.network.cut("a", "c", silent=True)
        await world.wait_until(150)
        assert world.list_told() == []


# -- a former leader's run --------------------------------------------------------------------------------------------


@pytest.mark.rotate("state")
@each_store
@pytest.mark.parametrize(
    ("policy", "starts"),
    [("Forbid", [("a", 0), ("b", 60)]), ("Queue", [("a", 0), ("b", 20)]), ("Replace", [("a", 0), ("b", 20)])],
)
@virtual
async def test_the_policy_respects_the_run_of_a_stopping_leader(state, policy, starts):
    job = every("job", "0,20 0,1 * * * * *", concurrencyPolicy=policy)
    async with Gossip(job, state=state, lasts=45).running() as world:
        a, b, _ = await world.start_all()
        await world.wait_until(0.005)
        a.request_stop()
        await world.wait_until(10)
        assert b.leads
        await world.wait_until(55 if policy != "Forbid" else 65)
        first, second = world.starts
        assert world.list_starts("job") == starts
        assert first.ended_at <= second.when
        assert (first.killed_by is not None) == (policy == "Replace")
        assert (get_status(b, "a"), world.list_told()) == ("stopped", [])
        assert first.run_id in [row.key.run_id for row in b.get_runs("job").history]


@virtual
async def test_only_the_newest_occurrence_replaces_a_run_that_is_slow_to_end():
    job = every("job", "0,10,12,14 0 * * * * *", concurrencyPolicy="Replace", killTimeout=6)
    async with Gossip(job, lasts=45).running() as world:
        world.script = lambda process: setattr(process, "ignores_sigterm", True)
        a, _, _ = await world.start_all()
        await world.wait_until(1)
        a.request_stop()
        await world.wait_until(20)
        assert world.list_starts("job") == [("a", 0), ("b", 14)]
        assert world.list_missed("job") == [(10, 10, "coalesced"), (12, 12, "coalesced")]


@pytest.mark.rotate("state")
@each_store
@pytest.mark.parametrize("policy", ["Forbid", "Replace"])
@virtual
async def test_a_returning_leader_respects_the_run_of_the_node_that_led_meanwhile(state, policy):
    job = every("job", "0,8 0 * * * * *", concurrencyPolicy=policy)
    async with Gossip(job, state=state, lasts=45, interval=3).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-10)
        await a.stop()
        await world.wait_until(1)
        await world.start("a")
        await world.wait_until(20)
        assert world.list_starts("job") == [("b", 0), ("a", 8)][: 1 + (policy == "Replace")]
        assert len(world.processes) == 1


@each_store
@virtual
async def test_the_run_of_a_killed_leader_does_not_cost_the_next_one(state):
    job = every("job", "0,4 0 * * * * *", concurrencyPolicy="Forbid")
    async with Gossip(job, state=state, lasts=45).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(1)
        a.kill()
        await world.wait_until(5)
        assert world.list_starts("job") == [("a", 0), ("b", 4)]


@virtual
async def test_a_leader_that_is_killed_while_it_stops_has_its_run_interrupted():
    async with Gossip(once("job", 0), lasts=300).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(5)
        a.request_stop()
        await world.wait_until(100)
        assert world.list_told() == []
        a.kill()
        await world.wait_until(140)
        assert [row.interrupted for _, row in list_permanent(world)] == [True]
