"""This node's copy of the cluster's runs and members. It builds and applies updates."""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from attrs import define
from msgspec import structs

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_runs import Member
from cronstable.model.daily_counts import Day, sum_days
from cronstable.model.job import is_every_node
from cronstable.model.job_names import Moves
from cronstable.model.output import strip_output
from cronstable.model.runs import LiveRun, RunRecord, identify_row
from cronstable_daemon.engine.memory.rules.row_order import order_stored
from cronstable_daemon.features.cluster_view.rules.messages import Cursor, Sender, Update, take_page
from cronstable_daemon.features.cluster_view.rules.peer_list import PeerList
from cronstable_daemon.features.cluster_view.rules.table import RETIRED_AFTER, RunTable, decode_change
from cronstable_daemon.features.cluster_view.rules.waits import WaitCopy, WaitLog

KEPT_FROM_FUTURE: Final = 32
"""More rows than the table keeps of one job on one node."""
MAX_OVERTAKING: Final[Seconds] = 30.0
"""An update that seems to be older than its predecessor by more than this comes from a clock that was set back."""


class ReplicaObserver:
    """Receives what the other nodes share. Another feature adds one to ``Replica.observers``."""

    def on_shared_row(self, row: RunRecord) -> None:
        """Handle a new row of another node, or an interrupted run of this one, which another may have recorded."""

    def on_caller(self, sender: Sender) -> None:
        """Handle a daemon that asks for this node's update."""

    def on_update(self, update: Update) -> None:
        """Handle the latest update of another daemon."""

    def on_loss(self, last: Update, retried: Sequence[Sequence[RunRecord]]) -> None:
        """Handle a daemon that has fallen silent or was replaced. ``retried`` has its rows of each job with a retry."""

    async def wait_until_current(self) -> None:
        """Wait briefly for the work that the rows so far have caused. ``ClusterRuns.refresh`` ends with this."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class Replica:
    """This node's copy of what all nodes have shared.

    ``table`` has the runs, and ``members`` the other nodes by name. ``own_waits`` has the changes of this node's
    waiting attempts.
    """

    _clock: Clock
    _loaded: LoadedConfig
    sender: Callable[[], Sender]
    live: Callable[[], Mapping[str, Sequence[LiveRun]]]
    _is_busy: Callable[[], bool]
    _on_silent: Callable[[], None]
    _cluster: ClusterManager
    own_waits: WaitLog

    def __attrs_post_init__(self) -> None:
        self.table = RunTable(self._loaded.names)
        self.observers: list[ReplicaObserver] = []
        self.members: dict[str, Member] = {}
        self.recorded_for_others: set[tuple[str, str]] = set()
        """The (job, node) pairs of the interrupted runs that this node has recorded. Their own node lacks them."""
        self._updates: dict[str, Update] = {}  # each member's latest update, without its changes
        self._waits: dict[str, WaitCopy] = {}
        self._deadlines: dict[str, float] = {}  # the boot time at which a member becomes silent
        self._peer_list = PeerList()
        self._own_name = ""
        self._copied: object = None  # the result of ``live`` that ``_own_running`` holds
        self._own_running: Mapping[str, Sequence[LiveRun]] = {}
        self._started_at = self._clock.now()
        self._days: dict[str, dict[str, Day]] = {}  # the other nodes' outcome counts by job, then node
        self._future_rows: dict[str, list[RunRecord]] = {}  # by job: the latest rows, if they were dated in the future
        self._loaded.names.watch(self._move)

    @property
    def node(self) -> str:
        """This node's name."""
        return self._loaded.node

    def add_rows(self, job: str, rows: Sequence[RunRecord], *, share: bool) -> None:
        """Add history rows without their output. With ``share``, this node's updates pass them on.

        A row that names no node is this node's.
        """
        by_node: dict[str, list[RunRecord]] = {}
        for row in rows:
            node = row.node or self.node
            named = replace(row, node=node) if row.node is None else row
            by_node.setdefault(node, []).append(strip_output(named))
        for node, found in by_node.items():
            self._add_to_owners(job, node, found, share=share)

    def _move(self, moves: Moves) -> None:
        """Give the rows and the counts of these names to the jobs that own them now."""
        removed = {name: self.table.remove(name) for name in moves}
        days = {name: self._days.pop(name) for name in moves if name in self._days}
        for name, parts in removed.items():
            self.table.mark_changed(name, self.node)  # It may have other active runs now.
            for node, part in parts.items():
                self._add_to_owners(name, node, part.rows, share=True, failures=part.failures)
        for name, counts in days.items():
            if (new_name := moves[name]) is not None:
                self._days[new_name] = counts

    def _add_to_owners(
        self, name: str, node: str, rows: Sequence[RunRecord], *, share: bool, failures: Sequence[float] = ()
    ) -> None:
        """Add rows to the jobs that own them here. Their node may have other names for the jobs."""
        names = self._loaded.names
        for job, owned in names.group(name, [*map(names.lines.stamp, rows)]).items():
            self._add(job, node, owned, share=share, failures=failures if len(owned) == len(rows) else ())

    def _add(
        self, job: str, node: str, rows: Sequence[RunRecord], *, share: bool, failures: Sequence[float] = ()
    ) -> None:
        """Add rows to the table, and count the new ones of another node."""
        now, found = self._clock.now(), self._loaded.jobs.get(job)
        is_own = node == self.node
        is_per_node = is_own or (found is not None and is_every_node(found))
        if is_own and not any(row.interrupted for row in rows):
            self.table.add(job, node, rows, now.wall, share=share, failures=failures)
            return
        # Two leaders may record the same gap.
        before = self.table.get_rows(job, node) if is_per_node else self.table.list_rows(job)
        self.table.add(job, node, rows, now.wall, share=share, failures=failures)
        old = set(map(id, before))
        days = self._days.setdefault(job, {})
        for row in (row for row in self.table.get_rows(job, node) if id(row) not in old):
            for observer in self.observers:
                observer.on_shared_row(row)
            if not is_own and (count := _count_new(row, before)) > 0:
                counted = row if count == row.occurrences else replace(row, skipped_count=count)
                days[node] = (days.get(node) or Day(self._started_at)).counting(counted, now)

    def get_day(self, job: str, own: Day | None, node: str | None) -> Day | None:
        """Return a job's outcome counts on all nodes, or on ``node``. ``own`` holds those of this node."""
        own = own if node in (None, self.node) else None
        others = [day for name, day in self._days.get(job, {}).items() if node in (None, name)]
        if not others:
            return own
        oldest = next((row.finished_at for row in self.table.get(job).history), None)
        return sum_days(filter(None, (own, *others)), self._started_at, oldest)

    def prune(self, jobs: Container[str]) -> None:
        """Forget removed jobs, old runs of former members, and counts that are more than a day old."""
        now = self._clock.now().wall
        self.table.prune(jobs, {self.node, *self.members}, now)
        self.recorded_for_others = {pair for pair in self.recorded_for_others if self.table.get_rows(*pair)}
        self._future_rows = {job: rows for job, rows in self._future_rows.items() if job in jobs}
        recent_days = {}
        for job, days in self._days.items():
            if job in jobs:
                recent_days[job] = {node: day for node, day in days.items() if any(day.quarters(now))}
        self._days = recent_days

    def copy_own_running(self) -> None:
        """Copy this node's active runs into the table."""
        if self._own_name != self.node:
            self.table.set_running(self._own_name, {})
            self._own_name = self.node
        if (live := self.live()) is not self._copied:
            self._copied, self._own_running = live, _group_by_job(run for runs in live.values() for run in runs)
        self.table.set_running(self._own_name, self._own_running)

    def build_update(self, cursor: Cursor, valid_for: Seconds, is_wanted: Callable[[str, str], bool]) -> Update:
        """Return the next update for the reader at ``cursor``. ``is_wanted`` selects the rows by job and node."""
        sender = self.sender()
        start = cursor if cursor.instance == sender.instance else Cursor()
        changes, more = take_page(self.table.iter_changes(start, is_wanted))
        running, _ = take_page(run for runs in self.live().values() for run in runs)
        upto = changes[-1].version if more else self.table.version
        return Update(sender, self._clock.now().wall, valid_for, upto, running, changes, more, busy=self._is_busy())

    def apply(self, update: Update, age: Seconds, *, share: bool) -> None:
        """Merge an update that was written ``age`` seconds ago. With ``share``, its rows are passed on."""
        now, sender = self._clock.now(), update.sender
        for change in update.changes:
            rows = decode_change(change)
            if not share:
                self._place_future_rows(change.job, rows, now.wall)
            self._add_to_owners(change.job, change.node, rows, share=share, failures=change.failures)
        if sender.name == self.node or self._is_overtaken(update):
            return
        if (before := self.get_update(sender.name)) is not None and before.sender.instance != sender.instance:
            self._note_loss(before)
        if before is None:
            self._follow_peers()
        for observer in self.observers:
            observer.on_update(update)
        member = sender.to_member(now.wall - age)
        self.members[sender.name] = replace(member, status="stopped") if update.stopped else member
        self._updates[sender.name] = structs.replace(update, changes=(), waits=None)
        self._deadlines[sender.name] = now.boot - age + update.valid_for
        self.table.set_running(sender.name, _group_by_job(() if update.stopped else update.running))
        self._apply_waits(update)

    def _is_overtaken(self, update: Update) -> bool:
        """Return True if a later update of the same daemon has already come over the peer exchange."""
        latest = self._updates.get(update.sender.name)
        is_same = latest is not None and latest.sender.instance == update.sender.instance
        return latest is not None and is_same and 0 < latest.at - update.at < MAX_OVERTAKING and self._cluster.has_peers

    def _note_loss(self, last: Update) -> None:
        node = last.sender.name
        if not last.stopped:
            for run in last.running:
                self.table.add_lost(node, run)
        _, _, retries = self._waits[node].get_view()
        retried = [self.table.get_rows(job, node) for job in retries]
        for observer in self.observers:
            observer.on_loss(last, retried)

    def _apply_waits(self, update: Update) -> None:
        node, instance = update.sender.name, update.sender.instance
        if node not in self._waits or self._waits[node].instance != instance:
            self._waits[node] = WaitCopy(instance)
        if update.waits is not None:
            for job in sorted(self._waits[node].apply(update.waits)):
                self.table.mark_changed(job, node)

    def add_waits(self, member: Member) -> Member:
        """Return ``member`` with its waiting attempts, pools and retries, if it is up."""
        copy = self._waits.get(member.name)
        if copy is None or not copy.version or member.status != "up":
            return member
        waiting, pools, retries = copy.get_view()
        return replace(member, waiting=waiting, pools=pools, retries=retries)

    def get_waits_version(self, node: str) -> int:
        """Return the version up to which this node has the waiting attempts of ``node``."""
        return self._waits[node].version if node in self._waits else 0

    def find_lacking(self) -> dict[str, str]:
        """Return the members that are up and whose waiting attempts this node lacks: their instances, by name."""
        return {node: copy.instance for node, copy in self._waits.items() if copy.has_gap and self.get_update(node)}

    def is_waiting(self, job: str, scheduled_at: EpochSeconds) -> bool:
        """Return True if another node has reported that this occurrence or a later one waits."""
        found = (each for copy in self._waits.values() for each in copy.get_view()[0].get(job, ()))
        return any((each.scheduled_at or 0) >= scheduled_at for each in found)

    def get_update(self, node: str) -> Update | None:
        """Return the latest update of another node, or None unless that node is in contact."""
        return self._updates[node] if node in self.members and self.members[node].status == "up" else None

    def get_last_update(self, node: str) -> Update | None:
        """Return the latest update of another node, even if that node has since stopped or fallen silent."""
        return self._updates.get(node)

    def is_stopping(self, node: str) -> bool:
        """Return True if the latest update of ``node`` is still valid, and says that it is stopping."""
        update = self.get_update(node)
        return update is not None and update.sender.is_stopping and self._clock.now().boot <= self._deadlines[node]

    def is_overdue(self, node: str) -> bool:
        """Return True if ``node`` still counts as up, but has missed an update."""
        update = self.get_update(node)
        return update is not None and self._clock.now().boot > self._deadlines[node] - update.valid_for / 2

    def list_last_retrying(self, job: str) -> set[str]:
        """Return the other nodes on which a retry of ``job`` waited at their latest update."""
        nodes = set()
        for node, waits in self._waits.items():
            _, _, retries = waits.get_view()
            if job in retries:
                nodes.add(node)
        return nodes

    def list_last_running(self, job: str) -> set[str]:
        """Return the other nodes whose latest update has a run of ``job`` that has neither ended nor moved."""
        names = self._loaded.names.list_all(job)
        ended = {row.key.run_id for row in self.table.list_rows(job)}
        places = {run.key.run_id: node for node, run in self.table.get(job).running}
        nodes = set()
        for node, update in self._updates.items():
            if update.stopped:
                continue
            for run in update.running:
                if run.key.job not in names or run.key.run_id in ended:
                    continue
                has_moved = places.get(run.key.run_id, node) != node
                if not has_moved:
                    nodes.add(node)
        return nodes

    def _place_future_rows(self, job: str, new: Sequence[RunRecord], now: float) -> None:
        """Sort the rows that were dated in the future before the job's ``new`` ones.

        The store delivers updates in the order of writing, so those rows are in fact older.
        """
        future = self._future_rows.pop(job, [])
        if any(row.order > now for row in new):
            self._future_rows[job] = [row for row in (*future, *new) if row.order > now][-KEPT_FROM_FUTURE:]
        elif future:
            self.add_rows(job, order_stored([*future, *new], now)[: len(future)], share=False)

    def has_left(self, node: str) -> bool:
        """Return True if a gossip cluster no longer lists ``node``, and that node sends no more updates."""
        return self.get_update(node) is None and self.is_unlisted(node)

    def is_unlisted(self, node: str) -> bool:
        """Return True if a gossip cluster no longer lists ``node``, even if that node still runs."""
        self._follow_peers()
        return self._peer_list.has_left(node)

    def _follow_peers(self) -> None:
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            if (view := self._cluster.view()) is not None:
                self._peer_list.follow(view)

    def set_silent(self, node: str) -> None:
        """Record that ``node`` is out of contact. Its runs no longer count as active."""
        member = self.members.get(node)
        if member is not None and member.status == "up":
            self.members[node] = replace(member, status="silent")
            self.table.set_running(node, {})
            self._note_loss(self._updates[node])
            self._on_silent()

    def expire_members(self) -> None:
        """Show the members whose update is overdue as silent, and forget those that left long ago."""
        now = self._clock.now().boot
        for node, deadline in tuple(self._deadlines.items()):
            if now > deadline:
                self.set_silent(node)
            if now > deadline + RETIRED_AFTER:
                del self.members[node], self._deadlines[node], self._updates[node], self._waits[node]


def _group_by_job(runs: Iterable[LiveRun]) -> dict[str, list[LiveRun]]:
    """Return the runs by the names under which they began."""
    groups: dict[str, list[LiveRun]] = {}
    for run in runs:
        groups.setdefault(run.key.job, []).append(run)
    return groups


def _count_new(row: RunRecord, known: Iterable[RunRecord]) -> int:
    """Return how many of the row's occurrences the ``known`` rows lack."""
    key, run_id = identify_row(row), row.key.run_id
    same = [old.occurrences for old in known if old.key.run_id == run_id and identify_row(old) == key]
    return row.occurrences - max(same, default=0)
