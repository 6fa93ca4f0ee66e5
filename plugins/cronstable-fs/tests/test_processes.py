"""A stress test of real processes on one directory."""

import os
from pathlib import Path
from typing import Any

import pytest

OPERATIONS = 2500


@pytest.mark.slow
def test_four_competing_processes_never_overlap_terms(memory_path: Path, storm: Any) -> None:
    held_results = storm.run_workers([memory_path] * 4, OPERATIONS)
    storm.check_fences(held_results)
    wins = [held for held in held_results if held["kind"] == "win"]
    assert len(wins) > 100
    assert {win["who"][:2] for win in wins} == {"w0", "w1", "w2", "w3"}
    assert os.listdir(memory_path / "default" / "tmp") == []


@pytest.mark.parametrize(
    "planted",
    [
        [("win", 5, "a", 0, 1), ("win", 5, "b", 2, 3)],
        [("win", 5, "a", 0, 1), ("renew", 5, "b", 2, 3)],
        [("win", 5, "a", 0, 1), ("win", 6, "b", 2, 3), ("renew", 5, "a", 4, 5)],
        [("win", 6, "a", 0, 1), ("win", 5, "b", 2, 3)],
    ],
    ids=["a fence twice", "another's term", "an old term lives on", "fences go back"],
)
def test_stress_checker_detects_violations(storm: Any, planted: list[Any]) -> None:
    held_results = [dict(zip(("kind", "fence", "who", "sent", "got"), line, strict=True)) for line in planted]
    with pytest.raises(AssertionError):
        storm.check_fences(held_results)
