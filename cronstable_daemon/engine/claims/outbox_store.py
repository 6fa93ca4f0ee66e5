"""Keeps outbox entries where another daemon finds them: in the claim log if they fit, or else in the run list."""

from collections.abc import Mapping
from typing import Final

from cronstable.model.job import Json
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.rules.metadata import (
    DONE,
    METADATA_BYTES_PER_NOTE,
    OUTBOX,
    is_outbox_nearly_full,
    measure,
)
from cronstable_daemon.engine.claims.rules.types import Ledger
from cronstable_daemon.engine.state.run_lists import RunLists

TOTAL_BYTES: Final = 44 * 1024
"""The claim log's capacity for rows and reports. It has a little more, which is left to retries."""
SUCCESS_BYTES: Final = 32 * 1024
"""A success or a skip gets an entry only while all rows and reports together stay below this size."""
LIST_BYTES: Final = 512 * 1024
"""The run list's capacity, which holds over 1,000 reports. The rest of its document is left to the runs."""


class OutboxStore:
    """Adds, removes and finds entries. A key is unique and begins with a word for its kind. A value never changes.

    The daemon that inherits an entry is notified through ``RunObserver.on_inherited``.
    """

    def __init__(self, claims: ClaimLogClient, lists: RunLists) -> None:
        self._claims = claims
        self._lists = lists
        self._own = claims.runs.outbox
        self._logged: dict[str, int] = {}  # the sizes of the rows and reports in the claim log, by key
        self._listed: dict[str, int] = {}  # the same for the run list

    def can_take(self, key: str, value: Mapping[str, Json], *, is_failure: bool) -> bool:
        """Return True if there is capacity for the entry of a row or a report."""
        if (size := measure(OUTBOX + key, dict(value))) > METADATA_BYTES_PER_NOTE // 2:
            return False
        if self._fits_log(size, TOTAL_BYTES if is_failure else SUCCESS_BYTES):
            return True
        may_list = not self._claims.follows_log or (is_failure and self._lists.can_replace_claim)
        return may_list and sum(self._listed.values()) + size <= LIST_BYTES

    def fits_beside_reports(self, entries: Mapping[str, Mapping[str, Json]]) -> bool:
        """Return True if these long-lived entries leave a part of the handover note to reports and retries."""
        size = sum(measure(OUTBOX + key, dict(value)) for key, value in entries.items())
        return size <= METADATA_BYTES_PER_NOTE * 2 // 3

    def _fits_log(self, size: int, capacity: int) -> bool:
        if (session := self._claims.session) is None or sum(self._logged.values()) + size > capacity:
            return False
        if session.term is not None and not session.closing:
            return True
        # The log cannot be written, and a handover note holds less.
        return self._own.measure_unlogged(session.state.ledger) + size <= METADATA_BYTES_PER_NOTE

    def put(self, key: str, value: Mapping[str, Json], *, is_unclaimed: bool = False) -> None:
        """Add the entry of a row or a report. If it fits the log, it gets there no later than the end of its run.

        A run that ``is_unclaimed`` leaves the run list at once, so the list keeps a copy until the log is written.
        """
        size = measure(OUTBOX + key, dict(value))
        must_log = self._claims.follows_log and (self.find_fence(key) is not None or not self._lists.is_lasting)
        if must_log or self._fits_log(size, TOTAL_BYTES):
            self._logged[key] = size
            self.put_in_log(key, value)
            if is_unclaimed and self._lists.can_replace_claim:
                self._lists.add_outbox_copy(key, value)
        else:
            self._listed[key] = size
            self._lists.add_outbox_entry(key, value)

    def put_in_log(self, key: str, value: Mapping[str, Json]) -> None:
        """Add an entry that only a leader can inherit, such as a retry. Without a claim log, nothing happens."""
        if self._claims.uses_log:
            self._own.add(key, dict(value))
            self._claims.wake()

    def remove(self, key: str) -> None:
        """Remove an entry that this daemon has added or inherited. Other keys are ignored."""
        self._logged.pop(key, None)
        self._listed.pop(key, None)
        self._lists.remove_outbox_entry(key)
        if self._own.finish(key):
            self._claims.wake()

    def release(self, key: str, value: Mapping[str, Json]) -> None:
        """Leave an entry to the next leader at once. A daemon that exits releases all its entries."""
        self.put_in_log(key, value)
        self._own.release(key)
        self._claims.wake()

    # -- the claim log, as this node last read it ---------------------------------------------------------------------

    def find_fence(self, key: str) -> int | None:
        """Return the log's fence if the log has the entry, or else None."""
        item = self._ledger.metadata.get(OUTBOX + key)
        return None if item is None or item.value is DONE else self._ledger.fence

    def is_offered(self, key: str) -> bool:
        """Return True if this node leads, and the log or a handover note has the entry."""
        if (log := self._claims.open_log) is None:
            return False
        return bool(log.session.handover.outbox.get(OUTBOX + key)) or self.find_fence(key) is not None

    def list_logged(self, prefix: str) -> dict[str, Mapping[str, Json]]:
        """Return the entries in the log whose keys begin with ``prefix``."""
        found = ((key, item.value) for key, item in self._ledger.metadata.items() if key.startswith(OUTBOX + prefix))
        return {key.removeprefix(OUTBOX): value for key, value in found if isinstance(value, dict)}

    def list_open(self, prefix: str) -> list[Mapping[str, Json]]:
        """Return the values of all daemons' entries with this ``prefix``, also of those that are not logged yet."""
        session = self._claims.session
        found = () if session is None else self._own.list_open(session.state.ledger, session.handover, prefix)
        return [value for value in found if isinstance(value, dict)]

    def list_unlogged_removals(self, prefixes: tuple[str, ...]) -> list[str]:
        """Return the keys with one of the ``prefixes`` that this daemon has removed, and that the log still has."""
        keys = (key.removeprefix(OUTBOX) for key in self._ledger.metadata)
        return [key for key in keys if key.startswith(prefixes) and self._own.has_finished(key)]

    @property
    def is_nearly_full(self) -> bool:
        """True if a further entry might not fit into the log."""
        return is_outbox_nearly_full(self._ledger)

    @property
    def _ledger(self) -> Ledger:
        return Ledger() if self._claims.session is None else self._claims.session.state.ledger
