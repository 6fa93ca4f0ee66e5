"""Imports the open runs of the streams ``inflight/<job>``, which versions 2.0 and 2.1 wrote, into run lists."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import anyio
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job, Json
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import RunKey, Trigger
from cronstable_daemon.engine.recovery.run_list_watch import RunListWatch
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator, make_repeat_key
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.model.open_run import DaemonId, OpenRun
from cronstable_daemon.system.concurrency import for_each

RETRY_DELAY: Final[Seconds] = 1.0
KEPT_PER_JOB: Final = RECORDS_KEPT[WriteKind.INFLIGHT]


def _name_stream(job: str) -> str:
    return make_stream_name("inflight", job)


def find_open_runs(job: str, records: Iterable[Mapping[str, Json]]) -> Sequence[OpenRun]:
    """Return the runs that a stream lists as open, at most one per daemon."""
    last = {record["proc"]: record for record in records if isinstance(record.get("proc"), str)}
    found = (_decode_open_run(job, record) for record in last.values() if record.get("kind") == "open")
    return [open_run for open_run in found if open_run is not None]


class _OpenRecord(Struct, rename="camel"):
    """The stored record of a started run."""

    run_id: str
    trigger: Trigger
    started_at: float
    host: str
    proc: str
    daemon_pid: int
    daemon_start: str
    pid: int
    process_start: str
    scheduled_at: int | None = None
    requested_for: int | None = None
    attempt: int = 0
    node: str | None = None
    claimed: bool = False


def _decode_open_run(job: str, record: Mapping[str, Json]) -> OpenRun | None:
    run = decode_as(_OpenRecord, record)
    if run is None:
        return None
    key = RunKey(run.run_id, job, run.scheduled_at, run.attempt, run.trigger, run.requested_for)
    daemon = DaemonId(run.proc, run.host, (run.daemon_pid, run.daemon_start))
    return OpenRun(key, run.node, run.started_at, run.claimed, (run.pid, run.process_start), daemon=daemon)


@define(kw_only=True, eq=False, repr=False, slots=False)
class OldStreams:
    """The importer of the open runs that versions 2.0 and 2.1 have stored.

    It copies each run into a run list, and closes its old record. ``RunListWatch`` then finds the run like any other.
    After a crash between these two writes, the next daemon only closes the record.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _lists: RunLists
    _watch: RunListWatch
    _deduplicator: ActionDeduplicator
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._restored = anyio.Event()

    async def wait_restored(self) -> None:
        """Wait until the runs of the first store are imported, and this node's surviving processes are adopted."""
        if self._state.configured:
            await self._restored.wait()

    async def run(self) -> None:
        """Import from each newly opened store, until cancelled."""
        generation = 0
        while True:
            generation = await self._state.wait_open(generation)
            done: set[str] = set()
            while not await self._import_streams(done):
                await self._clock.sleep(RETRY_DELAY)
                await self._state.wait_open()
            self._restored.set()

    async def _import_streams(self, done: set[str]) -> bool:
        """Import the streams that are not in ``done``, and add them to it. Return True if none is left."""
        if (streams := await self._state.streams("inflight/")) is None:
            return False
        unread = set(streams) - done
        jobs = [job for job in self._loaded.jobs.values() if _name_stream(job.name) in unread]
        # Jobs that must not overlap come first, because the daemon waits only a limited time for its state.
        jobs.sort(key=lambda job: job.options.concurrency_policy is ConcurrencyPolicy.ALLOW and not job.schedule.reboot)

        async def read(job: Job) -> None:
            records = await self._state.read(_name_stream(job.name), limit=KEPT_PER_JOB)
            if records is not None and all([await self._import(run) for run in find_open_runs(job.name, records)]):
                done.add(_name_stream(job.name))

        await for_each(jobs, read)
        return done.issuperset(_name_stream(job.name) for job in jobs)

    async def _import(self, run: OpenRun) -> bool:
        """List a run and then close its record. Return False if the store did not answer. Calls may be repeated."""
        run_id, daemon = run.key.run_id, run.daemon
        assert daemon is not None
        if await self._lists.find(run_id) is None:
            # The record may be months old. Winning the key here keeps every daemon from starting a repeat.
            if await self._deduplicator.win(make_repeat_key(run_id)) is None:
                return False
            if not await self._lists.abandon(daemon, (run,)):
                return False
        await self._watch.add_imported(run)
        closed: dict[str, Json] = {"kind": "closed", "reason": "reconciled-crash", "host": self._lists.me.host}
        closed |= {"proc": daemon.token, "runId": run_id, "at": self._clock.now().wall}
        return await self._state.append(WriteKind.INFLIGHT, _name_stream(run.key.job), closed, keep=KEPT_PER_JOB)
