"""Announces changes of leadership, a lost quorum, a cluster that nobody leads, and the end of the last two."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import Final

from attrs import define

from cronstable.config.current import Current
from cronstable.election.manager import ClusterManager
from cronstable.election.quorum_loss import explain_quorum_loss
from cronstable.engine.reporting.reports import Reports
from cronstable.engine.reporting.rules.outages import CHECK_INTERVAL, Outage
from cronstable.engine.state.client import StateClient
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.cluster_view import SPREAD, ClusterView
from cronstable.model.events import LeaderChanged, QuorumChanged
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import HealthChange, LeaderChange, QuorumLoss

LEADERLESS_AFTER: Final[Seconds] = 15.0
"""How long nobody may lead. An election takes less."""
NEVER_JOINED: Final = "it has had no contact since its election started"
WRITES_WAIT: Final = "writes to its state store wait in memory, and a restart can lose them"


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClusterEvents:
    """Sends the messages of the ``notify`` section. One outage gets one ``QuorumLoss`` from each node."""

    _current: Current
    _cluster: ClusterManager
    _state: StateClient
    _reports: Reports
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._is_announced = False
        self._checks = 0  # in a row without a leader and without an event
        self._outage = Outage()
        self.is_failing = False
        """True if the election has no quorum, or its store has an error."""
        self.lost_at = -math.inf
        """The last boot time at which an announced loss of the quorum lasted."""

    async def run(self) -> None:
        """Announce the election's events until cancelled."""
        hostname = self._current.hostname
        async for event in self._host.events(LeaderChanged, QuorumChanged):
            self._checks = 0
            if isinstance(event, LeaderChanged):
                self._reports.announce(
                    LeaderChange(event.node, event.is_leader, event.leader, event.at, event.reason, hostname)
                )
            elif isinstance(event, QuorumChanged) and not event.quorate and not self._current.stopping:
                # Leaving the cluster at shutdown is not reported as a loss of quorum.
                status = self._state.status()
                waits = WRITES_WAIT if status is not None and (status.error or status.write_error) else ""
                detail = "; ".join(filter(None, (event.reason, waits)))
                self._announce_loss(QuorumLoss(event.node, event.at, detail, hostname))
            elif isinstance(event, QuorumChanged):
                self._is_announced = False

    async def watch_leader(self) -> None:
        """Announce that nobody leads, until cancelled. No event shows that, if only drained nodes are left."""
        clock = self._host.clock
        while True:
            await clock.sleep(time_until_next_tick(CHECK_INTERVAL, clock.now()))
            # The gate logs the failure of a plugin's view.
            with suppress(Exception):
                self._check(self._cluster.view())

    def _check(self, view: ClusterView | None) -> None:
        is_quorate, current = view is not None and view.quorate, self._current
        is_led = view is not None and is_quorate and (view.leader is not None or view.distribution == SPREAD)
        # A node that does not elect has only its quorum to get back.
        is_sound = is_led or (not self._cluster.elects and (view is None or is_quorate))
        now = self._host.clock.now()
        self.is_failing = view is not None and (not is_quorate or view.store_error is not None)
        if self._outage.is_open and view is not None and not is_quorate:
            self.lost_at = now.boot
        if self._outage.is_open and self._outage.check(now.boot, is_failing=not is_sound):
            self._reports.announce(HealthChange("quorum_recovery", current.node, now.wall, host=current.hostname))
        if is_led or not self._cluster.elects:
            self._checks, self._is_announced = 0, False
            return
        self._checks += 1
        if self._checks * CHECK_INTERVAL > LEADERLESS_AFTER and not self._is_announced:
            cause = NEVER_JOINED if not is_quorate else "it is drained" if self._cluster.is_drained else ""
            if view is not None and not is_quorate and (detail := explain_quorum_loss(view)):
                cause = f"{cause}; {detail}"
            self._host.log.warning("cluster: this node sees no leader, so Leader jobs may not be running")
            self._announce_loss(QuorumLoss(current.node, now.wall, cause, current.hostname, is_quorate))

    def _announce_loss(self, loss: QuorumLoss) -> None:
        self._is_announced = True
        self._outage.begin(self._host.clock.now().boot)
        self._reports.announce(loss)
