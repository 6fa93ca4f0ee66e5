"""Follows the other daemons' updates, to learn when each has stopped and what a lost one has left behind."""

from collections.abc import Sequence

from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock
from cronstable.model.runs import RunRecord
from cronstable_daemon.features.cluster_view.rules.messages import Sender, Update
from cronstable_daemon.features.cluster_view.runs.replica import ReplicaObserver
from cronstable_daemon.features.cluster_view.runs.self_description import SelfDescription
from cronstable_daemon.features.leaseless.rules.departures import DepartureTracker


@define(kw_only=True, eq=False, repr=False, slots=False)
class DepartureWatch(ReplicaObserver):
    """Passes what the other nodes share to ``DepartureTracker``."""

    _cluster: ClusterManager
    _departures: DepartureTracker
    _description: SelfDescription
    _clock: Clock

    def on_caller(self, sender: Sender) -> None:
        self._note_first_quorum(sender)
        self._departures.note_sender(sender)

    def on_update(self, update: Update) -> None:
        self._note_first_quorum(update.sender)
        self._departures.note_update(update)

    def on_loss(self, last: Update, retried: Sequence[Sequence[RunRecord]]) -> None:
        if self._cluster.has_peers:
            self._departures.note_loss(last, retried, self._clock.now().boot)

    def _note_first_quorum(self, sender: Sender) -> None:
        if sender.lifetime is not None and sender.lifetime.formed_at is not None:
            self._description.note_quorum(sender.lifetime.formed_at)
