"""What the rows of a job say about the occurrences of a period."""

import math
import random
from dataclasses import replace
from datetime import datetime
from itertools import count
from zoneinfo import ZoneInfo

import pytest

from cronstable.api import JobHistory, Outcome, RunKey, RunRecord, Schedule, Standing, Trigger
from cronstable.model.decision import REASON_KINDS, Reason, ReasonKind
from cronstable.model.results import find_result, is_done
from tests.daemons import make_job

JOB = make_job()
AT = 600
_ends = count(10_000)


def run(outcome, at=AT, attempt=0, trigger="schedule", params=(), **fields):
    """Return a row that has ended after all rows that were made before it."""
    times = (None, attempt, Trigger.MANUAL, at) if trigger == "manual" else (at, attempt, Trigger(trigger), None)
    end = next(_ends)
    return RunRecord(RunKey(f"run-{end}", "job", *times, params), Outcome(outcome), None, None, end, None, **fields)


def skip(reason, at=AT, attempt=0, until=None, step=60):
    gap = {} if until is None else {"skipped_until": until, "skipped_count": (until - at) // step + 1}
    key = RunKey("", "job", at, attempt)
    return RunRecord(key, Outcome.SKIPPED, None, None, next(_ends), None, skip_reason=reason, **gap)


def judge(history, first=AT, last=AT, cuts=()):
    return [(s.standing.value, s.cause, s.first, s.last, s.count) for s in history.judge(first, last, cuts)]


@pytest.mark.parametrize(
    ("rows", "standing", "cause"),
    [
        ([], "not_done", "no-record"),
        ([run("success")], "done", "success"),
        ([run("failure")], "not_done", "failure"),
        ([run("unknown", fail_reason="interrupted")], "not_done", "interrupted"),
        ([run("cancelled", fail_reason="cancelled")], "not_done", "cancelled"),
        ([run("cancelled", fail_reason="replaced")], "left_out", "cancelled"),
        ([run("unknown"), run("cancelled", attempt=1, fail_reason="replaced")], "left_out", "cancelled"),
        ([run("failure"), run("success", attempt=1, trigger="retry")], "done", "success"),
        ([run("failure"), run("success", trigger="manual")], "done", "success"),
        ([run("failure"), run("success", None, trigger="manual")], "not_done", "failure"),
        ([run("failure"), run("success", AT + 1, trigger="manual")], "not_done", "failure"),
        ([run("failure"), run("success", trigger="manual", params=(("A", "b"),))], "not_done", "failure"),
        ([run("success"), run("failure", attempt=1, trigger="catchup")], "not_done", "failure"),
        ([run("failure", trigger="manual")], "not_done", "no-record"),
        ([run("failure"), run("unknown", trigger="manual")], "not_done", "interrupted"),
        ([run("unknown", trigger="manual"), run("failure", attempt=1, trigger="catchup")], "not_done", "failure"),
        ([skip("paused")], "left_out", "paused"),
        ([skip("disabled")], "left_out", "disabled"),
        ([skip("concurrency-forbid")], "left_out", "concurrency-forbid"),
        ([skip("downtime")], "not_done", "downtime"),
        ([skip("a-reason-of-a-newer-version")], "not_done", "a-reason-of-a-newer-version"),
        ([skip("no-quorum")], "not_done", "no-record"),
        ([skip("no-quorum"), skip("paused")], "left_out", "paused"),
        ([run("success"), skip("claim-taken", attempt=1)], "done", "success"),
        ([run("failure"), skip("paused", attempt=1), skip("retry-settled", attempt=2)], "not_done", "failure"),
        ([skip("paused"), run("failure", attempt=1, trigger="catchup")], "not_done", "failure"),
        ([run("failure"), skip("dismissed")], "left_out", "dismissed"),
        ([skip("dismissed")], "left_out", "dismissed"),
        ([run("failure"), skip("dismissed", attempt=1), run("failure", attempt=2)], "not_done", "failure"),
        ([run("success"), skip("dismissed", AT - 60, 9, AT + 60)], "done", "success"),
    ],
)
def test_the_standing_of_one_occurrence(rows, standing, cause):
    for ordered in (rows, rows[::-1], rows * 2):
        assert judge(JobHistory(JOB, ordered, due_after=0), AT, AT + 59) == [(standing, cause, AT, AT, 1)]


@pytest.mark.parametrize(
    ("earlier", "keys", "standing"),
    [
        ([], {"due_after": AT - 5}, "unknown"),
        ([], {"due_after": AT - 300}, "not_done"),
        ([], {"due_after": AT - 5, "origin": "restart"}, "not_done"),
        ([], {}, "not_done"),
        ([run("success", AT - 60)], {"due_after": AT + 300}, "not_done"),
    ],
)
def test_an_unknown_fate_is_owed_unless_it_begins_a_new_history(earlier, keys, standing):
    assert judge(JobHistory(JOB, [*earlier, skip("fate-unknown")], **keys)) == [(standing, "fate-unknown", AT, AT, 1)]


@pytest.mark.parametrize(
    ("row", "node", "standing"),
    [
        (skip(Reason.CONCURRENCY_FORBID), None, "not_done"),
        (skip(Reason.LAST_NOT_SUCCEEDED), None, "not_done"),
        (skip(Reason.DISABLED), None, "not_done"),
        (run("cancelled", fail_reason="replaced"), None, "not_done"),
        (skip(Reason.SLOT_HELD), None, "not_done"),
        (skip(Reason.SLOT_HELD), "a", "left_out"),
        (skip(Reason.PAUSED), None, "left_out"),
        (skip(Reason.DISMISSED), None, "left_out"),
    ],
)
def test_a_job_that_needs_each_occurrence_owes_the_skips_that_no_person_chose(row, node, standing):
    found = [judge(JobHistory(JOB, [row], node, needs_each=needs_each))[0][0] for needs_each in (True, False)]
    assert found == [standing, "left_out"]


@pytest.mark.parametrize(
    ("former", "due_after", "rows", "times"),
    [
        pytest.param({}, 130, [], [60, 120, 150, 210], id="moved"),
        pytest.param({}, 200, [], [60, 120, 210], id="removed and restored"),
        pytest.param({"due_after": math.inf}, 130, [], [150, 210], id="enabled"),
        pytest.param({}, math.inf, [], [60, 120], id="disabled"),
        pytest.param({}, 0, [], [60, 120, 150, 210], id="this node had the edit first"),
        pytest.param({}, 130, [run("success", 180)], [60, 120, 150, 180, 210], id="an old leader ran an old time"),
        pytest.param({}, 130, [run("success", 90, trigger="manual")], [60, 120, 150, 210], id="a manual run"),
    ],
)
def test_each_version_says_which_times_of_its_period_were_due(former, due_after, rows, times):
    old = replace(JobHistory(JOB, rows, due_after=0, due_until=130, in_force_until=130), **former)
    history = JobHistory(make_job("job", "30 * * * * * *"), rows, due_after=due_after, former=old)
    assert [each.first for each in history.judge_each(0, 239, 10)] == times


def test_a_skip_is_left_out_on_purpose_only_if_its_reason_was_asked_for():
    left_out = {code for code in REASON_KINDS if judge(JobHistory(JOB, [skip(code)], due_after=0))[0][0] == "left_out"}
    assert left_out == {code for code, kind in REASON_KINDS.items() if kind is ReasonKind.ASKED_FOR}


def test_a_time_without_a_row_is_judged_by_the_limits_of_the_history():
    history = JobHistory(
        JOB, [run("success", 60)], due_after=120, complete_after=240.5, settled_until=420, due_until=540
    )
    assert judge(history, 0, 900) == [
        ("done", "success", 60, 60, 1),
        ("unknown", "no-history", 180, 240, 2),
        ("not_done", "no-record", 300, 420, 3),
        ("open", "due", 480, 540, 2),
    ]
    assert judge(JobHistory(JOB, history.rows), 0, 900) == [("done", "success", 60, 60, 1)]


def test_an_active_attempt_keeps_an_occurrence_open_unless_it_is_done():
    active = {60: "retrying", 120: "running", 180: "running", 181: "running"}
    history = JobHistory(JOB, [run("failure", 60), run("success", 180)], active=active)
    expected = [("open", "retrying", 60, 60, 1), ("open", "running", 120, 120, 1), ("done", "success", 180, 180, 1)]
    assert judge(history, 0, 900) == expected


@pytest.mark.parametrize(("step", "due_after"), [(60, 0), (60, 9000), (90, 9000)])
def test_a_gap_is_cut_at_the_edges_of_the_period_and_around_a_repair(step, due_after):
    """With a step of 90 s, the gap is from an earlier schedule."""
    rows = [skip("downtime", 0, until=20 * step, step=step), run("success", 10 * step, 1, "catchup")]
    assert judge(JobHistory(JOB, rows, due_after=due_after), 4 * step + 1, 15 * step + 1) == [
        ("not_done", "downtime", 5 * step, 9 * step, 5),
        ("done", "success", 10 * step, 10 * step, 1),
        ("not_done", "downtime", 11 * step, 15 * step, 5),
    ]


def test_a_year_of_a_job_for_every_second_is_not_listed(monkeypatch):
    calls, find, year = [], Schedule.next_after, 365 * 86_400
    monkeypatch.setattr(Schedule, "next_after", lambda self, at: calls.append(at) or find(self, at))
    history = JobHistory(make_job(schedule="* * * * * * *"), [skip("downtime", 1, until=100, step=1)], due_after=0)
    expected = [("not_done", "downtime", 1, 100, 100), ("not_done", "no-record", 101, year, year - 100)]
    assert judge(history, 0, year) == expected
    assert len(calls) < 10


@pytest.mark.parametrize(
    ("day", "line", "due"),
    [("03-29", "0 * * * *", 23), ("10-25", "0 * * * *", 25), ("03-29", "30 2 * * *", 1), ("10-25", "30 2 * * *", 1)],
)
def test_a_day_on_which_clocks_change_has_the_occurrences_of_the_schedule(day, line, due):
    zone = ZoneInfo("Europe/Berlin")
    job = replace(JOB, schedule=Schedule.parse(line, job_name="job", zone=zone))
    first, last = (
        int(datetime.fromisoformat(f"2026-{day}T{t}").replace(tzinfo=zone).timestamp()) for t in ("00", "2359")
    )
    assert [each.count for each in JobHistory(job, [], due_after=0).judge(first, last)] == [due]


@pytest.mark.parametrize("seed", range(40))
def test_series_agree_with_the_result_of_each_single_occurrence(seed):
    rng, times = random.Random(seed), range(60, 3660, 60)
    rows = [run(rng.choice(["success", "failure"]), rng.choice(times), attempt) for attempt in (0, 1, 2) * 9]
    rows += [
        skip(reason, at := rng.choice(times), until=at + 60 * rng.randrange(9)) for reason in ("paused", "downtime") * 3
    ]
    first, last, cuts = rng.randrange(600), rng.randrange(3000, 3600), rng.sample(range(3600), 5)
    history = JobHistory(JOB, rows, due_after=0)
    found = history.judge(first, last, cuts)
    listed = [(at, each.standing) for each in found for at in range(each.first, each.last + 1, 60)]
    assert listed == [(at, history.judge(at, at)[0].standing) for at in times if first <= at <= last]
    assert [standing is Standing.DONE for _, standing in listed] == [is_done(find_result(rows, at)) for at, _ in listed]
    assert sum(each.count for each in found) == len(listed)
    assert not any(each.first < cut <= each.last for each in found for cut in cuts)


def make_chain(*rows, schedule="* * * * *", **limits):
    """Return the last of the jobs 0, 1 and so on. Each has one list of ``rows``, and needs the one before it."""
    parents = ()
    for number, own in enumerate(rows):
        job = make_job(str(number), "* * * * *" if number else schedule)
        parents = (JobHistory(job, own, parents=parents, **limits),)
    return parents[0]


@pytest.mark.parametrize(
    ("chain", "standing", "root"),
    [
        (make_chain([run("failure")], [skip("not-admitted")]), "not_done", "0"),
        (make_chain([run("failure")], [skip("not-admitted")], [skip("not-admitted")]), "not_done", "0"),
        (make_chain([skip("downtime", 0, until=900)], [skip("missed-by-rule")]), "not_done", "0"),
        (make_chain([], [skip("missed-by-rule")], due_after=0), "not_done", "0"),
        (
            make_chain([run("failure", 0), run("failure", 300)], [skip("not-admitted")], schedule="5 * * * *"),
            "not_done",
            "0",
        ),
        (make_chain([run("failure", 240)], [skip("not-admitted")], schedule="5 * * * *"), "not_done", "0"),
        (make_chain([run("failure", 300)], [skip("not-admitted")]), "left_out", None),
        (make_chain([skip("paused")], [skip("not-admitted")], [skip("not-admitted")]), "left_out", None),
        (make_chain([run("failure"), skip("dismissed")], [skip("not-admitted")]), "left_out", None),
        (make_chain([skip("downtime"), skip("dismissed")], [skip("missed-by-rule")]), "left_out", None),
        (make_chain([run("success")], [skip("not-admitted")]), "left_out", None),
        (make_chain([run("success")], [skip("missed-by-rule")]), "not_done", None),
        (make_chain([skip("not-admitted")]), "left_out", None),
        (make_chain([], [skip("not-admitted")], due_after=900, origin="restart"), "unknown", None),
        (make_chain(*reversed([[skip("not-admitted")], [run("success")]])), "left_out", None),
        (make_chain([], [skip("not-admitted")], due_after=0, complete_after=900), "unknown", None),
    ],
)
def test_a_skipped_child_follows_the_ancestor_that_it_needs(chain, standing, root):
    (found,) = chain.judge(AT, AT)
    assert (found.standing, found.blocked_by and found.blocked_by.job) == (standing, root)


def test_a_child_stays_undone_if_only_its_parent_was_repaired():
    failed, child, grandchild = run("failure"), skip("not-admitted"), skip("not-admitted")
    chain = make_chain([failed, run("success", trigger="manual")], [child], [grandchild])
    (last,), (middle,) = chain.judge(AT, AT), chain.parents[0].judge(AT, AT)
    assert (middle.standing, middle.blocked_by) == ("not_done", None)
    assert (last.standing, last.blocked_by) == ("not_done", middle)


def test_a_series_of_skipped_children_has_the_series_of_its_ancestor():
    times = (60, 120, 180)
    (found,) = make_chain([run("failure", at) for at in times], [skip("not-admitted", at) for at in times]).judge(
        0, 900
    )
    assert (found.count, found.blocked_by.first, found.blocked_by.last, found.blocked_by.count) == (3, 60, 180, 3)
