"""Collects the retries that this leader learns of through the claim log, until the scan has dealt with them."""

from collections.abc import Iterable, Mapping

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import Job, Json
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.retry.earlier_starts import EarlierStarts
from cronstable_daemon.engine.retry.ends import RetryEnds
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.retry.rules.decisions import plan_retry
from cronstable_daemon.engine.retry.rules.edits import read_policy
from cronstable_daemon.engine.retry.rules.entry_format import PREFIX, decode_entry, encode_entry, make_entry_key
from cronstable_daemon.engine.retry.rules.records import Handoff
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.scan.agenda import ScanAgenda
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.rules.result_entries import REPORT, unpack


@define(kw_only=True, eq=False, repr=False, slots=False)
class InheritedRetries(RunObserver):
    """The *offers*: retries that have an outbox entry in the claim log, and that no daemon holds.

    An offer comes from the entry of another daemon, or from a failed run whose daemon was lost with its claim open.
    """

    _agenda: ScanAgenda
    _retries: RetryManager
    _saved: SavedRetries
    _retry_ends: RetryEnds
    _earlier_starts: EarlierStarts
    _outbox_store: OutboxStore
    _loaded: LoadedConfig
    _scopes: JobScopes

    def __attrs_post_init__(self) -> None:
        self._offers: dict[str, dict[str, Handoff]] = {}  # by job and by the key of the outbox entry

    # -- new offers ---------------------------------------------------------------------------------------------------

    def on_inherited(self, key: str, entry: Mapping[str, Json]) -> None:
        self._earlier_starts.note_full_outbox()
        if key.startswith(REPORT):
            self._note_report(key, entry)
        elif key.startswith(PREFIX):
            if (decoded := decode_entry(entry)) is None:
                self.acknowledge(key)
            else:
                name, offer = decoded
                self._add(name, key, offer)

    def _note_report(self, key: str, entry: Mapping[str, Json]) -> None:
        """Note an inherited report of a permanent failure. Its daemon may have died before it closed the retry."""
        if (unsent := unpack(key, entry)) is not None:
            row, deliveries = unsent
            if any(event == "onPermanentFailure" for event, _ in deliveries):
                self._retry_ends.mark_reported(row.key.run_id)

    def plan_for_lost_daemon(self, job: Job, record: RunRecord) -> bool:
        """Plan the retry of a failed run whose daemon is gone. Return True if a retry will follow.

        A run with an unknown outcome gets none, because it may have succeeded.
        That daemon may have planned the retry too. The scan then drops this offer, or finds it to be the same retry.
        """
        offer = plan_retry(record, hash_job(job), read_policy(job), self._loaded.node)
        if offer is not None and self._scopes.can_move_retry(job):
            key = make_entry_key(offer)
            self._outbox_store.put_in_log(key, encode_entry(job.name, offer))
            self._add(job.name, key, offer)
            return True
        if not (will_retry := self._retries.has_retry_of(record.key)):
            self._retry_ends.mark_reported(record.key.run_id)
        return will_retry

    def _add(self, name: str, key: str, offer: Handoff) -> None:
        self._offers.setdefault(name, {})[key] = offer
        self._agenda.wake()

    # -- for the scan -------------------------------------------------------------------------------------------------

    def list_jobs(self) -> list[str]:
        """Return the names of the jobs that have offers."""
        return list(self._offers)

    def has_offers(self, name: str) -> bool:
        """Return True if the job has an offer."""
        return name in self._offers

    def get_offers(self, name: str) -> dict[str, Handoff]:
        """Return a copy of the job's offers, by the keys of their entries."""
        return dict(self._offers.get(name, {}))

    def pop_offers(self, name: str) -> dict[str, Handoff]:
        """Return the job's offers and forget them. Their entries stay in the log."""
        return self._offers.pop(name, {})

    def acknowledge(self, key: str) -> None:
        """Remove the entry of an offer from the log."""
        self._outbox_store.remove(key)

    def remove(self, name: str, keys: Iterable[str]) -> None:
        """Forget these offers. Remove their entries, except that of a retry which is now current and not stored yet."""
        for key in keys:
            offers = self._offers.get(name, {})
            offers.pop(key, None)
            if not offers:
                self._offers.pop(name, None)
            if not self._saved.needs_outbox_entry(name, key):
                self.acknowledge(key)

    def release(self, name: str) -> None:
        """Leave the job's offers to the next leader."""
        for offer in self.pop_offers(name).values():
            self._outbox_store.release(make_entry_key(offer), encode_entry(name, offer))
