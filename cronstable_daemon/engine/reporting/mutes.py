"""Says what is muted: by the command ``mute``, or by a maintenance window.

The mute of a window follows from the files and the clock. Nothing about it is stored or sent to other nodes.
"""

import math
from collections.abc import Callable, Mapping
from types import MappingProxyType

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.commands import Pause
from cronstable.plugin.contract.host import Maintenance
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.reporting.open_windows import OpenWindows, find_open_windows


class Mutes:
    """Joins the mutes that people have given with those of the windows."""

    def __init__(self, *, given: PauseTracker, loaded: LoadedConfig, clock: Clock) -> None:
        self._given = given
        self._loaded = loaded
        self._clock = clock
        self._jobs = loaded.jobs
        self._open = find_open_windows(self._jobs.values(), clock.now().wall)

    def _get_open(self) -> OpenWindows:
        if self._jobs is self._loaded.jobs and not self._loaded.config.windows:
            return self._open
        now = self._clock.now().wall
        if self._jobs is not self._loaded.jobs or not self._open.since <= now < self._open.until:
            self._jobs = self._loaded.jobs
            self._open = find_open_windows(self._jobs.values(), now)
        return self._open

    # -- jobs ---------------------------------------------------------------------------------------------------------

    def covers(self, job: str) -> bool:
        """Return True if the job is muted now. ``job`` may be a former name."""
        if self._given.active and self._given.find(self._loaded.names.get_present(job)) is not None:
            return True
        return self.is_in_window(job)

    def is_in_window(self, job: str) -> bool:
        """Return True if a window mutes the job now. ``job`` may be a former name."""
        mutes = self._get_open().mutes
        return bool(mutes) and self._loaded.names.get_present(job) in mutes

    def has_covered(self, job: str, at: float) -> bool:
        """Return True if the job was muted at the wall time ``at``."""
        if any(each.covers(at) for each in self._given.list_intervals(job)):
            return True
        loaded = self._loaded.jobs.get(job)
        return loaded is not None and loaded.windows.muting.find_span(at) is not None

    def find_last_end(self, job: str) -> float:
        """Return the wall time at which the last mute of a job that is not muted has ended, or 0."""
        last = self._get_open().unmuted_at.get(job, 0.0)
        for each in self._given.list_intervals(job):
            if last < each.until <= self._clock.now().wall:
                last = each.until
        return last

    @property
    def in_force(self) -> Mapping[str, Pause]:
        """The mute of each job. Of two, it is the one that ends later."""
        given, of_windows = self._given.in_force, self._get_open().mutes
        if not (given and of_windows):
            return given or of_windows
        longer = {job: mute for job, mute in given.items() if mute.until >= of_windows.get(job, mute).until}
        return MappingProxyType({**of_windows, **longer})

    @property
    def maintenance(self) -> Mapping[str, Maintenance]:
        """The open window of each job."""
        return self._get_open().maintenance

    def find_next_change(self) -> float:
        """Return the wall time at which a mute may end or a window may open next."""
        ends = (each.until for each in self._given.in_force.values())
        return min([self._get_open().until, *ends])

    @property
    def is_restored(self) -> bool:
        """True if the stored mutes have been read, or there is no state store."""
        return self._given.is_restored

    def watch(self, on_change: Callable[[], None]) -> None:
        """Have ``on_change`` called whenever a command changes the mutes."""
        self._given.watch(on_change)

    # -- the events of nodes ------------------------------------------------------------------------------------------

    @property
    def nodes_until(self) -> float | None:
        """The wall time until which a window for all jobs mutes the events of nodes, or None if none does now."""
        windows = self._loaded.config.site_windows
        span = windows.muting.find_span(self._clock.now().wall) if windows else None
        return None if span is None else span.end

    @property
    def covers_nodes(self) -> bool:
        """True while the events of nodes are muted."""
        return self.nodes_until is not None

    @property
    def min_problem_duration(self) -> Seconds:
        """How long a problem of the nodes must last for a message. During a mute, none has lasted long enough.

        So no problem counts as told, and each monitor still finds one that is left, also after a restart.
        """
        return math.inf if self.covers_nodes else self._loaded.config.min_problem_duration
