"""The ``Host`` for commands and programs that use a plugin without a daemon."""

import logging
import os
from collections.abc import AsyncIterator, Sequence
from typing import Final

import anyio

from cronstable.model.clock import Clock
from cronstable.process.plugin_processes import HostProcesses
from cronstable.process.process_scan import create_scanner
from cronstable.process.spawn import PosixSpawner
from cronstable.system.clock import SystemIds, SystemRng
from cronstable.system.files import SystemFiles
from cronstable.system.http import HttpxClient
from cronstable.system.threads import ThreadLanes
lazy from cronstable.model.decision import DecisionRecord
lazy from cronstable.model.events import Event
lazy from cronstable.model.runs import Line, RunRecord
lazy from cronstable.plugin.contract.commands import Actor, Command, CommandOutcome
lazy from cronstable.plugin.contract.host import FleetReport, HostSnapshot

_NO_DAEMON: Final = "this host does not belong to a running daemon"


class OfflineHost:
    """Implements ``cronstable.api.Host`` with this machine's files, network and processes.

    Questions about the daemon raise ``RuntimeError``. The caller closes ``http``.
    """

    def __init__(self, clock: Clock, log: logging.Logger) -> None:
        self.clock = clock
        self.log = log
        self.rng = SystemRng()
        self.ids = SystemIds()
        self.fs = SystemFiles()
        self.http = HttpxClient()
        self.threads = ThreadLanes()
        self.processes = HostProcesses(
            PosixSpawner(create_scanner(self.threads, clock)), clock, self.threads, os.environ
        )

    async def events(self, *kinds: type[Event]) -> AsyncIterator[Event]:
        """Wait forever, because only a daemon has events."""
        await anyio.sleep_forever()
        return
        yield  # type: ignore[unreachable]  # it makes the method a generator

    def certificates(self, use: str, ends: Sequence[tuple[str, float]]) -> None:
        """Do nothing, because only a daemon warns of expiring certificates."""

    def publish(self, fleet: FleetReport) -> None:
        """Do nothing, because only a daemon shows other nodes."""

    def snapshot(self) -> HostSnapshot:
        raise RuntimeError(_NO_DAEMON)

    def output(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        raise RuntimeError(_NO_DAEMON)

    def decisions(self, job: str, limit: int = 100) -> Sequence[DecisionRecord]:
        raise RuntimeError(_NO_DAEMON)

    async def runs(self, job: str, limit: int = 100) -> Sequence[RunRecord]:
        raise RuntimeError(_NO_DAEMON)

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        raise RuntimeError(_NO_DAEMON)

    async def stored(self, kind: str, prefix: str = "") -> Sequence[str] | None:
        raise RuntimeError(_NO_DAEMON)
