"""Durable runs keep every feature of their job while whole daemons are killed, stopped, paused and cut off."""

import logging
import os
import random
from collections import Counter

import anyio
import pytest

from cronstable.api import Actor, CancelRun, RunEnd, StartRun
from cronstable.testing.clock import run_virtual, until
from cronstable_daemon.engine.occurrences.ids import make_occurrence_id
from tests.daemons import DUE
from tests.scenarios.runners import REPORT, RETRY, THREE_FAILURES, Runner, list_reports, make_job

ROUNDS = int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "1"))
OPERATOR = Actor("operator", "api")


def stop_twice(node):
    node.request_stop()
    node.request_stop()


FAULTS = {
    "none": lambda node: None,
    "kill": lambda node: node.kill(),
    "stop": lambda node: node.request_stop(),
    "stop twice": stop_twice,
    "pause": lambda node: node.pause(),
    "cut": lambda node: setattr(node, "cut_off", True),
}
FEATURES = [
    (make_job("ends-in-the-gap", lasts=4), [(0, 0, 0)]),
    (make_job("timeout", executionTimeout=28), [(0, 0, -100)]),
    (make_job("ends-in-time", lasts=4, executionTimeout=6), [(0, 0, 0)]),
    (make_job("retried", lasts=[30, 1, 1], exit_code=3, retry=True), THREE_FAILURES),
    (make_job("in-a-retry", lasts=[0.1, 30, 1], exit_code=3, retry=True), THREE_FAILURES),
    (make_job("allow", "0,12", lasts=25), [(0, 0, 0), (12, 0, 0)]),
    (make_job("forbid", "0,6,12,27", lasts=25, concurrencyPolicy="Forbid"), [(0, 0, 0), (27, 0, 0)]),
    (make_job("slot", "0,12", concurrencyPolicy="Forbid", concurrencyScope="cluster"), [(0, 0, 0)]),
    (make_job("replace", "0,12", concurrencyPolicy="Replace"), [(12, 0, 0)]),
    (make_job("queue", "0,12", lasts=25, concurrencyPolicy="Queue"), [(0, 0, 0), (12, 0, 0)]),
    (make_job("cancelled", retry=True), []),
    (make_job("no-rerun", onUnfinishedClaim="rerun"), [(0, 0, 0)]),
]


@pytest.mark.parametrize(
    ("setup", "fault"),
    [
        *((setup, fault) for setup in ("log", "shared") for fault in FAULTS),
        *(("log shared", fault) for fault in ("kill", "stop", "cut")),
        ("log local", "kill"),
        ("single local", "kill"),
        ("single local", "stop"),
    ],
)
def test_each_feature_has_the_same_result_with_and_without_a_takeover(fleet, engine, setup, fault):
    features = [(job, reports) for job, reports in FEATURES if "shared" in setup or job["name"] != "slot"]
    keys = {"captureStdout": True, "monitor": {"url": {"value": "http://127.0.0.1/ping"}}}

    async def scenario():
        async with fleet.running(*(job for job, _ in features), **keys) as (a, *_):
            await fleet.wait_until(3)
            FAULTS[fault](a)
            await fleet.wait_until(4)
            assert a.is_running != (fault in ("kill", "stop", "stop twice"))
            if "single" in setup:
                await fleet.start("a")
            host = (a if fault == "none" else fleet.nodes[-1]).host
            await fleet.wait_until(26)
            await host.do(CancelRun("cancelled"), OPERATOR)
            (live,) = host.snapshot().live["job"]
            assert [line.text async for line in host.output(live.key.run_id)] == ["begun", "ended"]
            await fleet.wait_until(36)
            if a.is_running:
                a.heal()
            await fleet.wait_until(60)

            expected = {job["name"]: reports for job, reports in features}
            assert {name: list_reports(fleet, name) for name in expected} == expected
            assert [name for name in expected if engine.has_overlap(name)] == ["allow"]
            assert [round(run.end) for name in ("cancelled", "timeout") for run in engine.list_runs(name)] == [26, 28]
            (row,) = await host.runs("job")
            assert (row.key, round(row.duration), row.stdout) == (live.key, 30, "begun\nended\n")
            assert [url.partition("?")[0].rpartition("/")[2] for url in fleet.requests] == ["start", "ping"]
            assert len({url.partition("?")[2] for url in fleet.requests}) == 1
            tallies = [node.snapshot().tally.jobs.get("job") for node in fleet.nodes]
            assert sum(tally.success for tally in tallies if tally) == 1
            (why,) = host.decisions("job")
            assert (why.run_id, why.decision.reason) == (row.key.run_id, "leader" if fault == "none" else "taken-over")
            assert not any(node.snapshot().live for node in fleet.nodes if not node.is_dead)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("policy", ["Forbid", "Replace"])
def test_a_run_that_ended_while_nobody_led_does_not_affect_the_catch_up(fleet, engine, policy):
    async def scenario():
        async with fleet.running(**make_job("job", "0,4", lasts=3, concurrencyPolicy=policy)) as (a, _):
            await fleet.wait_until(2)
            a.kill()
            engine.delay = 1
            await fleet.wait_until(20)
            assert list_reports(fleet) == [(0, 0, 0), (4, 0, 0)]

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["shared"])
@pytest.mark.parametrize(("lasts", "reports"), [(4, [(0, 0, 0), (12, 0, 0)]), (40, [(0, 0, 0)])])
def test_forbid_gives_way_to_a_dead_nodes_listed_run_only_if_it_is_still_going(fleet, engine, lasts, reports):
    async def scenario():
        async with fleet.running(**make_job("job", "0,12", lasts=lasts, concurrencyPolicy="Forbid")) as (a, _):
            await fleet.wait_until(2)
            a.kill()
            engine.delay = 1
            await fleet.wait_until(50)
            assert list_reports(fleet) == reports

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "shared"])
@pytest.mark.parametrize("first", ["kill", "pause"])
def test_a_run_survives_two_failovers(fleet, engine, first):
    async def scenario():
        async with fleet.running(engine={"lasts": 50}) as (a, b):
            await fleet.wait_until(2)
            FAULTS[first](a)
            await fleet.wait_until(25)
            assert b.snapshot().live
            b.kill()
            await fleet.start("c") if first == "kill" else a.heal()
            await fleet.wait_until(70)
            assert list_reports(fleet) == [(0, 0, 0)]

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_an_outage_of_the_store_delays_the_report_but_not_the_timeout(fleet, engine, is_deleted):
    async def scenario():
        async with fleet.running(executionTimeout=15) as (a, b):
            await fleet.wait_until(2)
            a.cut_off = b.cut_off = True
            await fleet.wait_until(20)
            assert ([round(run.end) for run in engine.list_runs()], fleet.reports) == ([15], [])
            if is_deleted:
                fleet.lease.records.clear()
            a.heal()
            await fleet.wait_until(40)
            assert list_reports(fleet) == [(0, 0, -100)]

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log shared", "shared"])
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_daemon_that_drains_a_command_leaves_its_durable_run(fleet, engine, is_killed):
    async def scenario():
        fleet.lasts = 100
        async with fleet.running({"name": "local", "command": "true", "schedule": "0 * * * *"}) as (a, b):
            await fleet.wait_until(2)
            a.request_stop()
            await fleet.wait_until(2.01)
            if is_killed:
                a.kill()
            await fleet.wait_until(35)
            assert list_reports(fleet) == [(0, 0, 0)]
            assert b.snapshot().tally.jobs["job"].success == 1

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["shared"])
def test_a_node_that_stops_while_it_is_cut_off_repeats_no_report(fleet, engine):
    async def scenario():
        async with fleet.running(engine={"lasts": 5}) as (a, _):
            await fleet.wait_until(2)
            a.cut_off = True
            await fleet.wait_until(22)
            a.request_stop()
            await fleet.wait_until(30)
            assert (list_reports(fleet), a.has_exited) == ([(0, 0, 0)], True)

    run_virtual(scenario)


@pytest.mark.parametrize(("setup", "lasts"), [("single", 10), ("local", 10), ("log", 0)])
def test_a_stopping_daemon_waits_for_a_run_that_nobody_could_find(fleet, engine, lasts):
    async def scenario():
        engine.delay = 0.2
        async with fleet.running(engine={"lasts": lasts}) as (a, *_):
            await fleet.wait_until(0.1)
            a.request_stop()
            await fleet.wait_until(15)
            assert [row.outcome for row in a.snapshot().history["job"]] == ["success"]
            assert list_reports(fleet) == [(0, 0, 0)]

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_a_run_is_followed_after_a_restart_of_the_whole_cluster(fleet, engine):
    async def scenario():
        async with fleet.running() as nodes:
            await fleet.wait_until(2)
            for node in nodes:
                node.request_stop()
            await fleet.wait_until(600)
            fleet.lease.entries.clear()
            await fleet.start("a")
            await fleet.wait_until(602)
            assert list_reports(fleet) == [(0, 0, 0)]

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize(
    ("fault", "code", "reports"),
    [
        ("stop", 143, ["interrupted: its node gave up the lease, and onLeaseLost is set"]),
        ("cut", 143, ["interrupted: the lease under which it was started is lost", 143]),
        ("kill", 0, [0]),
    ],
)
@pytest.mark.parametrize("is_taken_over", [False, True])
def test_on_lease_lost_is_applied_by_the_node_that_loses_the_lease(fleet, engine, is_taken_over, fault, code, reports):
    async def scenario():
        async with fleet.running(onLeaseLost="term") as (a, b):
            await fleet.wait_until(1)
            if is_taken_over:
                a.kill()
                await fleet.wait_until(12)
                await fleet.start("c")
            FAULTS[fault](b if is_taken_over else a)
            await fleet.wait_until(32)
            assert [run.exit_code for run in engine.list_runs()] == [code]
            assert list_reports(fleet) == [(0, 0, report) for report in reports]

    run_virtual(scenario)


@pytest.mark.parametrize(
    ("setup", "idempotent", "keys", "kill_at", "reports"),
    [
        ("log", True, {}, 0.1, [(0, 0, 0)]),
        ("log shared", True, {}, 0.9, [(0, 0, 0)]),
        ("log", True, {"startingDeadlineSeconds": 2}, 0.9, [(0, 0, "interrupted: may have started")]),
        ("log", False, {}, 0.9, [(0, 0, "interrupted: may have started")]),
        ("log", True, {}, 1.5, [(0, 0, "interrupted")]),
        ("log", True, {"onUnfinishedClaim": "rerun"}, 1.5, [(0, 0, "interrupted"), (0, 1, 0)]),
        ("shared", True, {"onUnfinishedClaim": "rerun"}, 0.9, [(0, 0, "interrupted"), (0, 1, 0)]),
    ],
)
def test_only_an_unconfirmed_idempotent_start_is_repeated(fleet, engine, idempotent, keys, kill_at, reports):
    async def scenario():
        engine.declare(idempotent=idempotent)
        engine.delay = 1
        async with fleet.running(engine={"lasts": 2}, **keys) as (a, _):
            await fleet.wait_until(kill_at)
            a.kill()
            engine.runs.clear()
            await fleet.wait_until(30)
            assert list_reports(fleet) == reports

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_a_queued_claim_stays_behind_the_run_that_is_taken_over(fleet, engine, fault):
    async def scenario():
        async with fleet.running(**make_job("job", "0,1", lasts=15, concurrencyPolicy="Queue")) as (a, _):
            await fleet.wait_until(2)
            FAULTS[fault](a)
            await fleet.wait_until(32)
            assert (list_reports(fleet), engine.has_overlap()) == ([(0, 0, 0), (1, 0, 0)], False)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log shared"])
def test_a_queued_start_does_not_overlap_the_run_that_its_stopping_node_leaves(fleet, engine):
    async def scenario():
        async with fleet.running(**make_job("job", "0", lasts=15, concurrencyPolicy="Queue")) as (a, _):
            await fleet.wait_until(2)
            await a.do(StartRun("job", outlasts_stop=True))
            await a.stop()
            assert ([row.skip_reason for row in a.get_rows()], engine.has_overlap()) == (["stopping"], False)

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log shared", "single local"])
def test_the_retries_of_a_manual_run_keep_its_occurrence_id(fleet, engine):
    async def scenario():
        async with fleet.running(**make_job("job", "59", lasts=[0.1, 5, 1], exit_code=3, retry=True)) as (a, *_):
            await a.host.do(StartRun("job"), OPERATOR)
            await fleet.wait_until(-5)
            a.kill()
            await fleet.start("a" if "single" in fleet.setup else "c")
            await fleet.wait_until(20)
            assert list_reports(fleet) == [(None, attempt, 3) for attempt in range(3)]
            assert len({run.occurrence.id for run in engine.list_runs()}) == 1

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log shared", "single local"])
@pytest.mark.parametrize("kill_at", [-7.2, -5])
def test_the_retries_of_a_run_that_was_taken_over_keep_its_parameters(fleet, engine, kill_at):
    async def scenario():
        job = make_job("job", "59", lasts=[1, 5, 1], exit_code=3, retry=True, params={"A": {"default": "x"}})
        async with fleet.running(**job) as (a, *_):
            await a.do(StartRun("job", params=(("A", "y"),)))
            await fleet.wait_until(kill_at)
            a.kill()
            await fleet.start("a" if "single" in fleet.setup else "c")
            await fleet.wait_until(40)
            assert [run.params for run in engine.list_runs()] == [{"A": "y"}] * 3

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log shared"])
def test_a_run_of_on_missed_is_found_under_the_attempt_that_it_saw(fleet, engine):
    async def scenario():
        async with fleet.running(schedule="30 * * * *", onMissed="run-once") as nodes:
            await fleet.wait_until(20)
            for node in nodes:
                await node.stop()
            await fleet.wait_until(3000)
            a, _ = await fleet.start("a"), await fleet.start("b")
            await until(lambda: engine.runs, within=60)
            await anyio.sleep(2)
            a.kill()
            await anyio.sleep(40)
            assert (list_reports(fleet), len(engine.runs)) == ([(1800, 0, 0)], 1)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize(
    ("before", "after", "fault", "result"),
    [
        ({"engine": {}}, {"engine": {"exit": 9}}, "none", 0),
        ({"engine": {}}, {"engine": {"exit": 9}}, "kill", 0),
        ({"engine": {}}, {"command": "true"}, "stop", 0),
        ({"engine": {}}, {"command": "true"}, "kill", "interrupted"),
        ({"engine": {}}, {"engine": {}, "enabled": False}, "kill", 0),
        ({"engine": {}}, {"engine": {}, "name": "renamed"}, "stop", 0),
        ({"command": "true"}, {"engine": {}}, "kill", "interrupted"),
    ],
)
def test_a_reload_during_a_run_loses_no_end(fleet, engine, before, after, fault, result):
    async def scenario():
        fleet.work = {"onSuccess": REPORT}
        async with fleet.running(**before) as nodes:
            await fleet.wait_until(1)
            edited = {key: value for key, value in fleet.jobs[0].items() if key not in before} | after
            for node in nodes:
                await node.reload(edited)
            await fleet.wait_until(2)
            FAULTS[fault](nodes[0])
            await fleet.wait_until(35)
            assert (list_reports(fleet), len(engine.runs)) == ([(0, 0, result)], int("engine" in before))

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_a_cancellation_reaches_a_run_that_is_still_being_looked_up(fleet, engine):
    async def scenario():
        async with fleet.running(**make_job("job", "0,10", concurrencyPolicy="Replace")) as (a, _):
            await fleet.wait_until(1)
            a.kill()
            engine.delay = None
            await fleet.wait_until(20)
            engine.delay = 0.01
            await fleet.wait_until(25)
            assert ([run.exit_code for run in engine.list_runs()], engine.has_overlap()) == ([143, 0], False)

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "shared"])
def test_a_hung_engine_does_not_delay_the_takeover_of_many_runs(fleet, engine):
    count = min(1000, 100 * ROUNDS)

    async def scenario():
        others = [{"name": f"job-{n}", "engine": {}, "schedule": "0 * * * *"} for n in range(count - 1)]
        async with fleet.running(*others) as (a, b):
            await fleet.wait_until(2)
            a.kill()
            engine.delay = 12
            await fleet.wait_until(22)
            assert len(b.snapshot().live) == count
            engine.delay = 2
            await fleet.wait_until(36)
            assert [row.outcome for rows in b.snapshot().history.values() for row in rows] == ["success"] * count

    run_virtual(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("setup", ["log", "log shared", "shared"])
@pytest.mark.parametrize("seed", range(ROUNDS))
def test_random_faults_lose_no_end_and_cause_no_overlap(fleet, engine, setup, seed):
    rng, struck = random.Random(f"{setup} {seed}"), []
    fleet.state_keys = {"onStoreUnavailable": "fail-closed"}
    policies = ("Allow", "Forbid", "Queue", "Replace")
    keys = {"schedule": "*/5 0-1 * * * * *"}
    jobs = [make_job(name, lasts=rng.uniform(2, 14), concurrencyPolicy=name, **keys) for name in policies]

    async def strike(node):
        fault = rng.choice(["kill", "stop", "pause", "cut"])
        struck.append(engine.now())
        logging.getLogger(node.name).warning("%s at %.2f", fault, engine.now())
        FAULTS[fault](node)
        await anyio.sleep(rng.uniform(1, 20))
        if fault in ("pause", "cut"):
            node.heal()
        else:
            node.kill()
            await fleet.start(node.name)

    async def scenario():
        async with fleet.running(*jobs, engine={"lasts": [40, 40, 40], "exit": 3}, onFailure=RETRY):
            await fleet.start("c")
            await fleet.wait_until(1)
            while engine.now() < 110:
                await anyio.sleep(rng.uniform(0, 8))
                nodes = [node for node in fleet.nodes if node.is_running]
                await strike(next((node for node in nodes if node.snapshot().cluster.is_leader), nodes[0]))
            await fleet.wait_until(200)
            # A retry that the last fault delayed may still be running.
            await fleet.wait_until(max(run.end for run in engine.runs.values()) + 1)

    run_virtual(scenario)
    assert [name for name in (*policies[1:], "job") if engine.has_overlap(name)] == []
    reports = Counter((row.key.job, row.key.scheduled_at, row.key.attempt) for row in fleet.reports)
    # An end may be reported again if its daemon is struck before it has stored that end.
    unstored = Counter(
        (row.key.job, row.key.scheduled_at, row.key.attempt)
        for row in fleet.reports
        if any(0 <= at - (row.finished_at - DUE) <= 0.3 for at in struck)
    )
    for run in engine.runs.values():
        key = (run.occurrence.job, run.occurrence.scheduled_at, run.occurrence.attempt)
        assert (run.exit_code != 143) <= reports[key] <= 1 + unstored[key], run
    if "log" in setup:
        assert sorted(run.occurrence.scheduled_at - DUE for run in engine.list_runs("Allow")) == [*range(0, 120, 5)]
        assert not any(row.interrupted for row in fleet.reports)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log shared", "single"])
def test_each_start_for_one_scheduled_time_is_its_own_run_in_the_engine(fleet, engine):
    async def scenario():
        async with fleet.running(engine={"lasts": 2, "exit": 3}, onFailure=RETRY) as (a, *_):
            for second in (15, 30):
                await fleet.wait_until(second)
                await a.do(StartRun("job", idempotency_key=str(second), scheduled_at=DUE))
            await fleet.wait_until(45)
            seen = [run.occurrence for run in engine.runs.values()]
            assert [(one.scheduled_at, one.attempt) for one in seen] == [(DUE, n) for n in range(3)] * 3
            assert list(Counter(one.id for one in seen).values()) == [3, 3, 3]
            assert seen[0].id == make_occurrence_id("default", "job", DUE)

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log shared", "single"])
@pytest.mark.parametrize(("asked", "delay"), [(None, 2), (1, 2), (9, 9), (3600, 20), (float("nan"), 2)])
def test_a_retry_waits_as_long_as_the_engine_asks_up_to_the_maximum_delay(fleet, engine, monkeypatch, asked, delay):
    async def follow(self, handle, write):
        return RunEnd(1, retry_after=asked)

    async def scenario():
        monkeypatch.setattr(Runner, "follow", follow)
        retry = {"maximumRetries": 1, "initialDelay": 2, "maximumDelay": 20, "backoffMultiplier": 1}
        async with fleet.running(onFailure={"retry": retry}):
            await fleet.wait_until(30)
            assert [round(run.start) for run in engine.runs.values()] == [0, delay]

    run_virtual(scenario)
