"""Keeps a new daemon waiting while an older one runs its jobs on the same local store."""

import logging
from collections.abc import Sequence
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.config_faults import BEGINNINGS, ReloadCause
from cronstable.plugin.contract.host import Standby
from cronstable.plugin.contract.notifier import HealthChange
from cronstable.plugin.descriptors import Section
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.outages import CHECK_INTERVAL
from cronstable_daemon.lifecycle.instance_lock import InstanceLock

POLL_INTERVAL: Final[Seconds] = 0.1
OVERDUE_AFTER: Final[Seconds] = 900.0
"""How long a deployment may take to stop the old daemon."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StandbyWait:
    """The wait for the names in the state directory. ``reporters`` are those of a refused start, best first."""

    _loaded: LoadedConfig
    _lock: InstanceLock
    _reports: ReportSender
    _mutes: Mutes
    _reporters: Sequence[Section]
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._is_overdue = False
        self._has_waited = False

    @property
    def is_waiting(self) -> bool:
        """True while another daemon runs the jobs."""
        return self._lock.awaited is not None

    def describe(self) -> Standby | None:
        """Return the wait, also after its end. Return None if the daemon has had none."""
        if self.is_waiting:
            return Standby(self._explain(), self._is_overdue)
        return Standby(None) if self._has_waited else None

    async def wait(self) -> None:
        """Return when the other daemon has handed over or has died."""
        self._has_waited = True
        self._log.info("standing by: %s", self._explain())
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._tell_when_overdue)
            while self.is_waiting:
                await self._clock.sleep(POLL_INTERVAL)
                await self._lock.try_again(self._loaded.config)
            tasks.cancel_scope.cancel()
        self._log.info("taking over: no other daemon runs these jobs any more")

    async def _tell_when_overdue(self) -> None:
        await self._clock.sleep(OVERDUE_AFTER)
        self._is_overdue = True
        detail = f"{BEGINNINGS[ReloadCause.STANDING_BY]}{self._explain()}"
        self._log.warning("%s", detail)
        while self._mutes.covers_nodes:
            await self._clock.sleep(CHECK_INTERVAL)
        loaded, now = self._loaded, self._clock.now().wall
        message = HealthChange(
            "reload_failure", loaded.node, now, detail, loaded.hostname, cause=ReloadCause.STANDING_BY
        )
        await self._reports.announce_to_first(message, self._reporters, lambda: None)

    def _explain(self) -> str:
        conflict = self._lock.awaited
        assert conflict is not None
        jobs = "these jobs" if conflict.job is None else f"the job {conflict.job}"
        return (
            f"another daemon runs {jobs} on the state store {conflict.directory}, and this one takes over when that "
            "one stops; if both are meant to run, give each its own state directory or `state.deploymentId`"
        )
