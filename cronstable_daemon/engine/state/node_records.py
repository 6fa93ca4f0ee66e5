"""Stores each node's metric counters and its manifest, the list of its jobs."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, Protocol

import anyio

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job_state import judge_job
from cronstable.model.metrics import JobMetrics
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.counters import (
    SHARD_COUNT,
    decode_counters,
    encode_counters,
    group_by_shard,
    keep_gauges,
)
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name
from cronstable_daemon.engine.state.rules.retention import MANIFEST_INTERVAL, Manifest, count_manifests_to_keep

SNAPSHOT_INTERVAL: Final[Seconds] = 15.0
RUNNING: Final = "running"
"""Marks a counter record that its daemon may have counted beyond."""
NAMES_PER_RECORD: Final = 5000
"""The most job names in one manifest record. A larger job set takes several records."""


class CounterSource(Protocol):
    """The part of ``MetricsCollector`` whose counters are stored."""

    def get_jobs(self) -> Mapping[str, JobMetrics]: ...
    def restore(self, jobs: Mapping[str, JobMetrics]) -> None: ...
    def restore_failure(self, name: str, at: float) -> None: ...


class CounterStore:
    """Keeps the jobs' metric counters across an orderly restart.

    Prometheus takes a counter that falls for a reset, and its whole value for new runs. So counts are restored only if
    they are exact, and before the first scrape can see them at zero. Otherwise they start again at zero.
    """

    def __init__(self, *, state: StateClient, counts: CounterSource, loaded: LoadedConfig, clock: Clock) -> None:
        self._state = state
        self._counts = counts
        self._clock = clock
        self._loaded = loaded
        self._read: set[int] = set()
        self._written: Mapping[str, JobMetrics] = MappingProxyType({})
        self._restored = anyio.Event()
        self._is_late = self._is_finished = False

    async def wait_restored(self) -> None:
        """Wait for the first try to restore the counters."""
        await self._restored.wait()

    async def end_restore(self) -> None:
        """Restore no more counts, because the daemon is ready and exports them."""
        self._is_late = True

    async def run(self) -> None:
        """Restore the stored counters, then save changes regularly until cancelled."""
        known = 0
        while True:
            generation = await self._state.wait_open()
            if known not in (0, generation):
                # A reload replaced the store. Write all counters to the new one, and restore none from it.
                self._written = MappingProxyType({})
            known = generation
            is_restored = await self._restore()
            self._restored.set()
            self.snapshot(is_last=False)
            await self._clock.sleep(SNAPSHOT_INTERVAL if is_restored else 1.0)

    async def _restore(self) -> bool:
        for part in range(SHARD_COUNT):
            if part in self._read:
                continue
            newest = await self._state.newest(self._get_stream(part), gaps=True)
            if newest is None:
                return False
            self._read.add(part)
            if newest.record is not None:
                jobs = decode_counters(newest.record)
                is_exact = not (self._is_late or newest.record.get(RUNNING))
                self._counts.restore(jobs if is_exact else {name: keep_gauges(each) for name, each in jobs.items()})
        return True

    async def finish(self) -> None:
        """Save the last changes at shutdown."""
        # Make each job count as changed, so that every record loses its `RUNNING` mark.
        self._written = MappingProxyType(dict.fromkeys(self._written, JobMetrics()))
        self.snapshot(is_last=True)
        self._is_finished = True

    def snapshot(self, *, is_last: bool) -> None:
        """Write the counters that changed. Nothing is written until the stored counters have been restored."""
        if len(self._read) < SHARD_COUNT or self._is_finished:
            return
        jobs = self._counts.get_jobs()
        if jobs is self._written:
            return
        changed = [name for name, counts in jobs.items() if self._written.get(name) is not counts]
        changed += [name for name in self._written if name not in jobs]
        names = group_by_shard(jobs)
        for part in sorted(group_by_shard(changed)):
            data = encode_counters({name: jobs[name] for name in names.get(part, ())})
            if not is_last:
                data[RUNNING] = True
            self._state.write(WriteKind.COUNTERS, self._get_stream(part), data, keep=RECORDS_KEPT[WriteKind.COUNTERS])
        self._written = jobs

    def _get_stream(self, part: int) -> str:
        return make_stream_name("counters", self._loaded.node, str(part))


class ManifestWriter:
    """Stores this node's job names every six hours, so that garbage collection can recognize removed jobs.

    The name of a removed or renamed job stays among them while it has work that is not done, or a hold. So do the
    former names of an @reboot job, because the marker of this boot may be stored under one of them.
    """

    def __init__(
        self,
        *,
        state: StateClient,
        loaded: LoadedConfig,
        versions: JobVersions,
        history: RunHistory,
        advisers: Advisers,
        clock: Clock,
    ) -> None:
        self._state = state
        self._versions = versions
        self._history = history
        self._advisers = advisers
        self._clock = clock
        self._loaded = loaded

    async def run(self) -> None:
        """Write a manifest when the store opens, and then regularly until cancelled."""
        while True:
            await self._state.wait_open()
            await self._versions.wait_current()
            await self._history.wait_restored()
            self.write()
            await self._clock.sleep(MANIFEST_INTERVAL)

    def write(self) -> None:
        """Write one manifest, split into as many records as it needs."""
        config = self._loaded.config
        node = self._loaded.node
        now = self._clock.now().wall
        unsettled = (*self._list_unrecovered(), *self._advisers.undone.list_kept_names())
        at_boot = (job.name for job in config.jobs if job.schedule.reboot)
        kept = (name for job in (*unsettled, *at_boot) for name in self._loaded.names.list_stored(job))
        names = sorted({*self._loaded.jobs, *kept, *self._versions.list_left_out()})
        pieces = [names[i : i + NAMES_PER_RECORD] for i in range(0, len(names), NAMES_PER_RECORD)] or [[]]
        policy = self._state.policy
        keep = count_manifests_to_keep(policy.gc_grace if policy is not None else None) * len(pieces)
        for piece in pieces:
            manifest = Manifest(node, config.job_set_id, frozenset(piece), now)
            self._state.write(WriteKind.MANIFEST, make_stream_name("manifests", node), manifest.encode(), keep=keep)

    def _list_unrecovered(self) -> list[str]:
        """Return the jobs that have not recovered from a failure or a miss under a former name."""
        found = []
        for job in self._loaded.jobs.values():
            if self._loaded.names.list_former(job.name):
                state = judge_job(self._history.list_for_state(job.name), holds=job.options.only_if_last_succeeded)
                if any(row.former_name for row in (state.failure, state.held, state.missed) if row):
                    found.append(job.name)
        return found
