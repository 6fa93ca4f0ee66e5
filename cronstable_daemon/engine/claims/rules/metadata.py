"""Log metadata: small named values that the claim log keeps until they are removed."""

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct, ValidationError, convert

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Json
from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.types import Ledger, MetadataItem

METADATA_BYTES_PER_APPEND: Final = 12 * 1024
METADATA_BYTES_PER_NOTE: Final = 8 * 1024
OUTBOX_BYTES: Final = 48 * 1024
"""The capacity for outbox entries in the log. Further entries stay with their process until they fit."""
ANNOUNCEMENTS: Final = 30
"""The number of refreshes of a handover note that list a finished or released outbox entry."""

JOB_SNAPSHOT: Final = "jobs"
"""The key of the job-set snapshot, which lists the jobs in force."""
UNKNOWN: Final = "unknown"
"""The key of the range of times about which the log has lost its records."""
FORGOTTEN: Final = "forgotten"
"""The key of the time up to which the last rollback may have removed starts."""
STAMP: Final = "stamp"
"""The key of the count that a leader has last written to the shared state store."""
LOSS: Final = "loss"
"""The key of the ``Loss`` whose occurrences still need their rows."""
IDLE: Final = "idle"
"""The key of the last long ranges of times for which nothing was started."""
EARLY: Final = "early"
"""The key of the ranges of future times that a fast clock has already decided."""
BACKLOG: Final = "owed/"
"""The key prefix of a job's backlog: the times that ``onMissed`` still has to catch up."""
POSTPONED: Final = "postponed"
"""The key of the time up to which the backlog counts as postponed by a maintenance window."""
WAIT: Final = "wait/"
"""The key prefix of the occurrences of one job that admission rules delay."""
RESULT: Final = "result/"
"""The key prefix of the last results of a job that an admission rule reads."""
OUTBOX: Final = "duty/"
"""The key prefix of an outbox entry."""
DONE: Final = False
"""The value of a finished outbox entry that a handover note still offers. It keeps leaders from copying it again."""


class LoggedWait(Struct, frozen=True, array_like=True):
    """A waiting occurrence in the log. It is missed ``ends_after`` seconds after ``at``, unless that is 0.

    ``awaited`` names the parent occurrences that it waits for, each with its seconds before ``at``.
    """

    at: EpochSeconds
    ends_after: int = 0
    attempt: int = 0
    awaited: tuple[tuple[str, int], ...] = ()
    by: str | None = None  # who asked for a rerun


class Loss(Struct, frozen=True, array_like=True):
    """A period whose rows are lost. It excludes ``after``. With ``is_total``, so is all older history."""

    after: EpochSeconds
    until: EpochSeconds
    is_total: bool = False


def read_metadata[T](ledger: Ledger, key: str, kind: type[T]) -> T | None:
    """Return the value of a metadata item, or None if it is absent or has another form."""
    try:
        return convert(ledger.metadata[key].value, kind) if key in ledger.metadata else None
    except ValidationError:
        return None


def read_unknown(ledger: Ledger) -> tuple[EpochSeconds, EpochSeconds] | None:
    """Return the range of times about which the log has lost its records, while they have no row."""
    return read_metadata(ledger, UNKNOWN, tuple[EpochSeconds, EpochSeconds])


def read_forgotten(ledger: Ledger) -> EpochSeconds:
    """Return the time up to which a rollback may have removed starts, or 0."""
    return read_metadata(ledger, FORGOTTEN, EpochSeconds) or 0


def list_backlog(ledger: Ledger, job: str) -> tuple[EpochSeconds, ...]:
    """Return the logged backlog of a job, oldest first."""
    return read_metadata(ledger, BACKLOG + job, tuple[EpochSeconds, ...]) or ()


def list_waits(ledger: Ledger, job: str) -> tuple[LoggedWait, ...]:
    """Return the logged waiting occurrences of a job, oldest first."""
    return read_metadata(ledger, WAIT + job, tuple[LoggedWait, ...]) or ()


def is_waiting(ledger: Ledger, job: str, at: EpochSeconds) -> bool:
    """Return True if the log has the occurrence as waiting."""
    return at in _list_times(ledger.get_value(WAIT + job))


def is_set_aside(ledger: Ledger, job: str, at: EpochSeconds) -> bool:
    """Return True if the occurrence waits or is in the backlog. It can then be decided although the floor covers it."""
    return is_waiting(ledger, job, at) or at in _list_times(ledger.get_value(BACKLOG + job))


def _list_times(value: Json) -> list[Json]:
    """Return the scheduled time of each entry of a backlog or a list of waits."""
    entries = value if isinstance(value, list) else ()
    # A wait is a list that begins with its time. An entry of a backlog is only the time.
    return [entry[0] if isinstance(entry, list) and entry else entry for entry in entries]


def remove_decided(
    metadata: Mapping[str, MetadataItem], decided: Iterable[tuple[str, EpochSeconds]]
) -> Mapping[str, MetadataItem]:
    """Return ``metadata`` without the ``decided`` occurrences in the backlog and among the waits."""
    copy: dict[str, MetadataItem] | None = None  # made at the first change, because most records need none
    for job, at in decided:
        for key in (BACKLOG + job, WAIT + job):
            item = metadata.get(key)
            if item is None or not isinstance(item.value, list):
                continue
            times = _list_times(item.value)
            if at not in times:
                continue
            if copy is None:
                metadata = copy = dict(metadata)
            rest: Json = [entry for entry, time in zip(item.value, times, strict=True) if time != at]
            _set_item(copy, key, rest or None, item.number)
    return metadata


def keep_harmless(metadata: Mapping[str, MetadataItem]) -> Mapping[str, MetadataItem]:
    """Return the metadata items that cannot cause a second start if the record that removed them is lost."""
    return {key: item for key, item in metadata.items() if not key.startswith((BACKLOG, WAIT, OUTBOX, IDLE))}


def is_outbox_nearly_full(ledger: Ledger) -> bool:
    """Return True if a further outbox entry might not fit into the log."""
    used = sum(item.size for key, item in ledger.metadata.items() if key.startswith(OUTBOX))
    return used > OUTBOX_BYTES - METADATA_BYTES_PER_NOTE


def measure(key: str, value: Json) -> int:
    """Return about how many bytes a metadata item adds to a record."""
    text = json.dumps([key, value], separators=(",", ":"))
    # The record holds this JSON inside a JSON string, where each quote and backslash is escaped.
    return len(text) + text.count('"') + text.count("\\")


def take_fitting(changes: Mapping[str, Json], capacity: int) -> dict[str, Json]:
    """Return the first ``changes`` that fit into ``capacity`` bytes."""
    taken: dict[str, Json] = {}
    for key, value in changes.items():
        capacity -= measure(key, value)
        if capacity < 0:
            break
        taken[key] = value
    return taken


def apply_changes(
    before: Mapping[str, MetadataItem], changes: Mapping[str, Json], number: int
) -> Mapping[str, MetadataItem]:
    """Return the metadata items after record ``number``. A change to None removes its metadata item."""
    if not changes:
        return before
    after = dict(before)
    for key, value in changes.items():
        _set_item(after, key, value, number)
    return after


def _set_item(metadata: dict[str, MetadataItem], key: str, value: Json, number: int) -> None:
    metadata.pop(key, None)
    if value is not None:
        metadata[key] = MetadataItem(value, number, measure(key, value))


class _KnownEntries(Struct, frozen=True):
    """The outbox entries that a leader knows of from the log and the handover notes, by key."""

    logged: Mapping[str, MetadataItem]
    offered: Mapping[str, Json]  # those that a handover note lists with their value
    finished: Collection[str]  # by this process, or according to a handover note


class LoggedOutbox:
    """This process's outbox entries, such as unsent reports. If the process goes away, the next leader inherits them.

    An entry has a unique key and a JSON object as its value, which never changes. A leader logs it as metadata.
    A former leader lists it in its handover note, from which the leader copies it. This object outlives an election.
    """

    def __init__(self) -> None:
        self._own: dict[str, Json] = {}
        self._ended: dict[str, Json] = {}  # None if finished, or else the value of a released outbox entry
        self._announced: dict[str, int] = {}
        self._shared: set[str] = set()  # own keys that other processes may have seen
        self._declined: set[str] = set()  # keys that this process released in this term
        self._noted: set[str] = set()  # keys that this process's handover note offers

    def add(self, key: str, value: Json) -> None:
        """Add an entry. Raise ``ValueError`` if it would not fit into a handover note."""
        if measure(OUTBOX + key, value) > METADATA_BYTES_PER_NOTE:
            raise ValueError(f"the outbox entry {key!r} is too large")
        self._ended.pop(OUTBOX + key, None)
        self._own[OUTBOX + key] = value

    def finish(self, key: str) -> bool:
        """Remove an entry. Return True if other processes must be notified."""
        key = OUTBOX + key
        self._own.pop(key, None)
        if key not in self._shared:
            return False
        self._shared.remove(key)
        self._ended[key] = None
        return True

    def has_finished(self, key: str) -> bool:
        """Return True if this process has removed an entry, and other processes may not know that yet."""
        return OUTBOX + key in self._ended and self._ended[OUTBOX + key] is None

    def release(self, key: str) -> None:
        """Leave an outbox entry to the next leader."""
        key = OUTBOX + key
        if key in self._own:
            self._ended[key] = self._own.pop(key)
            self._shared.discard(key)
            self._declined.add(key)

    def release_all(self) -> None:
        """Leave all outbox entries to the next leader, because this process exits."""
        for key in tuple(self._own):
            self.release(key.removeprefix(OUTBOX))

    @property
    def is_idle(self) -> bool:
        """Whether this process has no entry, and no removal or release left to announce."""
        return not (self._own or self._ended)

    # -- as leader

    def begin_term(self) -> None:
        """Allow this process to inherit the outbox entries that it released in an earlier term."""
        self._declined.clear()
        self._noted.clear()

    def plan_changes(self, ledger: Ledger, handover: Handover) -> dict[str, Json]:
        """Return the metadata changes that bring the log up to date with this process and the handover notes."""
        logged = {key: item for key, item in ledger.metadata.items() if key.startswith(OUTBOX)}
        if self.is_idle and not (logged or handover.outbox):
            return {}
        offered = {key: value for key, value in handover.outbox.items() if value is not None}
        finished = {key for key, value in (*handover.outbox.items(), *self._ended.items()) if value is None}
        known = _KnownEntries(logged, offered, finished)
        removals = self._plan_removals(known)
        self._forget_passed_on(known, removals.keys())
        added = self._plan_additions(known, removals.keys())
        self._shared.update(self._own.keys() & (added.keys() | logged.keys()))
        return removals | added

    def _plan_removals(self, known: _KnownEntries) -> dict[str, Json]:
        """Return the changes that take finished entries out of the log. One that is still offered becomes ``DONE``."""
        changes: dict[str, Json] = {}
        for key, item in known.logged.items():
            if key in self._own or not (key in known.finished or item.value is DONE):
                continue
            if key not in known.offered:
                changes[key] = None
            elif item.value is not DONE:
                changes[key] = DONE
        return changes

    def _forget_passed_on(self, known: _KnownEntries, removed: Collection[str]) -> None:
        """Forget the finished entries that no other process can still find, and the released ones that are logged."""
        unannounced = {*removed, *self._noted}
        for key, value in tuple(self._ended.items()):
            is_finished = value is None
            is_needed = key in unannounced if is_finished else key not in known.logged
            if not is_needed:
                del self._ended[key]
        self._declined &= known.logged.keys() | self._ended.keys()

    def _plan_additions(self, known: _KnownEntries, removed: Collection[str]) -> dict[str, Json]:
        """Return the unfinished entries that the log lacks, as far as they fit. This process's own come first."""
        others = {key: value for key, value in {**known.offered, **self._ended}.items() if key not in known.finished}
        missing = {key: value for key, value in {**self._own, **others}.items() if key not in known.logged}
        used = sum(item.size for key, item in known.logged.items() if key not in removed)
        return take_fitting(missing, OUTBOX_BYTES - used)

    def inherit(self, ledger: Ledger, handover: Handover) -> dict[str, Json]:
        """Take over the logged outbox entries that no live process works on, and return them."""
        found: dict[str, Json] = {}
        for key, item in ledger.metadata.items():
            if not key.startswith(OUTBOX):
                continue
            is_handled_here = key in self._own or key in self._ended or key in self._declined
            is_finished = item.value is DONE or handover.outbox.get(key, item.value) is None
            if is_handled_here or is_finished:
                continue
            if handover.is_released(key) or handover.is_abandoned(key):
                found[key] = item.value
        self._own |= found
        self._shared.update(found)
        return {key.removeprefix(OUTBOX): value for key, value in found.items()}

    def list_open(self, ledger: Ledger, handover: Handover, prefix: str) -> list[Json]:
        """Return the unfinished outbox entries of all processes whose keys begin with ``prefix``."""
        logged = {key: item.value for key, item in ledger.metadata.items() if key.startswith(OUTBOX + prefix)}
        done = {key for key, value in logged.items() if value is DONE}
        outbox = {**logged, **handover.outbox, **self._ended, **self._own}
        unfinished: list[Json] = []
        for key, value in outbox.items():
            is_finished = not value or key in done
            if not is_finished and key.startswith(OUTBOX + prefix):
                unfinished.append(value)
        return unfinished

    # -- as former leader

    def announce(self, ledger: Ledger) -> tuple[dict[str, Json], tuple[str, ...]]:
        """Return the entries for the handover note, and the keys of those that this process still works on."""
        outbox = {**self._ended, **self._own}
        # Unfinished entries that the log lacks come first, because only the note can pass them on.
        keys = sorted(outbox, key=lambda key: outbox[key] is None or key in ledger.metadata)
        listed = take_fitting({key: outbox[key] for key in keys}, METADATA_BYTES_PER_NOTE)
        kept = tuple(key for key in self._own if key in listed or key in ledger.metadata)
        self._shared.update(kept)
        self._noted = {key for key, value in listed.items() if value is not None}
        return listed, kept

    def measure_unlogged(self, ledger: Ledger) -> int:
        """Return the bytes of this process's outbox entries that only a handover note could pass on."""
        return sum(measure(key, value) for key, value in self._own.items() if key not in ledger.metadata)

    def count_announcement(self) -> None:
        """Count a refresh of the handover note, and forget the ended entries that were listed often enough."""
        listed = take_fitting(self._ended, METADATA_BYTES_PER_NOTE)
        self._announced = {key: self._announced.get(key, 0) + 1 for key in listed}
        self._ended = {key: end for key, end in self._ended.items() if self._announced.get(key, 0) <= ANNOUNCEMENTS}
