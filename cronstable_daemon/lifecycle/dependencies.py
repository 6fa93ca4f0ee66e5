"""Everything that a daemon needs from outside."""

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, Protocol

from msgspec import Struct

from cronstable.config import LoadResult
from cronstable.election.manager import MakeElection
from cronstable.model.clock import Seconds
from cronstable.plugin.manager import Plugins
from cronstable.process.spawn import Spawner
from cronstable_daemon.engine.reporting.delivery import MakeNotifier
from cronstable_daemon.engine.state.client import MakeStore
from cronstable_daemon.lifecycle.host import Seams
from cronstable_daemon.lifecycle.instance_lock import InstanceLock
from cronstable_daemon.lifecycle.json_log import JsonLog
from cronstable_daemon.lifecycle.plugin_imports import PluginImporter
from cronstable_daemon.lifecycle.refusal_record import RefusalRecord
from cronstable_daemon.lifecycle.services import MakeService
from cronstable_daemon.system.console import Console
from cronstable_daemon.system.process_table import ProcessTable
from cronstable_daemon.system.reaper import Reaper
from cronstable_daemon.system.standard_stream import StandardStream

type Phase = Literal["starting", "ready", "reloading", "stopping"]


class Supervisor(Protocol):
    """The link to a service manager that watches the daemon. ``describe`` returns the daemon's status in one line."""

    def enter(self, phase: Phase, describe: Callable[[], str]) -> None:
        """Report the daemon's phase. It must neither block nor raise."""

    async def run(self, describe: Callable[[], str]) -> None:
        """Report that the daemon is alive, until cancelled."""


class Dependencies(Struct, frozen=True, kw_only=True):
    """The inputs of ``assemble``. ``start/serve.py`` supplies the real implementations."""

    seams: Seams
    plugins: Plugins
    make_election: MakeElection
    make_service: MakeService
    make_notifier: MakeNotifier
    make_store: MakeStore
    load: Callable[[], LoadResult]
    hostname: str
    pid: int
    environ: Mapping[str, str]
    spawner: Spawner
    table: ProcessTable
    reaper: Reaper
    stdout: Console
    json_log: JsonLog | None
    """Set if the log and the output of runs are written as JSON. Commands then inherit no stream."""
    streams: Sequence[StandardStream]
    """The daemon's stdout and stderr, as commands inherit them."""
    log: logging.Logger
    configure_logging: Callable[[Mapping[str, object] | None], None]
    shutdown_grace: Seconds | None
    """How long a shutdown waits for runs before it ends them. None waits without limit."""
    supervisor: Supervisor | None
    """None if no service manager expects messages."""
    instance_lock: InstanceLock
    """The daemon has acquired it, or stands by for it."""
    refusal_record: RefusalRecord
    plugin_importer: PluginImporter | None = None
    """None if the ``make_`` functions do not use the factories of the plugins."""
