"""Keeps retries in the claim log, as outbox entries that the next leader inherits."""

from cronstable.election.manager import ClusterManager
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.retry.rules.entry_format import encode_entry, make_entry_key
from cronstable_daemon.engine.retry.rules.records import OpenRecord, Pending


class RetryEntries:
    """The retries' part of the ``OutboxStore``. It finds an entry by the retry's record."""

    def __init__(self, *, claims: ClaimLogClient, outbox_store: OutboxStore, cluster: ClusterManager) -> None:
        self._claims = claims
        self._outbox_store = outbox_store
        self._cluster = cluster

    def is_used_for(self, job: Job) -> bool:
        """Return True if the job uses the claim log, so that its retries can have entries."""
        return self._claims.uses_log_for(job)

    def put(self, name: str, record: OpenRecord) -> None:
        """Add the entry of a retry. The next leader inherits it if this daemon is lost."""
        self._outbox_store.put_in_log(make_entry_key(record), encode_entry(name, record))

    def release(self, name: str, record: OpenRecord) -> None:
        """Add the entry of a retry, and leave it to the leader at once."""
        self._outbox_store.release(make_entry_key(record), encode_entry(name, record))

    def remove(self, record: OpenRecord) -> None:
        """Remove the entry of a retry, if it has one."""
        self._outbox_store.remove(make_entry_key(record))

    def find_fence(self, record: OpenRecord) -> int | None:
        """Return the log's fence if the log has the retry's entry, or else None."""
        return self._outbox_store.find_fence(make_entry_key(record))

    def was_inherited(self, record: Pending) -> bool | None:
        """Return True if another leader has inherited the entry that this node logged before its restart.

        Return None while this node neither leads nor sees another leader.
        """
        if record.logged_in is None or self._cluster.claims is None:
            return False
        if (log := self._claims.open_log) is not None:
            is_new_log = log.may_lack_records or log.fence <= record.logged_in
            return not is_new_log and self.find_fence(record) is None
        return True if self.has_other_leader() else None

    def has_other_leader(self) -> bool:
        """Return True if this node sees another node lead."""
        view = self._cluster.view()
        return view is not None and view.quorate and view.leader not in (None, view.node_name)
