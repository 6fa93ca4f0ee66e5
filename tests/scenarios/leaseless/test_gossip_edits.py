"""An edit of the jobs or an orderly restart costs a gossip cluster no run, and starts none twice."""

from collections import Counter

import anyio
import pytest

from cronstable.api import LeaderChanged, Outcome, QuorumChanged
from cronstable_daemon.engine.gate.gate import Gate
from tests.daemons import DUE, virtual
from tests.gossip import Gossip, GossipNode, every, once

pytestmark = pytest.mark.slow

POLICIES = ("Leader", "PreferLeader")
DISTRIBUTIONS = ("single-leader", "spread")
ADDED = every("added", "0 3 1 1 *")


def make_jobs(*seconds):
    """Return jobs of both policies that are due once. Under ``spread``, each node owns some of each second."""
    return [once(f"{p}{s}-{n}", s, clusterPolicy=p) for s in seconds for p in POLICIES for n in range(6)]


def count_starts(world):
    return Counter(start.job for start in world.starts)


def check_each_ran_once(world, jobs):
    starts = count_starts(world)
    assert {job["name"]: starts[job["name"]] for job in jobs if starts[job["name"]] != 1} == {}


async def restart(world, name, downtime):
    await world.up[name].stop()
    await anyio.sleep(downtime)
    await world.start(name, wait=0)


@virtual
async def test_a_node_that_is_asked_by_a_peer_before_it_has_polled_that_peer_costs_no_run():
    jobs = [every(f"{p}{n}", "* * * * * * *", clusterPolicy=p, onMissed="run-once") for p in POLICIES for n in range(3)]
    jobs[0]["onMissed"] = "skip"
    world = Gossip(*jobs, seed=47, at=DUE - 20, distribution="spread", state="local")
    world.prepare = 0.05
    async with world.running():
        await world.start_all()
        await world.wait_until(0.99)
        world.jobs.append(ADDED)
        for name, downtime, gap in (("a", 0, 1), ("b", 2, 9), ("c", 6, 6)):
            await restart(world, name, downtime)
            await anyio.sleep(gap)
        end = int(world.clock.now().wall) + 18
        await world.wait_until(end - DUE + 0.5)

        starts = Counter((start.job, start.at - DUE) for start in world.starts)
        due = [(job["name"], second) for job in jobs for second in range(-3, end - DUE)]
        assert {key: starts[key] for key in due if starts[key] != 1} == {}
        rows = [row for node in world.nodes for job in jobs for row in node.get_rows(job["name"])]
        skips = [row for row in rows if row.outcome is Outcome.SKIPPED and row.key.scheduled_at >= DUE - 3]
        assert [(row.key.job, row.key.scheduled_at - DUE, row.skip_reason) for row in skips] == []


@pytest.mark.rotate("distribution")
@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@pytest.mark.parametrize("order", ["abc", "cba"])
@virtual
async def test_a_quick_edit_moves_no_job_and_reports_no_change(distribution, order):
    jobs = make_jobs(0)
    async with Gossip(*jobs, distribution=distribution).running() as untouched:
        await untouched.start_all()
        await untouched.wait_until(1)
    async with Gossip(*jobs, at=DUE - 30, distribution=distribution).running() as world:
        nodes = await world.start_all()
        await world.wait_until(-2.5)
        known = [len(node.events) for node in nodes]
        world.jobs.append(ADDED)
        for name in order:
            await world.up[name].reload()
            await anyio.sleep(2)
        await world.wait_until(10)
        assert sorted((s.job, s.node) for s in world.starts) == sorted((s.job, s.node) for s in untouched.starts)
        check_each_ran_once(world, jobs)
        events = [event for node, count in zip(nodes, known, strict=True) for event in node.events[count:]]
        assert [event for event in events if isinstance(event, LeaderChanged | QuorumChanged)] == []


@pytest.mark.rotate("distribution")
@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@virtual
async def test_a_new_job_runs_although_its_owner_gets_it_just_after_it_was_due(distribution):
    jobs = make_jobs(0)
    async with Gossip(ADDED, distribution=distribution).running() as world:
        a, b, c = await world.start_all()
        await world.wait_until(-1)
        await b.reload(*jobs)
        await c.reload()
        await world.wait_until(2)
        await a.reload()
        await world.wait_until(5)
        check_each_ran_once(world, jobs)


class Copied(Gossip):
    """Each node has a file of its own, which it finds changed at its next check."""

    def copy_to(self, name):
        (self.directory / f"{name}.copy").write_text("edited")

    def load(self, hostname):
        marker, jobs = self.directory / f"{hostname}.copy", self.jobs
        self.jobs = [*jobs, ADDED] if marker.exists() else jobs
        result, self.jobs = super().load(hostname), jobs
        result.watched = (str(marker),)
        return result


@pytest.mark.rotate("distribution")
@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@pytest.mark.parametrize("order", ["abc", "cba"])
@virtual
async def test_a_copy_that_straddles_the_check_applies_on_all_nodes_within_seconds(distribution, order):
    jobs = make_jobs(0, 30)
    async with Copied(*jobs, distribution=distribution).running() as world:
        nodes = await world.start_all()
        for name, second in zip(order, (-2.5, 0.5, 4), strict=True):
            await world.wait_until(second)
            world.copy_to(name)
        await world.wait_until(8)
        assert all("added" in node.snapshot().jobs for node in nodes)
        await world.wait_until(31)
        check_each_ran_once(world, jobs)


@pytest.mark.rotate("distribution")
@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@virtual
async def test_a_node_that_stays_different_runs_only_its_prefer_leader_jobs(distribution):
    during, after = make_jobs(1), make_jobs(20)
    async with Gossip(*during, *after, distribution=distribution).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(0)
        await a.reload(*world.jobs, ADDED)
        await world.wait_until(25)
        check_each_ran_once(world, during)
        for job in after:
            nodes = sorted(node for node, _ in world.list_starts(job["name"]))
            assert nodes[:-1] == ([] if job["clusterPolicy"] == "Leader" else ["a"])
            assert nodes[-1] != "a"
        assert [row.skip_reason for row in a.get_rows("Leader20-0")] == ["no-quorum"]


@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@virtual
async def test_an_edit_costs_no_run_while_a_third_node_is_dead(distribution):
    jobs = make_jobs(0)
    async with Gossip(*jobs, distribution=distribution).running() as world:
        a, b, c = await world.start_all()
        await world.wait_until(-20)
        c.kill()
        await world.wait_until(-1)
        await a.reload(*jobs, ADDED)
        await world.wait_until(2)
        await b.reload()
        await world.wait_until(5)
        check_each_ran_once(world, jobs)


@pytest.mark.rotate("distribution")
@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@pytest.mark.parametrize("has_stopped_before", [False, True])
@virtual
async def test_what_a_killed_node_may_have_started_is_not_started_again(distribution, has_stopped_before):
    jobs = make_jobs(0)
    async with Gossip(*jobs, at=DUE - 40, distribution=distribution).running() as world:
        await world.start_all()
        await world.wait_until(-25)
        if has_stopped_before:
            await restart(world, "a", 1)
        await world.wait_until(0.5)
        world.up["a"].kill()
        await world.wait_until(1)
        await world.start("a")
        await world.wait_until(20)
        check_each_ran_once(world, jobs)


@virtual
async def test_a_restarted_node_does_not_start_what_was_due_before_the_job_existed():
    async with Gossip(ADDED).running() as world:
        await world.start_all()
        await world.wait_until(1)
        world.jobs += make_jobs(0)
        for name in "bac":
            await restart(world, name, 0.1)
            await anyio.sleep(1)
        await world.wait_until(20)
        assert world.starts == []


@virtual
async def test_an_occurrence_that_the_stopped_leader_has_skipped_stays_skipped():
    async with Gossip(every("long", "*/10 * * * * * *", concurrencyPolicy="Forbid"), lasts=11).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-8.5)
        assert a.get_decision("long", DUE - 10).decision.reason == "concurrency-forbid"
        await a.stop()
        await world.wait_until(1)
        assert world.list_starts("long") == [("a", -20), ("b", 0)]


@virtual
async def test_a_peer_that_refuses_messages_delays_nothing_and_is_not_trusted_to_have_left_a_run():
    jobs = make_jobs(0, 3)
    async with Gossip(*jobs).running() as world:
        a, b, c = await world.start_all()

        async def refuse(body):
            raise ValueError("unknown message")

        a.answer = b.answer = c.answer = refuse
        await world.wait_until(-2)
        await a.reload(*jobs, ADDED)
        await b.reload()
        await c.reload()
        await world.wait_until(0.1)
        check_each_ran_once(world, make_jobs(0))
        await a.stop()
        await world.wait_until(20)
        check_each_ran_once(world, jobs)


@virtual
async def test_nodes_ask_each_other_only_during_a_rollout():
    async with Gossip(every("job", "* * * * * * *")).running() as world:
        await world.start_all()
        await world.wait_until(-10)
        world.exchanged.clear()
        await world.wait_until(30)
        assert "occurrences" not in {kind for _, _, kind in world.exchanged}
        assert {start.when - start.at for start in world.starts if start.at > DUE - 10} == {0}


@virtual
async def test_the_checks_of_a_waiting_burst_grow_with_its_size(monkeypatch):
    jobs = [once(f"job{number}", 0) for number in range(400)]
    async with Gossip(*jobs, at=DUE - 5).running() as world:
        a, b, _ = await world.start_all()
        await world.wait_until(-1)
        await a.reload(*jobs, ADDED)
        await world.wait_until(-0.01)  # Before that, each node asks once for each job whether to plan it.
        checks, check = [], Gate.check_ownership
        monkeypatch.setattr(Gate, "check_ownership", lambda *args: checks.append(args) or check(*args))
        await world.wait_until(0.1)
        assert len(checks) < 8 * len(jobs)
        await b.reload()
        await world.wait_until(3)
        check_each_ran_once(world, jobs)


@pytest.mark.rotate("distribution")
@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@virtual
async def test_a_slow_restart_between_two_job_sets_costs_no_run(distribution):
    jobs = make_jobs(0, 20)
    async with Gossip(*jobs, distribution=distribution).running() as world:
        await world.start_all()
        await world.wait_until(-5)
        world.jobs.append(ADDED)
        await restart(world, "c", 1)
        await world.wait_until(-1)
        await restart(world, "a", 25)
        await world.wait_until(28)
        check_each_ran_once(world, jobs)


@virtual
async def test_a_leader_job_is_skipped_at_once_while_no_majority_is_up():
    async with Gossip(once("job", 0)).running() as world:
        a, b, c = await world.start_all()
        await world.wait_until(-2)
        await b.stop()
        await c.stop()
        await world.wait_until(0.5)
        assert [row.skip_reason for row in a.get_rows()] == ["no-quorum"]
        await world.start("b")
        await world.start("c")
        await world.wait_until(40)
        assert world.starts == []


@virtual
async def test_what_an_unannounced_daemon_ran_after_an_orderly_stop_is_not_started_again():
    class Unannounced(GossipNode):
        def filter_sent(self, body):
            return b'{"type":"unknown"}' if b'"occurrences"' in body else body

        async def answer(self, body):
            return await super().answer(self.filter_sent(body))

    jobs = make_jobs(0)
    async with Gossip(*jobs).running() as world:
        await world.start_all()
        await world.wait_until(-5)
        world.node_class = Unannounced
        await restart(world, "a", 1)
        await world.wait_until(1)
        world.node_class = GossipNode
        await restart(world, "a", 1)
        await world.wait_until(20)
        check_each_ran_once(world, jobs)
