"""A world that also notes waiting attempts and manual starts."""

import re
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from itertools import chain

from cronstable.api import RerunOccurrence, StartRun, WaitingAttempt
from tests.fates.evidence import Evidence, Life
from tests.fates.faults import Saboteur
from tests.fates.flow.plan import FlowJob, apply_edit, describe_pools
from tests.fates.world import Daemon, World


@dataclass(frozen=True)
class Sighting:
    """An attempt that ``life`` showed as waiting at ``at``."""

    at: float
    life: Life
    wait: WaitingAttempt


@dataclass(frozen=True)
class Request:
    """A manual start that ``life`` was asked for at ``start``. ``answer`` is None if it gave none."""

    job: str
    life: Life
    start: float
    end: float
    is_forced: bool
    answer: object


@dataclass(frozen=True)
class Repeat:
    """An attempt that ``life`` added at ``made``, because an operator asked for a rerun."""

    job: str
    at: int
    attempt: int
    life: Life
    made: float


@dataclass(repr=False)
class FlowEvidence(Evidence):
    """``shown``: all rows that any node has shown. ``confirmed``: (job, time, attempt) of each confirmed rerun."""

    sightings: list = field(default_factory=list)
    requests: list = field(default_factory=list)
    shown: list = field(default_factory=list)
    confirmed: set = field(default_factory=set)

    @cached_property
    def repeats(self):
        lines = ((life, at, text) for life in self.lives for at, _, text in life.lines if " repeats " in text)
        found = (
            (life, at, re.fullmatch(r"job (.+?): .* repeats (\S+) as attempt (\d+)", text)) for life, at, text in lines
        )
        return [
            Repeat(each[1], int(datetime.fromisoformat(each[2]).timestamp()), int(each[3]), life, at)
            for life, at, each in found
            if each
        ]

    def list_repeats(self, track, at):
        own = (each for each in self.repeats if (each.job, each.at) == (track.job.name, at))
        return [each for each in own if track.node in (None, each.life.node)]

    def follows_parents(self, track, at, attempt):
        """Return True for the first attempt of an occurrence, and for that of an operator's rerun."""
        return bool(at) and (not attempt or any(each.attempt == attempt for each in self.list_repeats(track, at)))

    @cached_property
    def flow_tracks(self):
        return [track for track in self.tracks if isinstance(track.job, FlowJob)]

    @cached_property
    def _tracks_by_name(self):
        return {(track.job.name, track.node): track for track in self.tracks}

    @cached_property
    def _waits(self):
        waits = defaultdict(lambda: defaultdict(list))
        for each in self.sightings:
            track = self.get_track(each.wait.job, each.life)
            waits[track][each.wait.scheduled_at, each.wait.attempt].append(each)
        return waits

    def get_track(self, name, life):
        """Return the track of a job, as a daemon sees it."""
        return self._tracks_by_name.get((name, None)) or self._tracks_by_name[name, life.node]

    def get_waits(self, track):
        """Return the sightings of a track by scheduled time and attempt."""
        return dict(self._waits[track])

    def list_shown(self, track):
        return [row for row in self.shown if row.job == track.job.name and track.node in (None, row.life.node)]


class FlowDaemon(Daemon):
    def take_sample(self):
        waiting = chain.from_iterable(super().take_sample().waiting.values())
        self.fleet.sightings += [Sighting(self.fleet.now, self.life, each) for each in waiting]


class FlowWorld(World):
    node_class = FlowDaemon

    def __init__(self, plan):
        super().__init__(plan)
        self.sightings, self.requests_to_start, self.confirmed = [], [], set()

    def load(self, hostname):
        self.sections["pools"] = describe_pools(self.specs)
        return super().load(hostname)

    def collect(self, healed, last):
        manual = {row.record.key.run_id for row in self.rows if row.at is None}
        manual |= {getattr(each.answer, "detail", None) for each in self.requests_to_start}
        for run, process in self.runs:
            if run.id in manual:
                run.at, run.stands_for = None, process.at
        own = {"sightings": list(self.sightings), "requests": self.requests_to_start, "shown": list(self.rows)}
        return FlowEvidence(**vars(super().collect(healed, last)), **own, confirmed=self.confirmed)


class FlowSaboteur(Saboteur):
    apply_edit = staticmethod(apply_edit)

    async def start(self, fault, name):
        """Start a job by hand, in the variant by force."""
        node, start = self.world.current[name], self.world.now
        answer = await self._command(node, StartRun(fault.job, force=True) if fault.variant else StartRun(fault.job))
        self.world.requests_to_start.append(Request(fault.job, node.life, start, self.world.now, fault.variant, answer))

    async def rerun(self, fault, name):
        """Repeat the last occurrence but one of a job, or in the variant its newest."""
        node = self.world.current[name]
        if job := node.specs.get(fault.job):
            at = job.find_newest(int(self.world.now) - (0 if fault.variant else job.period))
            answer = await self._command(node, RerunOccurrence(job.name, at, force=True))
            self.world.confirmed |= {(e.job, e.scheduled_at, e.attempt) for e in getattr(answer, "reruns", ())}
