"""The list of built-in plugins. Those in ``BUILTIN_MODULES`` use the same hooks and checks as third-party plugins.

The host needs those in ``cronstable.builtin``. It runs with all of those in ``cronstable_daemon``, or with none.
Each call of ``cronstable`` reads this module, so it imports nothing of the host.
"""

from importlib.util import find_spec

BUILTIN_MODULES: tuple[str, ...] = (
    "cronstable.builtin.jobs",
    "cronstable_daemon.builtin.statsd",
    "cronstable_daemon.builtin.check_ins",
    "cronstable_daemon.builtin.resources",
    "cronstable_daemon.builtin.tracing",
    "cronstable.builtin.cluster",
    "cronstable.builtin.state",
    "cronstable.builtin.notify",
    "cronstable_daemon.builtin.mail",
    "cronstable_daemon.builtin.shell",
    "cronstable_daemon.builtin.sentry",
    "cronstable_daemon.builtin.heartbeat",
    "cronstable_daemon.builtin.web",
    "cronstable_daemon.features.cron_lines",
)
"""Module names in loading order."""

BUILTIN_PARTS = {"cronstable.builtin.jobs": "cronstable_daemon.builtin.http"}
"""The module that adds further hooks to a plugin. Both are listed and disabled as one plugin."""

COMMAND_NAMES = frozenset(
    {
        "actions",
        "audit",
        "backfill",
        "calendar",
        "cancel",
        "completion",
        "diff",
        "dismiss",
        "drain",
        "duplicates",
        "explain",
        "health",
        "import",
        "import crontab",
        "init",
        "list",
        "logs",
        "mute",
        "next",
        "pause",
        "plugins",
        "pressure",
        "rerun",
        "resume",
        "run",
        "runs",
        "schema",
        "simulate",
        "state",
        "status",
        "suggest",
        "switch",
        "test-alert",
        "try",
        "undrain",
        "unmute",
        "why",
    }
)
"""The names of all built-in commands, which no plugin can have. A test compares them with ``cli/registry.py``."""


def is_installed(module: str) -> bool:
    """Return False for a module of ``cronstable_daemon`` if that whole package is absent."""
    return not module.startswith("cronstable_daemon.") or find_spec("cronstable_daemon") is not None


def get_plugin_name(module: str) -> str:
    """Return the name of a built-in plugin, such as ``builtin.web``. It is the same in both packages."""
    return f"builtin.{module.rpartition('.')[2]}"
