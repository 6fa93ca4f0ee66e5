"""Memos: small named values that the claim log keeps until they are removed. See docs/design/claims.md."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Final, TypeVar

from msgspec import Struct, ValidationError, convert

from cronstable.engine.claims.rules.handover import Handover
from cronstable.engine.claims.rules.types import Ledger, Memo
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Json

MEMO_BYTES_PER_APPEND: Final = 12 * 1024
MEMO_BYTES_PER_NOTE: Final = 8 * 1024
DUTY_BYTES: Final = 48 * 1024
"""The room for duties in the log. Further duties stay with their process until there is room."""
ANNOUNCEMENTS: Final = 30
"""The number of refreshes of a handover note that list a finished or released duty."""

ROSTER: Final = "jobs"
"""The key of the memo that lists the jobs in force."""
UNKNOWN: Final = "unknown"
"""The key of the range of times about which the log has lost its records."""
IDLE: Final = "idle"
"""The key of the last long ranges of times for which nothing was started."""
EARLY: Final = "early"
"""The key of the ranges of future times that a fast clock has already decided."""
BACKLOG: Final = "owed/"
"""Begins the key of the times that ``onMissed`` is still to catch up for one job."""
WAIT: Final = "wait/"
"""Begins the key of the occurrences of one job that admission rules hold back."""
RESULT: Final = "result/"
"""Begins the key of the last results of a job that an admission rule reads."""
DUTY: Final = "duty/"
"""Begins the key of a memo that stands for a duty."""
DONE: Final = False
"""The value of a finished duty that a handover note still offers. It keeps leaders from copying the duty again."""

T = TypeVar("T")


class LoggedWait(Struct, frozen=True, array_like=True):
    """A waiting occurrence in a memo. It is missed ``ends_after`` seconds after ``at``, unless that is 0."""

    at: EpochSeconds
    ends_after: int = 0
    attempt: int = 0


def read_memo(ledger: Ledger, key: str, kind: type[T]) -> T | None:
    """Return the value of a memo, or None if it is absent or has another form."""
    try:
        return convert(ledger.memos[key].value, kind) if key in ledger.memos else None
    except ValidationError:
        return None


def read_unknown(ledger: Ledger) -> tuple[EpochSeconds, EpochSeconds] | None:
    """Return the range of times about which the log has lost its records, while they have no row."""
    return read_memo(ledger, UNKNOWN, tuple[EpochSeconds, EpochSeconds])


def list_owed(ledger: Ledger, job: str) -> tuple[EpochSeconds, ...]:
    """Return the logged backlog of a job, oldest first."""
    return read_memo(ledger, BACKLOG + job, tuple[EpochSeconds, ...]) or ()


def list_waits(ledger: Ledger, job: str) -> tuple[LoggedWait, ...]:
    """Return the logged waiting occurrences of a job, oldest first."""
    return read_memo(ledger, WAIT + job, tuple[LoggedWait, ...]) or ()


def is_waiting(ledger: Ledger, job: str, at: EpochSeconds) -> bool:
    """Return True if the log has the occurrence as waiting."""
    return (memo := ledger.memos.get(WAIT + job)) is not None and at in _list_times(memo)


def is_set_aside(ledger: Ledger, job: str, at: EpochSeconds) -> bool:
    """Return True if the occurrence waits or is in the backlog. It can then be decided although the floor covers it."""
    owed = ledger.memos.get(BACKLOG + job)
    return is_waiting(ledger, job, at) or (owed is not None and at in _list_times(owed))


def _list_times(memo: Memo) -> list[Json]:
    """Return the scheduled time of each entry of a backlog or a list of waits."""
    entries = memo.value if isinstance(memo.value, list) else ()
    return [entry[0] if isinstance(entry, list) and entry else entry for entry in entries]


def remove_decided(memos: Mapping[str, Memo], decided: Iterable[tuple[str, EpochSeconds]]) -> Mapping[str, Memo]:
    """Return ``memos`` without the ``decided`` occurrences in the backlog and among the waits."""
    for job, at in decided:
        for key in (BACKLOG + job, WAIT + job):
            memo = memos.get(key)
            if memo is not None and isinstance(memo.value, list) and at in (times := _list_times(memo)):
                rest: Json = [entry for entry, time in zip(memo.value, times, strict=True) if time != at] or None
                memos = apply_changes(memos, {key: rest}, memo.number)
    return memos


def keep_harmless(memos: Mapping[str, Memo]) -> Mapping[str, Memo]:
    """Return the memos that cannot cause a second start if the record that removed them is lost."""
    return {key: memo for key, memo in memos.items() if not key.startswith((BACKLOG, WAIT, DUTY, IDLE))}


def is_short_of_room(ledger: Ledger) -> bool:
    """Return True if a further duty might not fit into the log."""
    used = sum(memo.size for key, memo in ledger.memos.items() if key.startswith(DUTY))
    return used > DUTY_BYTES - MEMO_BYTES_PER_NOTE


def measure(key: str, value: Json) -> int:
    """Return about how many bytes a memo adds to a record."""
    text = json.dumps([key, value], separators=(",", ":"))
    return len(text) + text.count('"') + text.count("\\")


def take_fitting(changes: Mapping[str, Json], room: int) -> dict[str, Json]:
    """Return the first ``changes`` that fit into ``room`` bytes."""
    taken: dict[str, Json] = {}
    for key, value in changes.items():
        if (room := room - measure(key, value)) < 0:
            break
        taken[key] = value
    return taken


def apply_changes(before: Mapping[str, Memo], changes: Mapping[str, Json], number: int) -> Mapping[str, Memo]:
    """Return the memos after record ``number``. A change to None removes its memo."""
    if not changes:
        return before
    written = {key: Memo(value, number, measure(key, value)) for key, value in changes.items() if value is not None}
    return {key: memo for key, memo in before.items() if key not in changes} | written


class Duties:
    """What this process still owes, such as a report. If the process goes away, the next leader inherits it.

    A duty has a unique key and a JSON object as its value, which never changes. A leader keeps it as a memo. A former
    leader lists it in its handover note, from which the leader copies it. This object outlives an election.
    """

    def __init__(self) -> None:
        self._own: dict[str, Json] = {}
        self._ended: dict[str, Json] = {}  # None if finished, or else the value of a released duty
        self._announced: dict[str, int] = {}
        self._shared: set[str] = set()  # own keys that other processes may have seen
        self._declined: set[str] = set()  # keys that this process released in this term
        self._noted: set[str] = set()  # keys that this process's handover note offers

    def add(self, key: str, value: Json) -> None:
        """Take on a duty."""
        if measure(DUTY + key, value) > MEMO_BYTES_PER_NOTE:
            raise ValueError(f"the duty {key!r} is too large")
        self._ended.pop(DUTY + key, None)
        self._own[DUTY + key] = value

    def finish(self, key: str) -> bool:
        """End a duty. Return True if other processes must be told."""
        key = DUTY + key
        self._own.pop(key, None)
        if key not in self._shared:
            return False
        self._shared.remove(key)
        self._ended[key] = None
        return True

    def has_finished(self, key: str) -> bool:
        """Return True if this process has ended a duty, and other processes may not know that yet."""
        return DUTY + key in self._ended and self._ended[DUTY + key] is None

    def release(self, key: str) -> None:
        """Leave a duty to the next leader."""
        key = DUTY + key
        if key in self._own:
            self._ended[key] = self._own.pop(key)
            self._shared.discard(key)
            self._declined.add(key)

    def release_all(self) -> None:
        """Leave all duties to the next leader, because this process exits."""
        for key in tuple(self._own):
            self.release(key.removeprefix(DUTY))

    @property
    def is_idle(self) -> bool:
        """Whether this process has no duty and nothing to tell about one."""
        return not (self._own or self._ended)

    # -- as leader

    def begin_term(self) -> None:
        """Allow this process to inherit the duties that it released in an earlier term."""
        self._declined.clear()
        self._noted.clear()

    def plan_changes(self, ledger: Ledger, handover: Handover) -> dict[str, Json]:
        """Return the changes to the memos that bring the log up to date with this process and the handover notes."""
        logged = {key: memo for key, memo in ledger.memos.items() if key.startswith(DUTY)}
        if self.is_idle and not (logged or handover.duties):
            return {}
        offered = {key: value for key, value in handover.duties.items() if value is not None}
        finished = {key for key, value in (*handover.duties.items(), *self._ended.items()) if value is None}
        changes: dict[str, Json] = {}
        for key, memo in logged.items():
            if key in self._own or not (key in finished or memo.value is DONE):
                continue
            if key not in offered:
                changes[key] = None
            elif memo.value is not DONE:
                changes[key] = DONE
        untold = changes.keys() | self._noted
        self._ended = {
            key: value for key, value in self._ended.items() if (key in untold if value is None else key not in logged)
        }
        self._declined &= logged.keys() | self._ended.keys()
        wanted = {
            **self._own,
            **{key: value for key, value in {**offered, **self._ended}.items() if key not in finished},
        }
        room = DUTY_BYTES - sum(memo.size for key, memo in logged.items() if key not in changes)
        added = take_fitting({key: value for key, value in wanted.items() if key not in logged}, room)
        self._shared.update(self._own.keys() & (added.keys() | logged.keys()))
        return changes | added

    def inherit(self, ledger: Ledger, handover: Handover) -> dict[str, Json]:
        """Take on the logged duties that no live process works on, and return them."""
        found = {
            key: memo.value
            for key, memo in ledger.memos.items()
            if key.startswith(DUTY)
            and not (memo.value is DONE or key in self._own or key in self._ended or key in self._declined)
            and handover.duties.get(key, memo.value) is not None
            and (handover.is_released(key) or handover.is_abandoned(key))
        }
        self._own |= found
        self._shared.update(found)
        return {key.removeprefix(DUTY): value for key, value in found.items()}

    def list_open(self, ledger: Ledger, handover: Handover, prefix: str) -> list[Json]:
        """Return the unfinished duties of all processes whose keys begin with ``prefix``."""
        logged = {key: memo.value for key, memo in ledger.memos.items() if key.startswith(DUTY + prefix)}
        done = {key for key, value in logged.items() if value is DONE}
        duties = {**logged, **handover.duties, **self._ended, **self._own}
        return [value for key, value in duties.items() if value and key.startswith(DUTY + prefix) and key not in done]

    # -- as former leader

    def announce(self, ledger: Ledger) -> tuple[dict[str, Json], tuple[str, ...]]:
        """Return the duties for the handover note, and the keys of those that this process still works on."""
        listed = self._list_for_note(ledger)
        kept = tuple(key for key in self._own if key in listed or key in ledger.memos)
        self._shared.update(kept)
        self._noted = {key for key, value in listed.items() if value is not None}
        return listed, kept

    def _list_for_note(self, ledger: Ledger) -> dict[str, Json]:
        """Return the duties that fit into a note. Those come first that nobody could learn of otherwise."""
        duties = {**self._ended, **self._own}
        is_known = {key: value is None or key in ledger.memos for key, value in duties.items()}
        return take_fitting({key: duties[key] for key in sorted(duties, key=is_known.__getitem__)}, MEMO_BYTES_PER_NOTE)

    def measure_unlogged(self, ledger: Ledger) -> int:
        """Return the bytes of this process's duties that only a handover note could pass on."""
        return sum(measure(key, value) for key, value in self._own.items() if key not in ledger.memos)

    def count_announcement(self) -> None:
        """Count a refresh of the handover note, and forget the ended duties that were listed often enough."""
        listed = take_fitting(self._ended, MEMO_BYTES_PER_NOTE)
        self._announced = {key: self._announced.get(key, 0) + 1 for key in listed}
        self._ended = {key: end for key, end in self._ended.items() if self._announced.get(key, 0) <= ANNOUNCEMENTS}
