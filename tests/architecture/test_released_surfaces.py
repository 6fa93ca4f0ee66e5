"""Each Python name that the manual of the last release documents still works, unless the changelog removes it.

``surfaces/`` has those names. Its file is never edited.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture import surface
from tests.architecture.surface import find_breaks, keep_documented, parse_surface, read_surface
from tests.conftest import LAST_RELEASE

REMOVED = ""
"""The names that are gone, separated by blanks. The changelog names their successors."""
CHANGED_CALLS = []
"""The names whose arguments have changed, so that an old call can fail."""


@pytest.fixture(scope="module")
def frozen():
    (path,) = Path(__file__).with_name("surfaces").iterdir()
    assert path.stem == LAST_RELEASE
    return parse_surface(path.read_text())


def test_nothing_that_a_release_has_documented_is_broken(frozen):
    breaks = [line.split(": ") for line in find_breaks(frozen, read_surface())]
    removed = {name for name, what in breaks if what == "removed"}
    assert {name for name in removed if name.rpartition(".")[0] not in removed} == set(REMOVED.split())
    assert {name for name, _ in breaks} - removed == set(CHANGED_CALLS)


@pytest.mark.integration
def test_the_frozen_surface_is_that_of_its_commit(frozen, export_release):
    tree = export_release(LAST_RELEASE)
    environ = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, [tree, *tree.glob("plugins/*/src")]))}
    printed = subprocess.check_output([sys.executable, surface.__file__, tree], env=environ, text=True)
    assert parse_surface(printed) == frozen


PAGE = """
Use `Fake.told`. The word prose is no name.
### Entry
```python
listed: int
```
"""


@pytest.mark.parametrize(
    ("name", "text", "is_kept"),
    [
        ("kit.Fake.told", "value", True),
        ("kit.Fake.__call__", "(self)", True),
        ("kit.Fake.silent", "value", False),
        ("kit.Fake.silent", "required (self)", True),
        ("api.Entry.MEMBER", "= 'member'", True),
        ("api.Entry.listed", "value", True),
        ("api.Entry.prose", "value", False),
        ("api.Hidden.listed", "value", False),
        ("api.helper", "()", False),
    ],
)
def test_a_name_is_documented_if_the_code_of_a_page_has_it(name, text, is_kept):
    classes = dict.fromkeys(["kit.Fake", "api.Entry", "api.Hidden"], "value")
    assert (name in keep_documented(classes | {name: text}, [PAGE])) == is_kept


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
