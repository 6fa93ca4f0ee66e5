"""The state of a job, from rows that are written as words such as ``failure:2`` for a failure of the second night."""

import random
from dataclasses import replace

import pytest

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable.model.job_state import judge_job, select_deciding

NIGHT = 1000
FIELDS = {
    "success": (Outcome.SUCCESS, {}),
    "confirmed": (Outcome.SUCCESS, {"skip_detail": "checked"}),
    "failure": (Outcome.FAILURE, {}),
    "interrupted": (Outcome.UNKNOWN, {"fail_reason": "interrupted"}),
    "unknown": (Outcome.UNKNOWN, {}),
    "cancelled": (Outcome.CANCELLED, {}),
    "missed": (Outcome.SKIPPED, {"skip_reason": "downtime"}),
    "paused": (Outcome.SKIPPED, {"skip_reason": "paused"}),
    "dismissed": (Outcome.SKIPPED, {"skip_reason": "dismissed"}),
}


def make_rows(story):
    """A word without a night has no time. One that ends with ``+`` has parameters of its own."""
    rows, now = [], 0
    for index, word in enumerate(story.split()):
        kind, _, night = word.rstrip("+").partition(":")
        (outcome, fields), at = FIELDS[kind], int(night) * NIGHT if night else None
        now, params = max(now, at or 0) + 2, (("region", "us"),) if word.endswith("+") else ()
        key = RunKey("" if outcome is Outcome.SKIPPED else f"run-{index}", "job", at, params=params)
        rows.append(RunRecord(key, outcome, None, now - 1, now, None, **fields))
    return rows


CASES = [
    # The rows, and then the indexes of the failure, of the missed row and of the run that holds the job.
    ("", None, None, None),
    ("failure:1 paused:2", 0, None, 0),
    ("unknown:1", 0, None, 0),
    ("failure:1 success:2", None, None, None),
    ("failure:1 success", None, None, None),
    ("failure:1 confirmed:1", None, None, None),
    ("failure:1 success:1+", 0, None, 0),
    ("failure+ success+", None, None, None),
    ("failure:1 failure:2 success:1", 1, None, 1),
    ("failure:2 failure:1 success:1", 0, None, 0),
    ("failure:2 failure success:1", 0, None, 0),
    ("interrupted:2 success:1", 0, None, 0),
    ("interrupted:1 cancelled:2", 0, None, 1),
    ("success:1 cancelled:2", None, None, 1),
    ("success:1 failure", 1, None, 1),
    ("success:1 failure dismissed", None, None, None),
    ("failure:1 dismissed:1", None, None, 0),
    ("failure:1 failure:2 dismissed:1", 1, None, 1),
    ("failure:1 dismissed failure:1", 2, None, 2),
    ("missed:2 success:1", None, 0, None),
    ("missed:2 dismissed:2", None, None, None),
    ("success:2 missed:1", None, None, None),
    ("failure:1 missed:2 success:1", None, 1, None),
    ("failure:1 missed:2 dismissed", None, None, None),
]


@pytest.mark.parametrize(("story", "failure", "missed", "held"), CASES)
def test_the_state_after_some_rows(story, failure, missed, held):
    state = judge_job(rows := make_rows(story), holds=True)
    assert [row and rows.index(row) for row in (state.failure, state.missed, state.held)] == [failure, missed, held]
    assert judge_job(rows) == replace(state, held=None)


def test_a_run_without_a_time_releases_a_job_whose_occurrence_stays_failed():
    state = judge_job(rows := make_rows("failure:1 success"), needs_time=True, holds=True)
    assert (state.failure, state.held) == (rows[0], None)


def add_idle_runs(story):
    """Like ``make_rows``. ``idle`` is a first attempt that had nothing to do, and ``settle`` is a further one."""
    words = story.split()
    rows = make_rows(story.replace("idle", "success").replace("settle", "success"))
    for index, (word, row) in enumerate(zip(words, rows, strict=True)):
        if word.startswith(("idle", "settle")):
            key = replace(row.key, attempt=int(word.startswith("settle")))
            rows[index] = replace(row, key=key, outcome=Outcome.SKIPPED, skip_reason="nothing-to-do")
    return rows


@pytest.mark.parametrize(
    ("story", "failure", "missed", "held"),
    [
        ("idle:1", None, None, None),
        ("failure:1 idle:2", 0, None, 0),
        ("failure:1 settle:2", 0, None, 0),
        ("failure:1 settle:1", None, None, 0),
        ("failure:1 settle:1+", 0, None, 0),
        ("failure:1 settle", 0, None, 0),
        ("failure:1 settle:1 failure:1", 2, None, 2),
        ("failure:1 failure:2 settle:2", 0, None, 1),
        ("failure:1 failure:2 settle:1", 1, None, 1),
        ("failure:1 failure:2 settle:2 settle:1", None, None, 1),
        ("failure idle", 0, None, 0),
        ("failure settle", None, None, 0),
        ("interrupted:1 settle:1", None, None, 0),
        ("missed:1 idle:2", None, 0, None),
        ("missed:1 settle:1", None, None, None),
    ],
)
def test_a_run_with_nothing_to_do_settles_only_its_own_work(story, failure, missed, held):
    state = judge_job(rows := add_idle_runs(story), holds=True)
    assert [row and rows.index(row) for row in (state.failure, state.missed, state.held)] == [failure, missed, held]


@pytest.mark.parametrize("seed", range(3))
def test_the_deciding_rows_keep_the_failures_that_count_again_after_a_settled_one(seed):
    rng = random.Random(seed)
    for _ in range(100):
        words, night = ["idle:1", "idle:1"], 1
        for kind in rng.choices(["failure", "interrupted", "idle", "settle", "success"], [6, 2, 3, 8, 1], k=25):
            night += rng.random() < 0.3
            words.append(kind + rng.choice([f":{night}", f":{night}", f":{rng.randint(1, night)}", ""]))
        rows, kept = add_idle_runs(" ".join(words)), ()
        for count, row in enumerate(rows, 1):
            kept = select_deciding([*kept, row])
            for keys in ({"holds": True}, {"needs_time": True}):
                found, true = judge_job(kept, **keys), judge_job(rows[:count], **keys)
                assert (found.failure, found.held) == (true.failure, true.held), words[:count]


@pytest.mark.parametrize("seed", range(3))
def test_two_nodes_that_keep_only_the_deciding_rows_know_the_state(seed):
    rng = random.Random(seed)
    for _ in range(100):
        words, night = [], 1
        for kind in rng.choices(list(FIELDS), k=25):
            night += rng.random() < 0.2
            times = [f":{night}", f":{rng.randint(1, night)}", "", "+"]
            words.append(kind + rng.choice(times[:3] if FIELDS[kind][0] is Outcome.SKIPPED else times))
        rows, kept = make_rows(" ".join(words)), [(), ()]
        for count, row in enumerate(rows, 1):
            node = rng.randrange(2)
            kept[node] = select_deciding([*kept[node], row])
            both = sorted([*kept[0], *kept[1]], key=lambda each: each.order)
            for keys in ({"holds": True}, {"needs_time": True}):
                found, true = judge_job(both, **keys), judge_job(rows[:count], **keys)
                assert (found.failure, found.held) == (true.failure, true.held), words[:count]
