"""The simulator finds every planted protocol bug."""

import os
from collections.abc import Callable

import pytest

from cronstable.election.rules import lease
from cronstable.testing.sim import Setup, simulate
from cronstable_daemon.engine.claims.rules import log as claim_log
from cronstable_daemon.engine.claims.rules import reading
from tests.sim_bugs import BUGS, Bug

MAX_SEEDS = 2000
"""Seeds within which each bug has to be found."""
KNOWN_SEEDS = {
    "deadline-from-the-answer": 170,
    "no-margin": 16,
    "takeover-by-wall-clock": 13,
    "taken-counts-as-mine": 106,
    "keeps-what-was-decided-since": 15,
    "unknown-counts-as-lost": 5,
    "fenced-counts-as-won": 3,
    "carries-its-old-fence": 82,
    "fence-by-the-clock": 61,
    "store-fence-dies-with-the-lease": 19,
    "store-says-won-for-taken": 3,
    "rerun-with-the-same-number": 7,
}
"""A seed that is known to find each bug. It is tried first, only to save time."""


def seeds_for(bug: Bug) -> range:
    if "CRONSTABLE_SIM_SEEDS" in os.environ:
        return range(MAX_SEEDS)
    first = KNOWN_SEEDS.get(bug.name, 0)
    return range(first, first + MAX_SEEDS)


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_the_simulator_finds(bug: Bug, make_setup: Callable[..., Setup]) -> None:
    with bug.expose(), bug.plant():
        found = next(
            (result for seed in seeds_for(bug) if (result := simulate(bug.configure(make_setup(seed)))).violations),
            None,
        )
    assert found is not None
    with bug.expose():
        clean = simulate(Bug("none", kinds=bug.kinds, nodes=bug.nodes, ttls=bug.ttls).configure(found.setup))
    assert not clean.violations, "the violation also occurs without the bug"


def test_planting_restores_the_real_functions(make_setup: Callable[..., Setup]) -> None:
    before = lease.step, lease.is_leader, claim_log.step, reading.handle_span
    for bug in BUGS:
        with bug.plant():
            pass
    assert (lease.step, lease.is_leader, claim_log.step, reading.handle_span) == before


def test_there_are_twenty_bugs_with_unique_names() -> None:
    assert len({bug.name for bug in BUGS}) == len(BUGS) >= 20
