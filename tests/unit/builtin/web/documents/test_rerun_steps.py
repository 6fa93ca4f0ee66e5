"""How a step of a repair plan goes on."""

import pytest

from cronstable_daemon.builtin.web.documents.rerun_steps import MAX_TRIES, judge_progress, judge_start
from cronstable_daemon.http_api.rerun_steps import follow, read_cursor


def plan(attempt, **statuses):
    rows = [{"job": job, "scheduled_at": "T", "attempt": attempt, "status": each} for job, each in statuses.items()]
    return {"job": "a", "occurrences": rows}


def test_only_a_passing_refusal_is_sent_again_and_not_for_ever():
    batch = {"reruns": [], "left_out": [{"job": "a", "temporary": True}, {"job": "b", "temporary": False}]}
    step = {"occurrences": [{"job": "a"}, {"job": "b"}]}
    for _ in range(MAX_TRIES - 1):
        (step,) = judge_start(step, batch, [])["next"]
        assert step["occurrences"] == [{"job": "a"}]
    assert judge_start(step, batch, [])["next"] == []


@pytest.mark.parametrize(("paused", "has_ended"), [({}, False), ({"a": ["b"]}, True), ({"x": ["b"]}, False)])
def test_a_step_does_not_wait_for_a_paused_child(paused, has_ended):
    step = follow(plan(2, a="failure", b="skipped"), paused)
    progress = judge_progress(step, read_cursor(step).started, plan(4, a="success", b="pending"))
    assert (bool(progress["ended"]), not progress["next"]) == (has_ended, has_ended)


@pytest.mark.parametrize(("next_attempt", "is_lost"), [(2, True), (4, False)])
def test_a_rerun_without_a_record_is_not_called_failed(next_attempt, is_lost):
    step = follow(plan(2, a="failure"), {})
    (row,) = judge_progress(step, read_cursor(step).started, plan(next_attempt, a="failure"))["ended"]
    assert ("no record" in row.get("text", "")) == is_lost
