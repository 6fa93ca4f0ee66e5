"""Prints the tests that cover the changed files, for ``make quick``: ``python -m tests.changed [BASE]``.

Without BASE, the changes are the uncommitted ones, or else those of the last commit.
"""

import subprocess
import sys
from collections import Counter
from pathlib import Path

from tests.covering import is_source, read_map

FOLDER_TESTS = 4
"""The number of test files for a source file that the map lacks."""
SURFACES = [Path("tests/architecture/test_public_surface.py"), Path("tests/architecture/test_released_surfaces.py")]
"""The checks of the public names, for the folders that define most of them."""
DOCS = [Path("tests/architecture/test_docs.py"), Path("tests/architecture/test_links.py")]


def run_git(*arguments):
    done = subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        sys.exit(done.returncode)
    return done.stdout.split("\0")[:-1]


def list_changes(base=None):
    files = run_git("diff", "-z", "--name-only", "--no-renames", base or "HEAD", "--")
    files += run_git("ls-files", "-z", "--others", "--exclude-standard")
    return files if files or base else run_git("show", "-z", "--name-only", "--no-renames", "--format=", "-m", "HEAD")


def find_covering(path, covering):
    """Return the tests of a source file. One that is new, or has no function, gets the commonest of its folder."""
    if str(path) in covering:
        return covering[str(path)]
    for folder in path.parents:
        counts = Counter(test for source, tests in covering.items() if folder in Path(source).parents for test in tests)
        if counts:
            return [test for test, _ in counts.most_common(FOLDER_TESTS)]
    return []


def find_tests(path, covering):
    match path.with_suffix("").parts:
        case [*_, name] if name.startswith("test_") and path.suffix == ".py":
            return [path]
        case ["packaging", "ansible", *_]:
            return [Path("tests/packaging/test_role.py")]
        case [folder, *_] if folder in ("docs", "example") or path.suffix == ".md":
            return DOCS
        case ["cronstable", "api" | "cluster" | "leadership" | "model" | "plugin" | "testing", *_]:
            return [*find_covering(path, covering), *SURFACES]
        case _ if is_source(str(path)):
            return find_covering(path, covering)
        case ["tests" | "plugins", _, _, *_] if any(path.parent.glob("test_*.py")):
            return [path.parent]
    return []


def select_tests(files, covering):
    found = {Path(test) for file in files for test in find_tests(Path(file), covering)}
    return sorted(str(test) for test in found if test.exists() and found.isdisjoint(test.parents))


if __name__ == "__main__":
    print(*select_tests(list_changes(*sys.argv[1:]), read_map()))
