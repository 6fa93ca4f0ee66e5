"""The daemon's rules keep their invariants under every kind of fault."""

from collections import Counter
from collections.abc import Callable

import pytest

from cronstable.testing.sim import FLAVOURS, Fault, FaultType, Kind, Moment, Setup, simulate
from cronstable_daemon.simulator.faults import MOMENTS
from tests.sim_bugs import BUGS, Bug

Make = Callable[..., Setup]


@pytest.mark.slow
@pytest.mark.parametrize("backend", sorted(FLAVOURS))
def test_no_invariant_breaks_on_any_seed(backend: str, seeds: int, make_setup: Make) -> None:
    moments_hit: Counter[str] = Counter()
    takeovers = 0
    for seed in range(seeds):
        fine = seed % 4 == 3
        setup = make_setup(
            seed,
            backend=backend,
            nodes=(3, 2, 5, 3)[seed % 4],
            ttl=(15.0, 3.0, 6.0, 10.0)[(seed + seed // 4) % 4],
            ttls={1: 20.0} if seed % 5 == 4 else {},
            seconds=120.0 if fine else 240.0,
            run_seconds=(2.0, 8.0)[seed % 2],
            coarse=not fine,
        )
        result = simulate(setup)
        assert not result.violations, f"seed {seed}: {result.violations[0]}\n" + "\n".join(map(str, result.plan))
        assert result.counts.starts > 20
        moments_hit.update(result.counts.moments)
        takeovers += result.counts.terms - 1
    # Make sure that the faults really exercised the cluster.
    assert takeovers >= seeds
    assert len(moments_hit) >= len(MOMENTS) - 3, f"never struck: {sorted(set(MOMENTS) - set(moments_hit))}"


@pytest.mark.slow
@pytest.mark.parametrize("backend", sorted(FLAVOURS))
def test_without_faults_everything_is_started_on_time_by_one_leader(backend: str, make_setup: Make) -> None:
    result = simulate(make_setup(1, backend=backend, kinds=(), failing=0.0))
    counts = result.counts
    assert not result.violations
    assert (counts.terms, counts.duplicates, counts.late) == (1, 0, 0)
    assert counts.worst_lateness < 3.0
    # Occurrences before the log exists count as claimed, and the last seconds are not counted.
    assert counts.misses <= 3
    assert counts.starts == counts.claimed >= counts.due - counts.misses


def test_without_an_election_every_node_starts_every_job(make_setup: Make) -> None:
    one, three = (simulate(make_setup(1, backend="none", nodes=n, kinds=(), failing=0.0)) for n in (1, 3))
    assert one.counts.starts > 50
    # Each node skips different occurrences because of overlap.
    assert abs(three.counts.starts - 3 * one.counts.starts) < 20


@pytest.mark.slow
def test_repeated_kills_cause_no_duplicates_or_unexplained_misses(make_setup: Make) -> None:
    result = simulate(make_setup("kills", kinds=(Kind.KILL,), seconds=900.0, every=30.0, failing=0.0))
    assert not result.violations
    assert result.counts.terms > 5
    assert result.counts.duplicates == 0
    assert result.counts.misses <= 3


@pytest.mark.slow
def test_a_stop_right_after_the_first_of_several_spawns_loses_none_of_the_others(make_setup: Make) -> None:
    """A stopping node returns the claims that it has not spawned, and its successor starts them."""
    stops = tuple(Fault(57.0 + 60.0 * n, FaultType.STOPPED, 0, 5.0, Moment.STARTED) for n in range(9))
    result = simulate(make_setup("stops", seconds=600.0, plan=stops, failing=0.0))
    assert not result.violations
    assert result.counts.terms > 5
    assert result.counts.skips.get("claimed-not-started", 0) == 0


def test_a_leader_that_wakes_into_a_new_term_starts_nothing_with_the_old_fence(make_setup: Make) -> None:
    """Node 2 freezes during an append, and wins the lease again while it is still launching that append's claims."""
    bug = next(bug for bug in BUGS if bug.name == "no-margin")
    result = simulate(Bug("none", kinds=bug.kinds, nodes=bug.nodes, ttls=bug.ttls).configure(make_setup(5)))
    assert any("node-2" in line and "leads" in line and line.split()[0].startswith("165.0") for line in result.log)
    assert result.violations == ()


def test_a_time_that_a_fast_clock_has_skipped_runs_when_it_comes(make_setup: Make) -> None:
    step = (Fault(1.0, FaultType.STEPPED, 0, 12.0, value=100.0),)
    result = simulate(make_setup("fast", backend="none", nodes=1, seconds=200.0, plan=step, failing=0.0))
    assert result.counts.skips["late-resync"] > 0
    assert not result.violations
