"""Shares the ``sla`` breaches that were told with the nodes that share no state store with this one."""

from collections.abc import Mapping
from itertools import islice

from cronstable.model.job import Job, is_every_node
from cronstable_daemon.engine.reporting.hook_incidents import HookIncidents
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.rules.node_status import MAX_LISTED
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange


class PeerBreaches:
    """Keeps a job's next owner from telling a breach again. A status has room for ``MAX_LISTED`` jobs."""

    def __init__(self, *, state: StateClient, hooks: HookIncidents, statuses: StatusExchange) -> None:
        self._state = state
        self._hooks = hooks
        self._statuses = statuses
        self._heard: dict[str, dict[str, float]] = {}  # A node may stop between its message and the next check.
        statuses.readers.append(self._exchange)

    def get_told(self, job: Job) -> Mapping[str, float]:
        """Return when other nodes have told of the job's breaches, by check."""
        return {} if is_every_node(job) else self._heard.get(job.name, {})

    def forget(self) -> None:
        """Keep only what the nodes still publish. Call this after each check."""
        self._heard = {}
        self._exchange()

    def _exchange(self) -> None:
        if self._state.shared:
            return
        self._statuses.share_breaches(dict(islice(self._hooks.list_breaches(), MAX_LISTED)))
        for status in self._statuses.list_statuses():
            for job, told in status.breaches.items():
                self._heard[job] = self._heard.get(job, {}) | told
