"""Every judge that holds for the plan of a seed accepts its run."""

import pytest

from tests.seeded.draw import draw_plan
from tests.seeded.excused import SEEDS_IN_CI, check_findings, choose_seeds
from tests.seeded.run import run_plan

QUICK = range(5)
SEEDS = [pytest.param(seed, marks=() if seed in QUICK else pytest.mark.slow) for seed in choose_seeds(SEEDS_IN_CI)]


@pytest.mark.parametrize("seed", SEEDS)
def test_no_judge_finds_anything(seed):
    check_findings(seed, run_plan(draw_plan(seed))[1])
