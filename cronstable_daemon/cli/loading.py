"""Loads the configuration for a command. The Ansible role calls ``load_once`` here, also in other releases."""

import os
import sys
from dataclasses import replace
from functools import partial

from msgspec import structs

from cronstable.config import LoadResult
from cronstable.plugin.manager import Plugins, load_plugins
from cronstable.system.share_reads import ShareReads
from cronstable_daemon.loading.loaders import create_loader, load_now, load_plugins_and_warn
from cronstable_daemon.loading.shares import load_in_time
lazy from cronstable.config.one_section import SectionReader


def load_once(path: str, *, offline: bool = False) -> LoadResult:
    """Load the configuration at ``path`` with the installed plugins. Warn on stderr about broken plugins."""
    _end_lazy_imports()
    return create_loader(path, load_plugins_and_warn(warn), offline=offline)()


def load_section(path: str, name: str) -> LoadResult:
    """Load only the keys of a service's section. That needs no user, variable or secret file, not even its own."""
    _end_lazy_imports()
    return _load_section(path, name, load_plugins(os.environ))


def load_builtin_section(path: str, name: str) -> LoadResult:
    """Like ``load_section``, but load the other plugins only if the built-in ones cannot read the section."""
    result = _load_section(path, name, load_plugins(os.environ, only_builtin=True))
    return load_section(path, name) if result.config is None else result


def _end_lazy_imports() -> None:
    """Call this before other plugins load. They may rely on the errors and side effects of their imports."""
    sys.set_lazy_imports("normal")


def _load_section(path: str, name: str, plugins: Plugins) -> LoadResult:
    reader = partial(SectionReader, name=name, environ=os.environ)
    unparsed = {
        key: structs.replace(each, descriptor=replace(each.descriptor, parse=None))
        for key, each in plugins.services.items()
    }
    plugins = structs.replace(plugins, services=unparsed)
    return load_in_time(partial(load_now, path, plugins, make_reader=reader, offline=True), ShareReads())


def warn(message: str) -> None:
    """Print a warning on stderr."""
    print(f"cronstable: warning: {message}", file=sys.stderr)
