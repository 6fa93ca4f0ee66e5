"""Checks the turns, ratios and verdicts of `make compare`, with invented figures."""

import importlib
import sys
from dataclasses import replace

import pytest


@pytest.fixture
def compare(monkeypatch, repo):
    monkeypatch.syspath_prepend(repo / "benchmarks")
    return importlib.import_module("compare")


@pytest.fixture
def run(compare, monkeypatch):
    """A function that runs the command. ``figure(side)`` gives the value of all columns in one turn."""
    build_scenario = compare.bench.build_scenario

    def run(figure):
        def build_invented(name, options):
            scenario = build_scenario(name, options)
            return replace(scenario, measure=lambda case: (figure(case.program),) * len(scenario.columns))

        monkeypatch.setattr(compare.bench, "build_scenario", build_invented)
        monkeypatch.setattr(sys, "argv", ["compare.py", "HEAD", sys.executable, "--rounds", "3"])
        return compare.main()

    monkeypatch.setattr(compare.Server, "find", lambda name: name)
    monkeypatch.setattr(compare.bench, "_find_program", str)
    monkeypatch.setattr(compare, "unpack", lambda commit, tree: None)
    monkeypatch.setattr(compare, "install", lambda python, tree, prefix: "new" if tree == compare.REPO else "old")
    return run


@pytest.mark.parametrize(
    ("old", "new", "ratio", "verdict", "blocks"),
    [
        (5.0, 6.0, "1.20", "", False),
        (5.0, 6.1, "1.22", "**above 1.2**", True),
        (6.0, 3.0, "0.50", "", False),
        (0.01, 0.05, "5.00", "within the noise", False),
        (0.01, 3.0, "300.00", "**above 1.2**", True),
        (0.0, 0.0, "1.00", "", False),
        (0.0, 0.01, "inf", "within the noise", False),
        (0.0, 3.0, "inf", "**above 1.2**", True),
    ],
)
def test_a_ratio_above_the_limit_blocks_unless_the_difference_is_noise(compare, old, new, ratio, verdict, blocks):
    row = compare.judge("CPU", old, new, noise=0.1)
    assert (row.cells[3:], row.blocks) == ((ratio, verdict), blocks)


def test_only_the_chosen_columns_are_compared(compare):
    (row,) = compare.list_rows("site", ("Rows", "CPU"), {"CPU": 0.1}, old=(1, 2.0), new=(9, 1.0))
    assert row.cells == ("site: CPU", "2.00", "1.00", "0.50", "")


@pytest.mark.parametrize(("new", "ratio", "code"), [(110.0, "1.10", 0), (150.0, "1.50", 1)])
def test_the_programs_take_turns_and_their_medians_decide(run, capsys, new, ratio, code):
    turns = []

    def figure(side):
        turns.append(side)
        if len(turns) == 2:
            return 9000.0  # The median ignores one disturbed turn.
        return {"old": 100.0, "new": new}[side]

    assert run(figure) == code
    assert turns == ["old", "new"] * 21
    assert capsys.readouterr().out.count(f"| 100 | {new:.0f} | {ratio} |") == 19


@pytest.mark.parametrize("failing", ["old", "new"])
def test_a_failed_measurement_fails_the_command(compare, run, capsys, failing):
    def figure(side):
        if side == failing:
            raise compare.bench.MeasurementFailed("no leader")
        return 1.0

    assert run(figure) == 1
    assert "| no leader |" in capsys.readouterr().out


@pytest.mark.parametrize("commit", ["", "no-such-commit"])
def test_an_unknown_commit_is_refused(compare, tmp_path, commit):
    with pytest.raises(SystemExit, match="is not a commit"):
        compare.unpack(commit, tmp_path / "source")
