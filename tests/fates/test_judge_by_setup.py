"""What one set-up excuses is a finding in another, and in that set-up without the cause."""

from copy import deepcopy
from dataclasses import replace

import pytest

from tests.daemons import DUE
from tests.fates.evidence import Append, Life, Message
from tests.fates.plan import JobSpec
from tests.fates.test_judge import TICK, Case

RETRIED = JobSpec("retried", 300, 30, retries=1, delay=8.0)


def hand_over(case, start, end):
    """Let a lead until ``start``, and b from ``end``."""
    case.a.samples = [(at, at < DUE + start, None) for at, *_ in case.a.samples]
    case.b.samples = [(at, at > DUE + end, None) for at, *_ in case.b.samples]


def restart(case, at, hostname):
    """Kill a, and return the daemon that follows it a second later."""
    case.kill(at)
    life = Life("a", DUE + at + 1, configs=[(DUE + at + 1, {case.job.name: case.job})], hostname=hostname)
    case.evidence.lives.append(life)
    return life


def fail(case):
    run = case.rerun(30, code=1)
    case.tell(run, "onFailure")
    return run


def give_up(case, run, life, at):
    case.evidence.messages.append(Message("onPermanentFailure", case.describe(run), life, DUE + at))


@pytest.mark.parametrize("setup", ["both-renamed", "no-claims", "local-stores"])
def test_a_steady_leader_has_no_excuse(setup):
    case = Case(setup=setup)
    assert Case(setup=setup).find() == set()
    case.evidence.appends.append(Append(DUE + 40, case.a, 100))
    case.drop(50)
    case.run(60, life=case.b)
    case.rerun(70, code=1)
    case.rerun(80, row=False)
    assert case.find() >= {"no-fate", "started-twice", "failure-untold", "run-without-row"}


@pytest.mark.parametrize(
    ("setup", "at", "excuse"),
    [("no-claims", 50, ": due_during_handover"), ("no-claims", 56, ""), ("both", 50, ""), ("local-stores", 50, "")],
)
def test_only_a_handover_without_claims_may_skip_an_occurrence(setup, at, excuse):
    case = Case(setup=setup)
    case.evidence.appends.append(Append(DUE + 40, case.a, 100))
    hand_over(case, 48, 52)
    case.drop(at)
    assert case.find(1) == {f"no-fate{excuse}"}


def test_on_missed_covers_a_downtime_of_all_nodes_without_claims():
    case = Case(replace(RETRIED, on_missed="run-all"), "no-claims")
    case.b.stopping = case.b.end = DUE + 20
    restart(case, 29.5, "a")
    case.drop(30)
    assert case.find() == {"no-fate-while-down", "on-missed-ignored"}


def test_a_handover_without_claims_must_end():
    case = Case(setup="no-claims")
    hand_over(case, 48, 200)
    case.drop(50, 160)
    assert "not-recovered" in case.find()


@pytest.mark.parametrize(
    ("setup", "reason", "excuse"),
    [("no-claims", "no-quorum", ": skipped_by_another_node"), ("no-claims", "downtime", ""), ("both", "no-quorum", "")],
)
def test_a_follower_without_claims_may_record_its_skip_but_no_missed_run(setup, reason, excuse):
    case = Case(setup=setup)
    case.skip(50, reason, made=50)
    case.evidence.rows[-1].life = case.b
    assert case.find(1) == {f"two-fates{excuse}", "wrong-reason"}


@pytest.mark.parametrize(("policy", "excuse"), [("PreferLeader", ": prefer_leader_without_store"), ("Leader", "")])
def test_only_prefer_leader_runs_on_both_sides_of_a_partition(policy, excuse):
    case = Case(replace(TICK, policy=policy), "no-claims")
    case.fault("cut-off", 40, 60, "b")
    case.run(50, life=case.b, claimed=False)
    assert case.find(0) == {f"started-twice{excuse}"}


@pytest.mark.parametrize(
    ("setup", "moves_at", "excuse"),
    [
        ("local-stores", 33, ": handover_without_state"),
        ("local-stores", 90, ""),
        ("both", 33, ""),
        ("no-claims", 33, ""),
    ],
)
def test_only_a_handover_without_a_shared_store_may_abandon_a_retry(setup, moves_at, excuse):
    case = Case(RETRIED, setup)
    run = fail(case)
    hand_over(case, moves_at, moves_at + 1)
    assert deepcopy(case).find(5) == {"retry-untold"}
    give_up(case, run, case.b, 40)
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(("period", "excuse"), [(60, ": overtaken_before_takeover"), (120, "")])
def test_a_new_leader_without_claims_has_a_minute_to_find_a_retry(period, excuse):
    case = Case(replace(RETRIED, period=period), "no-claims")
    hand_over(case, 33, 34)
    give_up(case, fail(case), case.b, 31 + period)
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(
    ("hostname", "at", "excuse"), [("a1", 70, ": given_up_under_new_name"), ("a1", 120, ""), ("a", 70, "")]
)
def test_a_renamed_single_daemon_must_end_a_waiting_retry_in_time(hostname, at, excuse):
    case = Case(RETRIED, "single-renamed")
    run, successor = fail(case), restart(case, 33, hostname)
    assert deepcopy(case).find(5) == {"retry-untold"}
    give_up(case, run, successor, at)
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(
    ("policy", "hostname", "at", "excuse"),
    [
        ("EveryNode", "a1", 33, ": node_left_the_cluster"),
        ("EveryNode", "a1", 60, ""),
        ("EveryNode", "a", 33, ""),
        ("Leader", "a1", 33, ""),
    ],
)
def test_a_replaced_node_loses_only_its_waiting_every_node_retry(policy, hostname, at, excuse):
    case = Case(replace(RETRIED, policy=policy), "both-renamed")
    fail(case)
    restart(case, at, hostname)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(("setup", "owed"), [("single-renamed", True), ("both-renamed", False)])
def test_only_a_single_daemon_owes_the_downtime_before_its_new_name(setup, owed):
    case = Case(replace(RETRIED, policy="EveryNode"), setup)
    restart(case, 29.5, "a1")
    case.drop(30)
    assert ("no-fate-while-down" in case.find(1)) == owed


@pytest.mark.parametrize(("setup", "excuse"), [("local-stores", ": retry_ended_only_locally"), ("both", "")])
def test_only_a_retry_of_a_local_store_may_be_given_up_twice(setup, excuse):
    case = Case(RETRIED, setup)
    run = fail(case)
    give_up(case, run, restart(case, 33, "a"), 35)
    give_up(case, run, case.b, 42)
    assert case.find(4) == {f"told-twice{excuse}"}
