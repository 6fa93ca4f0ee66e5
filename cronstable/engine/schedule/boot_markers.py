"""Stores a marker for each @reboot run, so that the job runs once per boot of the operating system."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.schedule.rules.reboot import BOOT_ID_PATH, Marker, RebootDecision, decide_start, parse_boot_id
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name
from cronstable.model.clock import Clock, Seconds
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import Job
from cronstable.plugin.contract.system import FileSystem, Threads

SHARED_MARKERS_KEPT: Final = 4 * RECORDS_KEPT[WriteKind.REBOOT_MARKER]
"""The number of markers kept per job in a shared store, where all hosts write to one stream."""
READ_TIMEOUT: Final[Seconds] = 5.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class BootMarkers:
    """Reads and writes @reboot markers."""

    _loaded: LoadedConfig
    _state: StateClient
    _active: ActiveRuns
    _fs: FileSystem
    _threads: Threads
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._boot_id: str | None = None

    @property
    def configured(self) -> bool:
        """True if a state store is configured."""
        return self._state.configured

    @property
    def fail_closed(self) -> bool:
        """True if a job must not run when its marker cannot be read or written."""
        return self._state.fail_closed

    async def boot_id(self) -> str | None:
        """Return the operating system's boot id, or None if it cannot be read."""
        if self._boot_id is None:
            try:
                self._boot_id = parse_boot_id(await self._threads.run(self._read, timeout=READ_TIMEOUT))
            except (OSError, TimeoutError):
                return None
        return self._boot_id

    def _read(self) -> str:
        fd = self._fs.open(BOOT_ID_PATH, os.O_RDONLY)
        try:
            return self._fs.read(fd, 256).decode("ascii", "replace")
        finally:
            self._fs.close(fd)

    async def decide(self, job: Job) -> RebootDecision:
        """Decide from the stored markers whether an @reboot job runs on this host."""
        decision = await self._decide_by_name(job)
        if decision is not RebootDecision.RUN:
            return decision
        for name in self._loaded.names.lines.list_former_names(job.name):
            # A marker's digest covers the command, so only this line's own marker counts.
            if await self._decide_by_name(replace(job, name=name)) is RebootDecision.RAN:
                return RebootDecision.RAN
        return decision

    def has_survivor(self, name: str) -> bool:
        """Return True if a run of the previous daemon is still active."""
        return any(run.is_adopted for run in self._active.list_runs(name))

    async def _decide_by_name(self, job: Job) -> RebootDecision:
        boot = await self.boot_id()
        records = await self._state.read(make_stream_name("reboot", job.name), limit=self._keep)
        return decide_start(
            records,
            host=self._loaded.node,
            boot=boot,
            digest=hash_job(job),
            survives=self.has_survivor(job.name),
            fail_closed=self._state.fail_closed,
        )

    async def mark(self, job: Job, *, survived: bool = False) -> bool:
        """Write the job's marker for this boot. Return True if the store confirmed it."""
        boot = await self.boot_id()
        if boot is None:
            return False
        marker = Marker(self._loaded.node, boot, hash_job(job), self._clock.now().wall, survived)
        name = make_stream_name("reboot", job.name)
        return await self._state.append(WriteKind.REBOOT_MARKER, name, marker.encode(), keep=self._keep)

    @property
    def _keep(self) -> int:
        return SHARED_MARKERS_KEPT if self._state.shared else RECORDS_KEPT[WriteKind.REBOOT_MARKER]
