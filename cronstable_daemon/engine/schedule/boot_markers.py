"""Stores a marker for each @reboot run, so that the job runs once per boot of the machine or container.

The node's copy also lists this boot's runs. It counts even if the store answers, which lacks the runs of an outage.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from attrs import define
from msgspec import structs

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import Job, Json
from cronstable.model.job_edits import Work, describe_work, find_renames
from cronstable.plugin.contract.system import FileSystem, Threads
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.schedule.rules.reboot import (
    BOOT_ID_PATH,
    INIT_STAT_PATH,
    Boot,
    CopiedStart,
    CopiedStarts,
    Marker,
    RebootDecision,
    decide_start,
    parse_boot_id,
    parse_init_start,
)
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.node_copy import NodeCopy
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name
from cronstable_daemon.model.decoding import decode_as

SHARED_MARKERS_KEPT: Final = 4 * RECORDS_KEPT[WriteKind.REBOOT_MARKER]
"""The number of markers kept per job in a shared store, where all hosts write to one stream."""
READ_TIMEOUT: Final[Seconds] = 5.0
COPY_PART: Final = "reboot"


@define(kw_only=True, eq=False, repr=False, slots=False)
class BootMarkers:
    """Reads and writes @reboot markers."""

    _loaded: LoadedConfig
    _state: StateClient
    _versions: JobVersions
    _active: ActiveRuns
    _copy: NodeCopy
    _fs: FileSystem
    _threads: Threads
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._boot_id: str | None = None

    @property
    def configured(self) -> bool:
        """True if a state store is configured."""
        return self._state.configured

    def is_used_for(self, job: Job) -> bool:
        """Return False if the job runs at each start of the daemon. Only a written ``state`` section changes that."""
        policy = self._state.policy
        is_default_store = policy is not None and policy.is_default
        return not (is_default_store or job.options.at_each_start)

    @property
    def fail_closed(self) -> bool:
        """True if a job must not run when its marker cannot be read or written."""
        return self._state.fail_closed

    async def boot_id(self) -> str | None:
        """Return the operating system's boot id, or None if it cannot be read."""
        if self._boot_id is None:
            self._boot_id = parse_boot_id(await self._read(BOOT_ID_PATH))
        return self._boot_id

    async def _identify_boot(self) -> Boot | None:
        kernel = await self.boot_id()
        return None if kernel is None else Boot(kernel, parse_init_start(await self._read(INIT_STAT_PATH)))

    async def _read(self, path: str) -> str:
        """Return the text of a file in /proc, or "" if it cannot be read."""
        try:
            return await self._threads.run(partial(self._read_blocking, path), timeout=READ_TIMEOUT)
        except OSError, TimeoutError:
            return ""

    def _read_blocking(self, path: str) -> str:
        fd = self._fs.open(path, os.O_RDONLY)
        try:
            return self._fs.read(fd, 4096).decode("ascii", "replace")
        finally:
            self._fs.close(fd)

    async def decide(self, job: Job) -> RebootDecision:
        """Decide from the stored markers whether an @reboot job runs on this host."""
        boot = await self._identify_boot()
        markers = await self._read_markers(job)
        if not self.has_survivor(job.name) and await self.is_in_copy(job):
            return RebootDecision.RAN
        return decide_start(
            markers,
            host=self._loaded.node,
            boot=boot,
            now=self._clock.now(),
            survives=self.has_survivor(job.name),
            fail_closed=self._state.fail_closed,
        )

    def has_survivor(self, name: str) -> bool:
        """Return True if a run has outlived the previous daemon. A watched run ends with its own daemon."""
        return any(run.is_adopted and not run.is_watched for run in self._active.list_runs(name))

    def is_watching(self, name: str) -> bool:
        """Return True if the previous daemon is still finishing a run of the job."""
        return any(run.is_watched for run in self._active.list_runs(name))

    async def _read_markers(self, job: Job) -> list[Mapping[str, Json]] | None:
        """Return the job's markers under its present and former names, or None if the store did not answer."""
        await self._versions.wait_current()  # It loads the former names.
        markers: list[Mapping[str, Json]] = []
        for name in self._loaded.names.list_stored(job.name):
            records = await self._state.read(make_stream_name("reboot", name), limit=self._keep)
            if records is None:
                return None
            markers += (record for record in records if self._is_own(job, name, record))
        return markers

    def _is_own(self, job: Job, name: str, marker: Mapping[str, Json]) -> bool:
        """Return True if ``name`` stood for this job when the marker was written. A name can pass to another job."""
        if marker.get("jobDigest") == hash_job(replace(job, name=name)):
            return True  # This needs neither a right clock nor the history of the name.
        names = self._loaded.names
        at = decode_as(float, marker.get("at")) or 0.0
        if name == job.name and names.lines.has_had_another(name, at):
            return False
        return names.owns(job.name, name, at)

    async def mark(self, job: Job, *, survived: bool = False) -> bool:
        """Write the job's marker for this boot. Return True if the store confirmed it."""
        boot = await self._identify_boot()
        if boot is None:
            return False
        marker = Marker(self._loaded.node, boot, hash_job(job), self._clock.now().wall, survived)
        name = make_stream_name("reboot", job.name)
        return await self._state.append(WriteKind.REBOOT_MARKER, name, marker.encode(), keep=self._keep)

    @property
    def _keep(self) -> int:
        return SHARED_MARKERS_KEPT if self._state.shared else RECORDS_KEPT[WriteKind.REBOOT_MARKER]

    # -- the node's copy ----------------------------------------------------------------------------------------------

    async def add_to_copy(self, job: Job, *, job_set: str = "") -> None:
        """Note that the job has run in this boot. Give the ``job_set`` if it runs once for each."""
        if (boot := await self._identify_boot()) is None:
            return
        line_key = self._loaded.names.lines.keys.get(job.name, "")
        work = Work("") if line_key else describe_work(job)
        start = CopiedStart(job.name, work.digest, line_key, job_set, self._clock.now().wall, work.schedule)
        current = ("", self._loaded.config.job_set_id)
        starts = [each for each in self._list_copied(boot) if each.job_set in current]
        if not any(structs.replace(each, at=start.at) == start for each in starts):
            self._copy.put(COPY_PART, CopiedStarts(boot, (*starts, start)))

    async def is_in_copy(self, job: Job, *, job_set: str = "") -> bool:
        """Return True if ``add_to_copy`` has noted the job in this boot, maybe under another name."""
        starts = [each for each in self._list_copied(await self._identify_boot()) if each.job_set == job_set]
        renames = self._guess_renames(starts)
        return any(job.name in (renames.get(each.job), self._find_owner(each)) for each in starts)

    def _list_copied(self, boot: Boot | None) -> Sequence[CopiedStart]:
        copied = self._copy.get(COPY_PART, CopiedStarts)
        return copied.starts if copied is not None and copied.boot == boot else ()

    def _find_owner(self, start: CopiedStart) -> str | None:
        if start.line_key:
            return self._loaded.names.lines.find_job(start.job, start.line_key)
        return self._loaded.names.find_user(start.job, start.at)

    def _guess_renames(self, starts: Sequence[CopiedStart]) -> Mapping[str, str]:
        """Return the new names of the copied jobs, while the store cannot tell them."""
        if self._versions.is_read:
            return {}
        jobs = self._loaded.jobs
        known = {each.job: Work(each.work, each.schedule) for each in starts}
        gone = {name: work for name, work in known.items() if name not in jobs}
        added = (job for job in jobs.values() if job.schedule.reboot and job.name not in known)
        return find_renames(gone, {job.name: describe_work(job) for job in added})
