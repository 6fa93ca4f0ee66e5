"""Checks that only ``model/end_cause.py`` reads the text of ``fail_reason``. All other code decides by its cause."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

DECODER = "cronstable/model/end_cause.py"
SOURCES = ("cronstable", "cronstable_daemon", "plugins/*/src")
FIELDS = frozenset({"fail_reason", "fail_text", "failReason"})
STORED_WORDS = re.compile(r"""failsWhen=|retcode=|["'/]launch failed:|executionTimeout of \S+ s\b|used more than""")
STRING_READS = re.compile(r"(starts|ends)with|remove(prefix|suffix)|r?(partition|split|find|index)|count|replace")
PATTERN_READS = re.compile(r"(full|fn)?match|search|subn?|split|find(all|iter)")
SCRIPT_READS = re.compile(r"\bfail_reason\b|\bfail_text\b\s*(\??\.\w+\(|[!=]==?\s*[\"'`])|[.]test\([^)]*fail_text")


def is_field_name(node: ast.AST) -> bool:
    return isinstance(node, ast.Constant) and node.value in FIELDS


def holds_text(node: ast.AST | None, names: set[str]) -> bool:
    """Return True if an expression gives the text, or a part of it. ``names`` are the variables that have it."""
    match node:
        case ast.Name(name):
            return name in names
        case ast.Attribute(_, name):
            return name in FIELDS
        case ast.Subscript(value, key):
            return is_field_name(key) or holds_text(value, names)
        case ast.Call(ast.Attribute(_, "get"), [key, *_]):
            return is_field_name(key)
        case ast.Call(ast.Name("str" | "cast"), parts) | ast.BoolOp(_, parts) | ast.Tuple(parts):
            return any(holds_text(part, names) for part in parts)
        case ast.Call(ast.Attribute(value, "lower" | "casefold" | "strip")) | ast.NamedExpr(_, value):
            return holds_text(value, names)
        case ast.IfExp(_, first, second):
            return holds_text(first, names) or holds_text(second, names)
    return False


def list_copies(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr | None]]:
    """Yield the targets of an assignment, each with its value."""
    match node:
        case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
            yield from zip(targets, values, strict=False)
        case ast.Assign([target, *_], value) | ast.AnnAssign(target, _, value) | ast.NamedExpr(target, value):
            yield target, value


def list_inspected(node: ast.AST) -> list[ast.expr]:
    """Return the expressions that a node compares, splits, matches or looks up."""
    match node:
        case ast.Compare(_, [ast.Is() | ast.IsNot()]):
            return []
        case ast.Compare(left, _, others):
            return [left, *others]
        case ast.Match(subject) | ast.Subscript(_, subject) | ast.Call(ast.Attribute(_, "get"), [subject, *_]):
            return [subject]
        case ast.Call(ast.Attribute(value, method), arguments):
            inspected = [value] if STRING_READS.fullmatch(method) else []
            return inspected + arguments if PATTERN_READS.fullmatch(method) else inspected
    return []


def find_reads(source: str) -> set[int]:
    """Return the lines that look into the text. A copy is followed within its function."""
    lines = set()
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            continue
        names = set(FIELDS)
        nodes = [*ast.walk(function)]
        for target, value in (copy for node in nodes for copy in list_copies(node)):
            if isinstance(target, ast.Name) and holds_text(value, names):
                names.add(target.id)
        lines |= {part.lineno for node in nodes for part in list_inspected(node) if holds_text(part, names)}
    return lines


def list_sources(repo: Path, suffix: str) -> Iterator[tuple[str, str]]:
    for path in (path for folder in SOURCES for path in repo.glob(f"{folder}/**/*.{suffix}")):
        if path != repo / DECODER:
            yield str(path.relative_to(repo)), path.read_text(encoding="utf-8")


def test_no_python_file_looks_into_the_text(repo: Path) -> None:
    sources = [(name, text) for name, text in list_sources(repo, "py") if any(field in text for field in FIELDS)]
    assert len(sources) > 10
    assert [f"{name}:{line}" for name, text in sources for line in find_reads(text)] == []


def test_the_page_only_prints_the_text(repo: Path) -> None:
    sources = dict(list_sources(repo, "js"))
    assert sources
    assert [f"{name}: {found[0]}" for name, text in sources.items() for found in SCRIPT_READS.finditer(text)] == []


@pytest.mark.parametrize("suffix", ["py", "js"])
def test_no_other_file_of_the_host_or_the_daemon_has_the_stored_words(repo: Path, suffix: str) -> None:
    """This also finds a text that has reached another function under another name. A runner may write them."""
    sources = [(name, text) for name, text in list_sources(repo, suffix) if not name.startswith("plugins/")]
    assert [f"{name}: {words}" for name, text in sources for words in STORED_WORDS.findall(text)] == []


@pytest.mark.parametrize(
    ("body", "is_read"),
    [
        ("row.fail_reason == STDERR", True),
        ("(row.fail_reason or '').startswith(LOST)", True),
        ("'x' in row['fail_text'].lower()", True),
        ("str(row.get('fail_reason')).partition(':')", True),
        ("code, why = row.code, row.get('fail_reason'); PATTERN.fullmatch(why)", True),
        ("why = row.fail_reason[:9]; WORDS.get(why)", True),
        ("fail_reason in EXCEPTED", True),
        ("row.fail_reason is None or row.fail_reason[:300]", False),
        ("EndCause.parse(row.get('fail_reason')).kind in KINDS", False),
    ],
)
def test_the_check_tells_a_read_from_a_copy(body: str, is_read: bool) -> None:
    assert bool(find_reads(f"def f(row, fail_reason): {body}")) is is_read
