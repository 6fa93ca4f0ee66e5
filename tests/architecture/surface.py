"""Lists the public Python names with their signatures, and finds breaking changes.

As a script, it prints the names that the manual in TREE documents. TREE can be that of any release:

    export PYTHONPATH=TREE:TREE/plugins/cronstable-once/src
    python tests/architecture/surface.py TREE > tests/architecture/surfaces/VERSION.txt
"""

import ast
import importlib
import inspect
import pkgutil
import re
import sys
from enum import Enum
from functools import cache
from inspect import Parameter
from pathlib import Path

FACADES = ("cronstable.api", "cronstable.cluster", "cronstable.leadership")
PLUGINS = ("cronstable_once",)
"""The plugins that programs import."""
POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
SPECIAL = ("__call__", "__enter__", "__aenter__", "__iter__", "__aiter__", "__len__", "__getitem__", "__contains__")


def read_surface():
    """Return a description of each public name and member, by its dotted name."""
    kit = importlib.import_module("cronstable.testing")
    parts = [f"{kit.__name__}.{each.name}" for each in pkgutil.iter_modules(kit.__path__) if each.name[0] != "_"]
    surface = {}
    for name in (*FACADES, *PLUGINS, *parts):
        module = importlib.import_module(name)
        for member in getattr(module, "__all__", None) or _list_definitions(module):
            surface |= describe(f"{name.removeprefix('cronstable.')}.{member}", getattr(module, member))
    for name, hook in vars(importlib.import_module("cronstable.plugin.hookspecs")).items():
        if name.startswith("cronstable_"):
            surface |= describe(name, hook)
    return surface


def describe(name, value):
    """Return the descriptions of a value and, for a class, of its members."""
    if not inspect.isclass(value):
        return {name: _describe_call(value) if inspect.isroutine(value) else "value"}
    if issubclass(value, Enum):
        found = {name: "value"} | {f"{name}.{key}": f"= {each.value!r}" for key, each in value.__members__.items()}
    else:
        found = {name: "value" if getattr(value, "_is_protocol", False) else _describe_call(value)}
    # A subclass must define the abstract members. A class must have all members of a protocol to pass ``isinstance``.
    is_checked = getattr(value, "_is_protocol", False) and value._is_runtime_protocol
    for member in _list_members(value):
        attribute = inspect.getattr_static(value, member, None)
        is_method = inspect.isfunction(attribute) or isinstance(attribute, classmethod | staticmethod)
        text = _describe_call(getattr(value, member)) if is_method else "value"
        is_required = is_checked or member in getattr(value, "__abstractmethods__", ())
        found.setdefault(f"{name}.{member}", "required " * is_required + text)
    return found


def _describe_call(function):
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:  # a class with the constructor of a built-in type
        return "value"
    bare = [Parameter(p.name, p.kind, default=p.empty if p.default is p.empty else ...) for p in parameters]
    return "async " * inspect.iscoroutinefunction(function) + str(inspect.Signature(bare)).replace("=Ellipsis", "=...")


@cache
def _parse(module):
    return ast.parse(inspect.getsource(module))


def _list_definitions(module):
    """Return the public names that a module defines itself."""
    names = []
    for node in _parse(module).body:
        targets = getattr(node, "targets", [getattr(node, "target", None)])
        names += [each.id for target in filter(None, targets) for each in ast.walk(target) if hasattr(each, "id")]
        if isinstance(node, ast.TypeAlias):
            names.append(node.name.id)
        elif hasattr(node, "name"):
            names.append(node.name)
    return [name for name in names if not name.startswith("_")]


def _list_members(cls):
    """Return the public members that a class and its bases of the same package define, or assign to ``self``."""
    names = set()
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] == cls.__module__.partition(".")[0] != "builtins":
            names |= {*vars(base), *inspect.get_annotations(base)}
            for node in _parse(inspect.getmodule(base)).body:
                if isinstance(node, ast.ClassDef) and node.name == base.__name__:
                    stores = (n for n in ast.walk(node) if isinstance(n, ast.Attribute) and type(n.ctx) is ast.Store)
                    names |= {each.attr for each in stores if getattr(each.value, "id", "") == "self"}
    # Only pytest calls the tests of a contract suite.
    return sorted(name for name in names if name in SPECIAL or not name.startswith(("_", "test_", "pytestmark")))


def find_breaks(old, new):
    """Yield a line for each change from the surface ``old`` to ``new`` that can break a program."""
    for name, before in old.items():
        if name not in new:
            yield f"{name}: removed"
        elif before != new[name]:
            yield from (f"{name}: {what}" for what in _compare(before, new[name]))
    for name, after in new.items():
        owner = name.rpartition(".")[0]
        if owner in old and after.startswith("required") and not old.get(name, "").startswith("required"):
            yield f"{name}: implementations must now define it"


def _compare(before, after):
    (old_kind, old), (new_kind, new) = _parse_description(before), _parse_description(after)
    if old_kind != new_kind:
        yield f"changed from {before} to {after}"
        return
    positions = [p.name for p in new.values() if p.kind in POSITIONAL]
    for position, was in enumerate(old.values()):
        now = new.get(was.name)
        if was.kind in VARIADIC:
            if was.kind not in {p.kind for p in new.values()}:
                yield f"lost the argument {was}"
        elif now is None:
            yield f"lost the argument {was.name}"
        elif was.kind in POSITIONAL and positions[position : position + 1] != [was.name]:
            yield f"moved the argument {was.name}"
        elif now.kind is Parameter.POSITIONAL_ONLY and was.kind is not now.kind:
            yield f"no longer takes {was.name} by name"
    required = {p.name for p in old.values() if p.default is p.empty}
    for now in new.values():
        if now.default is now.empty and now.kind not in VARIADIC and now.name not in required:
            yield f"now requires the argument {now.name}"


def _parse_description(text):
    """Return the kind of a described value, and its parameters by name."""
    text = text.removeprefix("required ")
    if call := re.fullmatch(r"(async |)\((.*)\)", text):
        return call[1], inspect.signature(eval(f"lambda {call[2]}: None")).parameters
    return text, {}


def keep_documented(surface, pages):
    """Return the names that occur in the code of these Markdown texts. A member needs its class too."""
    code = [
        span for page in pages for span in re.findall(r"```.*?```|`[^`]+`|^### \w+$", page, re.DOTALL | re.MULTILINE)
    ]
    words = set(re.findall(r"\w+", " ".join(code))) | set(SPECIAL)
    documented = {}
    for name, text in sorted(surface.items()):
        owner, _, short = name.rpartition(".")
        if owner in surface and owner not in documented:
            continue
        # An implementation has each required member, whether or not a page names it. Pages list an enum by its values.
        if short in words or text.startswith(("required", "= ")):
            documented[name] = text
    return documented


def read_manual(tree):
    return [
        path.read_text(encoding="utf-8") for path in (*tree.glob("docs/**/*.md"), *tree.glob("plugins/*/README.md"))
    ]


def format_surface(surface):
    return "".join(f"{name}: {text}\n" for name, text in sorted(surface.items()))


def parse_surface(text):
    return dict(line.split(": ", 1) for line in text.splitlines())


if __name__ == "__main__":
    print(format_surface(keep_documented(read_surface(), read_manual(Path(sys.argv[1])))), end="")
