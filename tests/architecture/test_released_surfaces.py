"""Everything that a release made public still works, and each newer public name is documented.

``surfaces/`` has only the last release, which covers the older ones. Its file is never edited.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture import surface
from tests.architecture.surface import find_breaks, find_undocumented, parse_surface, read_surface
from tests.conftest import LAST_RELEASE

REMOVED = [
    "testing.clock.T",
    "testing.election_contract.T",
    "testing.faults.T",
    "testing.host.T",
    "testing.races.T",
    "testing.races.U",
]
"""Type variables that no page names. The kit's generic functions declare their own."""


@pytest.fixture(scope="module")
def frozen():
    (path,) = Path(__file__).with_name("surfaces").iterdir()
    assert path.stem == LAST_RELEASE
    return parse_surface(path.read_text())


def test_nothing_that_a_release_made_public_is_broken(frozen):
    assert sorted(find_breaks(frozen, read_surface())) == [f"{name}: removed" for name in REMOVED]


def test_each_new_name_is_documented_or_private(frozen, repo):
    reference = (repo / "docs/reference/plugin-api.md").read_text(encoding="utf-8")
    found = list(find_undocumented(frozen, read_surface(), reference))
    assert found == [], "make it private, or see 'Add a public name' in cronstable/plugin/README.md"


@pytest.mark.integration
def test_the_frozen_surface_is_that_of_its_commit(frozen, export_release):
    tree = export_release(LAST_RELEASE)
    environ = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, [tree, *tree.glob("plugins/*/src")]))}
    printed = subprocess.check_output([sys.executable, surface.__file__], env=environ, text=True)
    assert parse_surface(printed) == frozen


REFERENCE = """
Use `Fake.told`.
<!-- names: cronstable.api Old New Unlisted -->
### Old
    listed: int
    unlisted: int
The word prose is no member.
### New
**`async method(a) -> None`**
### Unlisted
<!-- end -->
<!-- other names -->
| `Tabled` | A row that every name gets. |
<!-- end -->
## Versions
`New`, `Old.listed`, `.prose`, `.method`, `Tabled`, `Fake.told`, `.silent`, `Other.unlisted`
"""


@pytest.mark.parametrize(
    ("name", "finding"),
    [
        ("api.Old.listed", None),
        ("api.New.method", None),
        ("api.Reason.NEW_CODE", None),
        ("testing.kit.Fake.told", None),
        ("api.Unlisted", "not listed under Versions"),
        ("api.Old.unlisted", "not listed under Versions"),
        ("api.Old.prose", "not described"),
        ("api.Old.method", "not described"),
        ("api.New.helper", "not described"),
        ("api.Tabled", "not described"),
        ("testing.kit.Fake.silent", "not described"),
    ],
)
def test_a_new_name_must_be_described_and_listed(name, finding):
    old = dict.fromkeys(["api.Old", "api.Reason", "testing.kit.Fake"], "value")
    new = old | {"api.New": "value", name: "value"}
    assert list(find_undocumented(old, new, REFERENCE)) == ([f"{name}: {finding}"] if finding else [])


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
