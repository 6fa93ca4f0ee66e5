"""Prints the tests of the folders that have changed, for ``make quick``: ``python -m tests.changed [BASE]``.

Without BASE, the changes are the uncommitted ones, or else those of the last commit.
"""

import subprocess
import sys
from pathlib import Path

KINDS = ("unit", "scenarios", "integration")
RELATED = {
    "api": ["architecture/test_public_surface.py"],
    "assembly": ["scenarios/daemon"],
    "builtin": ["unit/config"],
    "check_ins": ["scenarios/reporting"],
    "cluster": ["unit/test_facades.py"],
    "control": ["scenarios/access"],
    "cron": ["scenarios/schedule"],
    "dispatcher": ["scenarios/gate", "scenarios/stories"],
    "ending": ["scenarios/recovery", "scenarios/retry", "scenarios/runs"],
    "flow": ["scenarios/admission"],
    "gate": ["scenarios/control"],
    "gossip": ["scenarios/leaseless"],
    "heartbeat": ["scenarios/reporting"],
    "leadership": ["unit/election", "unit/test_facades.py"],
    "lifecycle": ["scenarios/daemon"],
    "messages": ["scenarios/reporting"],
    "model": ["scenarios/audit/test_one_state.py"],
    "monitors": ["scenarios/week"],
    "process": ["scenarios/runs"],
    "repairs": ["scenarios/audit"],
    "reporting": ["scenarios/audit/test_one_state.py", "scenarios/recovery"],
    "scope": ["scenarios/state", "unit/engine/state"],
    "statsd": ["scenarios/daemon/test_observers.py"],
    "web": ["scenarios/access"],
}
"""The tests that cover a part of the product, but are named after another."""
STORIES = Path("tests/scenarios/stories")
"""The scenarios for a part of the engine that has none of its own."""
SURFACE = Path("tests/architecture/test_released_surfaces.py")
"""The check of the public names, for the folders that define most of them."""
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


def find_named(name):
    """Return the folders and files of tests that are named after a part of the product, and the related ones."""
    # tests/unit/builtin mirrors cronstable_daemon/builtin, and not cronstable/builtin.
    patterns = [] if name == "builtin" else [f"{name}/", f"test_{name}.py"]
    named = [path for kind in KINDS for pattern in patterns for path in Path("tests", kind).rglob(pattern)]
    return named + [Path("tests", path) for path in RELATED.get(name, ())]


def find_tests(path):
    match path.with_suffix("").parts:
        case [*_, name] if name.startswith("test_") and path.suffix == ".py":
            return [path]
        case ["packaging", "ansible", *_]:
            return [Path("tests/packaging/test_role.py")]
        case [folder, *_] if folder in ("docs", "example") or path.suffix == ".md":
            return DOCS
        case ["plugins", plugin, *_]:
            return [Path("plugins", plugin, "tests"), *find_named(plugin.removeprefix("cronstable-"))]
        case ["cronstable_daemon", "engine", name, *_]:
            tests = find_named(name)
            return tests if any("scenarios" in test.parts for test in tests) else [*tests, STORIES]
        case ["cronstable", "api" | "cluster" | "leadership" | "model" | "plugin" | "testing" as name, *_]:
            return [*find_named(name), SURFACE]
        case ["cronstable_daemon", "builtin" | "features", name, *_]:
            return find_named(name)
        case ["cronstable" | "cronstable_daemon", name, *_]:
            return find_named(name)
        case ["tests", _, _, *_] if any(path.parent.glob("test_*.py")):
            return [path.parent]
    return []


def select_tests(files):
    found = {test for file in files for test in find_tests(Path(file)) if test.exists()}
    return sorted(str(test) for test in found if found.isdisjoint(test.parents))


if __name__ == "__main__":
    print(*select_tests(list_changes(*sys.argv[1:])))
