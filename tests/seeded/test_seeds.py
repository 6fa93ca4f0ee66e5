"""Every judge that holds for the plan of a seed accepts its run."""

import subprocess

import pytest

from tests.seeded.draw import draw_plan, draw_window
from tests.seeded.excused import COUNTED_SEEDS, SEEDS_IN_CI, WINDOWS_IN_CI, check_findings, choose_seeds
from tests.seeded.run import run_plan

QUICK = range(5)
FAILING = {
    261: "without claims, a kill as a newer run starts sends a permanent failure twice",
    611: "the judge does not see that a cancel has ended the retry of a node that was cut off",
    710: "under a wrong clock, an occurrence of a new job with run-all gets no run and no row",
    825: "a single daemon records the waiting occurrence of a renamed job as downtime",
    928: "without a state store, a restart forgets a dismissal, and a manual run only warns that it could not check",
}
"""The seeds of ``make endurance`` that fail today. Remove an entry when its cause is mended."""


def mark(seed):
    marks = [] if seed in QUICK else [pytest.mark.slow]
    if seed in COUNTED_SEEDS and seed not in SEEDS_IN_CI:
        marks.append(pytest.mark.release)
    if seed in FAILING:
        marks.append(pytest.mark.xfail(reason=FAILING[seed]))
    return pytest.param(seed, marks=marks)


@pytest.mark.parametrize("seed", [mark(seed) for seed in choose_seeds(COUNTED_SEEDS)])
def test_no_judge_finds_anything(seed):
    check_findings(seed, run_plan(draw_plan(seed))[1])


def list_with_window():
    for seed in choose_seeds(COUNTED_SEEDS):
        if draw_window(draw_plan(seed)) is not None:
            is_for_release = seed in COUNTED_SEEDS and seed not in WINDOWS_IN_CI
            yield pytest.param(seed, marks=[pytest.mark.release] if is_for_release else [])


@pytest.mark.slow
@pytest.mark.parametrize("seed", list(list_with_window()))
def test_no_judge_finds_anything_around_a_maintenance_window(seed):
    findings = [str(each) for each in run_plan(draw_window(draw_plan(seed)))[1] if not each.excuse]
    assert not findings, f"python -m tests.seeded --seeds {seed} --windows --verbose"


@pytest.mark.slow
def test_a_child_of_the_test_process_changes_no_timeline(caplog):
    def read_log():
        caplog.clear()
        run_plan(draw_plan(16))
        return [line for line in caplog.messages if line.startswith("job ") and "(run " in line]

    alone = read_log()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE):
        assert read_log() == alone != []
