"""Tests stored retries across restarts and takeovers, on virtual time."""

from copy import deepcopy
from uuid import UUID

import anyio
import pytest

from cronstable.api import CancelRun, Done, StartRun, StoreUnavailable
from cronstable.model.lease import Full
from cronstable.model.runs import Outcome
from cronstable.testing.clock import until
from cronstable.testing.memory import MemoryLeaseStore
from tests.daemons import DUE, virtual
from tests.scenarios.retry.world import ALONE, ELECTED, FENCED, SlowNode, World, job

# -- one host


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("graceful", [False, True])
@pytest.mark.parametrize("setup", [ALONE, ELECTED])
@virtual
async def test_a_retry_survives_a_restart_and_keeps_its_time(graceful, setup):
    async with World(**setup).running() as world:
        (node,) = await world.start_until(20)
        if graceful:
            await node.stop()
        else:
            node.kill()
        await world.wait_until(30)
        await world.start_until(250)
    assert world.attempts == [("a", 0, 0), ("a", 60, 1), ("a", 120, 2), ("a", 180, 3)]
    world.assert_one_sequence()


@virtual
async def test_a_retry_that_became_due_during_downtime_starts_immediately():
    async with World(**ALONE).running() as world:
        (node,) = await world.start_until(20)
        node.kill()
        await world.wait_until(100)
        await world.start_until(110)
    assert world.attempts == [("a", 0, 0), ("a", 100, 1)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [ALONE, ELECTED])
@virtual
async def test_an_attempt_that_was_started_before_a_crash_is_not_started_again(setup):
    async with World(lasts=10.0, **setup).running() as world:
        (node,) = await world.start_until(75)
        node.kill()
        await world.wait_until(80)
        await world.start_until(600)
    # Attempt 1 died with its daemon. A run with an unknown outcome is not retried.
    assert world.attempts == [("a", 0, 0), ("a", 70, 1)]


@pytest.mark.parametrize("fails", ["open", "streams", "read"])
@virtual
async def test_a_store_that_does_not_answer_at_the_start_is_asked_again(fails):
    class Unlucky(SlowNode):
        async def reach_state(self, operation, *arguments):
            is_about_retries = operation == "open" or str(arguments[:1]).startswith("('retries/")
            if operation == fails and is_about_retries and self.clock.now().wall < DUE + 80:
                raise StoreUnavailable("down")
            await super().reach_state(operation, *arguments)

    async with World(job(retries=1), **ALONE).running() as world:
        (node,) = await world.start_until(20)
        node.kill()
        world.node_class = Unlucky
        await world.start_until(80)
        assert len(world.starts) == 1
        # The store is reopened after a pause of less than 20 s.
        await world.wait_until(110)
    assert [start.attempt for start in world.starts] == [0, 1]


@pytest.mark.parametrize(("jobs", "reason"), [([job(retries=0)], "exhausted"), ([], "job-removed")])
@virtual
async def test_a_retry_of_a_job_that_has_none_left_or_is_gone_is_settled_at_the_start(jobs, reason):
    async with World(**ALONE).running() as world:
        (node,) = await world.start_until(20)
        node.kill()
        world.jobs = jobs
        await world.start_until(30)
        assert world.story == ["pending", reason]
        await world.wait_until(200)
    assert world.attempts == [("a", 0, 0)]


@pytest.mark.parametrize(("command", "reason"), [(CancelRun("job"), "cancelled"), (StartRun("job"), "succeeded")])
@virtual
async def test_an_ended_retry_sequence_is_not_resumed(command, reason):
    async with World(**ELECTED).running() as world:
        (node,) = await world.start_until(20)
        world.failing.clear()
        assert isinstance(await node.do(command), Done)
        await world.wait_until(25)
        node.kill()
        await world.start_until(600)
    assert {start.attempt for start in world.starts} == {0}
    assert world.story == ["pending", reason]


@virtual
async def test_a_scheduled_run_records_the_end_of_the_old_retry_sequence():
    async with World(job("* 8 * * *", delay=100), **ALONE).running() as world:
        await world.start_until(70)
    assert world.attempts == [("a", 0, 0), ("a", 60, 0)]
    assert world.story == ["pending", "superseded", "pending"]


@pytest.mark.parametrize(("boot", "reason"), [(1, "launched"), (2, "rebooted")])
@virtual
async def test_a_retry_of_a_reboot_job_does_not_outlive_the_boot(boot, reason):
    async with World(job("@reboot", retries=1), **ALONE).running() as world:
        world.boot_id = str(UUID(int=1))
        (node,) = await world.start_until(20)
        node.kill()
        world.boot_id = str(UUID(int=boot))
        world.failing.clear()
        await world.start_until(100)
    assert world.story == ["pending", reason]


@pytest.mark.parametrize("slow", ["slow_claims", "slow_state"])
@virtual
async def test_an_attempt_interrupted_by_shutdown_becomes_pending_again(slow):
    """SIGTERM arrives just after or during the write that marks the attempt as launched."""
    async with World(job(retries=1), **(FENCED if slow == "slow_claims" else ELECTED)).running() as world:
        (node,) = await world.start_until(20)
        setattr(node, slow, 3.0)
        await world.wait_until(60.5)
        await node.stop()
        assert len(world.starts) == 1
        assert world.story == ["pending", "launched", "pending"]
        await world.start_until(120)
    assert [start.attempt for start in world.starts] == [0, 1]


@pytest.mark.parametrize(("policy", "at"), [("degrade", 60), ("fail-closed", 360)])
@virtual
async def test_during_a_store_outage_a_retry_runs_or_waits_as_configured(policy, at):
    world = World(job(retries=1), **ELECTED)
    world.state_keys = {"onStoreUnavailable": policy}
    async with world.running():
        (node,) = await world.start_until(20)
        node.state_down = True
        await world.wait_until(310)
        # The write that marks the unconfirmed start is lost, so the store still shows the attempt as pending.
        node.state_down, node.refuses_retries = False, policy == "degrade"
        await world.wait_until(500)
        node.refuses_retries = False
        await world.wait_until(800)
    assert world.attempts == [("a", 0, 0), ("a", at, 1)]
    assert world.story == ["pending", "launched"]


@virtual
async def test_an_attempt_that_started_in_a_short_outage_is_marked_as_launched_and_not_repeated():
    async with World(job(retries=1), **ALONE).running() as world:
        (node,) = await world.start_until(59)
        node.refuses_retries, world.lasts = True, 100.0
        await until(lambda: len(world.starts) == 2, within=10, every=0.1)
        node.refuses_retries = False
        await anyio.sleep(5)
        assert world.story == ["pending", "launched"]
        node.kill()
        await world.start_until(200)
    assert [start.attempt for start in world.starts] == [0, 1]


# -- several nodes


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "election", "at"), [("Leader", "claims", 60), ("Leader", "lease", 90), ("PreferLeader", "claims", 90)]
)
@virtual
async def test_only_a_fenced_leader_resumes_a_dead_nodes_retry_before_it_is_overdue(policy, election, at):
    async with World(job(clusterPolicy=policy), state="shared", election=election).running() as world:
        nodes = await world.start_until(20, "abc")
        nodes[0].kill()
        await world.wait_until(300)
        (heir,) = [node for node in nodes[1:] if node.leads]
    assert world.attempts == [("a", 0, 0), (heir.name, at, 1), (heir.name, at + 60, 2), (heir.name, at + 120, 3)]
    assert heir.logged("is taken over from a")
    world.assert_one_sequence()


@virtual
async def test_every_node_jobs_have_one_retry_sequence_per_node():
    async with World(job(clusterPolicy="EveryNode", retries=1), **ELECTED).running() as world:
        for node in await world.start_until(20, "ab"):
            node.kill()
        await world.start_until(300, "ab")
    assert sorted(world.attempts) == [("a", 0, 0), ("a", 60, 1), ("b", 0, 0), ("b", 60, 1)]


@virtual
async def test_a_former_owner_hands_over_its_retries_without_a_history_row():
    async with World(**ELECTED).running() as world:
        former, _ = await world.start_until(20, "ab")
        world.leader = None
        await world.wait_until(59.9)
        world.leader = "b"
        await world.wait_until(62)
        assert former.logged("retry 1 is handed over")
        await until(lambda: len(world.starts) == 2, within=61, every=1)
        assert [row.outcome for row in former.get_rows() if row.node in (None, "a")] == [Outcome.FAILURE]
    assert [(start.node, start.attempt) for start in world.starts] == [("a", 0), ("b", 1)]
    assert "handoff" in world.story


@pytest.mark.slow
@pytest.mark.parametrize("freezes", [False, True])
@virtual
async def test_two_nodes_that_both_may_start_a_job_never_make_an_attempt_twice(freezes):
    async with World(job(delay=40), **ELECTED).running() as world:
        nodes = await world.start_until(-1, "abc")
        nodes[0].slow_state = 3.0
        for second in range(10, 400, 7):
            await world.wait_until(second)
            # A frozen node loses its overdue attempt to another, and still wants to start it afterwards.
            if freezes and second < 85:
                nodes[0].pause()
            else:
                nodes[0].heal()
            world.leader = "a"
            await anyio.sleep(0.5)
            # In a split brain, every node leads. Each one looks for retries when it begins to lead.
            world.leader = "all"
    assert [start.attempt for start in world.starts] == [0, 1, 2, 3]
    assert (world.starts[1].node != "a") is freezes


@virtual
async def test_a_refused_attempt_remains_available_to_other_nodes(monkeypatch):
    """The attempt is marked as launched, the claim log has no room for it, and then the daemon dies."""
    async with World(**FENCED).running() as world:
        first, _ = await world.start_until(20, "ab")
        with monkeypatch.context() as patch:
            patch.setattr(MemoryLeaseStore, "commit_append", lambda *_: Full())
            await world.wait_until(70)
            first.kill()
        await world.wait_until(125)
    assert [(start.node, start.attempt) for start in world.starts] == [("a", 0), ("b", 1)]
    assert any(record.get("voids") for record in world.read_stream("retries/job"))


@virtual
async def test_an_already_claimed_attempt_advances_to_the_next():
    """The state store loses writes that its stamp does not show, so an attempt of the claim log is still pending."""
    async with World(**FENCED).running() as world:
        (node,) = await world.start_until(20)
        backup = deepcopy(world.get_contents())
        await world.wait_until(65)
        await node.stop()
        backup.documents["roster/stamp"] = world.get_contents().documents["roster/stamp"]
        world.stores["all"] = backup
        await world.wait_until(70)
        await world.start_until(135)
    assert world.attempts == [("a", 0, 0), ("a", 60, 1), ("a", pytest.approx(130, abs=0.02), 2)]
