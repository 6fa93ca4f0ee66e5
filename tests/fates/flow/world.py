"""A world that also notes waiting attempts and manual starts."""

from collections import defaultdict
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain

from cronstable.api import StartRun, WaitingAttempt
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


@dataclass(repr=False)
class FlowEvidence(Evidence):
    """``shown``: all rows that any node has shown, whether or not they were stored."""

    sightings: list = field(default_factory=list)
    requests: list = field(default_factory=list)
    shown: list = field(default_factory=list)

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
        self.sightings, self.requests_to_start = [], []

    def load(self, hostname):
        self.sections["pools"] = describe_pools(self.specs)
        return super().load(hostname)

    def collect(self, healed, last):
        own = {"sightings": list(self.sightings), "requests": self.requests_to_start, "shown": list(self.rows)}
        return FlowEvidence(**vars(super().collect(healed, last)), **own)


class FlowSaboteur(Saboteur):
    apply_edit = staticmethod(apply_edit)

    async def start(self, fault, name):
        """Start a job by hand, in the variant by force."""
        node, start = self.world.current[name], self.world.now
        answer = await self._command(node, StartRun(fault.job, force=True) if fault.variant else StartRun(fault.job))
        self.world.requests_to_start.append(Request(fault.job, node.life, start, self.world.now, fault.variant, answer))
