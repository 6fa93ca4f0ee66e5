"""The built-in plugins. They use the same hooks and checks as third-party plugins."""

from __future__ import annotations

from cronstable.model.job import JOB_KEYS

BUILTIN_MODULES: tuple[str, ...] = (
    "cronstable.builtin.jobs",
    "cronstable.builtin.statsd",
    "cronstable.builtin.check_ins",
    "cronstable.builtin.resources",
    "cronstable.builtin.tracing",
    "cronstable.builtin.cluster",
    "cronstable.builtin.state",
    "cronstable.builtin.notify",
    "cronstable.builtin.mail",
    "cronstable.builtin.shell",
    "cronstable.builtin.sentry",
    "cronstable.builtin.heartbeat",
    "cronstable.builtin.web",
)
"""Module names in loading order. A built-in plugin wins a name conflict, except for ``OVERRIDABLE_KEYS``."""

CALENDAR_KEYS = ("calendars", "jobs[].except")
"""A third-party plugin also keeps one of these if it provides only keys below it."""

OVERRIDABLE_KEYS = frozenset(
    {"heartbeat", "calendars", "jobs[].http", *(f"jobs[].{key.name}" for key in JOB_KEYS.values() if key.overridable)}
)
"""Built-in configuration keys that were free in version 2.0. A third-party plugin that provides one keeps it."""
