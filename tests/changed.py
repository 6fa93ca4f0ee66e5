"""Prints the tests of the folders that have changed, for ``make quick``: ``python -m tests.changed [BASE]``.

Without BASE, the changes are the uncommitted ones, or else those of the last commit.
"""

import subprocess
import sys
from pathlib import Path

KINDS = ("unit", "scenarios", "integration")
OTHER_NAMES = {
    "builtin": "config",
    "dispatcher": "gate",
    "ending": "runs",
    "flow": "admission",
    "gossip": "leaseless",
    "process": "processes",
    "scope": "state",
}
"""The parts of the product that also have tests under another name."""


def run_git(*arguments):
    done = subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        sys.exit(done.returncode)
    return done.stdout.split("\0")[:-1]


def list_changes(base=None):
    files = run_git("diff", "-z", "--name-only", "--no-renames", base or "HEAD", "--")
    files += run_git("ls-files", "-z", "--others", "--exclude-standard")
    return files if files or base else run_git("show", "-z", "--name-only", "--no-renames", "--format=", "-m", "HEAD")


def find_named(name):
    """Return the folders and files of tests that are named after a part of the product."""
    names = {name, OTHER_NAMES.get(name, name)} - {"builtin"}
    patterns = [pattern for each in names for pattern in (f"{each}/", f"test_{each}.py")]
    return [path for kind in KINDS for pattern in patterns for path in Path("tests", kind).rglob(pattern)]


def find_tests(path):
    match path.with_suffix("").parts:
        case [*_, name] if name.startswith("test_") and path.suffix == ".py":
            return [path]
        case ["plugins", plugin, *_]:
            return [Path("plugins", plugin, "tests"), *find_named(plugin.removeprefix("cronstable-"))]
        case ["cronstable", "engine", name, *_] | ["cronstable" | "cronstable_builtin", name, *_]:
            return find_named(name)
        case ["tests", _, _, *_] if any(path.parent.glob("test_*.py")):
            return [path.parent]
        case [folder, *_] if folder in ("docs", "example") or path.suffix == ".md":
            return [Path("tests/architecture/test_docs.py"), Path("tests/architecture/test_links.py")]
    return []


def select_tests(files):
    found = {test for file in files for test in find_tests(Path(file)) if test.exists()}
    return sorted(str(test) for test in found if found.isdisjoint(test.parents))


if __name__ == "__main__":
    print(*select_tests(list_changes(*sys.argv[1:])))
