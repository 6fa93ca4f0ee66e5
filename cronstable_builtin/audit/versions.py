"""Stores the versions of the jobs, and knows the jobs that an edit has removed."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import anyio
from attrs import define

from cronstable.config.current import Current
from cronstable.config.zones import find_zone
from cronstable.election.manager import ClusterManager
from cronstable.engine.gate.gate import Gate
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.records import WriteKind, make_stream_name
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job
from cronstable.system.wakeup import EventWakeup
from cronstable_builtin.audit.rules.undone import list_counted
from cronstable_builtin.audit.rules.versions import (
    JobVersion,
    VersionIndex,
    apply_edit,
    decode_versions,
    describe_jobs,
    encode_versions,
)

STREAM: Final = "roster/versions"
RECORDS_KEPT: Final = 2
RETRY_DELAY: Final[Seconds] = 5.0
MAX_SKEW: Final[Seconds] = 60.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class JobVersions:
    """Adds each edit to the stored versions. In a shared store only the leader does, because its jobs are in force.

    Any other node adds its own configuration to the stored versions in memory.
    """

    _current: Current
    _gate: Gate
    _cluster: ClusterManager
    _state: StateClient
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self.index = VersionIndex((), 0)
        self.counted: Mapping[str, None] = {}
        """The jobs that need each occurrence, also removed ones."""
        self.watchers: list[Callable[[], None]] = []
        """The functions to call when ``counted`` may have changed."""
        self._stored: Sequence[JobVersion] = ()
        self._is_read = False
        self._own_generation: int | None = None  # the store in which no other node has written since the last read
        self._indexed: Sequence[JobVersion] = ()
        self._indexed_jobs: Mapping[str, Job] | None = None
        self._lock = anyio.Lock()
        self._woken = EventWakeup()

    @property
    def is_read(self) -> bool:
        """False until the state store has answered for the first time."""
        return self._is_read or not self._state.configured

    def load(self) -> None:
        """Follow a new configuration."""
        self._count()
        self._woken.set()

    def follow_leader(self) -> None:
        """Read the versions again, because another node may have led meanwhile."""
        if self._state.shared:
            self._own_generation = None
            self._woken.set()

    def find_job(self, name: str) -> Job | None:
        """Return a configured job, or a stand-in for a removed one."""
        former = self.index.list_former(name)
        return self._gate.configured.get(name) or (self.make_job(former[-1]) if former else None)

    def make_job(self, version: JobVersion) -> Job:
        """Return the job that a former version stands for."""
        return version.make_job(self._current.config.calendars, find_zone)

    async def run(self) -> None:
        """Store each edit, until cancelled."""
        while True:
            await self._woken.wait()
            self._woken.clear()
            if not await self.refresh():
                await self._clock.sleep(RETRY_DELAY)
                self._woken.set()

    async def follow_store(self) -> None:
        """Store the versions in each store that a reload opens, until cancelled."""
        generation = 0
        while True:
            generation = await self._state.wait_open(generation)
            self._woken.set()

    async def wait_current(self) -> None:
        """Wait until ``index`` has the last edit."""
        if self._indexed_jobs is not self._gate.configured or (self._state.is_open and not self.is_read):
            await self.refresh()

    async def refresh(self) -> bool:
        """Bring ``index`` and the store up to date. Return False if the store must be tried again."""
        async with self._lock:
            if not self._is_writer():
                self._own_generation = None
            is_own = not self._state.configured or self._own_generation == self._state.generation
            is_known = is_own or await self._read()
            if self._indexed_jobs is self._gate.configured and self._indexed == self._stored:
                return is_known
            jobs, now = self._gate.configured, self._clock.now().wall
            loaded = describe_jobs(jobs, self._current.config.rules, self.counted)
            # The occurrence of this second may belong to the new version already.
            versions = apply_edit(self._stored, loaded, jobs, int(now) - 1)
            self.index, self._indexed, self._indexed_jobs = VersionIndex(versions, now + MAX_SKEW), versions, jobs
            is_done = is_known and (not self._is_writer() or self._write(versions, now))
        before = self.counted
        self._count()
        for watcher in self.watchers if self.counted != before else ():
            watcher()
        return is_done

    def _count(self) -> None:
        jobs = self._gate.configured
        removed = (each.job for each in self.index.list_removed(jobs) if each.needs_each)
        self.counted = dict.fromkeys([*list_counted(jobs, self._current.config.rules), *removed])

    @property
    def _elects(self) -> bool:
        """The cluster manager knows this only once it has started the election."""
        return (cluster := self._current.config.cluster) is not None and cluster.elect_leader

    def _is_writer(self) -> bool:
        if not (self._state.shared and self._elects):
            return True
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            return (view := self._cluster.view()) is not None and view.leader == self._current.node
        return False

    def _list_streams(self) -> list[str]:
        """Without an election, daemons in one store may have different jobs. A new one continues the common stream."""
        has_own = self._state.shared and not self._elects
        return [make_stream_name(STREAM, self._current.node), STREAM] if has_own else [STREAM]

    async def _read(self) -> bool:
        for stream in self._list_streams():
            if (newest := await self._state.newest(stream, gaps=True)) is None:
                return False
            if (versions := decode_versions(newest.record)) is not None:
                break
        if versions is None and (versions := await self._list_unrecorded()) is None:
            return False
        self._stored, self._is_read = versions, True
        return True

    async def _list_unrecorded(self) -> list[JobVersion] | None:
        """Return a version for each job that has rows, and that was removed before any version was stored."""
        if len(self._list_streams()) > 1:
            return []
        if (streams := await self._state.streams("runs/")) is None:
            return None
        names = (stream.removeprefix("runs/") for stream in streams)
        return [JobVersion(name) for name in names if name not in self._gate.configured and not name.startswith("~")]

    def _write(self, versions: Sequence[JobVersion], now: float) -> bool:
        if self._state.configured and versions != self._stored:
            record = encode_versions(versions, now)
            writes = [
                self._state.write(WriteKind.MANIFEST, each, record, keep=RECORDS_KEPT) for each in self._list_streams()
            ]
            if not all(writes):
                return False
        self._stored, self._own_generation = versions, self._state.generation
        return True
