"""Keeps the occurrences of a new cluster's first seconds aside, until it is clear whether a node has failed."""

from collections.abc import Iterable

from attrs import define

from cronstable.model.clock import Clock, EpochSeconds
from cronstable_daemon.engine.occurrences.ranges import TimeRange, subtract
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.merging import list_known
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.self_description import SETTLING_TIME, SelfDescription
from cronstable_daemon.features.leaseless.rules.formation import Formation, FormationJudge, may_have_leader
from cronstable_daemon.features.leaseless.rules.losses import add_times


@define(kw_only=True, eq=False, repr=False, slots=False)
class FirstTimes:
    """The occurrences that count only if a node fails while the cluster forms.

    The lead moves while the first nodes meet, so a healthy cluster can skip one of them too.
    The times after the settling time are kept as well, because a leader can fail before it has sent an update.
    """

    _own: OwnWork
    _replica: Replica
    _description: SelfDescription
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._judge = FormationJudge()
        self._started_at = self._clock.now().wall
        self._aside: dict[str, list[TimeRange]] = {}
        self.owners: set[str] = set()
        """The nodes to which these times were left."""

    @property
    def _settled_at(self) -> EpochSeconds:
        return (self._description.formed_at or 0) + SETTLING_TIME

    def is_excused(self, at: EpochSeconds) -> bool:
        """Return True if a time was due while the cluster formed, and no node is known to have failed."""
        return at <= self._settled_at and self._judge.verdict is not Formation.DISTURBED

    def set_aside(self, job: str, due: TimeRange, owners: Iterable[str]) -> None:
        """Keep times that this node leaves to the election, until the verdict."""
        if self._judge.verdict is not Formation.UNDECIDED:
            return
        if (view := self._own.get_view()) is not None and may_have_leader(view):
            self._aside[job] = add_times(self._aside.get(job, ()), [due])
            self.owners.update(owners)

    def note_stall(self) -> None:
        """Note that this node was frozen or cut off. That counts once the cluster has had a quorum."""
        if self._description.formed_at is not None:
            self._judge.note_stall()

    def release(self) -> dict[str, list[TimeRange]]:
        """Follow the election. After a fault, hand over the times that were set aside, by job."""
        if self._judge.verdict is Formation.UNDECIDED:
            self._judge_view()
        if self._judge.verdict is Formation.UNDECIDED:
            self._drop_known()
            return {}
        aside, self._aside = self._aside, {}
        has_joined_later = self._started_at > self._settled_at
        if self._judge.verdict is Formation.HEALTHY or has_joined_later:
            return {}
        for times in filter(None, aside.values()):
            self._description.note_quorum(times[0].after)  # The lost leader may have had one, and told no other node.
        return aside

    def _judge_view(self) -> None:
        view = self._own.get_view()
        if view is None or self._description.formed_at is None:
            return
        updates = filter(None, map(self._replica.get_last_update, self._replica.members))
        started_at = {each.sender.name: each.sender.lifetime.started_at for each in updates if each.sender.lifetime}
        self._judge.follow(view, started_at, self._settled_at, self._clock.now().wall)

    def _drop_known(self) -> None:
        """Drop the times that have a row. The replica may have trimmed a frequent job's rows before the verdict."""
        for job, times in self._aside.items():
            if times:
                self._aside[job] = subtract(times, list_known(self._replica.table.list_rows(job)))
