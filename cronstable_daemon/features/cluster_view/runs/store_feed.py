"""Shares runs through one stream of the state store, so that one read covers all jobs and nodes."""

import math
from collections.abc import Callable
from itertools import islice
from typing import Final

import anyio.lowlevel
from attrs import define
from msgspec import Struct, structs, to_builtins

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.row_reader import RowReader
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind
from cronstable_daemon.features.cluster_view.rules.merging import MAX_STREAK, ROWS_KEPT
from cronstable_daemon.features.cluster_view.rules.messages import Cursor, Update
from cronstable_daemon.features.cluster_view.runs.listening import AFTER_REQUEST, ListeningWindow
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.model.decoding import decode_as
from cronstable_daemon.system.shared_call import SharedCall, Work

STREAM: Final = "fleet/updates"
KEPT: Final = RECORDS_KEPT[WriteKind.FLEET]
IDLE_INTERVAL: Final[Seconds] = 20.0
BUSY_INTERVAL: Final[Seconds] = 5.0
MISSED_UPDATES: Final = 3
"""The number of intervals without an update after which a node counts as silent."""
LOOKUPS_PER_READ: Final = 32
MAX_LOOKUP_DELAY: Final[Seconds] = 3600.0


class _Expected(Struct):
    """An occurrence that another node should report. If it does not, the history is read at boot time ``due``."""

    scheduled_at: EpochSeconds
    due: float
    delay: Seconds = 1.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class StoreFeed:
    """The replica's connection to the state store. It appends this node's updates, and applies the others'."""

    _state: StateClient
    _rows: RowReader
    _replica: Replica
    _clock: Clock
    _loaded: LoadedConfig
    _listening: ListeningWindow
    _deferred_ends: DeferredEnds
    _share_call: Callable[[Work], SharedCall]

    def __attrs_post_init__(self) -> None:
        self.replacements = 0
        """How often the store has turned out to be a new one."""
        self._calls: set[str] = set()
        self._announced_busy = False
        self.reader = self._share_call(self._read)
        self._writer = self._share_call(self._write)
        self._loader = self._share_call(self._load_outdated)
        self._answered = True
        self._unreadable_at = -math.inf
        self._has_stopped = False
        self._written = Cursor()
        self._waits_written = 0
        self._resends_waits = False
        self._lacks: tuple[str, ...] = ()
        self._after = ""
        self._read_at = -math.inf
        self._unseen: float | None = None  # the time of this node's last update, until it has been read back
        self._unconfirmed = False
        self._saw_activity = False
        self._ran: set[str] = set()  # The rows of all other jobs came from the store.
        self._outdated: dict[str, None] = {}
        self._searched: set[str] = set()
        self._expected: dict[str, _Expected] = {}

    @property
    def readable(self) -> bool:
        """True if the last read succeeded and none is hanging."""
        return self._answered and not self.reader.is_slow

    @property
    def may_have_missed_updates(self) -> bool:
        """True during an outage of the store, and until the other nodes have had their usual time to write again."""
        if not self._answered:
            return True
        return self._clock.now().boot < self._unreadable_at + MISSED_UPDATES * IDLE_INTERVAL

    def tick(self, *, has_retries: bool) -> None:
        """Write and read the stream if that is due. Call this every ``BUSY_INTERVAL``.

        A node with retries always reads, because a manual run on another node may do their work.
        """
        if not self.readable:
            self._unreadable_at = self._clock.now().boot
        due = IDLE_INTERVAL - BUSY_INTERVAL / 2
        if self._replica.live() or self._unconfirmed or self._writer.age > due:
            self._writer.request()
        if has_retries or self._saw_activity or self.reader.age > due:
            self.reader.request()

    def announce(self, job: str) -> None:
        """Write an update, because a run of ``job`` has started or ended."""
        self._ran.add(job)
        self._writer.request()

    def announce_all(self) -> None:
        """Write the rows of earlier updates again, because a restore may have removed those before a node read them."""
        self._written = Cursor()
        self._writer.request()

    def announce_term(self) -> None:
        """Write an update, because this node has gained or lost the lease."""
        self._writer.request()

    def announce_waits(self) -> None:
        """Write an update, unless the last one already had the latest waiting attempts and pools."""
        if self._waits_written != self._replica.own_waits.version:
            self._writer.request()

    def announce_busy(self) -> None:
        """Write an update if the last one is wrong about whether this node looks for requests."""
        if self._announced_busy != self._listening.is_busy():
            self._writer.request()

    def call(self, node: str) -> None:
        """Ask an idle node to look for requests. It sees this at its next read of the stream."""
        self._calls.add(node)
        self._writer.request()

    def expect(self, job: str, scheduled_at: EpochSeconds) -> None:
        """Plan a read of the job's history, in case the node that runs this occurrence dies before its update."""
        due, earlier = self._clock.now().boot + 1.0, self._expected.get(job)
        if earlier is not None and not self._is_reported(job, earlier):
            due = min(due, earlier.due)
        self._expected[job] = _Expected(scheduled_at, due)

    def awaits_report(self, job: str) -> bool:
        """Return True if no node has said yet what became of the job's latest occurrence."""
        return job in self._expected and not self._is_reported(job, self._expected[job])

    def may_lack_rows(self, job: str) -> bool:
        """Return True if the store may have a row of the job that no update has brought."""
        return job in self._outdated or self.awaits_report(job)

    def write_last(self) -> None:
        """Queue the last update of a node that stops."""
        self._has_stopped = True
        self._state.write(WriteKind.FLEET, STREAM, to_builtins(self._build_update()), keep=KEPT)

    def _build_update(self) -> Update:
        interval = BUSY_INTERVAL if self._replica.live() else IDLE_INTERVAL
        update = self._replica.build_update(self._written, MISSED_UPDATES * interval, lambda job, _: job in self._ran)
        # A write that was requested earlier can follow ``write_last``. It must not show this node as up again.
        return structs.replace(update, stopped=self._has_stopped)

    async def _write(self) -> None:
        await self._deferred_ends.wait_for_release()
        self._unconfirmed = True
        while self._unconfirmed and self._state.is_open:
            if self._resends_waits:
                self._waits_written, self._resends_waits = 0, False
            waits = self._replica.own_waits.build(self._waits_written)
            lacks = self._lacks
            self._lacks = ()
            update = structs.replace(self._build_update(), calls=tuple(sorted(self._calls)), waits=waits, lacks=lacks)
            self._unseen = update.at
            self._announced_busy = update.busy
            self._calls = set()
            if not await self._state.append(WriteKind.FLEET, STREAM, to_builtins(update), keep=KEPT):
                return
            self._written, self._unconfirmed = self._written.advance(update), update.more
            if waits is not None:
                self._waits_written, self._unconfirmed = waits.upto, update.more or waits.more

    async def _read(self) -> None:
        began, own = self._clock.now(), self._replica.sender().instance
        unseen = None if self._unconfirmed else self._unseen
        found = await self._state.read_after(STREAM, self._after, KEPT)
        self._answered = found is not None
        if found is None:
            self._unreadable_at = self._clock.now().boot
            return
        if self._after and len(found) >= KEPT:
            self._outdated |= dict.fromkeys(self._loaded.jobs)  # Unread updates may have been trimmed.
            self._searched.clear()
        self._saw_activity = False
        senders: set[str] = set()
        for name, data in found:
            self._after, update = name, decode_as(Update, data)
            if update is None:
                continue
            self._saw_activity |= bool(update.changes or update.running)
            if update.sender.instance != own:
                # The update was written after the previous read, whatever its node's clock says.
                age = max(0.0, min(began.wall - update.at, began.boot - self._read_at))
                self._apply(update, age, own)
                if update.waits is not None:
                    senders.add(update.sender.instance)
                await anyio.lowlevel.checkpoint()
            elif update.at == self._unseen:
                self._unseen = None
        self._read_at = began.boot
        if unseen is not None and unseen == self._unseen:
            # This node's own update is missing. The store was replaced, and its record names start again.
            self._after = ""
            self._unseen = None
            self._read_at = -math.inf
            self.replacements += 1
            self.reader.request()
        self._find_unreported()
        # The stream may no longer reach back to the beginning of a wait, as after the start of this node.
        if lacks := senders.intersection(self._replica.find_lacking().values()):
            self._lacks = tuple(sorted(lacks))
            self._writer.request()

    def _apply(self, update: Update, age: Seconds, own_instance: str) -> None:
        """Merge another daemon's update, and do what it asks of this one."""
        self._replica.apply(update, age, share=False)
        if self._replica.node in update.calls and age < AFTER_REQUEST:
            self._listening.extend(AFTER_REQUEST)
        if own_instance in update.lacks:
            self._resends_waits = True
            self._writer.request()

    def _find_unreported(self) -> None:
        """Schedule a history read for the jobs that a silent node was running, and for overdue occurrences."""
        table = self._replica.table
        now = self._clock.now().boot
        version = table.version
        self._replica.expire_members()
        self._outdated |= {job: None for job, _ in table.list_changed(version)}
        self._expected = {
            job: expected
            for job, expected in self._expected.items()
            if expected.delay < MAX_LOOKUP_DELAY and not self._is_reported(job, expected)
        }
        overdue = ((job, expected) for job, expected in self._expected.items() if expected.due <= now)
        for job, expected in islice(overdue, LOOKUPS_PER_READ):
            expected.due = now + expected.delay
            expected.delay *= 1.5
            self._outdated[job] = None
        if self._outdated:
            self._loader.request()

    def _is_reported(self, job: str, expected: _Expected) -> bool:
        """Return True if some node has shared a run, a skip or a wait for the occurrence."""
        at = expected.scheduled_at
        return self._replica.table.has_occurrence(job, at) or self._replica.is_waiting(job, at)

    def search_streak(self, job: str) -> None:
        """Read further back once, if the loaded history of a failing job does not reach its last success."""
        if self._has_open_streak(job):
            self._outdated[job] = None
            self._loader.request()

    def _has_open_streak(self, job: str) -> bool:
        """Return True if only failures of the job are known, and its older history has not been searched."""
        return job not in self._searched and self._replica.table.has_only_failures(job)

    async def _load_outdated(self) -> None:
        while self._outdated and self._state.is_open:
            job, _ = self._outdated.popitem()
            search = self._has_open_streak(job)
            if await self.load(job, MAX_STREAK if search else ROWS_KEPT) and search:
                self._searched.add(job)

    async def load(self, job: str, limit: int = ROWS_KEPT) -> bool:
        """Merge a job's stored history into the table. Return False if the store did not answer."""
        rows = await self._rows.read(job, limit, gaps=True)
        self._replica.add_rows(job, rows or (), share=not self._state.shared)
        return rows is not None
