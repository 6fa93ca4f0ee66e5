"""New host names, an election without claims, and claims with local state stores, under seeded faults."""

import os

import pytest

from tests.fates.excused import SEEDS_IN_CI
from tests.fates.plan import Fault, JobSpec, Plan
from tests.fates.run import check_seed, run_plan

pytestmark = pytest.mark.slow

SETUPS = ("single-renamed", "both-renamed", "no-claims", "local-stores")
CASES = [(s, n) for s in SETUPS for n in range(int(os.environ.get("CRONSTABLE_FATE_SEEDS", SEEDS_IN_CI[s])))]


@pytest.mark.parametrize(("setup", "number"), CASES)
def test_the_promises_hold(setup, number):
    check_seed(setup, number)


@pytest.mark.parametrize(
    ("setup", "machines", "names", "claimed", "topology"),
    [
        ("single-renamed", "a", {"a", "a1", "a2"}, False, "single-node"),
        ("both-renamed", "ab", {"a", "b", "a1"}, True, "shared"),
        ("no-claims", "ab", {"a", "b"}, False, "shared"),
        ("local-stores", "ab", {"a", "b"}, True, "single-node"),
    ],
)
def test_the_daemons_run_in_the_named_setup(setup, machines, names, claimed, topology):
    faults = (Fault("stop", 12, 3), Fault("kill", 22, 12))
    evidence, _ = run_plan(Plan(setup, 0, machines, (JobSpec("tick", 10),), faults))
    assert {row.record.node for row in evidence.rows} == names
    assert {run.claimed for run in evidence.runs} == {claimed}
    assert any(text.startswith("state:") and topology in text for _, _, text in evidence.lives[0].lines)
