"""Loads plugins and the configuration on this machine, and prints their problems."""

import os
import socket
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from cronstable.config import LoadResult, format_findings, load
from cronstable.model.finding import ProblemKind
from cronstable.plugin.manager import Plugins, load_plugins
from cronstable.system.clock import SystemClock
from cronstable.system.node_files import StateDirectoryFiles, locate_service_store
from cronstable.system.share_reads import ShareReads
from cronstable_daemon.loading.shares import load_in_time
from cronstable_daemon.system.import_record import ImportRecord
lazy from cronstable_daemon.loading.keep_going import TolerantLoader
lazy from cronstable_daemon.loading.section_record import SectionRecord


def load_plugins_and_warn(on_warning: Callable[[str], None]) -> Plugins:
    """Load the installed plugins. Skip each broken one and pass a warning about it to ``on_warning``."""
    plugins = load_plugins(os.environ)
    for warning in plugins.list_warnings():
        on_warning(warning)
    return plugins


def load_now(path: str, plugins: Plugins, **options: Any) -> LoadResult:
    """Call ``load`` with this machine's variables, name and time. By default, assume the service's default store."""
    options.setdefault("locate_store", locate_service_store)
    hostname, now = socket.gethostname(), SystemClock().now().wall
    former = ImportRecord(os.environ).read
    return load(
        path, plugins=plugins, environ=os.environ, hostname=hostname, now=now, read_former_hosts=former, **options
    )


def load_and_record_host(read: Callable[[], LoadResult]) -> LoadResult:
    """Load a daemon's configuration, and record this machine's name in the imported files."""
    result = read()
    if result.config is not None and result.config.own_host is not None:
        ImportRecord(os.environ).write(result.config.own_host)
    return result


def create_loader(path: str, plugins: Plugins, *, keep_going: bool = False, **options: Any) -> Callable[[], LoadResult]:
    """Return a function that loads the configuration at ``path`` each time. ``options`` are those of ``load``."""
    read: Callable[[], LoadResult] = partial(load_now, path, plugins, **options)
    if keep_going:
        read = TolerantLoader(read, plugins, SectionRecord(StateDirectoryFiles(os.environ, path)))
    return partial(load_in_time, read, ShareReads())


def print_findings(result: LoadResult, form: str) -> None:
    """Print the findings as text on stderr, or as JSON on stdout. Only JSON lists each skipped check."""
    if form == "json":
        print(format_findings(result.findings, "json"))
    elif shown := [finding for finding in result.findings if finding.kind is not ProblemKind.SKIPPED_CHECK]:
        print(format_findings(shown, "text"), file=sys.stderr)
