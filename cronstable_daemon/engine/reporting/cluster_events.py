"""Announces changes of leadership, a lost quorum, a cluster that nobody leads, and the end of the last two."""

import math
from contextlib import suppress
from dataclasses import replace
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.election.quorum_loss import explain_quorum_loss
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.cluster_view import SPREAD, ClusterView, PeerStatus
from cronstable.model.events import LeaderChanged, QuorumChanged
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import HealthChange, LeaderChange, QuorumLoss
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.outages import CHECK_INTERVAL, Outage
from cronstable_daemon.engine.state.client import StateClient

LEADERLESS_AFTER: Final[Seconds] = 15.0
"""How long nobody may lead. An election takes less."""
ROLLOUT_TIME: Final[Seconds] = 300.0
"""How long a loss may last while a peer has other jobs. In each rollout, some nodes are outside the majority."""
NEVER_JOINED: Final = "it has had no contact since its election started"
WRITES_WAIT: Final = "writes to its state store wait in memory, and a restart can lose them"


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClusterEvents:
    """Sends the messages of the ``notify`` section. One outage gets one ``QuorumLoss`` from each node."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _state: StateClient
    _mutes: Mutes
    _reports: ReportSender
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._is_noted = False  # the present loss is announced, or waits
        self._is_waiting = False  # a loss waits for ``_min_duration``
        self._is_in_rollout = False  # a peer had other jobs when the present loss began
        self._checks = 0  # in a row without a leader and without an event
        self._outage = Outage()
        self.is_failing = False
        """True if the election has no quorum, or its store has an error."""
        self.lost_at = -math.inf
        """The last boot time at which an announced loss of the quorum lasted."""

    async def run(self) -> None:
        """Announce the election's events until cancelled."""
        hostname = self._loaded.hostname
        async for event in self._host.events(LeaderChanged, QuorumChanged):
            self._checks = 0
            if isinstance(event, LeaderChanged):
                change = LeaderChange(event.node, event.is_leader, event.leader, event.at, event.reason, hostname)
                if not self._mutes.covers_nodes:
                    self._reports.announce(change)
            elif isinstance(event, QuorumChanged) and not event.quorate and not self._loaded.stopping:
                # Leaving the cluster at shutdown is not reported as a loss of quorum.
                self._note_loss(QuorumLoss(event.node, event.at, self._add_store_risk(event.reason), hostname))
            elif isinstance(event, QuorumChanged):
                self._is_noted = False

    async def watch_leader(self) -> None:
        """Announce that nobody leads, until cancelled. No event shows that, if only drained nodes are left."""
        clock = self._host.clock
        while True:
            await clock.sleep(time_until_next_tick(CHECK_INTERVAL, clock.now()))
            try:
                self._check(self._cluster.view())
            except Exception:  # noqa: BLE001 - the gate logs the failure of a plugin's view
                if self._is_waiting:
                    self._check_outage(None, is_sound=False)

    def _check(self, view: ClusterView | None) -> None:
        is_quorate = view is not None and view.quorate
        is_led = view is not None and is_quorate and (view.leader is not None or view.distribution == SPREAD)
        # A node that does not elect has only its quorum to get back.
        lacks_quorum = view is not None and not is_quorate
        is_sound = is_led if self._cluster.elects else not lacks_quorum
        now = self._host.clock.now()
        self.is_failing = view is not None and (not is_quorate or view.store_error is not None)
        if self._outage.is_open and lacks_quorum:
            self.lost_at = now.boot
        self._check_outage(view, is_sound=is_sound)
        if is_led or not self._cluster.elects:
            self._checks = 0
            self._is_noted = False
            return
        self._checks += 1
        if self._checks * CHECK_INTERVAL > LEADERLESS_AFTER and not self._is_noted:
            self._host.log.warning("cluster: this node sees no leader, so Leader jobs may not be running")
            self._note_loss(self._describe_loss(view, NEVER_JOINED))

    def _note_loss(self, loss: QuorumLoss) -> None:
        """Announce a loss at once, or leave it to ``_check_outage`` if it must last first."""
        self._is_noted = True
        self._is_in_rollout = self._sees_other_jobs()
        self._is_waiting = self._min_duration > 0
        if not self._is_waiting:
            self._outage.begin(self._host.clock.now().boot)
            self._reports.announce(loss)

    def _sees_other_jobs(self) -> bool:
        view = None
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            view = self._cluster.view()
        peers = () if view is None else view.peers
        return any(peer.status in (PeerStatus.SYNCING, PeerStatus.DRIFTED) for peer in peers)

    @property
    def _min_duration(self) -> Seconds:
        configured = self._mutes.min_problem_duration
        return max(configured, ROLLOUT_TIME) if self._is_in_rollout else configured

    def _check_outage(self, view: ClusterView | None, *, is_sound: bool) -> None:
        """Announce a waiting loss that has lasted, and the end of an announced one."""
        loaded = self._loaded
        now = self._host.clock.now()
        if is_sound:
            self._is_waiting = False
        if not (self._is_waiting or self._outage.is_open):
            return
        if not self._outage.check(now.boot, is_failing=not is_sound, min_duration=self._min_duration):
            return
        if self._outage.is_open:
            # The cause may have changed during the wait, so the message has the present one.
            loss = self._describe_loss(view, "")
            self._reports.announce(replace(loss, detail=self._add_store_risk(loss.detail)))
        else:
            self._reports.announce(HealthChange("quorum_recovery", loaded.node, now.wall, host=loaded.hostname))

    def _describe_loss(self, view: ClusterView | None, known_cause: str) -> QuorumLoss:
        """Say why nobody leads, or why this node has no quorum. ``known_cause`` applies only to the latter."""
        loaded = self._loaded
        wall = self._host.clock.now().wall
        if view is not None and view.quorate:
            cause = "it is drained" if self._cluster.is_drained else ""
            if self._loaded.never_leads:
                cause = "it has `cluster.neverLead`"
            return QuorumLoss(loaded.node, wall, cause, loaded.hostname, quorate=True)
        detail = None if view is None else explain_quorum_loss(view)
        return QuorumLoss(loaded.node, wall, _join(known_cause, detail), loaded.hostname)

    def _add_store_risk(self, detail: str) -> str:
        status = self._state.status()
        if status is not None and (status.error or status.write_error):
            return _join(detail, WRITES_WAIT)
        return detail


def _join(*causes: str | None) -> str:
    return "; ".join(filter(None, causes))
