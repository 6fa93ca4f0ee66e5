"""Months of simulation add up to years, in one process or in several."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from cronstable.testing.memory import MemoryLeaseStore
from cronstable.testing.sim import Setup
from cronstable_daemon.simulator.years import MONTH, run, split_into_months, sum_months
from tests.case_files import CASES

Make = Callable[..., Setup]
BACKENDS = ("filesystem", "etcd", "kubernetes")


class Broken(MemoryLeaseStore):
    """A store whose constructor exits the process."""

    def __init__(self, *args: object, **more: object) -> None:
        raise SystemExit(3)


def test_year_is_twelve_consecutive_months_with_own_seeds(make_setup: Make) -> None:
    setups = split_into_months(make_setup("s"), 1.0, BACKENDS)
    assert [setup.seed for setup in setups] == [f"s/{number}" for number in range(1, 13)]
    assert [setup.backend for setup in setups[:4]] == ["filesystem", "etcd", "kubernetes", "filesystem"]
    assert setups[1].start - setups[0].start == MONTH == setups[11].seconds
    assert sum(setup.seconds for setup in setups) == 365 * 86_400


def test_remainder_becomes_a_shorter_month(make_setup: Make) -> None:
    lengths = [setup.seconds / MONTH for setup in split_into_months(make_setup("s"), 0.125, ["etcd"])]
    assert lengths == [1.0, 0.5]


def test_short_duration_is_split_evenly_between_backends(make_setup: Make) -> None:
    lengths = [round(setup.seconds / MONTH, 6) for setup in split_into_months(make_setup("s"), 0.125, BACKENDS)]
    assert lengths == [0.5, 0.5, 0.5]


@pytest.mark.slow
def test_parallel_and_serial_results_are_equal(make_setup: Make) -> None:
    setups = [replace(setup, seconds=120.0) for setup in split_into_months(make_setup("p"), 0.25, BACKENDS)]
    alone = {month.setup.seed: (month.faults, month.counts, month.events) for month in run(setups)}
    shared = {month.setup.seed: (month.faults, month.counts, month.events) for month in run(setups, 2)}
    assert shared == alone
    assert len(alone) == 3
    counts, faults = sum_months(run(setups))
    assert counts.starts == sum(month_counts.starts for _, month_counts, _ in alone.values()) > 0
    assert faults == sum(number for number, _, _ in alone.values()) > 3


def test_failed_worker_is_an_error(make_setup: Make) -> None:
    setups = [replace(make_setup(seed), store=Broken, seconds=30.0) for seed in (1, 2)]
    with pytest.raises(RuntimeError, match="ended with 3"):
        list(run(setups, 2))


def test_sample_year_covers_every_policy() -> None:
    text = (CASES / "simulator" / "year.yaml").read_text()
    for policy in ("Forbid", "Queue", "Replace", "PreferLeader", "EveryNode", "rerun"):
        assert policy in text
