"""Everything that a release made public still works. The files in ``surfaces/`` are never edited."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture import surface
from tests.architecture.surface import find_breaks, parse_surface, read_surface
from tests.conftest import RELEASES


def read_frozen(version):
    return parse_surface((Path(__file__).with_name("surfaces") / f"{version}.txt").read_text())


@pytest.mark.parametrize("version", RELEASES)
def test_nothing_that_a_release_made_public_is_broken(version):
    assert list(find_breaks(read_frozen(version), read_surface())) == []


@pytest.mark.integration
@pytest.mark.parametrize("version", RELEASES)
def test_a_frozen_surface_is_that_of_its_commit(version, export_release):
    tree = export_release(version)
    environ = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, [tree, *tree.glob("plugins/*/src")]))}
    printed = subprocess.check_output([sys.executable, surface.__file__], env=environ, text=True)
    assert parse_surface(printed) == read_frozen(version)


def test_the_check_finds_what_2_2_broke():
    assert list(find_breaks(read_frozen("2.1.0"), read_frozen("2.2.0"))) == [
        "cluster.ClusterManager: lost the argument job_set_id",
        "cluster.ClusterManager: now requires the argument current",
        "cluster.ClusterManager.wanted: removed",
    ]


@pytest.mark.parametrize(
    ("before", "after", "finding"),
    [
        ("(a)", "(a, b=..., *, c=...)", None),
        ("(a)", "(a=...)", None),
        ("(*, a, b)", "(b, a)", None),
        ("(*args)", "(*rest, **keys)", None),
        ("required (self)", "(self)", None),
        (None, "(self, a)", None),
        ("value", None, "removed"),
        ("(a, b=...)", "(a)", "lost the argument b"),
        ("(**keys)", "()", "lost the argument **keys"),
        ("(a)", "(a, *, b)", "now requires the argument b"),
        ("(a=...)", "(a)", "now requires the argument a"),
        ("(a=...)", "(b=..., a=...)", "moved the argument a"),
        ("(a)", "(*, a)", "moved the argument a"),
        ("(a)", "(a, /)", "no longer takes a by name"),
        ("(a)", "async (a)", "changed from (a) to async (a)"),
        ("value", "(self)", "changed from value to (self)"),
        ("= 'x'", "= 'y'", "changed from = 'x' to = 'y'"),
        (None, "required (self)", "implementations must now define it"),
        ("(self)", "required (self)", "implementations must now define it"),
    ],
)
def test_only_a_change_that_can_break_a_program_is_found(before, after, finding):
    old, new = ({"C": "value"} | ({"C.m": text} if text else {}) for text in (before, after))
    assert list(find_breaks(old, new)) == ([f"C.m: {finding}"] if finding else [])
