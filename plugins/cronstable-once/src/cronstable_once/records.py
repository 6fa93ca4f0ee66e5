"""The stored documents of a job, and the pure changes to them. Each change is safe to apply twice.

A job has one ``Head`` and up to ``SHARDS`` shards. A shard holds the records of some scheduled times, and the newest
time that it has dropped. So one compare-and-swap claims a time, and a dropped time is never claimed again. The job's
``Refusals`` are apart from the shards, so that they claim nothing and push out no record.
"""

from enum import StrEnum
from typing import Final
from urllib.parse import unquote

from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import Seconds
from cronstable_once.lines import explain_repetition, is_repetition
from cronstable_once.times import CallRefused, Occurrence, format_time

PREFIX: Final = "once/"
SHARDS: Final = 127
"""A prime number, so that the times of a regular schedule use all shards in turn."""
RECORDS_PER_SHARD: Final = 8
KEEP_RUNNING: Final[Seconds] = 86_400.0
"""A running record is not dropped for this long after its last renewal."""
KEPT_REFUSALS: Final = 100


class Outcome(StrEnum):
    """The state of an occurrence. ``missed`` and ``refused`` are only listed, and no ``Record`` has them."""

    RUNNING = "running"
    SUCCESS = "success"
    FAILURE = "failure"
    LOST = "lost"
    SKIPPED = "skipped"
    NOT_STARTED = "not-started"
    MISSED = "missed"
    REFUSED = "refused"


class Record(Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"):
    """One claimed occurrence. Its process raises ``renewals`` at least every ``ttl`` seconds while it runs."""

    scheduled_at: int
    run_id: str
    node: str
    pid: int
    outcome: str
    started_at: float
    renewed_at: float
    ttl: Seconds
    renewals: int = 0
    schedule: str | None = None
    zone: str | None = None
    duration: Seconds | None = None
    exit_code: int | None = None
    detail: str | None = None
    fence: int | None = None
    lease_lost: bool = False

    @property
    def never_started(self) -> bool:
        """True if its process has confirmed that it did not start the work."""
        return self.outcome in (Outcome.SKIPPED, Outcome.NOT_STARTED)


class Shard(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """Records sorted by scheduled time. No time up to ``dropped_until`` can be claimed."""

    records: tuple[Record, ...] = ()
    dropped_until: int | None = None

    def find(self, at: int) -> Record | None:
        """Return the record of the scheduled time ``at``."""
        return next((record for record in self.records if record.scheduled_at == at), None)

    def has_dropped(self, at: int) -> bool:
        """Return True if ``at`` may have had a record that is gone."""
        return self.dropped_until is not None and at <= self.dropped_until

    def is_taken(self, at: int, *, is_named: bool) -> bool:
        """Return True if a call for ``at`` loses. Only a call that names the time may follow a skip for overlap."""
        record = self.find(at)
        if record is None:
            return False
        if record.never_started:
            return record.outcome == Outcome.SKIPPED and not is_named
        return True

    def claim(self, record: Record, *, is_named: bool) -> Shard:
        """Add ``record`` unless its time is taken, and drop the oldest. Raise ``CallRefused`` for a dropped time."""
        if self.is_taken(record.scheduled_at, is_named=is_named):
            return self
        if self.has_dropped(record.scheduled_at):
            raise CallRefused(
                f"{format_time(record.scheduled_at)} is older than the records that are kept, so it may have run; "
                "if you know that it has not, run the work directly"
            )
        return self._put(record)._trim(record.renewed_at)

    def renew(self, record: Record) -> Shard:
        """Replace the earlier form of ``record``. Also store a run that has started without a claim, or has lost it."""
        stored = self.find(record.scheduled_at)
        if stored is not None and stored.run_id == record.run_id:
            return self._put(replace(record, lease_lost=stored.lease_lost))
        is_free = not self.has_dropped(record.scheduled_at) if stored is None else stored.never_started
        return self._put(record) if is_free and not record.never_started else self

    def mark_lost(self, silent: Record) -> Shard:
        """Take the lease from the run of ``silent``, unless its record has changed."""
        if self.find(silent.scheduled_at) != silent:
            return self
        return self._put(replace(silent, outcome=Outcome.LOST, lease_lost=True))

    def _put(self, record: Record) -> Shard:
        others = (each for each in self.records if each.scheduled_at != record.scheduled_at)
        return replace(self, records=tuple(sorted((*others, record), key=lambda each: each.scheduled_at)))

    def _trim(self, now: float) -> Shard:
        old = self.records[:-RECORDS_PER_SHARD]
        dropped = [each for each in old if each.outcome != Outcome.RUNNING or each.renewed_at < now - KEEP_RUNNING]
        if not dropped:
            return self
        until = self.dropped_until if self.has_dropped(dropped[-1].scheduled_at) else dropped[-1].scheduled_at
        return Shard(tuple(each for each in self.records if each not in dropped), until)


class Holder(Struct, frozen=True, rename="camel"):
    """The run that took the job's lease last. It holds the lease while its record is running."""

    scheduled_at: int
    run_id: str


class Head(Struct, frozen=True, omit_defaults=True):
    """The ``latest`` occurrence that a server has called for, that server's ``node``, and the job's lease."""

    latest: Occurrence | None = None
    node: str | None = None
    holder: Holder | None = None
    fence: int = 0

    def announce(self, occurrence: Occurrence, node: str, *, is_named: bool) -> Head:
        """Note a call for ``occurrence``. Raise ``CallRefused`` if another schedule or zone has just covered it."""
        latest = self.latest
        if latest is not None:
            if occurrence.at == latest.at or (is_named and occurrence.at < latest.at):
                return self
            if not is_named and is_repetition(latest, occurrence):
                raise CallRefused(explain_repetition(latest, occurrence, self.node))
        return replace(self, latest=occurrence, node=node)

    def hand_over(self, previous: Holder | None, holder: Holder) -> Head:
        """Give the lease to ``holder`` if ``previous`` still has it.

        The fence is at least the scheduled time, so it also increases after the store has lost data.
        """
        if self.holder != previous:
            return self
        return replace(self, holder=holder, fence=max(self.fence + 1, holder.scheduled_at))


class Refusal(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A call that could not start the work. ``scheduled_at`` is the time that it has left undone, if that is known."""

    called_at: int
    node: str
    pid: int
    detail: str
    scheduled_at: int | None = None

    def is_like(self, other: Refusal) -> bool:
        """Return True if both tell the same, as the refusals of several servers for one time do."""
        if self.scheduled_at is not None:
            return self.scheduled_at == other.scheduled_at
        return (self.called_at, self.detail) == (other.called_at, other.detail)


class Refusals(Struct, frozen=True, omit_defaults=True):
    """The latest refusals of a job, oldest first."""

    calls: tuple[Refusal, ...] = ()

    def add(self, refusal: Refusal) -> Refusals:
        """Add ``refusal`` unless one like it is there, and drop the oldest."""
        if any(map(refusal.is_like, self.calls)):
            return self
        return Refusals((*self.calls, refusal)[-KEPT_REFUSALS:])


def locate_job(name: str) -> str:
    """Return the prefix of a job's documents."""
    return f"{PREFIX}{name.replace('%', '%25').replace('/', '%2F')}/"


def locate_head(name: str) -> str:
    """Return the document name of a job's ``Head``."""
    return f"{locate_job(name)}head"


def locate_refusals(name: str) -> str:
    """Return the document name of a job's ``Refusals``."""
    return f"{locate_job(name)}refusals"


def locate_shard(name: str, at: int) -> str:
    """Return the document name of the shard for the scheduled time ``at``."""
    return f"{locate_job(name)}{at % SHARDS}"


def parse_document_name(document: str) -> tuple[str, int | None]:
    """Return the job of a document, and its number if it is a shard."""
    job, _, number = document.removeprefix(PREFIX).partition("/")
    return unquote(job), int(number) if number.isdecimal() else None
