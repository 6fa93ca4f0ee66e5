"""Announces a problem that several nodes can see, and its end. The cluster sends each message once."""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from attrs import define
from msgspec import to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, time_until_next_tick
from cronstable.plugin.contract.notifier import HealthChange, HealthEvent
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.outages import CHECK_INTERVAL
from cronstable_daemon.engine.state.client import StateClient, Stored, Unavailable
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus, Notice
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.monitors.rules.problems import Verdict
from cronstable_daemon.model.decoding import decode_as

_NO_MESSAGE: Final = ""
"""The node of a notice whose problem was told by another watch."""


class Watch(Protocol):
    """Looks for one kind of problem."""

    @property
    def topic(self) -> str:
        """The name of its notice in the node statuses and in the state store."""

    @property
    def events(self) -> tuple[HealthEvent, HealthEvent]:
        """The event of the problem, and that of its end."""

    def check(self, now: float, others: Sequence[NodeStatus], *, is_in_contact: bool) -> Verdict:
        """Look at this node and at the statuses of the others. ``now`` is a boot time."""


class Sender(Protocol):
    """Chooses the destinations of a watch's messages, as ``ReportSender`` does."""

    def is_selected(self, event: str, *, stops_jobs: bool = False) -> bool: ...
    def announce(self, message: HealthChange) -> None: ...


@define(kw_only=True, eq=False, repr=False, slots=False)
class ProblemAnnouncer:
    """Sends the messages of one ``Watch``.

    Of the nodes that select its events, the first by name sends them. It need not lead: the leader's old files may
    lack the events, and gossip nodes that differ may have no leader. The last notice travels in the node statuses.
    A state store keeps it through a restart of all nodes.
    """

    _make_watch: Callable[[], Watch]
    _stops_jobs: bool  # see ``HealthChange``
    _loaded: LoadedConfig
    _cluster: ClusterManager
    _state: StateClient
    _statuses: StatusExchange
    _mutes: Mutes
    _reports: ReportSender
    _sender: Sender
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._notice = Notice()
        self._stored: Notice | None = None
        self._has_muted_cause = False  # A watch names a new cause only once.
        self._config_loaded = EventWakeup()

    def load(self) -> None:
        """Begin to check, if the new configuration asks for these events."""
        self._config_loaded.set()

    def get_notice(self) -> Notice | None:
        """Return the last notice, or None if this node sends no messages about the topic."""
        return self._notice if self._is_selected(self._make_watch(), self._sender) else None

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            self._config_loaded.clear()
            watch = self._make_watch()
            try:
                while self._is_selected(watch, self._sender):
                    self._check(watch)
                    # If only a job's alert hears of the problem, no later daemon would close the stored notice.
                    is_kept = self._is_selected(watch, self._reports)
                    if is_kept and self._state.is_open and self._stored != self._notice:
                        await self._merge_stored(watch.topic)
                    await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))
            finally:
                self._statuses.share_notice(watch.topic, None, "")
            await self._config_loaded.wait()

    def _is_selected(self, watch: Watch, sender: Sender) -> bool:
        if self._stops_jobs and self._loaded.config.cluster is None:
            return False
        return any(sender.is_selected(event, stops_jobs=self._stops_jobs) for event in watch.events)

    def _check(self, watch: Watch) -> None:
        others = [each.status for each in self._statuses.list_received() if each.is_alive]
        verdict = watch.check(self._clock.now().boot, others, is_in_contact=self._is_in_contact())
        is_sender = True  # Of the nodes that share a notice on this topic, the one with the lowest name sends.
        for other in others:
            if (notice := other.get_notice(watch.topic)) is not None:
                self._notice = max(self._notice, notice)
                if other.node < self._loaded.node:
                    is_sender = False
        is_muted = self._mutes.covers_nodes
        has_new_cause = verdict.has_new_cause or self._has_muted_cause
        self._has_muted_cause = has_new_cause and is_muted
        is_news = has_new_cause or not self._notice.is_open
        if is_sender:
            problem_event, end_event = watch.events
            if self._notice.is_open and verdict.is_over:
                self._send(end_event, self._notice.node, "", is_open=False)
            elif verdict.problem is not None and is_news and not is_muted:
                node = _NO_MESSAGE if verdict.is_told else verdict.problem.node
                self._send(problem_event, node, verdict.problem.detail, is_open=True, cause=verdict.problem.cause)
        self._statuses.share_notice(watch.topic, self._notice, verdict.symptom, verdict.cause)

    def _is_in_contact(self) -> bool:
        """Return False while this node may fail to hear of the others."""
        if not self._cluster.configured:
            return True
        return self._cluster.is_quorate and (self._statuses.is_reading or self._statuses.find_transport() is None)

    def _send(self, event: HealthEvent, node: str, detail: str, *, is_open: bool, cause: str = "") -> None:
        wall = self._clock.now().wall
        self._notice = Notice(max(int(wall), self._notice.order + 1), is_open, node)
        if node != _NO_MESSAGE:
            hostname = self._loaded.hostname
            self._sender.announce(HealthChange(event, node, wall, detail, hostname, self._stops_jobs, cause))

    async def _merge_stored(self, topic: str) -> None:
        """Keep the later of this node's notice and the stored one, in both places. The next check confirms a write."""
        # Daemons that share only a store exchange no statuses, so each has its own notice.
        name = f"{topic}/{self._loaded.node}" if self._state.shared and not self._cluster.configured else topic
        found = await self._state.get(name)
        if isinstance(found, Unavailable):
            return
        data, version = (found.data, found.version) if isinstance(found, Stored) else (None, None)
        self._stored = decode_as(Notice, data) or Notice()
        self._notice = max(self._notice, self._stored)
        if self._notice != self._stored:
            await self._state.put(name, to_builtins(self._notice), version)
