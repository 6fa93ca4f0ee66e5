"""The ``Host`` that reporters get during ``cronstable test-alert``."""

import logging
import socket
from collections.abc import AsyncIterator, Sequence

from cronstable import __version__
from cronstable.config.model import Config
from cronstable.model.decision import DecisionRecord
from cronstable.model.runs import Line, RunRecord
from cronstable.offline_host import OfflineHost
from cronstable.plugin.contract.commands import Actor, Command, CommandOutcome
from cronstable.plugin.contract.host import HostSnapshot, ReloadHealth
from cronstable.plugin.errors import NotDelivered
from cronstable.system.clock import SystemClock


class IdleHost(OfflineHost):
    """Answers a notifier's questions as a daemon would that has the jobs and has run none of them."""

    def __init__(self, config: Config) -> None:
        super().__init__(SystemClock(), logging.getLogger("cronstable"))
        now = self.clock.now().wall
        self._snapshot = HostSnapshot(
            version=__version__,
            node_name=config.name_node(socket.gethostname()),
            at=now,
            started_at=now,
            jobs={job.name: job for job in config.jobs},
            live={},
            next_fires={},
            history={},
            job_set_id=config.job_set_id,
            reload=ReloadHealth(True, now, now),
        )

    def snapshot(self) -> HostSnapshot:
        return self._snapshot

    async def output(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        return
        yield  # This makes the method a generator.

    def decisions(self, job: str, limit: int = 100) -> Sequence[DecisionRecord]:
        return ()

    async def runs(self, job: str, limit: int = 100) -> Sequence[RunRecord]:
        return ()

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        raise NotDelivered("the reporter gives a command to the daemon, and a test has none")

    async def stored(self, kind: str, prefix: str = "") -> Sequence[str] | None:
        return ()
