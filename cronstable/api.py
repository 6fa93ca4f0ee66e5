"""The public API for plugins: hooks, descriptors, protocols, values, events and errors.

The names are listed in ``api.pyi`` and versioned by ``API_VERSION``. Each is imported on first use, because every
command loads the hooks of all plugins, and a hook needs only a descriptor or two.
"""

import ast
from importlib import import_module
from pathlib import Path

# lazy-loader does the same, but only for the submodules of a package.
_MODULE_BY_NAME = {
    alias.name: statement.module
    for statement in ast.parse(Path(__file__).with_suffix(".pyi").read_bytes()).body
    if isinstance(statement, ast.ImportFrom) and statement.module
    for alias in statement.names
}

__all__ = sorted(_MODULE_BY_NAME)  # noqa: PLE0605  # sorted returns a list


def __getattr__(name: str) -> object:
    """Import a public name and cache it in this module (PEP 562)."""
    if name not in _MODULE_BY_NAME:
        raise AttributeError(f"module 'cronstable.api' has no attribute {name!r}")
    value = globals()[name] = getattr(import_module(_MODULE_BY_NAME[name]), name)
    return value


def __dir__() -> list[str]:
    return list(__all__)
