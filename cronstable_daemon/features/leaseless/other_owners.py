"""Applies what a job's other owners have done to this node's retries and alerts, if no state store is shared."""

from collections.abc import Sequence

from attrs import define

from cronstable.model.job import Job, is_every_node
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.advisers import ResultAdviser
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.leaseless.rules.losses import is_given_up
from cronstable_daemon.system.concurrency import for_each


@define(kw_only=True, eq=False, repr=False, slots=False)
class OtherOwners(ResultAdviser):
    """A watch on the other nodes' rows, for the jobs that have a retry or an alert on this node.

    It ends a retry that another node has reported as lost, and the alert of a job that has succeeded elsewhere. An
    alert that stayed open would keep this node from reporting the job's next loss. The gate gets the other nodes'
    rows from here.
    """

    _state: StateClient
    _gate: Gate
    _replica: Replica
    _retries: RetryManager
    _alerts: AlertSender

    def __attrs_post_init__(self) -> None:
        self._version = 0
        self._watched: set[str] = set()

    def list_rows(self, job: Job) -> Sequence[RunRecord]:
        if self._state.shared:
            return ()
        return [row for row in self._replica.table.list_rows(job.name) if row.node != self._replica.node]

    async def follow(self) -> None:
        """Look at the jobs that have gained a retry or an alert, and at those whose rows have changed."""
        if self._state.shared:
            return
        before, self._watched = self._watched, {*self._retries.pending, *self._alerts.list_failing()}
        table = self._replica.table
        version = self._version
        self._version = self._replica.table.version
        changed = {name for name, _ in table.list_changed(version)} if self._watched else set()
        await for_each(sorted(self._watched - (before - changed)), self._visit)

    async def _visit(self, name: str) -> None:
        table, node = self._replica.table, self._replica.node
        if (job := self._gate.jobs.get(name)) is None or is_every_node(job):
            return
        if name in self._retries.pending and is_given_up(table.list_rows(name), node):
            self._retries.cancel(name)
        if (last := table.get(name).last) is not None and last.run.node != node:
            self._alerts.note_runs_elsewhere(job, last)
