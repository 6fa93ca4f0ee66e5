"""The list of built-in plugins. They use the same hooks and checks as third-party plugins.

The host needs those in ``cronstable.builtin``. It runs with all of those in ``cronstable_builtin``, or with none.
"""

from __future__ import annotations

from importlib.util import find_spec

from cronstable.model.job import JOB_KEYS

BUILTIN_MODULES: tuple[str, ...] = (
    "cronstable.builtin.jobs",
    "cronstable_builtin.statsd",
    "cronstable_builtin.check_ins",
    "cronstable_builtin.resources",
    "cronstable_builtin.tracing",
    "cronstable.builtin.cluster",
    "cronstable.builtin.state",
    "cronstable.builtin.notify",
    "cronstable_builtin.mail",
    "cronstable_builtin.shell",
    "cronstable_builtin.sentry",
    "cronstable_builtin.heartbeat",
    "cronstable_builtin.web",
)
"""Module names in loading order. A built-in plugin wins a name conflict, except for ``OVERRIDABLE_KEYS``."""

BUILTIN_PARTS = {"cronstable.builtin.jobs": "cronstable_builtin.http"}
"""The module that adds further hooks to a plugin. Both are listed and disabled as one plugin."""

CALENDAR_KEYS = ("calendars", "jobs[].except")
"""A third-party plugin also keeps one of these if it provides only keys below it."""

OVERRIDABLE_KEYS = frozenset(
    {"heartbeat", "calendars", "jobs[].http", *(f"jobs[].{key.name}" for key in JOB_KEYS.values() if key.overridable)}
)
"""Built-in configuration keys that were free in version 2.0. A third-party plugin that provides one keeps it."""


def is_installed(module: str) -> bool:
    """Return False for a module of ``cronstable_builtin`` if that whole package is absent."""
    if not module.startswith("cronstable_builtin."):
        return True
    spec = find_spec("cronstable_builtin")
    # A folder that holds only leftover bytecode has no origin.
    return spec is not None and spec.origin is not None


def get_plugin_name(module: str) -> str:
    """Return the name of a built-in plugin, such as ``builtin.web``. It is the same in both packages."""
    return module.removeprefix("cronstable.").removeprefix("cronstable_")
