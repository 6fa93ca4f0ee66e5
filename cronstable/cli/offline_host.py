"""Creates the ``Host`` for commands that use plugins without a daemon."""

from __future__ import annotations

import logging
import os

from cronstable.daemon.host import DaemonHost, Seams
from cronstable.engine.journal.recent_output import RecentOutput
from cronstable.process.plugin_processes import HostProcesses
from cronstable.process.process_scan import create_scanner
from cronstable.process.spawn import PosixSpawner
from cronstable.system.clock import SystemClock, SystemIds, SystemRng
from cronstable.system.event_bus import EventBus
from cronstable.system.files import SystemFiles
from cronstable.system.http import HttpxClient
from cronstable.system.threads import ThreadLanes


def create_host() -> DaemonHost:
    """Return a host with the real clock, files, network and processes. It is not bound to a daemon."""
    log = logging.getLogger("cronstable")
    clock, threads = SystemClock(), ThreadLanes()
    seams = Seams(
        clock=clock,
        rng=SystemRng(),
        ids=SystemIds(),
        fs=SystemFiles(),
        http=HttpxClient(),
        threads=threads,
        processes=HostProcesses(PosixSpawner(create_scanner(threads, clock)), clock, os.environ),
        make_node_lock=lambda name: None,
    )
    return DaemonHost(seams=seams, log=log, bus=EventBus(log), hub=RecentOutput())
