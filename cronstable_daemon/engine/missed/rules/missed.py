"""Sorts the occurrences of a gap into those that were paused, those that run late, and those that are missed."""

import hashlib
import math
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct, field

from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job, Json
from cronstable.model.policies import OnMissed
from cronstable_daemon.engine.occurrences.ranges import Stretch, TimeRange, clip, list_stretches, subtract
from cronstable_daemon.model.decoding import decode_as

MAX_CLOCK_SKEW: Final[Seconds] = 60.0
"""A checkpoint that is further in the future comes from a wrong clock, and is ignored."""
MAX_CATCH_UP_RUNS: Final = 100
"""The most runs of a job that ``run-all`` catches up from one gap."""
MAX_WINDOW_RUNS: Final = 200
"""The most occurrences of a job that are caught up because they are in the window of a new log or of a restart."""


class MissedPolicy(Struct, frozen=True):
    """A job's settings for missed runs. Occurrences more than ``deadline`` seconds old are not started."""

    mode: OnMissed = OnMissed.SKIP
    deadline: Seconds | None = None

    @property
    def limit(self) -> int:
        """The most occurrences of one gap that run."""
        return {OnMissed.SKIP: 0, OnMissed.RUN_ONCE: 1, OnMissed.RUN_ALL: MAX_CATCH_UP_RUNS}[self.mode]


def compute_catch_up_delay(job: str, jitter: Seconds) -> Seconds:
    """Return the delay before ``job`` catches up: a fraction of ``jitter`` derived from the job name."""
    digest = hashlib.sha256(f"catchup:{job}".encode("utf-8", "surrogatepass")).digest()
    return jitter * int.from_bytes(digest[:6], "big") / 2**48


class Checkpoint(Struct, frozen=True):
    """A job's progress: all occurrences up to ``through`` are decided, except for an unfinished catch-up.

    ``definition`` identifies the schedule that it was written for. ``backlog`` lists the times of the unfinished
    catch-up. Version 2.1 stored the whole ``gap`` instead. A maintenance window has postponed the times of the backlog
    up to ``postponed``.
    """

    definition: str
    through: EpochSeconds
    gap: TimeRange | None = None
    backlog: tuple[EpochSeconds, ...] = field(default=(), name="owed")
    postponed: EpochSeconds = 0

    def is_for(self, job: Job) -> bool:
        """Return True if the checkpoint was written for the job's schedule and time zone."""
        return self.definition == identify_schedule(job)

    def get_through(self, job: Job, now: float) -> EpochSeconds | None:
        """Return ``through``, or None if it is about another schedule or lies in the future."""
        return self.through if self.is_for(job) and self.through <= now + MAX_CLOCK_SKEW else None

    def list_unfinished(self) -> list[TimeRange]:
        """Return the times of the unfinished catch-up."""
        times = [TimeRange.of(at) for at in self.backlog]
        return times if self.gap is None else [self.gap, *times]

    def list_due(self, job: Job, absent_until: EpochSeconds = 0) -> tuple[EpochSeconds, ...]:
        """Return the times of the backlog that the job's schedule still has.

        If the job was out of force after the checkpoint, until ``absent_until``, the times up to then are left out.
        Without ``onMissed``, only the postponed times are due.
        """
        after = absent_until if self.through < absent_until else 0
        has_policy = job.options.on_missed is not OnMissed.SKIP
        wanted = (at for at in self.backlog if has_policy or at <= self.postponed)
        return tuple(at for at in wanted if at > after and job.schedule.next_after(at - 1) == at)

    def encode(self, at: float) -> dict[str, Json]:
        """Return the record for the stream ``catchup/<job>``. Garbage collection uses the wall time ``at``."""
        kind = "close" if self.gap is None else "open"
        found: dict[str, Json] = {"kind": kind, "at": at, "definition": self.definition, "through": self.through}
        if self.gap is not None:
            found |= {"after": self.gap.after, "until": self.gap.until}
        if self.backlog:
            found["owed"] = [*self.backlog]
        if self.backlog and self.postponed:
            found["postponed"] = self.postponed
        return found

    @classmethod
    def decode(cls, record: Mapping[str, Json]) -> Checkpoint | None:
        """Parse a stored checkpoint. Return None if it is damaged."""
        return decode_as(cls, {**record, "gap": decode_as(TimeRange, record)})


NO_CHECKPOINT: Final = Checkpoint("", 0)


class Window(Struct, frozen=True):
    """The catch-up window, for a job without ``onMissed``. The newest ``limit`` occurrences later than ``after`` run.

    With a limit of 1, the others in the window are skipped as coalesced.
    """

    after: EpochSeconds
    limit: int


class Picks(Struct, frozen=True):
    """The window of a restart or a freeze. The times ``to_start`` run late, unless the job has ``onMissed``.

    ``overtaken``: the times in the window before the job's newest, or None if a chain needs one that cannot start.
    """

    to_start: Sequence[EpochSeconds]
    overtaken: TimeRange | None

    def excuses(self, missed: Sequence[Stretch]) -> bool:
        """Return True if all the missed times are overtaken. Otherwise one message tells of them all."""
        times = self.overtaken
        return times is not None and all(times.after < each.first and each.last <= times.until for each in missed)


class GapPlan(Struct, frozen=True):
    """A gap's occurrences, oldest first: those that ``run`` late, and the skipped ones by their reason."""

    run: tuple[EpochSeconds, ...]
    paused: Sequence[Stretch]
    missed: Sequence[Stretch]
    coalesced: Sequence[Stretch]


def plan_gap(
    schedule: Schedule,
    gaps: Sequence[TimeRange],
    pauses: Sequence[TimeRange],
    policy: MissedPolicy,
    now: float,
    window: Window | Picks | None,
) -> GapPlan:
    """Plan a late run or a skip for each occurrence in ``gaps``. The time needed does not depend on their number."""
    unpaused = subtract(gaps, pauses)
    in_time = unpaused if policy.deadline is None else clip(unpaused, math.ceil(now - policy.deadline) - 1)
    recent = clip(in_time, window.after) if isinstance(window, Window) else in_time
    if isinstance(window, Picks):
        run = tuple(at for at in window.to_start if not subtract([TimeRange.of(at)], in_time))
    else:
        run = tuple(list_newest(schedule, recent, (window or policy).limit))
    paused = list_stretches(schedule, subtract(gaps, unpaused)) if pauses else []
    rest = subtract(unpaused, map(TimeRange.of, run))
    missed = subtract(rest, recent) if isinstance(window, Window) and window.limit == 1 else rest
    coalesced = list_stretches(schedule, subtract(rest, missed))
    return GapPlan(run, paused, list_stretches(schedule, missed), coalesced)


def list_awaited(parent: Schedule, descendants: Sequence[Schedule], now: EpochSeconds) -> list[EpochSeconds]:
    """Return the parent's times that the newest times of its ``descendants`` wait for. Those are nearest first."""
    awaited: set[EpochSeconds | None] = set()
    for schedule in reversed(descendants):
        awaited |= {schedule.prev_before(at + 1) for at in filter(None, (now, *awaited))}
    return sorted(filter(None, {parent.prev_before(at + 1) for at in filter(None, awaited)}))


def list_newest(schedule: Schedule, gaps: Sequence[TimeRange], limit: int) -> list[EpochSeconds]:
    """Return the newest ``limit`` occurrences in ``gaps``, oldest first."""
    found: list[EpochSeconds] = []
    for gap in reversed(gaps):
        before = gap.until + 1
        while len(found) < limit:
            at = schedule.prev_before(before)
            if at is None or at <= gap.after:
                break
            found.append(at)
            before = at
    return found[::-1]


def list_superseded(backlog: Sequence[EpochSeconds], plan: GapPlan, policy: MissedPolicy) -> Sequence[EpochSeconds]:
    """Return the oldest times of ``backlog`` that have to go, so that it stays within its limit with ``plan``."""
    if not policy.limit:
        return []
    older = [at for at in backlog if at < plan.run[0]]
    surplus = max(0, len(older) + len(plan.run) - policy.limit)
    return older[:surplus]
