"""An excuse covers only a fault that is long, large and near enough to explain the finding."""

import logging
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cronstable.api import Outcome
from tests.daemons import DUE
from tests.fates.evidence import Append, Life, Message
from tests.fates.excuses.missed import (
    added_between_two_fast_clocks,
    added_in_a_term_without_records,
    crowded_out_by_fast_clock,
    lost_log_without_state,
    new_name_began_under_wrong_clock,
)
from tests.fates.excuses.reports import report_was_lost_with_the_log, success_died_before_its_entry
from tests.fates.excuses.retries import successor_left_during_the_grace
from tests.fates.excuses.rows import only_a_peer_stored_the_skip, skip_was_the_end_of_an_early_gap
from tests.fates.flow.excuses import (
    full_log_kept_the_wait,
    permit_of_a_killed_node,
    skip_was_never_stored,
    took_over_a_full_log,
)
from tests.fates.flow.order import _find_lie
from tests.fates.flow.plan import FlowJob, Pool
from tests.fates.flow.truth import was_locked_out
from tests.fates.flow.world import FlowEvidence
from tests.fates.judge import judge
from tests.fates.test_judge import RARE, TICK, Case
from tests.fates.test_judge_by_setup import RETRIED, fail, give_up, hand_over, restart


@pytest.mark.parametrize(("node", "start", "excuse"), [("a", 50, ": repeat_after_fault"), ("b", 50, ""), ("a", 55, "")])
def test_a_report_is_repeated_only_if_its_sender_could_not_store_the_delivery(node, start, excuse):
    case = Case()
    run = case.rerun(50, code=1)
    case.tell(run, "onFailure", "onPermanentFailure")
    case.fault("cut-off", start, 58, node)
    case.evidence.messages.append(Message("onFailure", case.describe(run), case.b, DUE + 60))
    assert case.find(4) == {f"told-twice{excuse}"}


@pytest.mark.parametrize(("end", "excuse"), [(51, ""), (62, ": silent_when_judged")])
def test_only_a_long_silence_makes_a_node_look_dead(end, excuse):
    case = Case()
    case.fault("freeze", 50, end, "a")
    case.tell(case.rerun(50), "onFailure", after=11, outcome=Outcome.UNKNOWN)
    assert case.find(4) == {f"false-failure{excuse}"}


@pytest.mark.parametrize(("setup", "excuse"), [("log", ": one_is_unknown"), ("both", "")])
def test_a_fate_is_unknown_only_if_no_store_has_it(setup, excuse):
    case = Case(setup=setup)
    case.fault("new-store", 55, 55)
    case.skip(50, "fate-unknown", made=60)
    assert case.find(1) == {f"two-fates{excuse}"}


@pytest.mark.parametrize(("ahead", "excuse"), [(2, ""), (25, ": passed_by_fast_clock")])
def test_a_fast_clock_ends_the_window_early_by_its_error(ahead, excuse):
    case = Case(RARE)
    case.fault("clock", 28, 32, "a", amount=ahead)
    case.drop(30)
    case.skip(30, "outside-window", made=31)
    assert case.find(2) == {f"not-caught-up{excuse}"}


@pytest.mark.parametrize(("ahead", "excuse"), [(2, ""), (25, ": pause_expired_by_fast_clock")])
def test_a_fast_clock_ends_a_pause_early_by_its_error(ahead, excuse):
    case = Case(RARE)
    case.fault("confirmed-pause", 20, 45, "a", job="rare")
    case.fault("clock", 25, 35, "a", amount=ahead)
    assert case.find(10) == {f"ran-after-pause{excuse}"}


@pytest.mark.parametrize(("lost", "excuse"), [(12, ""), (28, ": log_forgot_the_pause")])
def test_a_pause_returns_soon_after_its_log_was_lost(lost, excuse):
    case = Case(RARE)
    case.fault("confirmed-pause", 10, 45, "b", job="rare")
    case.fault("new-store", lost, lost)
    assert case.find(10) == {f"ran-after-pause{excuse}"}


@pytest.mark.parametrize(("is_away", "excuse"), [(False, ""), (True, ": stopped_without_state")])
def test_a_stop_gives_a_retry_up_only_while_the_state_store_is_away(is_away, excuse):
    case = Case(RETRIED, "single")
    run = fail(case)
    case.a.stopping, case.a.end = DUE + 33, DUE + 33.1
    if is_away:
        case.fault("state-outage", 29, 40)
    give_up(case, run, case.a, 33)
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(
    ("setup", "lost", "excuse"),
    [("local-stores", 39, ": lost_log_forgot_the_absence"), ("local-stores", 15, ""), ("both", 39, "")],
)
def test_a_lost_log_forgets_that_a_job_was_off_only_without_a_shared_store(setup, lost, excuse):
    case = Case(setup=setup)
    for life in case.evidence.lives:
        life.configs += [(DUE + 23, {}), (DUE + 37, {"tick": case.job})]
    case.drop(20, 40)
    case.fault("new-store", lost, lost)
    case.skip(20, "fate-unknown", 40, 11, made=45)
    assert case.find(1) == {f"two-fates{excuse}"}


@pytest.mark.parametrize(
    ("setup", "booted", "lost", "expected"),
    [("log", 35, 36, True), ("log", 25, 36, False), ("log", 35, 15, False), ("both", 35, 36, False)],
)
def test_a_lost_log_hides_an_occurrence_only_from_a_leader_that_started_after_it(setup, booted, lost, expected):
    case = Case(RARE, setup)
    case.kill(20)
    case.b.start = DUE + booted
    hand_over(case, 20, 37)
    case.fault("new-store", lost, lost)
    assert lost_log_without_state(case.evidence.tracks[0], DUE + 30) is expected


@pytest.mark.parametrize(("killed", "expected"), [(60, True), (10, False), (85, False)])
def test_a_retry_loses_its_place_in_a_pool_only_soon_after_a_kill(killed, expected):
    case = Case()
    case.kill(killed)
    case.b.lines.append((DUE + 80, logging.INFO, "job tick: retry 1 may not start yet and is deferred"))
    assert was_locked_out(case.evidence, "tick", case.b, DUE + 75, DUE + 90) is expected


@pytest.mark.parametrize(("rollback", "excuse"), [(28, "withdrawn_before_any_claim"), (20, None)])
def test_a_job_is_removed_without_a_row_only_while_the_log_is_read_after_a_rollback(rollback, excuse):
    case = Case(RARE)
    case.fault("rollback", rollback, rollback, amount=5)
    case.a.configs.append((DUE + 33, {"tick": TICK}))
    case.b.configs = [(DUE, {"tick": TICK})]
    case.drop(30, 160)
    case.run(40, life=case.b, job=TICK)
    assert [each.excuse for each in judge(case.evidence) if each.text.startswith("rare@30 has no run")] == [excuse]


@pytest.mark.parametrize(("start", "excuse"), [(134.5, ": behind_backlog_of_slow_clock"), (131, "")])
def test_a_due_run_is_late_only_right_behind_the_backlog_of_a_slow_clock(start, excuse):
    case = Case(replace(TICK, period=60, offset=10, on_missed="run-all"), "single")
    case.fault("clock", 40, 50, "a", amount=-3600)
    case.evidence.lives[1:] = [replace(case.a, end=DUE + 45)]
    case.run(-50, start=start, catch_up=True)
    case.rerun(130, start=135, catch_up=True)
    assert case.find(6) == {f"not-recovered{excuse}"}


@pytest.mark.parametrize(("lost", "expected"), [(49, set()), (30, {"not-caught-up"})])
def test_run_once_passes_over_a_time_in_the_window_only_in_a_new_log(lost, expected):
    case = Case(replace(TICK, on_missed="run-once"))
    case.fault("new-store", lost, lost)
    case.drop(50)
    case.skip(50, "outside-window", made=55)
    case.rerun(52, start=55, catch_up=True)
    assert case.find(2) == expected


@pytest.mark.parametrize(("killed", "expected"), [(34.2, "late_start_was_never_stored"), (36, None)])
def test_a_run_that_waited_counts_as_downtime_only_if_its_start_was_not_stored(killed, expected):
    case = Case(RARE, "single")
    case.b.start, case.b.node, case.b.hostname = DUE + 40, "a", "a"
    case.rerun(30, start=34, row=False)
    case.kill(killed)
    case.skip(30, "downtime", made=40)
    case.evidence.rows[-1].life = case.b
    assert [each.excuse for each in judge(case.evidence) if each.kind == "wrong-reason"] == [expected]


@pytest.mark.parametrize(("killed", "expected"), [(34.2, True), (36, False)])
def test_a_skip_counts_as_downtime_only_if_it_was_not_stored(killed, expected):
    case = Case(RARE, "single")
    case.b.start, case.b.node, case.b.hostname = DUE + 40, "a", "a"
    case.drop(30)
    case.skip(30, "not-admitted", made=34)
    lost = case.evidence.rows.pop()
    case.kill(killed)
    case.skip(30, "downtime", made=40)
    (row := case.evidence.rows[-1]).life = case.b
    assert skip_was_never_stored(FlowEvidence(**vars(case.evidence), shown=[lost, row]), str(row)) is expected


@pytest.mark.parametrize(("start", "end", "expected"), [(20, 70, True), (20, 55, False), (52, 70, False)])
def test_a_hole_hides_only_the_times_of_a_log_that_is_still_full(start, end, expected):
    case = Case()
    case.fault("full", start, end)
    case.a.lines.append((DUE + 60, logging.WARNING, "cluster: record 8 of the claim log is missing"))
    case.skip(50, "fate-unknown", made=61)
    assert took_over_a_full_log(case.evidence, str(case.evidence.rows[-1])) is expected


@pytest.mark.parametrize(("start", "excuse"), [(35, ": newer_run_awaited_its_claim"), (41, "")])
def test_a_newer_run_replaces_a_retry_before_its_start_only_if_the_log_held_up_both(start, excuse):
    case = Case(replace(RETRIED, period=10, offset=0))
    run = fail(case)
    case.fault("log-slow", start, 45, "a")
    case.rerun(40, start=44)
    give_up(case, run, case.a, 42)
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(
    ("hostname", "start", "end", "expected"),
    [("a1", 21, 35, True), ("a", 21, 35, False), ("a1", 25, 35, False), ("a1", 21, 28, False)],
)
def test_a_wrong_clock_hides_a_time_only_from_a_node_that_is_new(hostname, start, end, expected):
    case = Case(RARE, "both-renamed")
    restart(case, 20, hostname)
    case.fault("clock", start, end, "a", amount=3600)
    track = SimpleNamespace(evidence=case.evidence, node="a", lives=case.evidence.lives[-1:])
    assert new_name_began_under_wrong_clock(track, DUE + 30) is expected


@pytest.mark.parametrize(("lost", "excuse"), [(49, ": paused_in_the_window_of_a_new_log"), (30, "")])
def test_a_later_pause_skips_an_occurrence_only_in_a_new_log(lost, excuse):
    case = Case()
    case.fault("new-store", lost, lost)
    case.fault("pause", 53, 56, job="tick")
    case.drop(50)
    case.skip(50, "paused", made=55)
    assert case.find(1) == {f"wrong-reason{excuse}"}


@pytest.mark.parametrize(("start", "expected"), [(59, "downtime_dated_by_slow_clock"), (60.5, None)])
def test_a_downtime_is_counted_twice_only_if_a_daemon_ended_under_a_slow_clock(start, expected):
    case = Case(RARE, "single")
    life = restart(case, 60, "a")
    case.fault("clock", start, 70, "a", amount=-40)
    case.skip(30, "downtime", made=61)
    case.evidence.rows[-1].life = life
    assert [each.excuse for each in judge(case.evidence) if each.kind == "two-fates"] == [expected]


@pytest.mark.parametrize(
    ("setup", "end", "expected"), [("local-stores", 45, True), ("local-stores", 31, False), ("both", 45, False)]
)
def test_a_peer_has_the_only_copy_of_a_skip_only_if_the_local_store_stayed_away(setup, end, expected):
    case = Case(RARE, setup)
    life = restart(case, 40, "a")
    case.fault("state-outage", 28, end, "a")
    case.skip(30, "concurrency-forbid", made=30)
    case.skip(30, "downtime", made=46)
    copy, row = case.evidence.rows[-2:]
    copy.life, row.life = case.b, life
    track = SimpleNamespace(evidence=case.evidence, node="a", lives=[case.a, life], claimed=False)
    assert only_a_peer_stored_the_skip(track, row, copy) is expected


@pytest.mark.parametrize(
    ("warnings", "killed", "expected"), [(10, 70.3, "killed_before_the_summary"), (9, 70.3, None), (10, 72, None)]
)
def test_a_kill_loses_only_the_warning_that_waited_for_a_summary(warnings, killed, expected):
    case = Case(RARE)
    case.a.lines += [(DUE + 40, logging.WARNING, "job other: missed the occurrence")] * warnings
    case.drop(30)
    case.skip(30, "outside-window", made=70, told=False)
    case.kill(killed)
    assert [each.excuse for each in judge(case.evidence) if each.kind == "missed-unwarned"] == [expected]


@pytest.mark.parametrize(
    ("pool", "ends", "now", "expected"),
    [("db", 20, 45, True), ("db", 20, 52, False), ("db", 19, 45, False), ("net", 20, 45, False)],
)
def test_a_killed_nodes_permit_counts_only_in_its_pool_and_soon_after_the_leaders_start(pool, ends, now, expected):
    case = Case(FlowJob("pooled", 300, 40, pool=Pool("db", 1)))
    manual = case.run(18, job=replace(case.job, name="other", pool=Pool(pool, 1)), life=case.b)
    manual.at, manual.end = None, DUE + ends
    case.b.end, case.b.killed = DUE + 20, True
    case.a.start = DUE + 30
    assert permit_of_a_killed_node(case.evidence, f"pooled@40#0 could have started at {now}: full") is expected


@pytest.mark.parametrize(("away_from", "expected"), [(29, "died_with_the_only_copy"), (33, None)])
def test_a_failed_parent_counts_as_missed_only_if_no_store_had_heard_of_its_run(away_from, expected, monkeypatch):
    case = Case(RARE, "single")
    case.fault("state-outage", away_from, 50, "a")
    run = case.rerun(30, code=1, claimed=False)
    case.tell(run, "onFailure")
    row = SimpleNamespace(reason="missed-by-rule", made=DUE + 51, life=restart(case, 40, "a"))
    monkeypatch.setattr("tests.fates.flow.order.describe_end", lambda *_: ("failure", run))
    kind, _, excuse = _find_lie(case.evidence, row, {"missed"}, case.evidence.tracks[0], run.at, "success")
    assert (kind, excuse) == ("alert-per-descendant", expected)


@pytest.mark.parametrize(
    ("policy", "slow_from", "killed", "excuse"),
    [
        ("PreferLeader", 36, 40, ": killed_between_launch_and_spawn"),
        ("PreferLeader", 39.5, 40, ""),
        ("PreferLeader", 36, 37, ""),
        ("Leader", 36, 40, ""),
    ],
)
def test_a_kill_loses_only_a_due_retry_that_could_have_started_without_its_claim(policy, slow_from, killed, excuse):
    case = Case(replace(RETRIED, policy=policy))
    fail(case)
    case.fault("log-slow", slow_from, 50)
    case.kill(killed)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(
    ("node", "ahead", "excuse"), [("b", 7, ": passed_by_a_fast_follower"), ("b", 3, ""), ("b", 40, ""), ("a", 7, "")]
)
def test_a_new_leader_passes_over_only_what_its_fast_clock_had_reached(node, ahead, excuse):
    case = Case(RARE, "no-claims")
    case.fault("clock", 15, 24, node, amount=ahead)
    hand_over(case, 25, 26)
    case.drop(30)
    case.skip(30, "downtime")
    assert case.find(1) == {f"wrong-reason{excuse}"}


@pytest.mark.parametrize(("slow_until", "expected"), [(69, {"missed-unwarned"}), (80, set())])
def test_the_summary_of_missed_runs_is_late_only_while_the_state_store_is_slow(slow_until, expected):
    case = Case(RARE)
    case.outage(25, 70)
    case.fault("state-slow", 60, slow_until)
    case.skip(30, "outside-window", made=70, told=False)
    case.a.lines.append((DUE + 74, logging.WARNING, "15 more occurrences of 15 jobs were missed"))
    assert case.find(3) - {"missed-uncounted"} == expected


@pytest.mark.parametrize(("corrected", "excuse"), [(11, ""), (14, ": pause_expired_by_fast_clock")])
def test_a_fast_clock_ends_a_pause_only_after_its_request(corrected, excuse):
    case = Case(RARE)
    case.fault("pause", 12, 45, "a", job="rare", amount=33)
    case.fault("confirmed-pause", 20, 45, "a", job="rare")
    case.fault("clock", 5, corrected, "a", amount=3600)
    assert case.find(10) == {f"ran-after-pause{excuse}"}


@pytest.mark.parametrize(
    ("on_missed", "ahead", "expected"), [("run-once", 25, True), ("run-once", 90, False), ("skip", 25, False)]
)
def test_a_leader_with_claims_picks_later_times_only_by_a_clock_that_it_believes(on_missed, ahead, expected):
    case = Case(replace(TICK, on_missed=on_missed))
    case.fault("clock", 27, 29, "a", amount=ahead)
    case.drop(30)
    case.skip(30, "outside-window", made=28)
    assert crowded_out_by_fast_clock(case.evidence.tracks[0], DUE + 30) is expected


@pytest.mark.parametrize(("ends", "expected"), [((10, 28), True), ((10,), False), ((28,), False)])
def test_a_new_job_loses_its_downtime_only_after_two_daemons_have_ended_under_a_fast_clock(ends, expected):
    case = Case(RARE, "single")
    adder = restart(case, 10, "a")
    case.a.configs, adder.end = [(DUE, {})], DUE + 28
    for end in ends:
        case.fault("clock", end - 1, end + 0.5, "a", amount=3600)
    track = SimpleNamespace(evidence=case.evidence, job=RARE, claimed=False, lives=[case.a, adder, Life("a", DUE + 40)])
    assert added_between_two_fast_clocks(track, DUE + 30) is expected


@pytest.mark.parametrize(("killed", "excuse"), [(42, ": retry_died_with_its_node"), (55, "")])
def test_a_silent_state_store_holds_a_retry_up_only_until_the_timeout(killed, excuse):
    case = Case(RETRIED, "single")
    fail(case).claimed = False
    case.fault("state-outage", 25, 60, "a", note="silent")
    case.kill(killed)
    assert case.find(5) == {f"retry-untold{excuse}"}


@pytest.mark.parametrize(
    ("killed", "booted", "excuse"), [(8, 10, ": stopped_behind_a_dead_lock"), (None, 10, ""), (1, 2, "")]
)
def test_a_stop_gives_a_retry_up_only_soon_after_a_restart_that_followed_a_kill(killed, booted, excuse):
    case = Case(RETRIED, "no-claims")
    run = fail(case)
    case.a.start, case.a.stopping, case.a.end = DUE + booted, DUE + 30, DUE + 34
    if killed:
        case.fault("kill", killed, booted, "a")
    give_up(case, run, case.a, 34)
    assert case.find(5) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(
    ("setup", "stopped", "excuse"),
    [("local-stores", 30, ": reporter_left_before_the_owner_returned"), ("local-stores", 32, ""), ("both", 30, "")],
)
def test_a_returning_leader_repeats_only_the_report_of_a_run_that_failed_during_its_stop(setup, stopped, excuse):
    case = Case(RETRIED, setup)
    run = fail(case)
    case.a.stopping, case.a.end = DUE + stopped, DUE + 35
    give_up(case, run, case.b, 33)
    give_up(case, run, Life("a", DUE + 60), 61)
    assert case.find(4) == {f"told-twice{excuse}"}


@pytest.mark.parametrize(
    ("setup", "killed", "away_until", "expected"),
    [
        ("local-stores", 30.2, 40, True),
        ("local-stores", 30.5, 40, False),
        ("local-stores", 30.2, 29, False),
        ("both", 30.2, 40, False),
    ],
)
def test_a_success_loses_its_row_only_to_a_kill_that_comes_before_its_entry(setup, killed, away_until, expected):
    case = Case(RARE, setup)
    case.fault("state-outage", 25, away_until, "a")
    case.kill(killed)
    assert success_died_before_its_entry(case.evidence, case.rerun(30)) is expected


@pytest.mark.parametrize(
    ("lost", "away_until", "expected"), [(42, 60, True), (35, 60, False), (58, 60, False), (42, -5, False)]
)
def test_a_lost_log_takes_only_a_report_that_no_running_daemon_has(lost, away_until, expected):
    case = Case(RARE, "local-stores")
    case.fault("receiver", -10, away_until)
    case.kill(40)
    hand_over(case, 40, 45)
    case.fault("new-store", lost, lost)
    assert report_was_lost_with_the_log(case.evidence, case.rerun(30, code=1)) is expected


@pytest.mark.parametrize(("forbid", "until", "expected"), [(True, 30, True), (False, 30, False), (True, 32, False)])
def test_an_early_gap_hides_only_a_skip_at_its_end(forbid, until, expected):
    case = Case(replace(TICK, forbid=forbid), "single")
    case.fault("clock", 9, 12, "a", amount=25)
    case.skip(10, "late-resync", until, 11, made=10)
    case.skip(30, "downtime", made=41)
    case.evidence.rows[-1].life = restart(case, 40, "a")
    assert skip_was_the_end_of_an_early_gap(case.evidence.tracks[0], case.evidence.rows[-1]) is expected


@pytest.mark.parametrize(("logged", "writer", "expected"), [(20, "b", True), (26, "b", False), (20, "a", False)])
def test_a_new_job_loses_its_first_times_only_if_its_leader_could_never_log_it(logged, writer, expected):
    case = Case(RARE, "log")
    case.a.configs = [(DUE, {}), (DUE + 25, {"rare": RARE})]
    case.fault("full", 27, 50)
    case.evidence.appends += [Append(DUE + logged, case.a, 100), Append(DUE + 50, getattr(case, writer), 100)]
    assert added_in_a_term_without_records(case.evidence.tracks[0], DUE + 30) is expected


@pytest.mark.parametrize(
    ("reason", "ends", "expected"),
    [("too-many-waiting", 45, True), ("too-many-waiting", 55, False), ("paused", 45, False)],
)
def test_a_dropped_wait_returns_only_if_the_log_was_full_until_its_leader_ended(reason, ends, expected):
    case = Case(RARE, "log")
    case.fault("full", 35, 50)
    case.skip(30, reason, made=40)
    case.kill(ends)
    assert full_log_kept_the_wait(case.evidence, f"{case.evidence.rows[-1]}, but also a run") is expected


@pytest.mark.parametrize(("stopped", "excuse"), [(30.1, ": returned_claim_met_a_pause"), (39, "")])
def test_a_later_pause_skips_only_an_occurrence_whose_claim_was_returned(stopped, excuse):
    case = Case(RARE)
    case.a.stopping, case.a.end = DUE + stopped, DUE + 40
    case.fault("pause", 35, 60, job="rare")
    case.drop(30)
    case.skip(30, "paused", made=45)
    case.evidence.rows[-1].life = case.b
    assert case.find(1) == {f"wrong-reason{excuse}"}


@pytest.mark.parametrize(("code", "stopped", "expected"), [(1, 55, True), (1, 70, False), (0, 55, False)])
def test_a_lost_launch_goes_unreported_only_if_a_newer_retry_hides_it_from_a_third_leader(code, stopped, expected):
    case = Case(RETRIED)
    run = fail(case)
    case.fault("no-room", 36, 48)
    case.kill(40)
    hand_over(case, 40, 45)
    case.run(50, code=code, life=case.b)
    case.b.stopping = DUE + stopped
    assert successor_left_during_the_grace(case.evidence.tracks[0], run) is expected
