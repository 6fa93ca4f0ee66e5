"""The last run of a job is independent of skips and of the order in which records arrive."""

import random
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.model.job_state import judge_job
from cronstable.model.results import LastRun, update_last_run
from cronstable.model.runs import Outcome, RunKey, RunRecord


def row(at: float, outcome: Outcome, run_id: str | None = None) -> RunRecord:
    key = RunKey("" if outcome is Outcome.SKIPPED else run_id or f"run-{at}", "a", None)
    return RunRecord(key, outcome, None, None, at, None)


ROWS = st.lists(
    st.builds(row, st.integers(0, 10**6).map(float), st.sampled_from(Outcome)),
    max_size=40,
    unique_by=lambda one: one.finished_at,
)


@given(rows=ROWS, order=st.randoms(use_true_random=False))
def test_newest_run_wins_in_any_order(rows: list[RunRecord], order: random.Random) -> None:
    runs = sorted((one for one in rows if one.outcome is not Outcome.SKIPPED), key=lambda one: one.finished_at)
    judged = [one for one in runs if one.outcome in (Outcome.SUCCESS, Outcome.FAILURE)]
    expected = LastRun(runs[-1], judged[-1] if judged else None) if runs else None
    shuffled = list(rows)
    order.shuffle(shuffled)
    assert update_last_run(None, rows) == expected
    assert update_last_run(update_last_run(None, shuffled[::2]), shuffled[1::2]) == expected
    assert expected is None or expected.failing is (bool(judged) and judged[-1].outcome is Outcome.FAILURE)


@given(rows=ROWS, skips=st.lists(st.integers(0, 2 * 10**6), max_size=40))
def test_skips_change_nothing(rows: list[RunRecord], skips: list[int]) -> None:
    known = update_last_run(None, rows)
    assert update_last_run(known, [row(at, Outcome.SKIPPED) for at in skips]) is known


def test_cancelled_and_unknown_runs_do_not_change_failing() -> None:
    known = update_last_run(None, [row(1, Outcome.FAILURE), row(2, Outcome.CANCELLED), row(3, Outcome.UNKNOWN)])
    assert known is not None
    assert known.run.outcome is Outcome.UNKNOWN
    assert known.failing
    assert not LastRun(row(1, Outcome.CANCELLED), None).failing


def test_late_record_does_not_replace_a_newer_run() -> None:
    before = update_last_run(None, [row(7200, Outcome.FAILURE)])
    assert update_last_run(before, [row(3600, Outcome.SUCCESS)]) is before


def test_real_outcome_wins_over_unknown() -> None:
    reported, guessed = row(10, Outcome.FAILURE, "x"), row(50, Outcome.UNKNOWN, "x")
    assert update_last_run(update_last_run(None, [reported]), [guessed]) == LastRun(reported, reported)
    assert update_last_run(update_last_run(None, [guessed]), [reported]) == LastRun(reported, reported)


@pytest.mark.parametrize(
    ("began", "others", "expected"),
    [
        (10, [(20, Outcome.SUCCESS)], Outcome.SUCCESS),
        (10, [(5, Outcome.SUCCESS)], Outcome.UNKNOWN),
        (None, [(20, Outcome.SUCCESS)], Outcome.UNKNOWN),
        (10, [(20, Outcome.SUCCESS), (30, Outcome.CANCELLED)], Outcome.CANCELLED),
        (10, [(20, Outcome.FAILURE), (30, Outcome.SUCCESS)], Outcome.SUCCESS),
        (10, [(20, Outcome.SUCCESS), *((30 + n, Outcome.SKIPPED) for n in range(30))], Outcome.SUCCESS),
    ],
)
def test_an_interruption_that_is_noticed_late_gives_way_to_the_runs_after_it(began, others, expected):
    rows = [replace(row(at + 1, how), started_at=None if how is Outcome.SKIPPED else at) for at, how in others]
    rows.append(replace(row(100, Outcome.UNKNOWN), started_at=began, fail_reason="interrupted"))
    assert getattr(judge_job(rows, holds=True).held, "outcome", Outcome.SUCCESS) is expected
