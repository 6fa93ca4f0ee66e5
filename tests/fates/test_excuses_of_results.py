"""An excuse for a report or a retry covers its limit, and not the case next to it."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cronstable.api import Outcome
from tests.daemons import DUE
from tests.fates.evidence import Message, Row
from tests.fates.flow.plan import FlowJob, Pool
from tests.fates.test_judge import RARE, Case
from tests.fates.test_judge_by_setup import RETRIED, fail, give_up, hand_over, restart


@pytest.mark.parametrize(("back_to", "excuse"), [(48, ""), (52, ": rollback_restored_the_report"), (57, "")])
def test_a_rollback_repeats_only_a_report_that_was_undelivered_at_that_time(back_to, excuse):
    case = Case()
    run = case.rerun(50, code=1)
    case.tell(run, "onFailure", "onPermanentFailure", after=5)
    case.fault("rollback", 60, 60, amount=60 - back_to)
    case.tell(run, "onFailure", after=15)
    assert case.find(4) == {f"told-twice{excuse}"}


@pytest.mark.parametrize(
    ("setup", "lost", "excuse"),
    [("local-stores", 32.5, ": log_lost_the_retry_of_a_stopped_node"), ("local-stores", 40, ""), ("both", 32.5, "")],
)
def test_only_a_lost_log_leaves_the_local_retry_of_a_restarted_node_untold(setup, lost, excuse):
    case = Case(RETRIED, setup)
    record = case.describe(fail(case), Outcome.CANCELLED)
    case.evidence.rows.append(
        Row(replace(record, key=replace(record.key, attempt=1)), restart(case, 32, "a"), DUE + 34)
    )
    case.fault("new-store", lost, lost)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(("killed", "excuse"), [(30.05, ": attempt_was_interrupted"), (31, "")])
def test_a_failure_ends_its_sequence_only_if_no_daemon_saw_the_exit_code(killed, excuse):
    case = Case(RETRIED, "single")
    record = replace(case.describe(fail(case), Outcome.UNKNOWN), fail_reason="how it ended is not known")
    case.evidence.messages.append(Message("onPermanentFailure", record, restart(case, killed, "a"), DUE + 33))
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(
    ("claimed", "lost", "killed", "excuse"),
    [
        (False, None, 30.4, ": died_with_the_only_copy"),
        (False, None, 31, ""),
        (True, None, 30.4, ""),
        (True, 35, 30.4, ": died_with_the_only_copy"),
        (True, 25, 30.4, ""),
    ],
)
def test_a_kill_loses_the_row_of_a_run_only_if_no_store_could_know_of_it(claimed, lost, killed, excuse):
    case = Case(RARE)
    case.rerun(30, row=False, claimed=claimed)
    case.kill(killed)
    if lost:
        case.fault("new-store", lost, lost)
    assert {each for each in case.find(1) if each.startswith("run-without-row")} == {f"run-without-row{excuse}"}


@pytest.mark.parametrize(("stands_for", "found"), [(DUE + 30, set()), (None, {"retry-untold"})])
def test_the_permanent_failure_of_a_manual_run_ends_only_the_sequence_that_it_joined(stands_for, found):
    case = Case(replace(RETRIED, retries=0))
    fail(case)
    manual = case.run(32, code=1, stands_for=stands_for)
    manual.at = None
    case.tell(manual, "onFailure", "onPermanentFailure")
    assert case.find(5) == found


@pytest.mark.parametrize(("has_own", "excuse"), [(True, ": early_start_gave_way"), (False, "")])
def test_the_retry_of_an_early_start_gives_way_only_to_another_sequence(has_own, excuse):
    case = Case(RETRIED, "no-claims")
    case.rerun(30, code=int(has_own), life=case.b)
    case.run(30, start=38, attempt=1, life=case.b)
    give_up(case, case.run(330, start=31, code=1, clock_error=299), case.b, 33)
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(
    ("setup", "full_until", "excuse"), [("log", 45, ": retry_died_in_a_full_pool"), ("log", 40, ""), ("both", 45, "")]
)
def test_a_kill_loses_an_overdue_retry_only_if_its_pool_held_it_back_in_memory(setup, full_until, excuse):
    case = Case(FlowJob("pooled", 300, 30, "EveryNode", retries=1, delay=8.0, pool=Pool("db", 1)), setup)
    case.rerun(30, code=1, claimed=False)
    case.run(35, job=replace(case.job, name="other")).end = DUE + full_until
    case.kill(44)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(("away_from", "excuse"), [(29, ": retry_died_in_a_full_pool"), (33, "")])
def test_a_kill_loses_a_retry_in_a_full_pool_only_if_the_state_store_never_had_it(away_from, excuse):
    case = Case(FlowJob("pooled", 300, 30, "EveryNode", retries=1, delay=8.0, pool=Pool("db", 1)))
    case.fault("state-outage", away_from, 50, "a")
    case.tell(case.rerun(30, code=1, claimed=False), "onFailure")
    case.run(35, job=replace(case.job, name="other")).end = DUE + 45
    case.kill(44)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(("seen", "excuse"), [(43.3, ": retry_died_in_a_full_pool"), (40.3, "")])
def test_a_pool_without_runs_holds_a_retry_back_only_while_it_is_shown_as_full(seen, excuse):
    case = Case(FlowJob("pooled", 300, 30, "EveryNode", retries=1, delay=8.0, pool=Pool("db", 1)))
    case.fault("state-outage", 29, 50, "a")
    case.tell(case.rerun(30, code=1, claimed=False), "onFailure")
    wait = SimpleNamespace(job="pooled", scheduled_at=DUE + 30, attempt=1, reason="pool db is full: other")
    case.evidence.sightings = [SimpleNamespace(at=DUE + seen, life=case.a, wait=wait)]
    case.kill(44)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(
    ("kind", "start", "excuse"),
    [("cut-off", 29, ": retry_died_with_its_node"), ("cut-off", 33, ""), ("state-outage", 29, "")],
)
def test_a_kill_loses_an_overdue_retry_only_if_its_node_could_neither_store_nor_start_it(kind, start, excuse):
    case = Case(RETRIED, "no-claims")
    case.fault(kind, start, 50, "a")
    case.tell(case.rerun(30, code=1, claimed=False), "onFailure")
    case.kill(44)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(("full_until", "excuse"), [(50, ": retry_died_with_its_node"), (41, "")])
def test_a_kill_loses_the_overdue_retry_of_an_unclaimed_run_only_while_the_log_takes_no_claim(full_until, excuse):
    case = Case(replace(RETRIED, policy="PreferLeader"), "log")
    case.fault("full", 20, full_until)
    case.tell(case.rerun(30, code=1, claimed=False), "onFailure")
    case.kill(44)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(
    ("setup", "stops", "excuse"),
    [("local-stores", 50, ": reporter_left_before_the_owner_returned"), ("local-stores", 70, ""), ("both", 50, "")],
)
def test_a_node_that_was_cut_off_repeats_the_end_of_its_retry_only_if_the_reporter_has_left(setup, stops, excuse):
    case = Case(RETRIED, setup)
    run = fail(case)
    case.fault("log-outage", 32, 55, "a")
    hand_over(case, 35, 37)
    case.b.stopping = case.b.end = DUE + stops
    give_up(case, run, case.b, 42)
    give_up(case, run, case.a, 60)
    assert case.find(4) == {f"told-twice{excuse}"}
