"""Announces that this node's state store fails, and that it works again."""

from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.plugin.contract.notifier import HealthChange, HealthEvent
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.reporting.cluster_events import ClusterEvents
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.outages import CHECK_INTERVAL, Outage
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.node_records import ManifestWriter

STORE_RETURN_TIME: Final[Seconds] = 30.0
"""How much longer than the election the state store may take to work again."""
MAX_DELAY: Final[Seconds] = 90.0
"""How long the failure of a state store waits for a failing election to lose its quorum."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoreEvents:
    """Watches the errors that ``status`` shows as the condition ``state-store``."""

    _loaded: LoadedConfig
    _state: StateClient
    _manifests: ManifestWriter
    _cluster_events: ClusterEvents
    _mutes: Mutes
    _reports: ReportSender
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._config_loaded = EventWakeup()

    def load(self) -> None:
        """Begin to check, if the new configuration has a state store."""
        self._config_loaded.set()

    async def run(self) -> None:
        """Check until cancelled."""
        outage = Outage()
        is_announced = False
        began = 0.0
        while True:
            while not (self._loaded.config.state or outage.is_open):
                self._config_loaded.clear()
                await self._config_loaded.wait()
            await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))
            status, now = self._state.status(), self._clock.now()
            error = None if status is None else status.error or status.write_error
            min_duration = self._loaded.config.min_problem_duration
            if outage.check(now.boot, is_failing=error is not None, min_duration=min_duration):
                began = now.boot
            if self._mutes.covers_nodes:
                began = now.boot  # After the mute, `quorum_loss` gets the first turn again.
            is_news = error is not None and not self._is_covered(now.boot - began)
            if outage.is_open != is_announced and (is_announced or is_news):
                is_announced = outage.is_open
                event: HealthEvent = "state_store_failure" if is_announced else "state_store_recovery"
                node, hostname = self._loaded.node, self._loaded.hostname
                self._reports.announce(HealthChange(event, node, now.wall, error or "", hostname))
            if status is not None and status.write_error and not status.pending:
                # Only a write shows that the store takes writes again, and the next job may be a day away.
                self._manifests.write()

    def _is_covered(self, failing_for: Seconds) -> bool:
        """Return True while a failing state store needs no message, because ``quorum_loss`` tells of that outage.

        One database often holds both the lease and the state. A mute covers the failure too.
        """
        if self._mutes.covers_nodes:
            return True
        is_told = self._clock.now().boot < self._cluster_events.lost_at + STORE_RETURN_TIME
        may_be_told = self._cluster_events.is_failing and failing_for < MAX_DELAY
        return self._reports.is_selected("quorum_loss") and (is_told or may_be_told)
