"""The rule's answers."""

import pytest

from cronstable.api import Admission, OccurrenceStatus, RuleScope, Trigger
from cronstable.testing.admission import NOW, FakeView, load_rule
from cronstable.testing.admission_contract import AdmissionRuleContract, RuleHarness

CONFIG = """
pools:
  database: {limit: 2, maxWaitSeconds: 1800}
jobs:
  - {name: orders, command: x, schedule: "@daily", pool: database}
  - {name: users, command: x, schedule: "@daily"}
  - {name: report, command: x, after: [orders, users], pool: database}
  - {name: success, command: x, after: orders}
  - {name: failure, command: x, after: {job: orders, when: failure}}
  - {name: always, command: x, after: [{job: orders, when: always}]}
  - {name: hourly, command: x, schedule: "@hourly", after: orders}
  - {name: off, command: x, schedule: "@daily", enabled: false}
  - {name: orphan, command: x, after: off}
  - {name: future, command: x, schedule: {at: 2030-01-01T00:00}}
  - {name: early, command: x, schedule: "@daily", after: future}
"""
START = Admission.start()
FULL = {"database": ["b", "a"]}


def view(pools=None, **statuses):
    return FakeView(pools=pools or {}, statuses={job: OccurrenceStatus(word) for job, word in statuses.items()})


@pytest.fixture(scope="module")
def rule():
    return load_rule("flow", CONFIG)


class TestContract(AdmissionRuleContract):
    @pytest.fixture
    def harness(self):
        return RuleHarness("flow", CONFIG)


def test_only_jobs_with_the_keys_are_in_scope(rule):
    assert "users" not in rule.scopes
    assert rule.scopes["report"] == RuleScope(("orders", "users"), "database", 2)
    assert rule.scopes["success"] == RuleScope(("orders",))


@pytest.mark.parametrize(
    ("status", "starts", "otherwise"),
    [
        ("pending", "", Admission.wait("waits for orders")),
        ("success", "success always", Admission.skip("orders succeeded", cause="parent-succeeded")),
        ("failure", "failure always", Admission.skip("orders failed", cause="parent-not-ok")),
        ("interrupted", "failure always", Admission.skip("orders was interrupted", cause="parent-not-ok")),
        ("cancelled", "always", Admission.skip("orders was cancelled", cause="parent-not-ok")),
        ("skipped", "always", Admission.skip("orders has no result", cause="parent-not-ok")),
        ("unknown", "always", Admission.skip("the result of orders is unknown", missed=True)),
    ],
)
@pytest.mark.parametrize("when", ["success", "failure", "always"])
def test_each_status_under_each_condition(rule, when, status, starts, otherwise):
    assert rule.decide(when, view(orders=status)) == (START if when in starts.split() else otherwise)


@pytest.mark.parametrize(
    ("orders", "users", "answer"),
    [
        ("pending", "pending", Admission.wait("waits for orders, users")),
        ("success", "pending", Admission.wait("waits for users")),
        ("pending", "failure", Admission.skip("users failed", cause="parent-not-ok")),
        ("failure", "skipped", Admission.skip("orders failed, users has no result", cause="parent-not-ok")),
        ("unknown", "failure", Admission.skip("users failed", cause="parent-not-ok")),
        ("success", "success", Admission.wait("pool database is full: a, b", pool="database", timeout=1800)),
    ],
)
def test_all_parents_are_read_and_come_before_the_pool(rule, orders, users, answer):
    seen = view(FULL, orders=orders, users=users)
    assert rule.decide("report", seen) == answer
    assert {("get_status", "orders", NOW), ("get_status", "users", NOW)} <= set(seen.reads)


@pytest.mark.parametrize("trigger", [Trigger.RETRY, Trigger.MANUAL])
def test_retries_and_manual_starts_need_only_the_pool(rule, trigger):
    assert rule.decide("report", view({"database": ["a"]}, orders="failure"), trigger=trigger) == START
    assert rule.decide("report", view(FULL, orders="failure"), trigger=trigger).pool == "database"


def test_a_catch_up_waits_for_its_parents(rule):
    assert rule.decide("success", view(), trigger=Trigger.CATCHUP).reason == "waits for orders"


@pytest.mark.parametrize(
    ("job", "at", "asked"),
    [("hourly", 0, 0), ("hourly", 3600, 0), ("hourly", -3600, -86_400), ("success", 3600, 3600)],
)
def test_which_occurrence_of_the_parent_counts(rule, job, at, asked):
    rule.decide(job, seen := FakeView(times={"orders": [NOW - 86_400, NOW]}), scheduled_at=NOW + at)
    assert seen.reads[-1] == ("get_status", "orders", NOW + asked)


def test_a_disabled_parent_skips_without_an_alert_but_its_last_run_counts(rule):
    assert rule.decide("orphan", view(off="unknown")) == Admission.skip("off is disabled", cause="parent-not-ok")
    assert rule.decide("orphan", view(off="success")) == START


def test_a_parent_without_an_earlier_occurrence_misses_the_child(rule):
    answer = rule.decide("early", FakeView(times={"future": []}))
    assert answer == Admission.skip("future has not been due yet", missed=True)


@pytest.mark.parametrize(
    ("job", "answer"),
    [
        ("success", Admission.skip("orders was missed", missed=True)),
        ("failure", Admission.skip("orders has no result", cause="parent-not-ok")),
        ("always", START),
    ],
)
def test_a_child_that_needs_the_success_of_a_missed_parent_is_missed(rule, job, answer):
    assert rule.decide(job, FakeView(statuses={"orders": OccurrenceStatus.SKIPPED}, missed=["orders"])) == answer


def test_a_reason_names_three_jobs_at_most(rule):
    assert rule.decide("orders", view({"database": "edcba"})).reason == "pool database is full: a, b, c and 2 more"


def test_reasons_stay_short_and_count_what_they_leave_out():
    names, pool = [f"{i:03}" + "x" * 200 for i in range(100)], "p" * 100
    jobs = "".join(f"  - {{name: {name}, command: x, schedule: '@daily'}}\n" for name in names)
    child = f"  - {{name: z, command: x, pool: {pool}, after: [{', '.join(names)}]}}\n"
    rule = load_rule("flow", f"pools: {{{pool}: {{limit: 1}}}}\njobs:\n{jobs}{child}")
    for status in OccurrenceStatus:
        reason = rule.decide("z", view({pool: names}, **dict.fromkeys(names, status))).reason
        assert (len(reason) <= 300, reason[-12:]) == (True, " and 99 more")
