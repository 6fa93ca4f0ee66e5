"""Attempts that wait for parents and pools, in whole daemons on virtual time."""

import pytest

from cronstable.api import Outcome, Pause, Trigger
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.flows import LASTING, SETUPS, Flow, child, job, list_skips

RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 30, "maximumDelay": 30, "backoffMultiplier": 1}}


@pytest.mark.parametrize(("election", "state"), SETUPS)
@virtual
async def test_a_pool_starts_the_oldest_first_and_a_child_follows_its_last_parent(election, state):
    jobs = [child("report", "a", "b", "c"), *(job(name, pool="db") for name in "abc")]
    flow = Flow(*jobs, lengths={"b": 25}, election=election, state=state, pools={"db": {"limit": 2}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        snapshot = node.snapshot()
        assert {name: waits[0].reason for name, waits in snapshot.waiting.items()} == {
            "report": "waits for a, b, c",
            "c": "pool db is full: a, b",
        }
        assert (snapshot.pools["db"].active, snapshot.pools["db"].waiting) == (("a", "b"), 1)
        await flow.wait_until(60)
        assert flow.timeline == [("a", 0), ("b", 0), ("c", 10), ("report", 25)]
        assert {(start.at, start.trigger) for start in flow.starts} == {(DUE, Trigger.SCHEDULE)}
        use = node.snapshot().pools["db"]
        assert (use.active, use.waits, round(use.waited), dict(node.snapshot().waiting)) == ((), 1, 10, {})


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize("recovers", [True, False])
@virtual
async def test_children_wait_for_retries_and_only_the_failed_job_alerts(election, state, recovers):
    jobs = [
        job("a", onFailure=RETRY),
        child("b", "a"),
        child("c", "b"),
        child("tidy", {"job": "c", "when": "always"}),
        child("mend", {"job": "a", "when": "failure"}),
    ]
    bad = {("a", 0)} if recovers else {("a", 0), ("a", 1)}
    flow = Flow(*jobs, bad=bad, election=election, state=state, defaults={"onPermanentFailure": REPORT})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(120)
        if recovers:
            assert flow.timeline == [("a", 0), ("a", 40), ("b", 50), ("c", 60), ("tidy", 70)]
            assert list_skips(node, "mend") == [("not-admitted", "a succeeded")]
        else:
            assert sorted(flow.timeline) == [("a", 0), ("a", 40), ("mend", 50), ("tidy", 50)]
            assert list_skips(node, "b") == [("not-admitted", "a failed")]
            assert list_skips(node, "c") == [("not-admitted", "b has no result")]
        assert len(flow.messages) == (0 if recovers else 1)
        assert not node.logged("missed")


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize(
    ("pool", "keys", "reason"),
    [({"maxWaitSeconds": 4}, {}, "wait-expired"), ({}, {"startingDeadlineSeconds": 4}, "starting-deadline")],
)
@virtual
async def test_a_wait_past_its_limit_is_missed(election, state, pool, keys, reason):
    jobs = [job("a", pool="db"), job("b", pool="db", **keys)]
    flow = Flow(*jobs, election=election, state=state, pools={"db": {"limit": 1, **pool}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(3.9)
        assert not list_skips(node, "b")
        await flow.wait_until(4.2)
        assert [why for why, _ in list_skips(node, "b")] == [reason]
        await flow.wait_until(60)
        assert flow.timeline == [("a", 0)]
        assert len(node.logged("job b: missed the occurrence")) == 1


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@pytest.mark.parametrize(("longest", "last"), [(100, [("a", 70)]), (5, [])])
@virtual
async def test_a_retry_waits_for_its_pool_or_fails_for_good(election, state, longest, last):
    jobs = [job("a", pool="db", onFailure=RETRY, onPermanentFailure=REPORT), job("b", "20 0 * * * * *", pool="db")]
    pools = {"db": {"limit": 1, "maxWaitSeconds": longest}}
    flow = Flow(*jobs, lengths={"b": 50}, bad={("a", 0)}, election=election, state=state, pools=pools)
    async with flow.running():
        await flow.start()
        await flow.wait_until(200)
        assert flow.timeline == [("a", 0), ("b", 20), *last]
        assert len(flow.messages) == (not last)


@pytest.mark.parametrize("state", [None, "shared"])
@virtual
async def test_the_runs_of_a_stopping_leader_fill_the_pool_and_release_their_children(state):
    jobs = [*(job(name, pool="db") for name in "abcd"), child("report", *"abcd")]
    flow = Flow(*jobs, lengths={"a": 2, "b": 40, "c": 20}, election="claims", state=state, pools={"db": {"limit": 2}})
    async with flow.running():
        first, _ = await flow.start("a"), await flow.start("b")
        await flow.wait_until(5)
        first.request_stop()
        assert (first.snapshot().waiting, first.snapshot().pools) == ({}, {})
        await flow.wait_until(100)
        assert [(start.job, start.node) for start in flow.starts] == list(
            zip([*"abcd", "report"], "aaabb", strict=True)
        )
        assert flow.most_at_once == 2
        assert 22 <= flow.timeline[3][1] <= 25
        assert 40 <= flow.timeline[4][1] <= 43


@pytest.mark.slow
@virtual
async def test_the_log_keeps_waits_and_results_long_after_their_records_are_trimmed():
    jobs = [job("quick"), job("slow"), child("report", "quick", "slow"), job("tick", "* * * * * * *")]
    flow = Flow(*jobs, lengths={"slow": 400, "tick": 0}, election="claims")
    async with flow.running():
        first, _ = await flow.start("a"), await flow.start("b")
        await flow.wait_until(350)
        assert flow.lease.low > 100
        first.request_stop()
        await flow.wait_until(420)
        assert [(start.node, start.at) for start in flow.starts if start.job == "report"] == [("b", DUE)]


@pytest.mark.parametrize("state", [None, "shared"])
@virtual
async def test_a_parent_that_dies_with_its_leader_skips_its_child(state):
    flow = Flow(job("a"), child("b", "a"), election="claims", state=state)
    async with flow.running():
        first, second = await flow.start("a"), await flow.start("b")
        await flow.wait_until(5)
        first.kill()
        await flow.wait_until(100)
        assert flow.timeline == [("a", 0)]
        assert list_skips(second, "b") == [("not-admitted", "a was interrupted")]


@virtual
async def test_a_child_waits_for_a_retry_that_a_killed_leader_left_in_the_state_store():
    flow = Flow(job("a", onFailure=RETRY), child("b", "a"), bad={("a", 0)}, election="claims", state="shared")
    async with flow.running():
        first, _ = await flow.start("a"), await flow.start("b")
        await flow.wait_until(15)
        first.kill()
        await flow.wait_until(200)
        assert [(start.job, start.attempt) for start in flow.starts] == [("a", 0), ("a", 1), ("b", 0)]


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), LASTING)
@virtual
async def test_waits_survive_a_restart_once(election, state):
    jobs = [job("a", pool="db"), job("b", pool="db"), child("c", "a", "b")]
    flow = Flow(*jobs, election=election, state=state, pools={"db": {"limit": 1}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        await node.stop()
        node = await flow.start()
        await flow.wait_until(100)
        node.kill()
        await flow.start()
        await flow.wait_until(200)
        assert [(start.job, start.at) for start in flow.starts] == [("a", DUE), ("b", DUE), ("c", DUE)]


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), LASTING)
@pytest.mark.parametrize("until", [3000, 4000])
@virtual
async def test_a_wait_survives_a_downtime_in_which_a_newer_occurrence_is_missed(election, state, until):
    flow = Flow(job("a"), child("b", "a"), election=election, state=state)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        await node.stop()
        await flow.wait_until(until)
        node = await flow.start(wait=60)
        assert [(start.job, start.at) for start in flow.starts] == [("a", DUE), ("b", DUE)]
        assert [row.outcome for row in node.get_rows("b") if row.key.scheduled_at == DUE] == ["success"]


@virtual
async def test_without_any_store_a_stop_reports_the_waits_that_it_drops():
    flow = Flow(job("a"), child("b", "a"))
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        await node.stop()
        assert list_skips(node, "b") == [("wait-abandoned", "waits for a")]
        assert node.logged("job b: missed")


@pytest.mark.slow
@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [(None, "local"), ("claims", "shared")])
@pytest.mark.parametrize("fails", [False, True])
@virtual
async def test_a_new_child_finds_an_old_result_in_the_state_store(election, state, fails):
    flow = Flow(job("a"), bad={("a", 0)} if fails else (), election=election, state=state)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(600)
        await node.stop()
        flow.jobs.append(job("b", "30 * * * *", after=["a"]))
        node = await flow.start()
        await flow.wait_until(1830)
        assert flow.timeline == [("a", 0), *([] if fails else [("b", 1800)])]
        assert [(row.outcome, row.skip_detail) for row in node.get_rows("b")] == [
            (Outcome.SKIPPED, "a failed") if fails else (Outcome.SUCCESS, None)
        ]


@pytest.mark.parametrize(("election", "state"), [(None, "local"), ("claims", "shared")])
@virtual
async def test_a_catch_up_keeps_the_order_although_children_outnumber_its_workers(election, state):
    jobs = [*(child(f"child-{number}", "a") for number in range(20)), job("a")]
    flow = Flow(*jobs, election=election, state=state, defaults={"onMissed": "run-once"})
    async with flow.running():
        await (await flow.start(wait=10)).stop()
        await flow.wait_until(1000)
        await flow.start(wait=100)
        parent, *children = flow.starts
        assert (parent.job, len(children)) == ("a", 20)
        assert all(start.when >= parent.ended_at and start.at == DUE for start in children)


@pytest.mark.parametrize(("election", "state"), SETUPS)
@virtual
async def test_a_reload_decides_the_waiting_attempts_again(election, state):
    jobs = [job(name, pool="db") for name in "abcd"]
    flow = Flow(*jobs, lengths={"a": 50}, election=election, state=state, pools={"db": {"limit": 1}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        await node.reload(jobs[0], {**jobs[1], "enabled": False}, job("c"), jobs[3])
        await flow.wait_until(100)
        assert flow.timeline == [("a", 0), ("c", 5), ("d", 50)]
        assert list_skips(node, "b") == [("disabled", None)]


@virtual
async def test_each_node_has_its_own_limit_for_jobs_that_run_everywhere():
    jobs = [job(name, pool="db", clusterPolicy="EveryNode") for name in "xy"]
    flow = Flow(*jobs, election="claims", pools={"db": {"limit": 1}})
    async with flow.running():
        await flow.start("a"), await flow.start("b")
        await flow.wait_until(60)
        assert flow.timeline == [("x", 0), ("x", 0), ("y", 10), ("y", 10)]


@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), SETUPS)
@virtual
async def test_forbid_looks_at_the_moment_of_admission_and_not_at_the_scheduled_time(election, state):
    jobs = [job("a", "* * * * *"), child("b", "a", concurrencyPolicy="Forbid")]
    flow = Flow(*jobs, lengths={"a": 30, "b": 40}, election=election, state=state)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(80)
        flow.lengths["b"] = 70
        await flow.wait_until(170)
        assert [when for name, when in flow.timeline if name == "b"] == [30, 90]
        assert node.get_decision("b", DUE + 120).decision.reason == "concurrency-forbid"


@pytest.mark.slow
@virtual
async def test_the_waits_of_one_job_never_outgrow_a_claim_record():
    jobs = [job("a", "* * * * * * *", pool="db")]
    flow = Flow(*jobs, lengths={"a": 330}, election="claims", pools={"db": {"limit": 1, "maxWaitSeconds": 100_000}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(300)
        assert len(node.snapshot().waiting["a"]) == 300
        assert node.get_rows("a")[-1].skip_detail == "300 attempts of this job wait already"
        await flow.wait_until(330)
        assert flow.starts[1].at == flow.starts[0].at + 1


@pytest.mark.slow
@virtual
async def test_a_claim_that_is_returned_after_a_long_wait_still_starts():
    flow = Flow(job("a"), child("b", "a"), lengths={"a": 200}, election="claims")
    async with flow.running():
        first, _ = await flow.start("a"), await flow.start("b")
        await flow.wait_until(100)
        flow.prepare = 0.5
        await flow.wait_until(200.2)
        await first.stop()
        await flow.wait_until(230)
        assert [(start.job, start.node) for start in flow.starts] == [("a", "a"), ("b", "b")]


@virtual
async def test_a_long_catch_up_takes_turns_with_the_runs_that_are_due():
    jobs = [
        job("old", "* * * * *", pool="db", onMissed="run-all"),
        job("older", "* * * * *", pool="db", onMissed="run-all"),
    ]
    flow = Flow(*jobs, job("new", "21 * * * *", pool="db"), state="local", pools={"db": {"limit": 1}})
    async with flow.running():
        await (await flow.start(wait=10)).stop()
        await flow.wait_until(1230)
        await flow.start(wait=120)
        assert [when for name, when in flow.timeline if name == "new"] == [pytest.approx(1290, abs=20)]


@virtual
async def test_a_rerun_that_a_pause_holds_leaves_its_pool_to_other_jobs():
    jobs = [job("lost", pool="db", onUnfinishedClaim="rerun"), job("other", "1 * * * *", pool="db")]
    flow = Flow(*jobs, lengths={"other": 40}, election="claims", state="shared", pools={"db": {"limit": 1}})
    async with flow.running():
        leader, follower = await flow.start("a"), await flow.start("b")
        await flow.wait_until(2)
        await leader.do(Pause("lost", DUE + 80))
        leader.kill()
        await flow.wait_until(150)
        assert follower.leads
        assert (flow.timeline, flow.most_at_once) == ([("lost", 0), ("other", 60), ("lost", 100)], 1)
