"""Run lists: each daemon keeps one document with its active runs, and rewrites it regularly as a heartbeat."""

import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any, Final

import anyio
from attrs import define
from msgspec import Struct, field, to_builtins
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job, Json
from cronstable.model.runs import LiveRun, RunRecord
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.state.client import FLUSH_TIMEOUT, Absent, Conflict, StateClient, Stored, Unavailable
from cronstable_daemon.engine.state.output_archive import Archive
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.model.open_run import DaemonId, OpenRun, needs_repeat
from cronstable_daemon.system.process_table import ProcessTable, is_alive

PREFIX: Final = "running/"
REFRESH_INTERVAL: Final[Seconds] = 2.0
DEAD_AFTER: Final[Seconds] = 5 * REFRESH_INTERVAL
"""How long a list must stay unchanged before its daemon counts as dead."""
WRITE_PAUSE: Final[Seconds] = 0.1
"""The pause after each write, so that simultaneous starts and ends share the next one."""
COPY_SECONDS: Final[Seconds] = 1.0
"""How long the list keeps the copy of an outbox entry that is on its way to the claim log or a handover note."""
CACHE_SECONDS: Final[Seconds] = 1.0
MAX_RUNS: Final = 2000
MAX_OUTPUT: Final = 12_000
"""Characters of output per stream, shared among the runs of a list. With ``MAX_RUNS`` it bounds the document's size."""


class RunList(Struct, frozen=True, omit_defaults=True):
    """The stored list of one daemon's active runs. ``outbox`` has the outbox entries that no claim log holds.

    ``to_end`` asks the daemon that has handed over to this one to end runs. By run id, it has the label of the caller
    who has cancelled the run, or None for ``Replace``.
    """

    daemon: DaemonId
    runs: tuple[OpenRun, ...]
    outbox: dict[str, dict[str, Any]] = field(default={}, name="duties")
    node: str | None = None
    to_end: dict[str, str | None] = field(default={}, name="toEnd")


class StoredList(Struct, frozen=True):
    """A run list with the name and version of its document. ``is_inherited`` is as in ``RunLists.is_inherited``.

    ``is_finishing``: its daemon has handed over, and is certainly alive.
    """

    name: str
    version: str
    runs: tuple[OpenRun, ...]
    outbox: Mapping[str, Mapping[str, Json]]
    is_inherited: bool
    is_finishing: bool = False
    to_end: Mapping[str, str | None] = {}


def _with_output(run: OpenRun, output: Mapping[str, str], length: int) -> OpenRun:
    return replace(run, output={stream: text[-length:] for stream, text in output.items()})


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunLists(RunObserver):
    """Writes this daemon's run list and reads those of the others. A list without runs or entries is deleted.

    ``is_claimed`` takes a run id. ``is_finishing`` takes a daemon's token, and raises ``OSError`` if it cannot tell.
    """

    _state: StateClient
    _table: ProcessTable
    _clock: Clock
    me: DaemonId
    _loaded: LoadedConfig
    _is_claimed: Callable[[str], bool]
    _is_finishing: Callable[[str], Awaitable[bool]]
    _archive: Archive
    _deferred_ends: DeferredEnds

    def __attrs_post_init__(self) -> None:
        self._name = PREFIX + self.me.token
        self._runs: dict[str, OpenRun] = {}
        self._to_rerun: list[OpenRun] = []  # interrupted here, and not in a list of their own yet
        self._unidentified: set[str] = set()  # run ids
        self._outbox_entries: dict[str, dict[str, Json]] = {}
        self._copies: dict[str, float] = {}  # by key: the boot time at which a copied entry is dropped
        self._to_end: dict[str, str | None] = {}
        self._predecessors: dict[str, bool] = {}  # by the token of each daemon that was seen finishing: if it still is
        self._version: str | None = None
        self._stored: frozenset[str] = frozenset()  # run ids of the last successful write
        self._may_exist = False
        self._writing = anyio.Lock()
        self._changed = EventWakeup()
        self._others: dict[str, OpenRun] = {}
        self._read_at = -math.inf
        self.scan_wanted = False
        """Set this to have ``RunListWatch`` look for dead daemons in its next round."""

    # -- this daemon's list -------------------------------------------------------------------------------------------

    def on_started(self, job: Job, run: LiveRun) -> None:
        if self._state.configured:
            # The process is identified when the list is written. Most runs of a burst have ended by then.
            process = (run.pid, "") if job.runner is None else None
            if process is not None:
                self._unidentified.add(run.key.run_id)
            self.add(OpenRun(run.key, self._loaded.node, run.started_at, self._is_claimed(run.key.run_id), process))

    def on_confirmed(self, job: Job, run: LiveRun) -> None:
        if (listed := self._runs.get(run.key.run_id)) is not None and job.runner and run.handle is not None:
            self.add(replace(listed, handle=(job.runner, run.handle), cancelled_by=run.cancelled_by))

    def on_cancelled(self, run: LiveRun) -> None:
        if (listed := self._runs.get(run.key.run_id)) is not None:
            self.add(replace(listed, cancelled_by=run.cancelled_by))

    def on_recorded(self, record: RunRecord) -> None:
        run = self._runs.get(record.key.run_id)
        job = self._loaded.jobs.get(record.key.job)
        if record.interrupted and run and not run.claimed and job and needs_repeat(job, run.key):
            self._to_rerun.append(replace(run, process=None, output={}))
        self.remove(record.key.run_id)

    def remove(self, run_id: str) -> None:
        """Stop listing a run, if it is listed."""
        self._unidentified.discard(run_id)
        if self._runs.pop(run_id, None) is not None:
            self._changed.set()

    def add(self, run: OpenRun) -> None:
        """List a run until it has a history row."""
        self._runs[run.key.run_id] = replace(run, daemon=None)
        self._changed.set()

    def add_outbox_entry(self, key: str, value: Mapping[str, Json]) -> None:
        """List an outbox entry. The daemon that finds this one dead inherits it."""
        self._outbox_entries[key] = dict(value)
        self._changed.set()

    def add_outbox_copy(self, key: str, value: Mapping[str, Json]) -> None:
        """List an outbox entry for ``COPY_SECONDS``."""
        self.add_outbox_entry(key, value)
        self._copies[key] = self._clock.now().boot + COPY_SECONDS

    def remove_outbox_entry(self, key: str) -> None:
        """Stop listing an outbox entry, if it is listed."""
        self._copies.pop(key, None)
        if self._outbox_entries.pop(key, None) is not None:
            self._changed.set()

    def ask_to_end(self, run_id: str, by: str | None) -> None:
        """Ask the daemon that is finishing a run to end it. See ``RunList.to_end``."""
        self._to_end[run_id] = by
        self._changed.set()

    def stop_asking(self, run_id: str) -> None:
        """Withdraw ``ask_to_end``, if it was called."""
        if run_id in self._to_end:
            del self._to_end[run_id]
            self._changed.set()

    @property
    def is_lasting(self) -> bool:
        """True if the list outlives this daemon."""
        return self._state.is_lasting

    @property
    def can_replace_claim(self) -> bool:
        """True if an entry here is as safe as an open claim. Only this node's next daemon reads a local store."""
        return self.is_lasting and self._state.is_open and (self._state.shared or self._loaded.stopping)

    @property
    def _is_empty(self) -> bool:
        return not (self._runs or self._outbox_entries or self._to_rerun or self._to_end)

    def get_own(self, run_id: str) -> OpenRun | None:
        """Return a run of this daemon's list."""
        return self._runs.get(run_id)

    def has_stored(self, run_id: str) -> bool:
        """Return True if the list in the store has the run."""
        return run_id in self._stored

    def is_durable(self, run_id: str) -> bool:
        """Return True if the run's entry is stored or can be stored now, and will outlive this daemon."""
        can_store = self._state.is_open and run_id in self._runs and len(self._runs) <= MAX_RUNS
        return self._state.is_lasting and (run_id in self._stored or can_store)

    async def run(self) -> None:
        """Keep the stored list up to date, until cancelled."""
        while True:
            await self._changed.wait(REFRESH_INTERVAL if not self._is_empty or self._may_exist else None)
            await self._state.wait_open()
            self._drop_copies(self._clock.now().boot)
            self._changed.clear()
            await self.write()
            await self._clock.sleep(WRITE_PAUSE)
            if not self._outbox_entries and all(run.claimed for run in self._runs.values()):
                # The claim log has these runs, so a burst of starts may go first.
                await self._deferred_ends.wait_for_release()

    def _drop_copies(self, now: float) -> None:
        for key in [key for key, until in self._copies.items() if until <= now]:
            self.remove_outbox_entry(key)

    async def finish(self) -> None:
        """Write the list at shutdown. Adopted runs and outbox entries stay in it for the next daemon."""
        self._drop_copies(math.inf)
        with anyio.move_on_after(FLUSH_TIMEOUT):
            await self.write()

    async def write(self) -> bool:
        """Store the list now, or delete it if it is empty. Return True on success."""
        async with self._writing:
            while runs := tuple(self._to_rerun[:MAX_RUNS]):
                if not await self.abandon(self.me, runs):
                    return False
                del self._to_rerun[: len(runs)]
            if self._is_empty and not self._may_exist:
                return True
            if self._may_exist and self._version is None:
                # An answer was lost, or another node took this daemon for dead and deleted the list.
                found = await self._state.get(self._name)
                if not isinstance(found, Stored | Absent):
                    return False
                self._version = found.version if isinstance(found, Stored) else None
            version = self._version
            self._version = None
            self._may_exist = True
            if self._is_empty:
                is_gone = version is None or isinstance(await self._state.delete(self._name, version), Absent)
                self._may_exist = not is_gone
                return is_gone
            content = self._build()
            written = await self._state.put(self._name, to_builtins(content), version)
            if isinstance(written, Stored):
                self._stored = frozenset(run.key.run_id for run in content.runs)
            if isinstance(written, Conflict):
                self._changed.set()
            self._version = written.version if isinstance(written, Stored) else None
            return self._version is not None

    def request_scan(self) -> None:
        """Have the leader read the other daemons' lists soon."""
        self.scan_wanted = True

    async def abandon(self, daemon: DaemonId, runs: tuple[OpenRun, ...]) -> bool:
        """Store runs in a list that is never refreshed, so that they are resolved. Return True on success."""
        name = f"{PREFIX}{daemon.token}-{runs[0].key.run_id}"
        written = await self._state.put(name, to_builtins(RunList(daemon, runs)), None)
        self.scan_wanted = True
        return not isinstance(written, Unavailable)

    def _build(self) -> RunList:
        for run_id in list(islice(self._runs, MAX_RUNS)):
            if output := self._archive.prepare_partial(run_id):
                self._runs[run_id] = _with_output(self._runs[run_id], output, MAX_OUTPUT)
        for run_id in tuple(self._unidentified):
            run = self._runs[run_id]
            if run.process is not None:
                pid, _ = run.process
                token = self._table.identify(pid)
                if token == "":
                    continue  # It cannot be read now, so the next list tries again.
                self._runs[run_id] = replace(run, process=(pid, token or ""))
            self._unidentified.remove(run_id)
        runs = list(islice(self._runs.values(), MAX_RUNS))
        runs_with_output = [run for run in runs if run.output]
        share = MAX_OUTPUT // max(1, len(runs_with_output))
        listed = (_with_output(run, run.output, share) for run in runs)
        node = self._loaded.node if self._outbox_entries else None
        return RunList(self.me, tuple(listed), dict(self._outbox_entries), node, dict(self._to_end))

    # -- other daemons ------------------------------------------------------------------------------------------------

    async def read_others(self) -> list[StoredList] | None:
        """Return the readable lists of all other daemons, or None if the store did not answer."""
        names = await self._state.names("documents", PREFIX)
        lists = []
        for name in names or ():
            if name == self._name:
                continue
            # This comes before the read, so that the list of a daemon that has exited is its last one.
            is_finishing = await self._check_finishing(name.removeprefix(PREFIX))
            found = await self._state.get(name)
            if isinstance(found, Stored) and (content := decode_as(RunList, found.data)) is not None:
                runs = tuple(replace(run, daemon=content.daemon) for run in content.runs)
                nodes: set[str | None] = {run.node for run in runs}
                if content.outbox:
                    nodes.add(content.node)
                is_inherited = any(self._has_exited_here(content.daemon, node) for node in nodes)
                lists.append(
                    StoredList(name, found.version, runs, content.outbox, is_inherited, is_finishing, content.to_end)
                )
        if names is None or not self._state.is_open:
            return None
        self._others = {run.key.run_id: run for stored in lists for run in stored.runs}
        self._read_at = self._clock.now().boot
        return lists

    async def _check_finishing(self, token: str) -> bool:
        with suppress(OSError):  # The last answer stands.
            is_finishing = await self._is_finishing(token)
            if is_finishing or token in self._predecessors:
                self._predecessors[token] = is_finishing
        return self._predecessors.get(token, False)

    async def find(self, run_id: str) -> OpenRun | None:
        """Return a run as another daemon lists it."""
        if self._clock.now().boot >= self._read_at + CACHE_SECONDS:
            await self.read_others()
        return self._others.get(run_id)

    def is_inherited(self, run: OpenRun) -> bool:
        """Return True if the run's daemon ran as this node and has exited."""
        return self._has_exited_here(run.daemon, run.node)

    def _has_exited_here(self, daemon: DaemonId | None, node: str | None) -> bool:
        if daemon is None or daemon.token == self.me.token:
            return False
        if daemon.token in self._predecessors:
            # The process table does not show another container's processes, and two containers can have one name.
            return not self._predecessors[daemon.token]
        matches = (daemon.host == self.me.host, node in (None, self._loaded.node))
        is_local = all(matches) if self._state.shared else any(matches)
        return is_local and not is_alive(self._table, daemon.process)

    def was_left_by(self, run: OpenRun, node: str) -> bool:
        """Return True if ``run`` is a process of another daemon of ``node``, and is not visibly alive."""
        daemon = run.daemon
        if daemon is None or daemon == self.me or run.node != node or run.process is None:
            return False
        if self._predecessors.get(daemon.token):
            return False
        is_local = daemon.host == self.me.host
        return not (is_local and (is_alive(self._table, daemon.process) or is_alive(self._table, run.process)))
