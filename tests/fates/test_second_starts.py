"""The limits of each excuse for a second start.

Each function builds the case that its excuse lets pass. ``limits`` lists changes of its arguments, each of which leaves
the second start without any excuse.
"""

from dataclasses import replace

import pytest

from tests.fates.excuses import for_second_start, starts
from tests.fates.judge import judge
from tests.fates.test_judge import RARE, TICK, Case
from tests.fates.test_judge_by_setup import RETRIED, restart

BUILDERS, NEAR_CASES = {}, []


def limits(excuse, change, *more):
    def register(build):
        BUILDERS[excuse.__name__] = build
        NEAR_CASES.extend((excuse.__name__, each) for each in (change, *more))
        return build

    return register


@limits(
    starts.prefer_leader_without_store,
    {"policy": "Leader"},
    {"policy": "Leader", "setup": "no-claims"},
    {"cut_off": "a"},
    {"until": 44},
)
def run_on_both_sides(setup="both", policy="PreferLeader", cut_off="b", until=60):
    case = Case(replace(TICK, policy=policy), setup)
    case.fault("log-outage", 40, until, cut_off)
    case.run(50, life=case.b, claimed=False)
    return case


@limits(starts.rollback_forgot_the_claim, {"forgets": 3}, {"forgets": 0}, {"at": 61, "forgets": 14})
def roll_back(at=55, forgets=8):
    case = Case()
    case.fault("rollback", at, at, amount=forgets)
    case.run(50, start=60, life=case.b)
    return case


@limits(starts.early_start_on_lost_log, {"lost": 42}, {"lost": 51}, {"second": "a"})
def lose_the_log_after_an_early_start(lost=45, second="b"):
    case = Case()
    case.rerun(50, start=43, clock_error=7)
    case.fault("new-store", lost, lost)
    case.run(50, start=52, life=getattr(case, second))
    return case


@limits(
    starts.start_was_never_stored,
    {"away_from": 31},
    {"killed": 60},
    {"first_is_late": True},
    {"second_is_late": False},
    {"setup": "both"},
)
def die_without_the_state_store(setup="single", away_from=29, killed=34, first_is_late=False, second_is_late=True):
    case = Case(RARE, setup)
    case.rerun(30, claimed=setup == "both", catch_up=first_is_late)
    case.fault("state-outage", away_from, 36, "a")
    case.run(30, start=killed + 5, life=restart(case, killed, "a"), claimed=setup == "both", catch_up=second_is_late)
    return case


@limits(
    starts.start_was_not_stored_yet,
    {"away_from": 31},
    {"away_until": 33},
    {"restarted": 20},
    {"is_late": False},
    {"setup": "both"},
)
def restart_beside_a_cut_off_leader(setup="no-claims", away_from=29, away_until=60, restarted=40, is_late=True):
    case = Case(RARE, setup)
    case.rerun(30, life=case.b, claimed=setup == "both")
    case.fault("cut-off", away_from, away_until, "b")
    case.run(30, start=50, life=restart(case, restarted, "a"), claimed=setup == "both", catch_up=is_late)
    return case


@limits(starts.both_stores_lack_the_start, {"away_from": 31}, {"lost": 29}, {"is_late": False}, {"setup": "log"})
def lose_the_leader_and_the_log(setup="both", away_from=29, lost=35, is_late=True):
    case = Case(RARE, setup)
    case.fault("state-outage", away_from, 36, "a")
    case.kill(34)
    case.fault("new-store", lost, lost)
    case.run(30, start=45, life=case.b, catch_up=is_late)
    return case


@limits(starts.early_start_was_unreadable, {"away_until": 22}, {"away_from": 23}, {"setup": "both"})
def restart_without_the_state_store(setup="single", away_from=19, away_until=35):
    case = Case(RARE, setup)
    case.rerun(30, start=5, claimed=setup == "both", clock_error=25)
    case.fault("state-outage", away_from, away_until, "a")
    case.run(30, life=restart(case, 20, "a"), claimed=setup == "both")
    return case


@pytest.mark.parametrize(
    ("behind", "away_until", "excuse"), [(3600, 45, "early_start_was_unreadable"), (1, 45, None), (3600, 31.5, None)]
)
def test_a_slow_clock_repeats_only_what_it_has_not_reached_and_cannot_read(behind, away_until, excuse):
    case = Case(RARE, "single")
    case.rerun(30, claimed=False)
    case.fault("state-outage", 31, away_until, "a")
    case.fault("clock", 31, 38, "a", amount=-behind)
    case.run(30, start=39, life=restart(case, 32, "a"), claimed=False)
    assert list_excuses(case) == [excuse]


@limits(starts.early_start_by_former_leader, {"setup": "both"}, {"second": "a"}, {"is_late": True}, {"ahead": 0})
def hand_over_after_an_early_start(setup="no-claims", second="b", is_late=False, ahead=7):
    case = Case(setup=setup)
    case.rerun(50, start=50 - ahead, clock_error=ahead)
    case.run(50, start=50.5, life=getattr(case, second), catch_up=is_late)
    return case


@pytest.mark.parametrize(
    ("policy", "slow", "excuse"),
    [("PreferLeader", "b", "early_start_by_former_leader"), ("PreferLeader", "a", None), ("Leader", "b", None)],
)
def test_a_corrected_clock_repeats_only_a_prefer_leader_job(policy, slow, excuse):
    case = Case(replace(TICK, policy=policy), "no-claims")
    case.fault("clock", 40, 53, slow, amount=-7)
    case.run(50, start=54, life=case.b)
    assert list_excuses(case) == [excuse]


@limits(starts.early_start_had_its_own_retry, {"is_repeated": False}, {"retries": (38, 46)})
def retry_an_early_start_and_its_repeat(is_repeated=True, retries=(38,)):
    case = Case(RETRIED, "no-claims")
    case.rerun(30, start=5, code=1, clock_error=25)
    case.run(30, start=13, attempt=1)
    if is_repeated:
        case.run(30, code=1, life=case.b)
    for start in retries:
        case.run(30, start=start, attempt=1, life=case.b)
    return case


def list_excuses(case):
    return [each.excuse for each in judge(case.evidence) if each.kind == "started-twice"]


def test_each_excuse_has_limits():
    assert set(BUILDERS) == set(for_second_start.names)


@pytest.mark.parametrize("excuse", BUILDERS)
def test_the_case_of_an_excuse_passes(excuse):
    excuses = list_excuses(BUILDERS[excuse]())
    assert excuse in excuses
    assert None not in excuses


@pytest.mark.parametrize(("excuse", "change"), NEAR_CASES, ids=str)
def test_a_near_case_fails(excuse, change):
    assert None in list_excuses(BUILDERS[excuse](**change))
