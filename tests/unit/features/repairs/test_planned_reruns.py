"""Tables of what a rerun repeats, spares and refuses, alone and among several."""

import pytest

from cronstable.api import OccurrenceStatus as Status
from cronstable.api import Outcome, Reason, Rerun, RunKey, RunRecord, Series, Standing
from cronstable.model.admission import AppliedRule, RuleScope
from cronstable.model.job_rules import JobRules
from cronstable_daemon.cli.remote.refusals import word_refusal
from cronstable_daemon.features.repairs.batches import combine, merge
from cronstable_daemon.features.repairs.planned_reruns import (
    PlannedRerun,
    add_standing,
    choose_status,
    explain_refusal,
    list_roots,
    split_spared,
)
from cronstable_daemon.features.repairs.rerun_planner import RerunPlan
from tests.daemons import DUE, make_job

STATES = {
    "failed": (Status.FAILURE, Standing.NOT_DONE, "failure"),
    "done": (Status.SUCCESS, Standing.DONE, "success"),
    "blocked": (Status.SKIPPED, Standing.NOT_DONE, Reason.NOT_ADMITTED),
    "paused": (Status.SKIPPED, Standing.LEFT_OUT, Reason.PAUSED),
    "dismissed": (Status.FAILURE, Standing.LEFT_OUT, Reason.DISMISSED),
    "interrupted": (Status.INTERRUPTED, Standing.NOT_DONE, "interrupted"),
    "repeatable": (Status.INTERRUPTED, Standing.NOT_DONE, "interrupted"),
    "missed": (Status.UNKNOWN, Standing.NOT_DONE, "no-record"),
    "unconfirmed": (Status.UNKNOWN, Standing.NOT_DONE, "failure"),
    "unknown": (Status.UNKNOWN, Standing.UNKNOWN, "no-history"),
    "newer": (Status.UNKNOWN, Standing.UNKNOWN, "no-history"),
    "running": (Status.PENDING, Standing.OPEN, "running"),
}


def make_planned(name, state):
    status, standing, cause = STATES[state]
    job = make_job(name, raw={"onUnfinishedClaim": "rerun"} if state == "repeatable" else {})
    series = Series(name, standing, cause, DUE, DUE)
    return PlannedRerun(job, add_standing(Rerun(name, DUE, 2, status), series), series, state == "newer")


def make_chain(states):
    return [make_planned(name, state) for name, state in zip("abc", states.split(), strict=False)]


def make_rules(always=""):
    """Return the rules of the chain a, b, c. The jobs in ``always`` follow any end of their parent."""
    scopes = {child: RuleScope((up,), required=() if child in always else (up,)) for up, child in ("ab", "bc")}
    return JobRules({child: [AppliedRule("", None, scope)] for child, scope in scopes.items()})


@pytest.mark.parametrize(
    ("states", "always", "repeated", "forced"),
    [
        ("failed blocked blocked", "", "abc", "abc"),
        ("failed done blocked", "", "ac", "abc"),
        ("failed done done", "b", "ab", "abc"),
        ("failed done done", "c", "a", "abc"),
        ("failed dismissed blocked", "", "a", "a"),
        ("failed dismissed failed", "", "ac", "ac"),
        ("failed interrupted blocked", "", "a", "abc"),
        ("failed repeatable blocked", "", "abc", "abc"),
        ("failed newer blocked", "", "a", "abc"),
        ("missed newer blocked", "", "a", "a"),
        ("failed running", "", "ab", "ab"),
        ("interrupted done blocked", "", "ac", "ac"),
        ("interrupted interrupted blocked", "", "a", "a"),
        ("dismissed blocked dismissed", "", "ab", "ab"),
        ("done done done", "", "abc", "abc"),
        ("done interrupted blocked", "", "a", "abc"),
    ],
)
def test_which_descendants_follow(states, always, repeated, forced):
    chain, parents = make_chain(states), {("b", DUE): [("a", DUE)], ("c", DUE): [("b", DUE)]}
    for force, expected in [(False, repeated), (True, forced)]:
        kept, spared = split_spared(chain, parents, make_rules(always), force=force)
        assert "".join(each.job.name for each in kept) == expected
        assert spared == [each for each in chain if each.job.name not in expected]


@pytest.mark.parametrize(
    ("states", "refusal", "can_force"),
    [
        ("failed blocked", None, True),
        ("paused", None, True),
        ("repeatable", None, True),
        ("running", "a for T still waits", False),
        ("failed running", "b for T still waits", False),
        ("done done", "a for T has succeeded; ", True),
        ("done done failed", "a for T has succeeded, but c for T has not", True),
        ("dismissed", "a for T was dismissed", True),
        ("interrupted", "a for T was interrupted", True),
        ("missed", "a for T may have run; check", True),
        ("unconfirmed", "a for T has failed, but a later attempt may have succeeded", True),
        ("unknown", "a for T may have run, and has no known result", True),
    ],
)
def test_what_is_refused(states, refusal, can_force):
    said = explain_refusal(make_chain(states), force=False)
    assert said is None if refusal is None else said.text.replace("2027-01-15T08:00:00Z", "T").startswith(refusal)
    assert (explain_refusal(make_chain(states), force=True) is None) == can_force


@pytest.mark.parametrize(
    ("known", "cause", "policy", "expected"),
    [
        (Status.FAILURE, "failure", "skip", Status.FAILURE),
        (Status.FAILURE, "interrupted", "skip", Status.INTERRUPTED),
        (Status.SUCCESS, "interrupted", "skip", Status.SUCCESS),
        (Status.PENDING, "interrupted", "skip", Status.PENDING),
        (Status.UNKNOWN, "interrupted", "rerun", Status.UNKNOWN),
        (Status.SKIPPED, Reason.DOWNTIME, "skip", Status.SKIPPED),
        (Status.SKIPPED, Reason.FATE_UNKNOWN, "skip", Status.UNKNOWN),
        (Status.SKIPPED, Reason.FATE_UNKNOWN, "rerun", Status.SKIPPED),
    ],
)
def test_the_history_can_put_the_last_attempt_in_doubt(known, cause, policy, expected):
    row = RunRecord(RunKey("", "a", DUE), Outcome.SKIPPED, None, None, DUE, None)
    series = Series("a", Standing.NOT_DONE, cause, DUE, DUE, row=row)
    assert choose_status(make_job("a", raw={"onUnfinishedClaim": policy}), known, series) is expected


@pytest.mark.parametrize(("names", "roots"), [("abc", "a"), ("xab", "xa"), ("bcx", "bx"), ("", "")])
def test_the_roots_of_a_request_have_no_parent_in_it(names, roots):
    reruns = [make_planned(name, "failed").rerun for name in names]
    assert "".join(each.job for each in list_roots(reruns, make_rules())) == roots


def make_plan(text):
    """In ``abc=failed``, a has failed and blocks b and c."""
    names, _, state = text.partition("=")
    chain = [make_planned(names[0], state or "failed"), *(make_planned(name, "blocked") for name in names[1:])]
    refusal = explain_refusal(chain, force=False)
    needs_force = bool(refusal) and not explain_refusal(chain, force=True)
    plan = RerunPlan(tuple(each.rerun for each in chain), needs_force=needs_force)
    return plan if refusal is None else plan.refuse(refusal)


@pytest.mark.parametrize(
    ("plans", "requests", "left_out"),
    [
        ("a b a", "a b", ""),
        ("c=blocked bc=blocked abc", "abc", ""),
        ("acd bcd", "abcd", ""),
        ("ax by cxy d", "abcxy d", ""),
        ("a=done b=paused c=dismissed d=running e", "e", "abcd"),
        ("a=interrupted b=repeatable c=missed d=unknown", "", "abcd"),
        ("abc=interrupted bc=blocked c=blocked", "", "abc"),
        ("ab=interrupted b", "b", "a"),
        ("ab=done b=blocked", "b", "a"),
        ("ab b=done", "ab", ""),
    ],
)
def test_several_plans_repeat_each_occurrence_once_and_leave_out_the_doubtful(plans, requests, left_out):
    found = [*map(make_plan, plans.split())]
    groups, omitted = combine(found)
    assert ["".join(each.job for each in merge([found[n] for n in group])) for group in groups] == requests.split()
    assert "".join(found[number].reruns[0].job for number in sorted(omitted)) == left_out


@pytest.mark.parametrize(
    ("states", "code"),
    [
        ("done done failed", "child-not-done"),
        ("dismissed", "dismissed"),
        ("interrupted", "may-have-succeeded"),
        ("missed", "may-have-succeeded"),
        ("unconfirmed", "retry-may-have-succeeded"),
        ("unknown", "no-result"),
    ],
)
def test_a_command_can_word_a_refusal_from_its_code_and_values_alone(states, code):
    refusal = explain_refusal(make_chain(states), force=False)
    worded = word_refusal("", refusal.to_fields())
    assert (refusal.code, worded.startswith("a for "), "use --force" in worded) == (code, True, True)
