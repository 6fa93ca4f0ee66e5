"""Knows which jobs are paused, from the cluster's pause set and from the state store.

A daemon has a second tracker for the mutes, with a set and streams of its own. In it, each "pause" is a mute.
"""

import logging
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase, translate
from itertools import chain
from types import MappingProxyType
from typing import Final

import anyio
from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, Json
from cronstable.model.job_names import Moves
from cronstable.plugin.contract.commands import Pause
from cronstable_daemon.engine.gate.pause_owners import PauseOwners
from cronstable_daemon.engine.gate.rules import pause_set as pause_rules
from cronstable_daemon.engine.gate.rules.group_stream import trim_stream
from cronstable_daemon.engine.gate.rules.pause_copy import CopyMaker, PauseCopy, list_streams
from cronstable_daemon.engine.gate.rules.pause_set import PauseSet
from cronstable_daemon.engine.gate.rules.pause_streams import PauseStreams
from cronstable_daemon.engine.gate.rules.pauses import (
    PauseChange,
    PauseInterval,
    add_up,
    decode_changes,
    drop_ended,
    encode_change,
    find_pause_start,
    get_command_hash,
    replay,
    sort_changes,
)
from cronstable_daemon.engine.gate.rules.protection import PauseLayers, apply_protection
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.line_records import LineRecords
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind
from cronstable_daemon.model.decoding import decode_as

POLL_INTERVAL: Final[Seconds] = 15.0
"""How often a shared store is checked for pauses set by other nodes."""
MIN_RETENTION: Final[Seconds] = pause_rules.KEPT_FOR
"""How long an ended pause is kept at least. The ``sla`` of a monthly job subtracts the pauses since its last run."""
CHANGES_KEPT: Final = 256
"""The most changes that are remembered for one job, and of the stream of the groups."""
GROUPS_STORED: Final = CHANGES_KEPT + 64
"""The records in that stream. The extra ones leave room for what other nodes have written since the last poll."""
MAX_JOB_RECORDS: Final = 100
"""The most jobs for which one change is also written to each job's stream."""
ORDER_STEP: Final = 0.001


class _JobPauses(Struct, frozen=True):
    """A job's pauses. The latest may start in the future if its node's clock is ahead."""

    intervals: tuple[PauseInterval, ...]
    layers: PauseLayers
    changes: Sequence[PauseChange]


def make_pause(job: str, layers: PauseLayers, now: float) -> Pause | None:
    """Return the pause that is in force at the wall time ``now``, as a snapshot shows it."""
    last = layers.longest
    if last is None or last.until <= now:
        return None
    protected_until = 0.0
    if (protected := layers.protected) is not None and protected.until > last.since:
        protected_until = protected.until
    return Pause(job, last.until, last.note, last.since, last.by, last.channel, protected_until=protected_until)


class PauseTracker:
    """Holds the pauses of jobs, and keeps them in step with the state store."""

    def __init__(
        self,
        *,
        streams: PauseStreams,
        loaded: LoadedConfig,
        state: StateClient,
        line_records: LineRecords,
        versions: JobVersions,
        clock: Clock,
        log: logging.Logger,
    ) -> None:
        self._streams = streams
        self._versions = versions
        self._line_records = line_records
        self._log = log
        self._state = state
        self._loaded = loaded
        self._clock = clock
        self._intervals: dict[str, tuple[PauseInterval, ...]] = {}
        self._layers: dict[str, PauseLayers] = {}  # only of the jobs in `active`
        self._changes: dict[str, Sequence[PauseChange]] = {}  # all changes that apply to each job
        self._stored: dict[str, tuple[PauseChange, ...]] = {}  # the changes in each job's stream
        self._copied: dict[str, tuple[PauseChange, ...]] = {}  # each job's changes in the node's copy
        self._copied_patterns: dict[str, PauseChange] = {}  # by id
        self._copy_maker = CopyMaker()
        self._written: dict[str, Mapping[str, Json]] = {}
        self._groups: dict[str, PauseChange] = {}  # the changes in the stream of the groups, by id, in its order
        self._shared: dict[str, PauseChange] = {}  # those, the changes in the pause set, and the copied patterns
        self._matches: dict[str, list[str]] = {}  # the jobs of each pattern
        self._matched_jobs = loaded.jobs
        self._owners = PauseOwners(loaded.names)
        self._lines_version = loaded.names.lines.version
        self._are_renames_new = False
        self._told: set[float] = set()  # the orders of the pauses whose command is gone
        self._highest = 0.0
        self._restored = anyio.Event()
        self._stored_set: PauseSet | None = None  # None until its stream has been read
        self.pause_set = PauseSet()
        """The changes that this node exchanges with the other nodes of its cluster."""
        self.active: Mapping[str, Pause] = MappingProxyType({})
        """The latest pause of each job that has not been resumed. It may have expired."""
        self._watchers: list[Callable[[], None]] = []
        """The functions to call when ``active`` has changed."""
        self._change_watchers: list[Callable[[], None]] = []
        loaded.names.watch(self._note_renames)
        versions.watch(self.load)

    def watch(self, on_change: Callable[[], None]) -> None:
        """Have ``on_change`` called whenever the active pauses change."""
        self._watchers.append(on_change)

    def watch_changes(self, on_change: Callable[[], None]) -> None:
        """Have ``on_change`` called whenever a job may have other changes, even if its pause is the same."""
        self._change_watchers.append(on_change)

    @property
    def in_force(self) -> Mapping[str, Pause]:
        """The pauses in ``active`` that have not expired."""
        now = self._clock.now().wall
        if all(pause.until > now for pause in self.active.values()):
            return self.active
        return MappingProxyType({job: pause for job, pause in self.active.items() if pause.until > now})

    def check(self, job: Job) -> Decision | None:
        """Return a skip decision if the job is paused now, or else None."""
        if (pause := self.find(job.name)) is None:
            return None
        return Decision(Verdict.SKIP, Reason.PAUSED, MappingProxyType({"until": pause.until, "note": pause.note}))

    def find(self, job: str) -> Pause | None:
        """Return the job's pause that is in force, if any."""
        pause = self.active.get(job)
        if pause is None or pause.until <= self._clock.now().wall:
            return None
        return pause

    def explain(self, name: str, at: EpochSeconds) -> str | None:
        """Return who has paused a job for the time ``at``, and why, if that is known."""
        name = self._loaded.names.get_present(name)
        pause: Pause | PauseInterval | None = self.active.get(name)
        if pause is None or not (pause.since or 0) - 1 <= at < pause.until:
            pause = next((each for each in self.list_intervals(name) if each.covers(at)), None)
        if pause is None or not (pause.by or pause.note):
            return None
        by = f" by {pause.by}" if pause.by else ""
        note = f" ({pause.note})" if pause.note else ""
        return f"paused{by}{note}"

    def get_protected(self, job: str) -> PauseInterval | None:
        """Return the job's protected pause. It may have expired, or a longer pause may have taken its place."""
        return self.get_layers(job).protected

    def get_layers(self, job: str) -> PauseLayers:
        """Return the job's pauses by layer."""
        return self._layers.get(job) or PauseLayers()

    def list_shared(self) -> list[PauseChange]:
        """Return the changes that the cluster exchanges, and those for several jobs, in their order."""
        return sort_changes(self._shared.values())

    def covers(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if a current or past pause covers the time ``at``."""
        pause = self.active.get(job.name)
        if pause is not None:
            has_begun = pause.since is None or pause.since <= at
            if has_begun and at < pause.until:
                return True
        return self.paused_since(job.name, at) is not None

    # -- changes ------------------------------------------------------------------------------------------------------

    def stamp(self, change: PauseChange, key: str) -> PauseChange:
        """Return ``change`` with the id ``key``, an order above all that are known here, and its jobs' other names."""
        lines = tuple(self._loaded.names.lines.keys.get(name, "") for name in change.names)
        if not any(lines) or len(lines) > MAX_JOB_RECORDS:
            lines = ()
        stamped = replace(change, id=key, order=max(change.at, self._highest + ORDER_STEP), lines=lines)
        return self._owners.add_former_names(stamped, self.select(change))

    def add(self, change: PauseChange, *, share: bool) -> bool:
        """Apply and store a stamped change. Return True if ``share`` is set and it fits into the pause set."""
        pause_set = self.pause_set
        if share:
            pause_set = pause_rules.merge(pause_set, PauseSet((change,)), self._clock.now().wall)
        is_shared = share and pause_set.has(change) and pause_rules.has_capacity(pause_set, change)
        jobs = self.select(change)
        if is_shared:
            self.pause_set = pause_set
            self._store_set()
        # A job's own stream keeps only a few changes, so a team could push the protection out of it.
        lifts = any(change.shortens(self.get_protected(job)) for job in jobs)
        is_group = bool(change.patterns or change.layer) or len(change.names) > 1
        if is_group or change.is_protected or lifts:
            self._write_group(change)
            self._add_groups([change])
        elif not is_shared:
            change = replace(change, id="")
        self._highest = max(self._highest, change.order)
        if len(jobs) > MAX_JOB_RECORDS or (is_group and not self._streams.copies_groups):
            jobs = [job for job in jobs if job in self._stored]
        for job in jobs:
            self._store_for_job(job, change)
        self._update(jobs)
        return is_shared

    def _store_for_job(self, job: str, change: PauseChange) -> None:
        """Write ``change`` to the job's own stream, with only this job's line key."""
        line_key = self._loaded.names.lines.keys.get(job)
        own = replace(change, lines=(line_key,) if line_key else (), former=())
        self._stored[job] = (*self._stored.get(job, ()), own)[-CHANGES_KEPT:]
        record = {**encode_change(own), "job": job}
        self._written[job] = record
        self._state.write(WriteKind.PAUSE, self._streams.name_own(job), record, keep=RECORDS_KEPT[WriteKind.PAUSE])

    def merge(self, pause_set: PauseSet) -> None:
        """Apply the changes that another node or the claim log knows."""
        merged = pause_rules.merge(self.pause_set, pause_set, self._clock.now().wall)
        if merged != self.pause_set:
            self.pause_set = merged
            self._store_set()
            self._update(())
            self._tell_of_lost_pauses()

    def load(self) -> None:
        """Apply the patterns and the renames to the jobs of the current configuration."""
        self._update(())
        self._tell_of_lost_pauses()

    def _note_renames(self, _moves: Moves) -> None:
        """Leave the work to ``load``, because a reload has not yet put all names into force."""
        self._are_renames_new = True

    def select(self, change: PauseChange) -> list[str]:
        """Return the jobs that ``change`` names, and the loaded jobs that it matches."""
        names = (name for name in change.names if name not in change.former)
        return list(dict.fromkeys(chain(names, *map(self.match, change.patterns))))

    def match(self, pattern: str) -> list[str]:
        """Return the loaded jobs whose names match a shell pattern."""
        if self._matched_jobs is self._loaded.jobs and pattern in self._matches:
            return self._matches[pattern]
        return list(filter(re.compile(translate(pattern)).match, self._loaded.jobs))

    def _add_groups(self, changes: Iterable[PauseChange]) -> None:
        """Remember ``changes`` as the newest records of the groups' stream. Write the changes that the trim renews."""
        known = dict(self._groups)
        for change in changes:
            known.pop(change.id, None)
            known[change.id] = change
        trimmed = trim_stream(list(known.values()), CHANGES_KEPT, self._clock.now().wall)
        self._groups = {change.id: change for change in trimmed.changes}
        for change in trimmed.renewed:
            self._write_group(change)

    def _write_group(self, change: PauseChange) -> None:
        self._state.write(WriteKind.PAUSE, self._streams.groups, to_builtins(change), keep=GROUPS_STORED)

    def _update(self, jobs: Iterable[str]) -> None:
        """Recompute the pauses of ``jobs``, and of the jobs whose shared changes are different."""
        before = self._shared
        self._shared = self._copied_patterns | self._groups | {change.id: change for change in self.pause_set.changes}
        self._highest = max([self._highest, self.pause_set.floor, *(change.order for change in self._shared.values())])
        changed = [(self._shared.get(key) or before[key]) for key in before.keys() ^ self._shared.keys()]
        patterns = {pattern for change in changed for pattern in change.patterns}
        by_name: dict[str, list[PauseChange]] = {}
        by_pattern: dict[str, list[PauseChange]] = {}
        for change in self._shared.values():
            for name in self._owners.list_owners(change):
                by_name.setdefault(name, []).append(change)
            for pattern in change.patterns:
                by_pattern.setdefault(pattern, []).append(change)
        if self._matched_jobs is not self._loaded.jobs:
            # A pattern that has gone may have matched a job that has come back.
            patterns.update(by_pattern)
            jobs = [*jobs, *self._intervals]
        self._matches = {pattern: self.match(pattern) for pattern in by_pattern}
        self._matched_jobs = self._loaded.jobs
        outdated = {*jobs, *chain(*map(self._owners.list_owners, changed)), *chain(*map(self.match, patterns))}
        if patterns:
            # `match` finds only loaded jobs, but a pattern may also end the pause of a removed job.
            outdated.update(self.active.keys() - self._loaded.jobs.keys())
            outdated.update(self._loaded.names.renamed)  # It may also match a former name.
        with_copied = {name: (*changes, *self._stored.get(name, ())) for name, changes in self._copied.items()}
        stored = self._owners.group_stored(self._stored | with_copied)
        if self._are_renames_new or self._lines_version != self._loaded.names.lines.version:
            self._are_renames_new = False
            self._lines_version = self._loaded.names.lines.version
            outdated.update(self._intervals, self.active, by_name, stored, self._loaded.names.renamed)
        if outdated:
            self._replay(outdated, by_name, by_pattern, stored)
            self._share_new_names()
        if outdated or changed:
            for on_change in self._change_watchers:
                on_change()

    # -- the node's copy ----------------------------------------------------------------------------------------------

    def make_copy(self) -> PauseCopy:
        """Return what a daemon needs to know these pauses without the store."""
        now = self._clock.now().wall
        shared = self.list_shared()
        has_pattern_in_force = any(change.patterns and change.is_in_force(now) for change in shared)
        if not (self.in_force or has_pattern_in_force):
            return PauseCopy()
        return self._copy_maker.make(self._changes, shared, self._loaded.jobs, self._loaded.names.lines.keys)

    def use_copy(self, copy: PauseCopy) -> None:
        """Apply ``copy`` in place of any earlier one. Its changes reach neither the pause set nor the store."""
        if copy == PauseCopy() and not (self._copied or self._copied_patterns):
            return
        self._copied = list_streams(copy, self._loaded.jobs)
        self._copied_patterns = {change.id: change for change in copy.patterns}
        self._highest = max([self._highest, *(change.order for change in copy.changes)])
        self._update([*self._changes, *self._owners.group_stored(self._copied)])

    # -- jobs whose names have changed --------------------------------------------------------------------------------

    def _share_new_names(self) -> None:
        """Add a copy of each renamed job's pause to the pause set, under the new name.

        A node that has no store, or a new store, cannot know of the rename.
        """
        for copy in self._owners.copy_for_new_names(self.pause_set.changes, self.active):
            extended = pause_rules.merge(self.pause_set, PauseSet((copy,)), self._clock.now().wall)
            if pause_rules.has_capacity(extended, copy):
                self.merge(extended)

    def _tell_of_lost_pauses(self) -> None:
        """Warn once of each pause whose command has been edited or removed."""
        lines = self._loaded.names.lines
        now = self._clock.now().wall
        if not lines.keys or self._loaded.config.lacks_jobs:
            return
        shared = chain.from_iterable(map(self._owners.list_named, self._shared.values()))
        named = sorted(chain(shared, self._owners.list_stored(self._stored)), key=lambda each: each.change.order)
        latest = {get_command_hash(each.line_key): each for each in named if each.line_key}
        for each in latest.values():
            change = each.change
            is_lost = self._owners.find_owner(each) not in self._loaded.jobs
            if is_lost and change.is_in_force(now) and change.order not in self._told:
                self._told.add(change.order)
                text = "job %s: the %sd command has been edited or removed, and no other command gets its %s"
                self._log.warning(text, each.name, self._streams.noun, self._streams.noun)

    # -- the pauses of each job ---------------------------------------------------------------------------------------

    def _replay(
        self,
        jobs: set[str],
        by_name: Mapping[str, list[PauseChange]],
        by_pattern: Mapping[str, list[PauseChange]],
        stored: Mapping[str, Sequence[PauseChange]],
    ) -> None:
        """Recompute the pauses of ``jobs`` from all their changes, and tell the watchers if ``active`` has changed."""
        patterns: dict[str, tuple[str, ...]] = {}
        for pattern, matches in self._matches.items():
            for job in jobs.intersection(matches):
                patterns[job] = (*patterns.get(job, ()), pattern)
        # A pattern may have ended the pause of a job that is no longer loaded.
        for job in jobs:
            if job not in self._loaded.jobs and (job in by_name or job in stored):
                patterns[job] = tuple(pattern for pattern in by_pattern if fnmatchcase(job, pattern))
        # The jobs that only patterns apply to share their result.
        results: dict[tuple[str | None, tuple[str, ...]], _JobPauses] = {}
        active = dict(self.active)
        for job in sorted(jobs):
            is_renamed = job in self._loaded.names.renamed
            is_special = is_renamed or job in by_name or job in stored
            matching = tuple(by_pattern) if is_renamed else patterns.get(job, ())
            key = (job if is_special else None, matching)
            if key not in results:
                matched = [change for pattern in matching for change in by_pattern[pattern]]
                if is_renamed:
                    matched = [change for change in matched if self._owners.is_matched(job, change)]
                shared = chain(by_name.get(job, ()), matched)
                results[key] = self._add_up({change.id: change for change in shared}, stored.get(job, ()))
            if (pause := self._remember(job, results[key])) is None:
                active.pop(job, None)
            else:
                active[job] = pause
        before = self.active
        self.active = MappingProxyType(active)
        if before != active:
            for on_change in self._watchers:
                on_change()

    def _remember(self, job: str, found: _JobPauses) -> Pause | None:
        """Keep a job's pauses, and return the one in force."""
        self._intervals.pop(job, None)
        self._layers.pop(job, None)
        self._changes.pop(job, None)
        if found.changes:
            self._changes[job] = found.changes
        if found.intervals:
            self._intervals[job] = found.intervals
        pause = make_pause(job, found.layers, self._clock.now().wall)
        if pause is not None:
            self._layers[job] = found.layers
        return pause

    def _add_up(self, shared: Mapping[str, PauseChange], stored: Sequence[PauseChange]) -> _JobPauses:
        """Return the pauses that result from one job's ``shared`` changes, by id, and the changes in its stream."""
        now = self._clock.now().wall
        policy = self._state.policy
        retention = MIN_RETENTION if policy is None else max(MIN_RETENTION, policy.gc_grace or 0)
        changes = sort_changes([*shared.values(), *(change for change in stored if change.id not in shared)])
        valid = apply_protection(changes)
        return _JobPauses(drop_ended(add_up(valid.changes, now), now - retention), valid.layers, changes)

    # -- the past and the state store ---------------------------------------------------------------------------------

    def paused_since(self, job: str, at: EpochSeconds) -> EpochSeconds | None:
        """Return the start of the pause that covers the time ``at``, or None if no pause does."""
        return find_pause_start(self._intervals.get(job, ()), at)

    def list_intervals(self, job: str) -> Sequence[PauseInterval]:
        """Return the job's current and past pauses."""
        return self._intervals.get(job, ())

    @property
    def is_restored(self) -> bool:
        """True if the stored pauses have been read, or there is no state store."""
        return self._restored.is_set() or not self._state.configured

    async def wait_restored(self) -> None:
        """Wait until the stored pauses have been read."""
        if self._state.configured:
            await self._restored.wait()

    async def run(self) -> None:
        """Read the stored pauses, and keep polling them if the store is shared."""
        while True:
            generation = await self._state.wait_open()
            unread = await self._load(generation)
            if unread is not None:
                self._restored.set()
            if unread == 0 and not self._state.shared:
                await self._state.wait_open(generation)
                continue
            await self._clock.sleep(POLL_INTERVAL if self._restored.is_set() else 1.0)

    async def read_again(self) -> None:
        """Read a local store again, because the daemon that has handed over to this one still takes commands."""
        if self.is_restored:
            await self._load(self._state.generation)

    async def _load(self, generation: int) -> int | None:
        """Apply the stored pauses. Return the number of unreadable streams, or None if the store did not answer."""
        known = await self._state.streams(self._streams.noun)
        if known is None:
            return None
        unread = 0 if await self._line_records.restore(generation) else 1
        if not await self._restore_set(is_stored=self._streams.whole_set in known):
            if not self._state.is_open:
                return None
            unread += 1
        await self._versions.wait_current()
        # A job that is left out may be due at the moment of its return, so its pauses are read now.
        jobs = (*self._loaded.jobs, *self._versions.list_left_out())
        wanted = chain(*map(self._loaded.names.list_stored, jobs), self._loaded.names.lines.history)
        names = {self._streams.name_own(name): name for name in wanted}
        for name in known:
            if name != self._streams.groups and name not in names:
                continue
            records = await self._state.read(name)
            if records is None:
                if not self._state.is_open:
                    return None
                unread += 1
            elif name == self._streams.groups:
                self._apply_stored_groups(records)
            else:
                self._apply_stored(names[name], records)
        self.load()
        return unread

    async def _restore_set(self, *, is_stored: bool) -> bool:
        """Merge the pause set in this node's own store with the current one. Return False if it cannot be read."""
        self._stored_set = None
        if self._state.shared:
            return True
        stored = PauseSet()
        if is_stored:
            records = await self._state.read(self._streams.whole_set)
            if records is None:
                return False
            if records:
                stored = decode_as(PauseSet, records[-1].get("set")) or stored
        self._stored_set = stored
        self.merge(stored)
        self._store_set()
        return True

    def _store_set(self) -> None:
        if self._stored_set is not None and self._stored_set != self.pause_set:
            self._stored_set = self.pause_set
            self._state.write(WriteKind.PAUSE, self._streams.whole_set, {"set": to_builtins(self.pause_set)}, keep=1)

    def _apply_stored_groups(self, records: Sequence[Mapping[str, Json]]) -> None:
        readable = filter(None, (decode_as(PauseChange, data) for data in records))
        stored = [change for change in readable if change.id]
        # An old pause that the store has dropped must not be written again: this node may have missed its resume.
        known = self._groups | {change.id: change for change in stored}
        newest = {change.id for change in sort_changes(known.values())[-CHANGES_KEPT:]}
        self._groups = {key: change for key, change in self._groups.items() if key in newest}
        self._add_groups(stored)
        self._update(())

    def _apply_stored(self, name: str, records: Sequence[Mapping[str, Json]]) -> None:
        changes = decode_changes(records)
        if changes != self._stored.get(name, ()) and not self._has_unsaved_change(name, records):
            self._stored[name] = changes
            self._highest = max([self._highest, *(change.order for change in changes)])
            self._update(self._owners.list_stream_owners(name, changes))

    def _has_unsaved_change(self, job: str, records: Sequence[Mapping[str, Json]]) -> bool:
        """Return True if a local change has not reached the store. Once it has, the order of the records decides."""
        change = self._written.get(job)
        if change is None or change in records:
            return False
        at = change["at"]
        if not isinstance(at, float):
            return False
        last_stored_at, _ = replay(records)
        return at >= last_stored_at
