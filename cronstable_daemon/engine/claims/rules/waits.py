"""Keeps the occurrences that admission rules delay, so that the next leader finds them. See the rule ``waits``."""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.admission import GROUP_SHARE, ParentOccurrence
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Json
from cronstable_daemon.engine.claims.rules.metadata import WAIT, LoggedWait, is_waiting, list_waits, measure
from cronstable_daemon.engine.claims.rules.types import Ledger, MetadataItem, Skip, Start

type Occurrence = tuple[str, EpochSeconds]

AWAITED_BYTES_PER_JOB: Final = 4 * 1024
"""A wait names its parents only while its job's item is smaller than this, so that the item fits into one record."""


class Wait(Struct, eq=False):
    """An occurrence that the sweep has left to the admission rules. It is missed at wall time ``deadline``."""

    start: Start
    deadline: int | None = None
    awaited: tuple[ParentOccurrence, ...] = ()
    by: str | None = None  # who asked for a rerun
    is_kept: bool = False  # it belongs in the log
    is_restored: bool = False  # taken from this process's memory of an earlier term, not from the log
    ready_at: float = 0.0  # wall time of its admission, or its scheduled time if it never had to wait

    @property
    def is_open(self) -> bool:
        """Whether it can be claimed before it is logged as waiting. Otherwise its time may count as decided."""
        return self.start.attempt == 0 and not self.is_restored

    def encode(self) -> Json:
        """Return the fields of a ``LoggedWait``. Trailing fields with their default are left out, to save space."""
        start = self.start
        ends_after = 0 if self.deadline is None else max(1, self.deadline - start.at)
        if self.awaited or self.by:
            awaited: Json = [[job, start.at - at] for job, at in self.awaited]
            fields: list[Json] = [start.at, ends_after, start.attempt, awaited]
            return [*fields, self.by] if self.by else fields
        if start.attempt:
            return [start.at, ends_after, start.attempt]
        return [start.at, ends_after] if ends_after else [start.at]


class WaitTracker:
    """The waiting occurrences of one term. Each stays here until its claim or its skip is logged.

    ``capacity`` is the bytes that they may take in the log.
    """

    def __init__(self, capacity: int) -> None:
        self.capacity = capacity
        self._by_job: dict[str, dict[EpochSeconds, Wait]] = {}
        self._is_loaded = False
        self._new: dict[Occurrence, Wait] = {}  # not passed to the admission rules yet
        self._unlogged: dict[Occurrence, Wait] = {}
        self._changed: dict[str, None] = {}  # jobs whose metadata item is outdated
        self._sizes: dict[str, int] = {}  # of the metadata items, by job
        self._bytes = 0
        self._groups: dict[str, str] = {}  # the wait group of each job in `_sizes`, once it is known
        self._group_bytes: Counter[str] = Counter()
        self._released: dict[Occurrence, Start] = {}
        self._skips: dict[Occurrence, Skip] = {}
        self._done: list[Start] = []

    def follow(self, ledger: Ledger) -> None:
        """Load the waits of earlier terms once, and forget those whose claim or skip is logged."""
        if not self._is_loaded:
            self._load(ledger)
        self._unlogged = {key: wait for key, wait in self._unlogged.items() if not is_waiting(ledger, *key)}
        for job, at in [key for key in (*self._released, *self._skips) if ledger.is_claimed(*key)]:
            if self.has(job, at) and not is_waiting(ledger, job, at) and self._is_decided(job, at):
                self._forget(job, at)

    def restore(self, ledger: Ledger, metadata: Mapping[str, MetadataItem]) -> None:
        """Load the waits in ``metadata`` in place of those in the log, which may have lost records."""
        self._load(Ledger(metadata=metadata))
        self._changed = {key.removeprefix(WAIT): None for key in (*ledger.metadata, *metadata) if key.startswith(WAIT)}
        self._unlogged = dict(self._new)
        for wait in self._new.values():
            wait.is_restored = True

    def skip_all(self, ledger: Ledger, reason: str, detail: str) -> None:
        """Load the waits in the log, and have each one logged as skipped."""
        self._load(ledger)
        for job, at in tuple(self._new):
            self.skip(Skip(job, at, reason, detail))

    def _load(self, ledger: Ledger) -> None:
        self._is_loaded = True
        for job in (key.removeprefix(WAIT) for key in ledger.metadata if key.startswith(WAIT)):
            for logged in list_waits(ledger, job):
                self._insert(_decode(job, logged))
            self._resize(job)

    def _is_decided(self, job: str, at: EpochSeconds) -> bool:
        """Return True if this wait is over, given that the log has its time as claimed and not as waiting.

        That proves nothing for a rerun or a restored wait that is not logged yet, whose time may be claimed already.
        """
        return (job, at) not in self._unlogged or self._by_job[job][at].is_open

    def _insert(self, wait: Wait) -> None:
        start = wait.start
        self._by_job.setdefault(start.job, {})[start.at] = wait
        self._new[start.job, start.at] = wait

    def _forget(self, job: str, at: EpochSeconds) -> None:
        wait = self._by_job[job].pop(at)
        if not self._by_job[job]:
            del self._by_job[job]
        for table in (self._new, self._unlogged, self._released, self._skips):
            table.pop((job, at), None)
        self._done.append(wait.start)
        if wait.is_kept:
            self._resize(job)

    # -- for the sweep

    @property
    def is_idle(self) -> bool:
        """Whether nothing waits and ``take_done`` has nothing to return."""
        return not (self._by_job or self._done)

    def has(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the occurrence waits."""
        return at in self._by_job.get(job, ())

    def list_times(self, job: str) -> Iterable[EpochSeconds]:
        """Return the job's waiting times."""
        return self._by_job.get(job, ())

    def add(self, start: Start) -> None:
        """Leave an occurrence that does not wait yet to the admission rules."""
        wait = Wait(start)
        self._insert(wait)
        self._unlogged[start.job, start.at] = wait

    def add_all(self, starts: Sequence[Start], by: str) -> bool:
        """Have further attempts logged as waiting, in this order. Return False, and add none, if they do not fit.

        They must have ``late`` set, and are offered to the rules only once they are logged.
        """
        waits = [Wait(start, by=by, is_kept=True) for start in starts]
        if self._bytes + sum(measure(WAIT + wait.start.job, [wait.encode()]) for wait in waits) > self.capacity:
            return False
        for start, wait in zip(starts, waits, strict=True):
            self._insert(wait)
            self._unlogged[start.job, start.at] = wait
            self._changed[start.job] = None
            self._resize(start.job)
        return True

    def get_attempt(self, job: str, at: EpochSeconds) -> int:
        """Return the number of the occurrence's waiting attempt, or -1."""
        return self._by_job[job][at].start.attempt if self.has(job, at) else -1

    def is_unlogged(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the log lacks the occurrence's wait, as of the last ``follow``."""
        return (job, at) in self._unlogged

    def has_skips(self, job: str) -> bool:
        """Return True if the log lacks a skip of the job, as of the last ``follow``."""
        return any(name == job for name, _ in self._skips)

    @property
    def released(self) -> Iterable[Start]:
        """The starts that the rules have admitted."""
        return self._released.values()

    def find_oldest_unlogged(self, metadata: Container[str]) -> EpochSeconds | None:
        """Return the time of the oldest open wait that neither the log nor the ``metadata`` changes contain."""
        times = []
        for (job, at), wait in self._unlogged.items():
            is_being_logged = wait.is_kept and WAIT + job in metadata
            if not is_being_logged and wait.is_open:
                times.append(at)
        return min(times, default=None)

    def plan_changes(self, ledger: Ledger) -> tuple[dict[str, Json], tuple[Skip, ...]]:
        """Return the metadata items and the skips that are not logged yet."""
        self.follow(ledger)
        wanted = ((WAIT + job, self._encode(job)) for job in self._changed)
        metadata = {key: value for key, value in wanted if value != ledger.get_value(key)}
        self._changed = {key.removeprefix(WAIT): None for key in metadata}
        return metadata, tuple(self._skips.values())

    def _encode(self, job: str) -> Json:
        waits = self._by_job.get(job, {})
        kept = [waits[at].encode() for at in sorted(waits) if waits[at].is_kept]
        return kept or None  # None removes the job's metadata item.

    def _resize(self, job: str, group: str | None = None) -> None:
        """Count the bytes of the job's metadata item again. With ``group``, they move to that wait group."""
        before = self._sizes.pop(job, 0)
        group_before = self._groups.pop(job, "")
        self._bytes -= before
        self._group_bytes[group_before] -= before
        if (value := self._encode(job)) is not None:
            self._sizes[job] = measure(WAIT + job, value)
            self._groups[job] = group or group_before
            self._bytes += self._sizes[job]
            self._group_bytes[self._groups[job]] += self._sizes[job]

    # -- for the admission rules

    def take_new(self) -> list[Wait]:
        """Return the waits that were not returned before."""
        ready = [key for key, wait in self._new.items() if wait.is_open or key not in self._unlogged]
        return [self._new.pop(key) for key in ready]

    def take_done(self) -> list[Start]:
        """Return the starts that have stopped waiting since the last call."""
        done = self._done
        self._done = []
        return done

    def keep(
        self, job: str, at: EpochSeconds, deadline: int | None, awaited: tuple[ParentOccurrence, ...], group: str
    ) -> bool:
        """Have a wait logged. Return False if it is not logged yet and its wait ``group`` has no capacity left."""
        wait = self._by_job[job][at]
        was_kept = wait.is_kept
        awaited_before = wait.awaited
        is_unchanged = wait.deadline == deadline and awaited_before == awaited and self._groups.get(job) == group
        if was_kept and is_unchanged:
            return True
        wait.is_kept = True
        wait.deadline = deadline
        wait.awaited = awaited
        self._resize(job, group)
        is_crowded = self._sizes[job] > AWAITED_BYTES_PER_JOB or 4 * self._bytes > self.capacity
        if awaited != awaited_before and is_crowded:
            # The names of the parents must not take the place of other waits.
            wait.awaited = awaited_before
            self._resize(job)
        if not was_kept and self._group_bytes[group] > GROUP_SHARE * (self.capacity - self._bytes):
            wait.is_kept = False
            self._resize(job)
            return False
        self._changed[job] = None
        return True

    def release(self, job: str, at: EpochSeconds, wall: float) -> None:
        """Have a waiting occurrence claimed."""
        wait = self._by_job[job][at]
        self._released[job, at] = wait.start
        wait.ready_at = wall if wait.is_kept else at

    def recall(self, job: str, at: EpochSeconds) -> None:
        """Offer an admitted occurrence to the admission rules again."""
        del self._released[job, at]
        self._new[job, at] = self._by_job[job][at]

    def list_stuck(self, before: float) -> list[Start]:
        """Return the first attempts that were admitted ``before`` a wall time, and still have no claim."""
        waits = (self._by_job[job][at] for job, at in self._released)
        return [wait.start for wait in waits if wait.ready_at < before and not wait.start.attempt]

    def skip(self, skip: Skip) -> None:
        """Have a waiting occurrence logged as skipped, unless its claim is logged first."""
        self._new.pop((skip.job, skip.at), None)
        self._released.pop((skip.job, skip.at), None)
        self._skips[skip.job, skip.at] = replace(skip, attempt=max(0, self.get_attempt(skip.job, skip.at)))


def _decode(job: str, logged: LoggedWait) -> Wait:
    deadline = logged.at + logged.ends_after if logged.ends_after else None
    awaited = tuple((parent, logged.at - before) for parent, before in logged.awaited)
    start = Start(job, logged.at, logged.attempt, late=logged.attempt > 0)
    return Wait(start, deadline, awaited, logged.by, is_kept=True)
