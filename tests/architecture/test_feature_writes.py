"""Checks that no feature writes a field of the core.

A written field is the core's if no class of a feature declares it, or if it is reached through a name that is annotated
with a class of the host. The check does not follow a collection that was first assigned to a variable.
"""

import ast

import pytest

MUTATORS = {
    *("add", "append", "appendleft", "extend", "insert", "set", "setdefault", "update", "sort", "reverse"),
    *("clear", "discard", "pop", "popitem", "popleft", "remove", "difference_update", "intersection_update"),
}
CORE = ("cronstable.", "cronstable_daemon.engine.", "cronstable_daemon.lifecycle.")
FILLED_BY_FEATURES = "SnapshotFields"


def find_written_fields(tree):
    """Yield each attribute that is assigned or deleted, or whose collection is changed."""
    for node in ast.walk(tree):
        if isinstance(getattr(node, "ctx", None), ast.Store | ast.Del):
            target = node
        elif isinstance(node, ast.Attribute) and node.attr in MUTATORS:
            target = node.value
        else:
            continue
        while isinstance(target, ast.Subscript):
            target = target.value
        if isinstance(target, ast.Attribute):
            yield target


def find_declared_fields(tree):
    for node in ast.walk(tree):
        if isinstance(node, ast.ClassDef):
            yield from (each.target.id for each in node.body if isinstance(each, ast.AnnAssign))
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self":
            yield node.attr


def find_host_objects(tree):
    """Return the host's class for each parameter and field that is annotated with one."""
    imports = (node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module.startswith(CORE))
    classes = {alias.asname or alias.name for node in imports for alias in node.names}
    found = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.arg | ast.AnnAssign) and getattr(node.annotation, "id", None) in classes:
            name = node.arg if isinstance(node, ast.arg) else ast.unparse(node.target).removeprefix("self.")
            found[name] = node.annotation.id
    return found


def find_core_writes(sources):
    declared = {name for tree in sources.values() for name in find_declared_fields(tree)}
    for path, tree in sources.items():
        host_objects = find_host_objects(tree)
        for field in find_written_fields(tree):
            owner = ast.unparse(field.value).removeprefix("self.").split(".")[0]
            if owner == "self" or host_objects.get(owner) == FILLED_BY_FEATURES:
                continue
            if owner in host_objects or field.attr not in declared:
                yield f"{path}:{field.lineno}: {ast.unparse(field)}"


@pytest.mark.slow
def test_no_feature_writes_a_field_of_the_core(host_sources):
    sources = {path: tree for path, tree in host_sources.items() if path.parts[1] == "features"}
    assert sources
    assert list(find_core_writes(sources)) == [], "call a method of the core, or let the core ask an adviser"


EXAMPLE = """
from cronstable_daemon.engine.claims.client import ClaimLogClient

class Watch:
    _claims: ClaimLogClient
    woken: Wakeup

    def check(self, claims: ClaimLogClient, other: Watch):
        {}
"""


@pytest.mark.parametrize(
    ("statement", "count"),
    [
        ("self._claims.entry.ttl = 1", 1),
        ("self._claims.woken.set()", 1),
        ("claims.woken = None", 1),
        ("del claims.callers[key]", 1),
        ("claims.run_pools[key].append(pool)", 1),
        ("for run in runs: run.at += 1", 1),
        ("self._claims.wake()", 0),
        ("self._claims = claims", 0),
        ("other.woken.set()", 0),
    ],
)
def test_the_check_tells_writes_to_the_core_from_other_statements(statement, count):
    assert len(list(find_core_writes({"example": ast.parse(EXAMPLE.format(statement))}))) == count
