"""Applies the rule of ``schedule_moves`` to all jobs of an edit, with the pauses and the chains that connect them."""

import math
from collections.abc import Iterator, Mapping
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.job_rules import JobRules
from cronstable_daemon.model.schedule_moves import Move, Remedy, Stop, UnevenPeriod, find_unstopped, format_utc


class Advice(Struct, frozen=True):
    """What to do about the ``period`` of a ``move``. Without a ``remedy``, ``caution`` may warn against a pause."""

    move: Move
    period: UnevenPeriod
    remedy: Remedy | None
    caution: str | None = None


class MoveAdvisor:
    """Suggests no pause that shortens another one, or that costs a descendant a run.

    ``jobs`` and ``rules`` are those after the edit. ``moves`` and the present ``pauses`` are by the name in ``jobs``.
    """

    def __init__(
        self, jobs: Mapping[str, Job], rules: JobRules, moves: Mapping[str, Move], pauses: Mapping[str, Stop]
    ) -> None:
        self._jobs = jobs
        self._rules = rules
        self._moves = moves
        self._old_stops = self._spread(pauses, is_edited=False)
        self._new_stops = self._spread(pauses, is_edited=True)

    def advise(self, name: str) -> Advice | None:
        """Return the advice for a moved job, or None if the move neither adds a run nor loses one."""
        move = self._add_stops(name)
        if (period := move.find_uneven()) is None:
            return None
        if period.runs > period.expected and (loss := self._find_loss(name, period)) is not None:
            child, at = loss
            caution = f"do not pause it, because {child} would lose its run of {format_utc(at)}"
            return Advice(move, period, None, caution)
        moved_parents = [each for each in self._rules.list_parents(name) if each in self._moves]
        return Advice(move, period, move.find_remedy(period, moved_parents))

    def _add_stops(self, name: str) -> Move:
        old_stops = sorted(self._old_stops.get(name, ()))
        new_stops = sorted(self._new_stops.get(name, ()))
        return replace(self._moves[name], old_stops=old_stops, new_stops=new_stops)

    def _find_loss(self, name: str, period: UnevenPeriod) -> tuple[str, EpochSeconds] | None:
        """Return a descendant and a time of it that needs the job's extra run, and is no extra run itself."""
        if period.odd_time is None:
            return None
        skipped = {name: Stop(period.odd_time, period.odd_time + 1)}
        for child, stops in self._spread(skipped, is_edited=True).items():
            if child == name or not self._jobs[child].options.enabled:
                continue
            extra = self._find_extra_time(child)
            for stop in sorted(stops):
                lost = (at for at in self._iter_unstopped(child, stop) if at != extra)
                if (at := next(lost, None)) is not None:
                    return child, at
        return None

    def _find_extra_time(self, name: str) -> EpochSeconds | None:
        if name not in self._moves:
            return None
        period = self._add_stops(name).find_uneven()
        if period is None or period.runs < period.expected:
            return None
        return period.odd_time

    def _iter_unstopped(self, name: str, within: Stop) -> Iterator[EpochSeconds]:
        """Yield the job's times in a span, except those that a present pause stops anyway."""
        schedule = self._jobs[name].schedule
        stops = sorted(self._new_stops.get(name, ()))
        at = find_unstopped(schedule, within.start - 1, stops)
        while at is not None and at < within.end:
            yield at
            at = find_unstopped(schedule, at, stops)

    def _spread(self, pauses: Mapping[str, Stop], *, is_edited: bool) -> dict[str, set[Stop]]:
        """Return the spans in which the pauses stop each job, with the edit or without it.

        A child needs its parent's latest time. So it is stopped from the parent's first skipped time until the
        parent's next run, which may be long after the pause.
        """
        found = {name: {stop} for name, stop in pauses.items() if name in self._jobs}
        queue = [(name, pauses[name]) for name in found]
        for name, stop in queue:  # The list grows by the children of each job.
            if name not in self._children:
                continue
            start = self._find_time(name, stop.start, is_edited=is_edited)
            end = self._find_time(name, stop.end, is_edited=is_edited)
            if start >= stop.end:
                continue
            inherited = Stop(int(start), end)
            for child in self._children[name]:
                if inherited not in found.setdefault(child, set()):
                    found[child].add(inherited)
                    queue.append((child, inherited))
        return found

    def _find_time(self, name: str, start: float, *, is_edited: bool) -> float:
        """Return the job's first time from ``start`` on, or infinity."""
        if start == math.inf:
            return math.inf
        after = math.ceil(start) - 1
        schedule = self._jobs[name].schedule
        if (move := self._moves.get(name)) is None:
            return schedule.next_after(after) or math.inf
        old_time = move.old.next_after(after) or math.inf
        if old_time <= move.now or not is_edited:
            return old_time
        return schedule.next_after(max(after, move.now)) or math.inf

    @cached_property
    def _children(self) -> dict[str, list[str]]:
        """The jobs that need the success of each parent."""
        children: dict[str, list[str]] = {}
        for name, scopes in self._rules.scopes.items():
            for parent in (each for scope in scopes for each in scope.required):
                children.setdefault(parent, []).append(name)
        return children
