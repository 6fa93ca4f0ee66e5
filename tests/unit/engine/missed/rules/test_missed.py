"""The selection of missed runs from schedules, pauses and checkpoints."""

from datetime import UTC
from types import MappingProxyType
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions
from cronstable_daemon.engine.gate.rules.pauses import (
    PauseChange,
    PauseInterval,
    apply_change,
    drop_ended,
    encode_change,
    find_pause_start,
    replay,
)
from cronstable_daemon.engine.missed.rules.missed import (
    MAX_CATCH_UP_RUNS,
    Checkpoint,
    MissedPolicy,
    OnMissed,
    Window,
    compute_catch_up_delay,
    identify_schedule,
    list_superseded,
    plan_gap,
)
from cronstable_daemon.engine.occurrences.ranges import KnownOccurrences, Stretch, TimeRange, subtract

NOON = 1_800_000_000 - 1_800_000_000 % 86_400 + 12 * 3600
ONCE, ALL = MissedPolicy(OnMissed.RUN_ONCE), MissedPolicy(OnMissed.RUN_ALL)


def job(text: str = "* * * * *", name: str = "a", **raw: Any) -> Job:
    return Job(name, "true", Schedule.parse(text, job_name=name, zone=UTC), JobOptions(raw=MappingProxyType(raw)))


def plan(text, gap, policy, now=NOON, pauses=(), window=None):
    return plan_gap(job(text).schedule, [gap], pauses, policy, now, window)


def run(*args, **keys):
    return [at - NOON for at in plan(*args, **keys).run]


def test_run_once_selects_only_the_newest_occurrence() -> None:
    assert run("* * * * *", TimeRange(NOON - 36_000, NOON), ONCE) == [0]
    assert run("* * * * *", TimeRange(NOON, NOON), ONCE) == []
    assert run("* * * * *", TimeRange(NOON - 36_000, NOON), MissedPolicy()) == []


def test_run_all_selects_at_most_100_oldest_first() -> None:
    assert run("*/10 * * * *", TimeRange(NOON - 1800, NOON), ALL) == [-1200, -600, 0]
    found = plan("* * * * *", TimeRange(NOON - 36_000, NOON), ALL)
    assert (len(found.run), found.run[-1]) == (MAX_CATCH_UP_RUNS, NOON)
    assert found.missed == [Stretch(NOON - 35_940, NOON - 6000, 500)]
    assert plan("* * * * *", TimeRange(NOON - 60 * MAX_CATCH_UP_RUNS, NOON), ALL).missed == []


def test_occurrences_past_the_deadline_are_excluded() -> None:
    late = MissedPolicy(OnMissed.RUN_ALL, deadline=600.0)
    assert run("*/5 * * * *", TimeRange(NOON - 36_000, NOON), late, NOON + 10) == [-300, 0]
    assert run("*/5 * * * *", TimeRange(NOON - 36_000, NOON), late) == [-600, -300, 0]
    assert run("@daily", TimeRange(NOON - 864_000, NOON), MissedPolicy(OnMissed.RUN_ONCE, deadline=60.0)) == []


def test_pause_is_skipped_in_one_step() -> None:
    year = 365 * 86_400
    found = plan("* * * * * * *", TimeRange(NOON - year - 2, NOON), ALL, pauses=[TimeRange(NOON - year - 1, NOON - 6)])
    assert [at - NOON for at in found.run] == [-year - 1, -5, -4, -3, -2, -1, 0]
    assert (found.paused, found.missed) == ([Stretch(NOON - year, NOON - 6, year - 5)], [])
    assert run("* * * * *", TimeRange(NOON - 600, NOON), ONCE, pauses=[TimeRange(0, NOON)]) == []


def test_without_on_missed_the_window_picks_what_runs() -> None:
    gap = TimeRange(NOON - 600, NOON)
    assert run("* * * * *", gap, MissedPolicy(), window=Window(NOON - 120, 200)) == [-60, 0]
    assert run("* * * * *", gap, MissedPolicy(), window=Window(NOON - 120, 1)) == [0]


GAPS = st.lists(
    st.builds(lambda at, length: TimeRange(NOON + at, NOON + at + length), *[st.integers(0, 40)] * 2), max_size=4
)


@given(GAPS, GAPS, st.sampled_from([MissedPolicy(), ONCE, ALL, MissedPolicy(OnMissed.RUN_ALL, 30.0)]))
def test_every_occurrence_of_a_gap_gets_exactly_one_run_or_row(gaps, pauses, policy) -> None:
    schedule = job("*/3 * * * * * *").schedule
    found = plan_gap(schedule, gaps, pauses, policy, NOON + 80, None)
    planned = list(found.run)
    for stretch in (*found.paused, *found.missed):
        times = schedule.fires(stretch.first - 1, stretch.last, 100)
        assert (times[0], times[-1], len(times)) == (stretch.first, stretch.last, stretch.count)
        planned += times
    assert sorted(planned) == sorted({at for gap in gaps for at in schedule.fires(gap.after, gap.until, 100)})
    assert subtract(map(TimeRange.of, found.run), pauses) == [TimeRange.of(at) for at in found.run]


def test_a_second_gap_pushes_out_what_exceeds_the_limit() -> None:
    gap = TimeRange(NOON - 120, NOON)
    assert list_superseded([NOON - 600], plan("* * * * *", gap, ONCE), ONCE) == [NOON - 600]
    assert list_superseded(range(99), plan("* * * * *", gap, ALL), ALL) == [0]


def test_times_whose_rows_may_be_trimmed_are_not_open() -> None:
    rows = (TimeRange.of(50), TimeRange.of(70))
    assert KnownOccurrences(rows, rows).split(TimeRange(40, 90), None, is_proven=False) == (
        [TimeRange(40, 49), TimeRange(50, 69)],
        [TimeRange(70, 90)],
    )
    assert KnownOccurrences(rows, rows, 50.5).split(TimeRange(40, 90), None, is_proven=False) == (
        [TimeRange(50, 69)],
        [TimeRange(70, 90)],
    )
    assert KnownOccurrences(rows, rows, 50.5).find_open(TimeRange(10, 20), is_proven=False) == []
    assert KnownOccurrences(rows, rows, 50.5).find_open(TimeRange(10, 20), is_proven=True) == [TimeRange(10, 20)]


def test_a_checkpoint_of_another_schedule_or_from_the_future_is_ignored() -> None:
    one = job()
    checkpoint = Checkpoint(identify_schedule(one), NOON)
    assert checkpoint.get_through(Job("a", "false", one.schedule, one.options), NOON) == NOON
    assert checkpoint.get_through(job("*/2 * * * *"), NOON) is None
    assert checkpoint.get_through(one, NOON - 3600) is None


def test_an_unfinished_catch_up_is_stored_in_both_forms() -> None:
    for open_ in (Checkpoint("a", NOON, TimeRange(NOON - 600, NOON)), Checkpoint("a", NOON, backlog=(NOON - 60, NOON))):
        assert Checkpoint.decode(open_.encode(1.5)) == open_


KEYS = st.sampled_from(["definition", "through", "after", "until", "kind"])


@given(st.dictionaries(KEYS, st.none() | st.text() | st.integers()))
def test_checkpoint_decoding_never_raises(found: dict[str, Any]) -> None:
    checkpoint = Checkpoint.decode(found)
    assert checkpoint is None or Checkpoint.decode(checkpoint.encode(1.5)) == checkpoint


@given(st.text(), st.floats(0, 1e6))
def test_jitter_is_the_same_for_a_name_and_within_its_bound(name: str, jitter: float) -> None:
    assert 0 <= compute_catch_up_delay(name, jitter) <= jitter
    assert compute_catch_up_delay(name, jitter) == compute_catch_up_delay(name, jitter)


def test_jitter_spreads_jobs() -> None:
    found = sorted(compute_catch_up_delay(f"job-{number}", 100.0) for number in range(200))
    assert found[20] < 30
    assert found[-20] > 70


# -- pauses -----------------------------------------------------------------------------------------------------------


def test_resume_keeps_the_elapsed_part_of_a_pause() -> None:
    intervals = apply_change((), 100, PauseInterval(100, 1000, "tea"))
    intervals = apply_change(intervals, 400, None)
    assert intervals == (PauseInterval(100, 400, "tea"),)
    assert find_pause_start(intervals, 100) == 100
    assert find_pause_start(intervals, 399) == 100
    assert find_pause_start(intervals, 400) is None
    assert find_pause_start(intervals, 99) is None
    assert drop_ended(intervals, 399) == intervals
    assert drop_ended(intervals, 400) == ()


def test_a_second_pause_takes_the_place_of_the_first() -> None:
    intervals = apply_change(apply_change((), 100, PauseInterval(100, 1000)), 200, PauseInterval(200, 300))
    assert intervals == (PauseInterval(100, 200), PauseInterval(200, 300))
    assert find_pause_start(intervals, 500) is None


def test_replay_restores_the_same_intervals() -> None:
    intervals: tuple[PauseInterval, ...] = ()
    records = []
    for at, pause in [(10.0, PauseInterval(10, 99, "a", "ann", "api")), (20.0, None), (30.0, PauseInterval(30, 40))]:
        intervals = apply_change(intervals, at, pause)
        records.append(encode_change(PauseChange("", at, at, pause)))
    assert replay(records) == (30.0, intervals)
    assert replay([{"kind": "pause"}, {"at": "x"}, {"kind": "pause", "at": 5.0}]) == (5.0, ())
