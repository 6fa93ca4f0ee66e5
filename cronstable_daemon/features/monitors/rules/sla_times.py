"""Works out from a job's history, versions and pauses since when its ``sla`` limits count."""

import math
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import pairwise

from cronstable.cron.expression import Schedule
from cronstable.cron.lengths import DAY
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.cluster_runs import JobRuns
from cronstable.model.decision import IN_CRON, Reason
from cronstable.model.maintenance import WindowSet
from cronstable.model.runs import Outcome, RunRecord, is_skipped_start
from cronstable_daemon.engine.gate.rules.pauses import PauseInterval
from cronstable_daemon.engine.state.rules.versions import JobVersion

_EXCUSES = (Reason.PAUSED, Reason.DISMISSED)


def count_excluded(schedule: Schedule, since: EpochSeconds, until: EpochSeconds) -> int:
    """Return the seconds between two times that the schedule's calendars exclude."""
    zone = schedule.zone
    total = 0
    while since < until:
        free_ends = (each.find_free_end(since, zone) for each in schedule.calendars)
        start = min((at for at in free_ends if at is not None), default=until)
        if start >= until:
            break
        ranges = (each.find_range(start, zone) for each in schedule.calendars)
        range_ends = [each[1] for each in ranges if each is not None]
        since = max(start + 1, since + 1, *range_ends)  # Each round advances, whatever the calendars answer.
        total += min(since, until) - start
    return total


def add_windows(
    pauses: Sequence[PauseInterval], windows: WindowSet, since: float, until: float
) -> Sequence[PauseInterval]:
    """Return the pauses and the maintenance windows between two times. Those that overlap are joined."""
    if not windows:
        return pauses
    of_days = _list_windows(windows, int(since // DAY), int(until // DAY))
    spans = [each for each in of_days if since < each.until and each.since < until]
    if not (spans and pauses):
        return spans or pauses
    joined: list[PauseInterval] = []
    for each in sorted([*pauses, *spans], key=lambda each: each.since):
        if joined and each.since <= joined[-1].until:
            joined[-1] = PauseInterval(joined[-1].since, max(joined[-1].until, each.until))
        else:
            joined.append(each)
    return joined


@lru_cache(maxsize=1024)
def _list_windows(windows: WindowSet, first_day: int, last_day: int) -> tuple[PauseInterval, ...]:
    """Return the spans of whole days. Many jobs ask for the same ones each minute, and the search is slow."""
    spans = windows.list_spans(first_day * DAY, (last_day + 1) * DAY)
    return tuple(PauseInterval(each.start, each.end) for each in spans)


def count_paused(pauses: Iterable[PauseInterval], since: float, until: float) -> Seconds:
    """Return the seconds between two times that the pauses cover."""
    return sum(end - start for start, end in _clip(pauses, since, until))


def count_idle(schedule: Schedule, pauses: Iterable[PauseInterval], since: float, until: float) -> Seconds:
    """Return the seconds between two times that are paused or excluded. A paused holiday counts once."""
    total: Seconds = count_excluded(schedule, int(since), int(until))
    for start, end in _clip(pauses, since, until):
        total += end - start - count_excluded(schedule, int(start), int(end))
    return total


def _clip(pauses: Iterable[PauseInterval], since: float, until: float) -> list[tuple[float, float]]:
    spans = ((max(each.since, since), min(each.until, until)) for each in pauses)
    return [(start, end) for start, end in spans if start < end]


def find_due(schedule: Schedule, pauses: Sequence[PauseInterval], after: float, now: float) -> EpochSeconds | None:
    """Return the first scheduled time from ``after`` to ``now`` that no pause covers."""
    due = schedule.next_after(int(after))
    for pause in sorted(pauses, key=lambda each: each.since):
        if due is not None and pause.covers(due):
            due = schedule.next_after(math.ceil(pause.until) - 1)
    return due if due is not None and due <= now else None


def find_schedule_start(versions: Sequence[JobVersion]) -> EpochSeconds:
    """Return since when a job has had its present schedule, under any name. 0 stands for unknown."""
    for earlier, later in reversed(list(pairwise(versions))):
        if earlier.schedule != later.schedule:
            return later.since
    return versions[0].since if versions else 0


def list_rows(runs: JobRuns) -> list[RunRecord]:
    """Return the latest rows, and the older ones that are kept beside them. A row may be listed twice."""
    last = () if runs.last is None else (runs.last.run,)
    return [*runs.deciding, *last, *runs.history]


def find_last_start(runs: JobRuns) -> float:
    """Return the time up to which no start is owed, or 0. A start satisfies every scheduled time before it."""
    times = [run.started_at for _, run in runs.running]
    if runs.lost is not None:
        times.append(runs.lost[1].started_at)
    for row in list_rows(runs):
        if not is_skipped_start(row):
            times.append(row.started_at or row.key.scheduled_at or 0)
        elif row.skip_reason in _EXCUSES or row.skip_cause == IN_CRON:
            times.append(row.skipped_until or row.key.scheduled_at or 0)
    return max(times, default=0)


def find_last_in_cron(runs: JobRuns) -> float:
    """Return the last time that was left to cron, or 0. Its result is unknown, so it ends the wait for a success."""
    return max((row.finished_at for row in list_rows(runs) if row.skip_cause == IN_CRON), default=0)


def find_first_time(runs: JobRuns) -> float:
    """Return the oldest time that the rows show, or infinity."""
    times = [row.finished_at for row in list_rows(runs)]
    return min([*times, runs.failing_since or math.inf])


def find_success_row(runs: JobRuns) -> RunRecord | None:
    """Return the row of the last success, unless later rows have pushed it out."""
    successes = (row for row in list_rows(runs) if row.outcome is Outcome.SUCCESS)
    return next((row for row in successes if row.finished_at == runs.last_success), None)
