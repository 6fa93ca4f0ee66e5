"""What a backfill does with one time, by the audit's judgement of the job and of its parent."""

from urllib.parse import parse_qsl, urlsplit

import pytest
from msgspec.structs import asdict

from cronstable.model.policies import read_retry_policy
from cronstable_daemon.builtin.web.documents.account.parents import list_conditions
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.cli.remote.repair.backfill_plan import PastRuns, Planner
from cronstable_daemon.cli.remote.repair.backfill_rules import RunTracker
from cronstable_daemon.http_api.parent_checks import judge_parent

AT = 6000
JOBS = [{"name": "parent"}, {"name": "child", "parents": ["parent"]}]


def judged(standing, cause, **flags):
    fields = {"standing": standing, "cause": cause, "text": "", "may_have_run": False, "dismissed": False}
    return {"scheduled_at": format_time(AT), **fields, **flags}


DONE, FAILED, MISSED = judged("done", "success"), judged("not_done", "failure"), judged("not_done", "downtime")
INTERRUPTED = judged("not_done", "interrupted", may_have_run=True)


class Node:
    """Answers with one occurrence of each job."""

    def __init__(self, occurrences, joined_at):
        self.occurrences, self.joined_at = occurrences, joined_at

    def get_rows(self, kind, path):
        return JOBS

    def get(self, kind, path, timeout=None):
        query = dict(parse_qsl(urlsplit(path).query))
        found = [self.occurrences[query["job"]]] if int(query.get("from", 0)) <= AT else []
        return {"jobs": [{"occurrences": found, "joined_at": format_time(self.joined_at)}]}


def sort_child(child, parent=DONE, when="success", added_at=1, joined_at=1, *, force=False, is_named=False):
    """Return the names of the lists into which the child's time goes."""
    conditions = list_conditions(["parent"], [{"job": "parent", "when": when}])
    verdict = judge_parent(when, parent["standing"], parent["cause"])
    checks = [{"job": name, "when": when, "scheduled_at": format_time(AT), "verdict": verdict} for name in conditions]
    child = child | {"parents": checks}
    planner = Planner(Node({"parent": parent, "child": child}, joined_at), 2 * AT, force=force)
    ((_, times),) = planner.list_descendants("parent", planner.open_account("parent").fetch(AT, AT, 1), added_at)
    tracker = RunTracker((), (), read_retry_policy({}))
    left = planner.find_left(PastRuns("child", JOBS[1], {}, (), None, tracker), times, is_named=is_named)
    return " ".join(name for name, value in asdict(left).items() if value)


@pytest.mark.parametrize(
    ("child", "plain", "forced", "named_and_forced"),
    [
        (DONE, "succeeded", "succeeded", "succeeded"),
        (FAILED, "todo", "todo", "todo"),
        (judged("left_out", "paused"), "todo", "todo", "todo"),
        (INTERRUPTED, "doubtful", "todo forced", "todo forced"),
        (judged("not_done", "no-record", may_have_run=True), "doubtful", "todo", "todo"),
        (judged("unknown", "no-history", may_have_run=True), "todo too_old", "todo too_old", "todo too_old"),
        (judged("left_out", "dismissed", dismissed=True), "dismissed", "dismissed", "todo forced"),
        (judged("left_out", "not-admitted", dismissed=True), "dismissed", "todo forced", "todo forced"),
        (judged(None, "other-schedule"), "covered", "todo", "todo"),
    ],
)
def test_a_time_is_sorted_by_its_standing(child, plain, forced, named_and_forced):
    found = sort_child(child), sort_child(child, force=True), sort_child(child, force=True, is_named=True)
    assert found == (plain, forced, named_and_forced)


@pytest.mark.parametrize(
    ("parent", "on_success", "on_failure"),
    [(DONE, "todo", ""), (FAILED, "blocked", "todo"), (INTERRUPTED, "blocked", "todo"), (MISSED, "blocked", "blocked")],
)
def test_a_child_waits_only_for_the_result_that_it_asks_for(parent, on_success, on_failure):
    for when, expected in {"success": on_success, "failure": on_failure, "always": "todo"}.items():
        assert [sort_child(MISSED, parent, when, force=force) for force in (False, True)] == [expected] * 2, when
        assert sort_child(MISSED, parent, when, force=True, is_named=True) == "todo"


@pytest.mark.parametrize(
    ("added_at", "joined_at", "expected"),
    [(1, AT - 1, "todo"), (1, AT, "before_joining"), (AT + 1, AT + 1, "todo"), (AT + 1, AT + 2, "before_joining")],
)
def test_a_child_that_is_newer_than_the_time_and_than_its_parent_needs_force(added_at, joined_at, expected):
    times = {"added_at": added_at, "joined_at": joined_at}
    assert [sort_child(judged(None, "not-due"), **times, force=force) for force in (False, True)] == [expected, "todo"]
