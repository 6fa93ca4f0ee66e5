"""A test that runs only before a release names the tests that cover it in CI."""

import ast
from pathlib import Path


def is_mark(node, *names):
    return isinstance(node, ast.Attribute) and node.attr in names and ast.unparse(node.value) == "pytest.mark"


def is_left_out(marks):
    """Return True if a list of marks takes all cases of a test out of CI."""
    return any(is_mark(getattr(mark, "func", mark), "release", "endurance") for mark in marks)


def list_tests_in_ci(tree):
    for node in tree.body:
        is_marker = isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark"
        if is_marker and is_left_out(getattr(node.value, "elts", [node.value])):
            return []
    tests = (node for node in tree.body if getattr(node, "name", "").lower().startswith("test"))
    return [node.name for node in tests if not is_left_out(node.decorator_list)]


def runs_in_ci(cover, path, sources):
    """Return True if ``cover`` exists and CI runs it. It is FILE, FILE::TEST, or ::TEST for a test of ``path``."""
    file, _, name = cover.partition("::")
    tree = sources.get(Path(file) if file else path)
    tests = [] if tree is None else list_tests_in_ci(tree)
    return name in tests if name else bool(tests)


def test_each_release_check_names_tests_that_ci_runs(suite_sources):
    problems, count = [], 0
    for path, tree in suite_sources.items():
        marks = [node for node in ast.walk(tree) if is_mark(node, "release")]
        calls = [node for node in (ast.walk(tree) if marks else ()) if getattr(node, "func", None) in marks]
        if len(marks) > sum(bool(call.args) for call in calls):
            problems.append(f"{path}: a release mark names no test")
        for cover in (argument for call in calls for argument in call.args):
            count += 1
            if not runs_in_ci(ast.literal_eval(cover), path, suite_sources):
                problems.append(f"{path}:{cover.lineno}: CI runs no {ast.literal_eval(cover)}")
    assert problems == []
    assert count > 0
