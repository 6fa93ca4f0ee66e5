"""What the server of ``forks.py`` imports before its first fork. Only that server may import this module."""

import gc
from importlib import import_module

from cronstable.cli import skip_optional_imports
from cronstable.plugin.manager import load_plugins

MODULES = (
    "anyio._backends._asyncio",
    "cronstable_daemon.cli.main",
    "cronstable_daemon.start.serve",
    "cronstable_daemon.cli.subcommand",
    "cronstable_daemon.cli.trial.command",
    "cronstable_daemon.builtin.web.service",
    "httpcore",
    "httpx",
    "jinja2.sandbox",
)

skip_optional_imports()
for name in MODULES:
    import_module(name)
load_plugins({})
gc.freeze()  # A collection in a fork would copy each page that it scans.
