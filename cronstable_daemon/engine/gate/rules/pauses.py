"""A job's pauses as time intervals. Past pauses are kept, so that catch-up does not run paused occurrences."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Json
from cronstable_daemon.model.decoding import decode_as

PROTECTED_MARK: Final = "-protected"
"""Ends the id of a protected pause."""
ALL_JOBS_LAYER: Final = "*"
"""The layer of the pause for all jobs. The layer of a job's own pause is the empty text."""


class PauseInterval(Struct, frozen=True):
    """A pause from ``since`` to ``until``, in wall seconds. The field names are the stored keys."""

    since: float
    until: float
    note: str = ""
    by: str = ""
    channel: str = ""

    def covers(self, at: float) -> bool:
        """Return True if the pause includes the wall time ``at``."""
        return self.since <= at < self.until


def make_change_id(token: str, *, layer: str = "", is_protected: bool = False) -> str:
    """Return the id of a change. The layer and the protection are stored and sent only as a part of it."""
    key = f"{token}[{layer}]" if layer else token
    return key + PROTECTED_MARK if is_protected else key


_SHORT_KEYS: Final = {"id": "i", "order": "o", "pause": "p", "names": "n", "lines": "l", "former": "f"}


class PauseChange(Struct, frozen=True, omit_defaults=True, rename=_SHORT_KEYS):
    """A pause, or a resume if ``pause`` is None, given at the wall time ``at``.

    Of two changes to one job, the one with the higher ``order`` wins. ``id`` is empty if only the job's stream has it.
    ``lines`` is empty, or has the line key of each name. That is an empty text unless the job is in a crontab.
    ``limited``: the caller reaches only some jobs.
    ``former``: those of the ``names`` that are only there for the nodes that still lack a rename.
    """

    id: str
    order: float
    at: float
    pause: PauseInterval | None = None
    names: tuple[str, ...] = ()
    patterns: tuple[str, ...] = ()
    lines: tuple[str, ...] = ()
    limited: bool = False
    former: tuple[str, ...] = ()

    @property
    def layer(self) -> str:
        """If set, the change replaces only a job's pause in this layer."""
        after_token = self.id.partition("[")[2]
        return after_token.rpartition("]")[0]

    @property
    def is_protected(self) -> bool:
        """True for a pause that a ``limited`` change cannot shorten."""
        return self.id.endswith(PROTECTED_MARK)

    @property
    def pause_layer(self) -> str:
        """The layer that gets the pause. One for all jobs has its layer even if it has replaced every other pause."""
        if not self.layer and "*" in self.patterns:
            return ALL_JOBS_LAYER
        return self.layer

    def shortens(self, earlier: PauseInterval | None) -> bool:
        """Return True if this change lets a job run before the end of its ``earlier`` pause."""
        end = self.at if self.pause is None else self.pause.until
        return earlier is not None and end < earlier.until

    def is_in_force(self, at: float) -> bool:
        """Return True for a pause that has not expired by the wall time ``at``."""
        return self.pause is not None and at < self.pause.until


def get_command_hash(key: str) -> str:
    """Return the part of a line key that stands for the file and the command."""
    return key.partition(".")[0]


def apply_change(
    intervals: Sequence[PauseInterval], at: float, pause: PauseInterval | None
) -> tuple[PauseInterval, ...]:
    """End any current pause at ``at``, and add ``pause`` if it is given."""
    kept = [replace(span, until=min(span.until, max(span.since, at))) for span in intervals]
    if pause is not None:
        kept.append(pause)
    return tuple(span for span in kept if span.since < span.until)


def drop_ended(intervals: Sequence[PauseInterval], before: float) -> tuple[PauseInterval, ...]:
    """Drop the pauses that ended by the wall time ``before``."""
    return tuple(span for span in intervals if span.until > before)


def find_pause_start(intervals: Iterable[PauseInterval], at: EpochSeconds) -> EpochSeconds | None:
    """Return the start of the pause that covers the occurrence ``at``, or None."""
    return min((math.ceil(span.since) for span in intervals if span.covers(at)), default=None)


def encode_change(change: PauseChange) -> dict[str, Json]:
    """Return the record for the stream ``paused/<job>``."""
    record: dict[str, Json] = {"kind": "resume", "at": change.at}
    if change.pause is not None:
        record |= {"kind": "pause", **asdict(change.pause)}
    if change.id:
        record["id"] = change.id
    if change.order != change.at:
        record["order"] = change.order
    if change.lines:
        record["lineKey"] = change.lines[0]
    if change.limited:
        record["limited"] = True
    if "*" in change.patterns:
        record["all"] = True
    return record


def decode_changes(records: Iterable[Mapping[str, Json]]) -> tuple[PauseChange, ...]:
    """Parse the records of one job. A record without an id takes effect after all that were stored before it."""
    changes: list[PauseChange] = []
    highest = -math.inf
    for data in records:
        if (at := decode_as(float, data.get("at"))) is not None:
            is_pause = data.get("kind") == "pause"
            pause = decode_as(PauseInterval, data, lenient=("note", "by", "channel")) if is_pause else None
            key = decode_as(str, data.get("id")) or ""
            order = decode_as(float, data.get("order")) or at
            highest = max(highest, order)
            line_key = decode_as(str, data.get("lineKey"))
            lines = (line_key,) if line_key else ()
            limited = data.get("limited") is True
            patterns = ("*",) if data.get("all") is True else ()
            order = order if key else highest
            changes.append(PauseChange(key, order, at, pause, patterns=patterns, lines=lines, limited=limited))
    return tuple(changes)


def sort_changes(changes: Iterable[PauseChange]) -> list[PauseChange]:
    """Return the changes in the order in which they take effect."""
    return sorted(changes, key=lambda change: (change.order, not change.id, change.id))


def add_up(changes: Iterable[PauseChange], now: float) -> tuple[PauseInterval, ...]:
    """Apply sorted changes, and return the pauses. A resume from a fast clock ends its pause at ``now``."""
    intervals: tuple[PauseInterval, ...] = ()
    for change in changes:
        intervals = apply_change(intervals, min(change.at, now), change.pause)
    return intervals


def replay(records: Iterable[Mapping[str, Json]]) -> tuple[float, tuple[PauseInterval, ...]]:
    """Apply stored pause and resume records in order. Return the time of the last change and the pauses."""
    changes = sort_changes(decode_changes(records))
    return max((change.at for change in changes), default=-math.inf), add_up(changes, math.inf)
