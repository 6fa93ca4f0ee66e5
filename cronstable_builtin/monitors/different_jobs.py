"""Announces that the nodes have different jobs, and that they agree again. The cluster sends each message once."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from attrs import define
from msgspec import to_builtins

from cronstable.config.current import Current
from cronstable.election.manager import ClusterManager
from cronstable.engine.reporting.reports import Reports
from cronstable.engine.reporting.rules.outages import CHECK_INTERVAL
from cronstable.engine.state.client import StateClient, Stored, Unavailable
from cronstable.model.clock import Clock, time_until_next_tick
from cronstable.model.decoding import decode_as
from cronstable.plugin.contract.notifier import HealthChange, HealthEvent
from cronstable.system.wakeup import EventWakeup
from cronstable_builtin.cluster_view.rules.node_status import DifferenceNotice, NodeStatus
from cronstable_builtin.cluster_view.statuses.differences import Differences
from cronstable_builtin.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_builtin.monitors.rules.different_jobs import Comparison, describe

DOCUMENT: Final = "different-jobs"
EVENTS: Final = ("job_set_difference", "job_set_recovery")


@define(kw_only=True, eq=False, repr=False, slots=False)
class DifferentJobs:
    """Watches the nodes that ``status`` shows with different jobs.

    Of the nodes that select these events, the first by name sends them. It need not lead: the leader's old files may
    lack the events, and gossip nodes that differ may have no leader. The last notice travels in the node statuses.
    A shared state store keeps it through a restart of all nodes.
    """

    _current: Current
    _cluster: ClusterManager
    _state: StateClient
    _differences: Differences
    _statuses: StatusExchange
    _reports: Reports
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._notice = DifferenceNotice()
        self._stored: DifferenceNotice | None = None
        self._loaded = EventWakeup()

    def load(self) -> None:
        """Begin to check, if the new configuration asks for these events."""
        self._loaded.set()

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            self._loaded.clear()
            try:
                await self._watch()
            finally:
                self._statuses.share_notice(None)
            await self._loaded.wait()

    async def _watch(self) -> None:
        comparison = Comparison()
        while any(map(self._reports.is_selected, EVENTS)):
            self._check(comparison)
            self._statuses.share_notice(self._notice)
            if self._state.shared and self._stored != self._notice:
                await self._merge_stored()
            await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))

    def _check(self, comparison: Comparison) -> None:
        me, boot, differences = self._current.node, self._clock.now().boot, self._differences.current
        others = [each.status for each in self._statuses.list_received() if each.is_alive]
        same = {each.node for each in others if each.job_set == self._current.config.job_set_id}
        is_in_contact = self._cluster.is_quorate and self._statuses.is_reading
        comparison.record(boot, [each.node for each in differences], same, is_in_contact=is_in_contact)
        self._notice = max([self._notice, *(each.notice for each in others if each.notice is not None)])
        if not _is_sender(me, others):
            return
        if self._notice.is_open and comparison.has_lasting_agreement(boot):
            self._send("job_set_recovery", self._notice.node, "")
        elif not self._notice.is_open and comparison.has_lasting_difference(boot):
            is_in_minority = len(same | {me}) < len(differences)
            self._send("job_set_difference", me if is_in_minority else differences[0].node, describe(me, differences))

    def _send(self, event: HealthEvent, node: str, detail: str) -> None:
        wall = self._clock.now().wall
        self._notice = DifferenceNotice(max(int(wall), self._notice.order + 1), event == "job_set_difference", node)
        self._reports.announce(HealthChange(event, node, wall, detail, self._current.hostname))

    async def _merge_stored(self) -> None:
        """Keep the later of this node's notice and the stored one, in both places. The next check confirms a write."""
        if isinstance(found := await self._state.get(DOCUMENT), Unavailable):
            return
        data, version = (found.data, found.version) if isinstance(found, Stored) else (None, None)
        self._stored = decode_as(DifferenceNotice, data) or DifferenceNotice()
        self._notice = max(self._notice, self._stored)
        if self._notice != self._stored:
            await self._state.put(DOCUMENT, to_builtins(self._notice), version)


def _is_sender(me: str, others: Sequence[NodeStatus]) -> bool:
    return all(me <= each.node for each in others if each.notice is not None)
