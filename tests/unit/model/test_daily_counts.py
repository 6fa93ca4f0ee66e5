"""Outcome counts per quarter of an hour: placement, size limit and completeness."""

from collections import Counter
from dataclasses import dataclass, field

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cronstable.model.clock import Instant
from cronstable.model.daily_counts import COUNTED, QUARTER, QUARTERS, Day, to_quarter
from cronstable.model.runs import Outcome, RunKey, RunRecord

NOON = 1_800_000_000.0
HOUR = 3600.0


def row(at: float, outcome: Outcome = Outcome.SUCCESS) -> RunRecord:
    return RunRecord(RunKey("r", "a", None), outcome, None, None, at, None)


def read_counts(day: Day, now: Instant) -> dict[int, Counter[Outcome]]:
    return {
        start // QUARTER: Counter({o: n for o, n in zip(COUNTED, counts, strict=True) if n})
        for start, counts in day.quarters(now.wall)
    }


@dataclass
class Model:
    """A reference model with every finished run and a clock that can jump."""

    now: Instant = field(default_factory=lambda: Instant(NOON, 50.0))
    ends: list[tuple[int, Outcome]] = field(default_factory=list)
    day: Day = field(init=False)

    def __post_init__(self) -> None:
        self.day = Day(self.now)

    def move(self, passes: float, steps: float = 0.0) -> None:
        self.now = Instant(self.now.wall + passes + steps, self.now.boot + passes)

    def end(self, outcome: Outcome = Outcome.SUCCESS, ago: float = 0.0) -> None:
        current = to_quarter(self.now.wall)
        self.ends = [end if end[0] <= current else (current, end[1]) for end in self.ends]
        self.ends.append((min(to_quarter(self.now.wall - ago), current), outcome))
        self.day = self.day.counting(row(self.now.wall - ago, outcome), self.now)

    def seen(self) -> dict[int, Counter[Outcome]]:
        current, found = to_quarter(self.now.wall), dict[int, Counter[Outcome]]()
        for at, outcome in self.ends:
            if min(at, current) > current - QUARTERS:
                found.setdefault(min(at, current), Counter())[outcome] += 1
        return found


MOVES = st.lists(
    st.tuples(
        st.sampled_from((0.0, 1.0, 60.0, 899.0, HOUR, 5 * HOUR, 30 * HOUR)),
        st.sampled_from((0.0, 0.0, 0.0, -1.0, -HOUR, -26 * HOUR, HOUR, 26 * HOUR, 1e7, -1e7)),
        st.sampled_from(Outcome),
        st.integers(0, 10),
    ),
    max_size=25,
)


@pytest.mark.slow
@given(moves=MOVES)
@example(moves=[(899.0, step, Outcome.SUCCESS, 10) for step in (0.0, 0.0, 0.0, 0.0, 0.0, 1e7, 0.0, -1e7, 0.0, HOUR)])
def test_counts_stay_bounded_and_correct_under_clock_jumps(
    moves: list[tuple[float, float, Outcome, int]],
) -> None:
    model = Model()
    for passes, steps, outcome, ends in moves:
        model.move(passes, steps)
        for _ in range(ends):
            model.end(outcome)
            model.move(QUARTER / 2)
        day, now = model.day, model.now
        since, seen, expected = day.since(now), read_counts(day, now), model.seen()
        assert len(day.packed) <= QUARTERS * 14
        assert since <= now.wall
        assert all(to_quarter(now.wall) - QUARTERS < at <= to_quarter(now.wall) for at in seen)
        for at, counts in seen.items():
            assert counts <= expected[at]
        for at, counts in expected.items():
            assert at * QUARTER < since or seen[at] == counts


@given(ends=st.lists(st.tuples(st.floats(0.0, 3 * HOUR), st.sampled_from(Outcome)), max_size=100))
def test_counts_are_complete_if_the_clock_never_goes_back(
    ends: list[tuple[float, Outcome]],
) -> None:
    model = Model()
    for passes, outcome in ends:
        model.move(passes)
        model.end(outcome)
        assert read_counts(model.day, model.now) == model.seen()
        begins = (to_quarter(model.now.wall) - QUARTERS + 1) * QUARTER
        assert model.day.since(model.now) <= max(NOON, begins)


def test_a_job_of_every_minute_shows_24_hours_and_a_failure_at_night() -> None:
    model = Model()
    for minute in range(3 * 24 * 60):
        model.end(Outcome.FAILURE if minute == 3 * 24 * 60 - 600 else Outcome.SUCCESS)
        model.move(60.0)
    seen = read_counts(model.day, model.now)
    assert sum(sum(counts.values()) for counts in seen.values()) in range(1425, 1441)
    assert [counts[Outcome.FAILURE] for counts in seen.values()].count(1) == 1
    assert model.day.since(model.now) == (to_quarter(model.now.wall) - QUARTERS) * QUARTER


def test_hours_that_the_clock_jumps_over_are_known_to_be_empty() -> None:
    model = Model()
    model.end(Outcome.FAILURE)
    model.move(60.0, steps=10 * HOUR)
    model.end()
    assert model.day.since(model.now) == NOON
    assert list(read_counts(model.day, model.now)) == [to_quarter(NOON), to_quarter(NOON + 10 * HOUR + 60)]


def test_future_counts_move_to_the_current_quarter() -> None:
    model = Model()
    model.move(HOUR)
    model.end(Outcome.FAILURE)
    model.move(60.0, steps=-6 * HOUR)
    assert read_counts(model.day, model.now) == {to_quarter(model.now.wall): Counter({Outcome.FAILURE: 1})}
    # Counting began 61 minutes ago by the boot clock.
    assert model.day.since(model.now) == model.now.wall - HOUR - 60
    model.end()
    assert read_counts(model.day, model.now) == {
        to_quarter(model.now.wall): Counter({Outcome.FAILURE: 1, Outcome.SUCCESS: 1})
    }


def test_dropped_quarters_are_not_reported_as_complete() -> None:
    model = Model()
    for _ in range(QUARTERS):
        model.end()
        model.move(QUARTER)
    model.move(0.0, steps=1e7)
    model.end()
    model.move(0.0, steps=-1e7)
    assert model.day.since(model.now) == NOON + QUARTER
    assert min(read_counts(model.day, model.now)) == to_quarter(NOON) + 1


def test_late_record_counts_at_its_finish_time() -> None:
    model = Model()
    model.move(10 * HOUR)
    model.end()
    model.end(Outcome.CANCELLED, ago=3 * HOUR)
    assert read_counts(model.day, model.now) == model.seen()


def test_history_extends_the_counted_period_once() -> None:
    now = Instant(NOON + 60, 110.0)
    day = Day(Instant(NOON, 50.0)).counting(row(NOON + 30), now)
    rows = [row(NOON - 30 * HOUR), row(NOON - HOUR, Outcome.FAILURE), row(NOON - HOUR), row(NOON + 30)]
    recalled = day.recalling(rows, now)
    assert read_counts(recalled, now) == {
        to_quarter(NOON - HOUR): Counter({Outcome.FAILURE: 1, Outcome.SUCCESS: 1}),
        to_quarter(NOON): Counter({Outcome.SUCCESS: 1}),
    }
    assert recalled.since(now) == NOON - 30 * HOUR
    assert recalled.recalling([row(NOON - 40 * HOUR)], now) is recalled
    assert day.recalling([row(NOON + 10)], now) is day


@pytest.mark.slow
@given(st.lists(st.floats(-40 * HOUR, 2 * HOUR), max_size=200), st.floats(0.0, 30 * HOUR))
def test_history_within_the_counted_period_counts_once(ends: list[float], passes: float) -> None:
    now = Instant(NOON + passes, 50.0 + passes)
    day = Day(Instant(NOON, 50.0)).recalling([row(NOON + end) for end in ends], now)
    before = [NOON + end for end in ends if NOON + end < NOON]
    first = to_quarter(now.wall) - QUARTERS
    expected = Counter(to_quarter(at) for at in before if to_quarter(at) > first)
    assert {at: sum(counts.values()) for at, counts in read_counts(day, now).items()} == expected
    assert day.since(now) >= min(before, default=NOON)


@pytest.mark.parametrize("at", [float("nan"), float("inf"), -float("inf"), 1e300, -1e300])
def test_extreme_timestamps_are_tolerated(at: float) -> None:
    now = Instant(NOON, 50.0)
    day = Day(now).counting(row(at), now).recalling([row(at)], now)
    assert sum(sum(counts) for _, counts in day.quarters(NOON)) <= 1
    assert 0 <= day.since(now) <= NOON


def test_a_count_stops_at_its_limit() -> None:
    now = Instant(NOON, 50.0)
    day = Day(now)
    for _ in range(70_000):
        day = day.counting(row(NOON), now)
    assert list(day.quarters(NOON)) == [(int(NOON), (65_535, 0, 0, 0, 0))]
