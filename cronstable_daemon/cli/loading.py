"""Loads the configuration for a command. The Ansible role calls ``load_once`` here, also in other releases."""

import os
import sys
from dataclasses import replace
from functools import partial

from msgspec import structs

from cronstable.config import LoadResult
from cronstable.plugin.manager import load_plugins
from cronstable.system.share_reads import ShareReads
from cronstable_daemon.loading.loaders import create_loader, load_now, load_plugins_and_warn
from cronstable_daemon.loading.shares import load_in_time
lazy from cronstable.config.one_section import SectionReader


def load_once(path: str, *, offline: bool = False) -> LoadResult:
    """Load the configuration at ``path`` with the installed plugins. Warn on stderr about broken plugins."""
    return create_loader(path, load_plugins_and_warn(warn), offline=offline)()


def load_section(path: str, name: str) -> LoadResult:
    """Load only the keys of a service's section. That needs no user, variable or secret file, not even its own."""
    plugins = load_plugins(os.environ)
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
