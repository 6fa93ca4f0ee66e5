"""Keeps the work that this node has left to another, until it knows the result."""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_view import ClusterView
from cronstable.model.decision import ELECTION_SKIPS, DecisionRecord, Reason, Verdict
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job, is_every_node
from cronstable.model.runs import RunKey, RunRecord
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, clip, has_occurrence, subtract
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.merging import list_known
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.self_description import SETTLING_TIME, SelfDescription
from cronstable_daemon.features.leaseless.first_times import FirstTimes
from cronstable_daemon.features.leaseless.rollout import Rollout
from cronstable_daemon.features.leaseless.rules.circumstances import get_owner, is_made_up_soon, merge_circumstances
from cronstable_daemon.features.leaseless.rules.departures import FOR_EVER, DepartureTracker
from cronstable_daemon.features.leaseless.rules.losses import add_times, intersect, is_over, keep_single_times
from cronstable_daemon.features.leaseless.rules.messages import (
    LEFT,
    AskAboutWork,
    Circumstances,
    JobAnswer,
    OpenWork,
    OrphanedRun,
    WorkAnswer,
)

REMOVED_JOBS_KEPT: Final = 86_400
"""For so many seconds a node remembers which occurrences of a removed job have run."""
ORPHANS_PER_QUESTION: Final = 100
LONGEST_DEFERRAL: Final[Seconds] = 300.0
"""An attempt that the election has deferred for so long is not made again, as a catch-up whose job has moved."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class OpenWorkList(RunObserver):
    """The work of other nodes of which this node has seen no result.

    An occurrence is *open* from the moment this node leaves it to another. It is *known* once some node has a run or a
    row for it. An *orphan* is a run or a retry of a daemon that has fallen silent.
    ``DepartureTracker`` holds the orphans.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _scopes: JobScopes
    _gate: Gate
    _due: DueQueue
    _catch_up: CatchUp
    _cluster: ClusterManager
    _own: OwnWork
    _replica: Replica
    _feed: PeerFeed
    _description: SelfDescription
    _departures: DepartureTracker
    _rollout: Rollout
    _first_times: FirstTimes
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._jobs = self._gate.jobs
        self._open: dict[str, list[TimeRange]] = {}
        self._circumstances: dict[str, Circumstances] = {}  # of the open times
        self._known: dict[str, list[TimeRange]] = {}  # the times that have a run or a row, here or elsewhere
        self._deferred: dict[str, dict[EpochSeconds, float]] = {}  # each until a boot time
        self._agreed_at: list[EpochSeconds] = []  # for each job set, when this node first saw a quorum with it
        self._is_agreed = False

    # -- which occurrences count --------------------------------------------------------------------------------------

    def load(self) -> None:
        """Follow a reload. An edited job keeps the open times that both of its schedules have."""
        before = self._jobs
        self._jobs = self._gate.jobs
        self._is_agreed = False
        removed = []
        for name, times in tuple(self._open.items()):
            job, old = self._find_job(name), before.get(name)
            if old is not None and name not in self._jobs:
                removed.append(OpenWork(name, identify_schedule(old), tuple(times), (), self._get_circumstances(name)))
            is_same = job is not None and old is not None and job.schedule.is_written_like(old.schedule)
            self._set_open(name, times if is_same else keep_single_times(times))
        oldest = self._clock.now().wall - REMOVED_JOBS_KEPT
        for name, known in tuple(self._known.items()):
            if name not in self._jobs and known[-1].until <= oldest:
                del self._known[name]
        for work in removed:
            self._add(work)  # It stays open if its job was only renamed.

    def find_quorum(self) -> ClusterView | None:
        """Return the view if this node has a quorum, or else None. Also note the first quorum with each job set."""
        view = self._own.get_view()
        if view is None or not view.quorate or view.conflict:
            return None
        if not self._is_agreed:
            self._is_agreed, now = True, int(self._clock.now().wall)
            self._agreed_at = [*(at for at in self._agreed_at if at < now), now]
            self._description.note_quorum(now)
        return view

    def follow_formation(self) -> None:
        """Open the times of a new cluster's first seconds, if a node has failed."""
        self.find_quorum()
        for name, times in self._first_times.release().items():
            self._add_open(name, times, Circumstances(owners=tuple(self._first_times.owners)))

    def _find_job(self, name: str) -> Job | None:
        """Return the job if it has occurrences that an election assigns."""
        job = self._jobs.get(name)
        return job if job is not None and name in self._due and self._scopes.is_elected(job) else None

    def _counts_after(self, name: str) -> EpochSeconds:
        """Return since when the cluster has had the job. Earlier occurrences were due only on a minority."""
        index = bisect_left(self._agreed_at, self._due.get_loaded_at(name))
        if index == len(self._agreed_at):
            return FOR_EVER
        return self._agreed_at[index] + (0 if self._due.is_original(name) else SETTLING_TIME)

    # -- this node's decisions ----------------------------------------------------------------------------------------

    def on_decided(self, record: DecisionRecord) -> None:
        name = record.job
        at = record.scheduled_at
        decision = record.decision
        if at is None:
            return
        if name in self._deferred:
            self._deferred[name].pop(at, None)
        is_late = decision.reason is Reason.LATE_RESYNC and record.provisional
        if not (is_late or decision.reason in ELECTION_SKIPS) or not self._cluster.has_peers:
            return
        if decision.verdict is Verdict.DEFER:
            self._deferred.setdefault(name, {})[at] = self._clock.now().boot + LONGEST_DEFERRAL
        view = self._own.get_view()
        if is_late or (view is not None and view.stale):
            self._first_times.note_stall()
        self.find_quorum()
        due = TimeRange(int(decision.evidence.get("first") or at) - 1, at)
        other = get_owner(decision)
        owners = () if other is None or other == self._replica.node else (other,)
        if self._due.is_original(name):
            self._first_times.set_aside(name, due, owners)
        if not self._first_times.is_excused(at) and all(map(self._shares_runs, owners)):
            self._leave(name, due, owners)

    def _leave(self, name: str, due: TimeRange, owners: tuple[str, ...]) -> None:
        """Open the times that this node leaves to the election, if they count."""
        circumstances = Circumstances(self._is_in_change(), owners=owners)
        if times := clip([due], self._counts_after(name)):
            self._add_open(name, times, circumstances)
        elif self._counts_early(name, due.until):
            self._add_open(name, [due], replace(circumstances, early=(due,)))

    def _is_in_change(self) -> bool:
        """Return True if the nodes have different files, or a member has stopped in order."""
        view = self._own.get_view()
        if view is None:
            return False
        if self._cluster.has_other_job_set or view.conflicting_sizes or view.conflicting_policies:
            return True
        stopped = filter(self._departures.is_stopped, self._departures.absences)
        return not all(map(self._replica.has_left, stopped))

    def _counts_early(self, name: str, at: EpochSeconds) -> bool:
        """Return True if a time can be missed although the job's edit has not reached a quorum yet."""
        job = self._find_job(name)
        return job is not None and self._cluster.has_other_job_set and not is_made_up_soon(job, at)

    def _shares_runs(self, node: str) -> bool:
        """Return True if ``node`` sends updates. Otherwise, what is left to it would never become known."""
        last = self._replica.get_last_update(node)
        return last is not None and not (last.sender.is_stopping and self._has_unannounced_daemon(node))

    def _has_unannounced_daemon(self, node: str) -> bool:
        """Return True if a daemon that sends no messages has appeared on a node since its last orderly stop."""
        absence = self._departures.absences.get(node)
        return absence is not None and self._rollout.unannounced.get(node, 0) >= absence.after

    def on_admitted(self, job: Job, key: RunKey) -> None:
        if key.nominal_time is not None and not is_every_node(job):
            self._description.note_start(key.nominal_time)

    def on_recorded(self, record: RunRecord) -> None:
        if self._cluster.has_peers:
            self.close(record.key.job, list_known([record]))

    def on_left(self, job: Job, key: RunKey) -> None:
        if self._cluster.has_peers:
            self.close(job.name, list_known((), [key]))

    # -- the open work ------------------------------------------------------------------------------------------------

    def list_jobs(self) -> list[str]:
        """Return the jobs that have open work. With a shared store, the run lists and retry records cover orphans."""
        if self._state.shared or not self._cluster.has_peers:
            self._departures.orphans.clear()
        if not self._cluster.has_peers:
            self._open.clear()
            self._circumstances.clear()
        # A peer that lacks a rename knows the open times only under the former name.
        names = (name for job in self._open for name in self._loaded.names.list_all(job))
        return [*dict.fromkeys((*names, *self._departures.orphans))]

    def close(self, name: str, times: Sequence[TimeRange], orphans: Iterable[OrphanedRun] = ()) -> None:
        """Note that ``times`` have a run or a row, and that ``orphans`` need no report any more."""
        self._departures.drop(name, orphans)
        if times:
            job = self._jobs.get(name)
            self._known[name] = add_times(self._known.get(name, ()), times, job.schedule if job else None)
            self._set_open(name, self._open.get(name, ()))

    def _get_circumstances(self, name: str) -> Circumstances:
        return self._circumstances.get(name, Circumstances())

    def _add_open(self, name: str, times: Sequence[TimeRange], circumstances: Circumstances) -> None:
        before = self._open.get(name, ())
        self._circumstances[name] = merge_circumstances(self._get_circumstances(name), before, circumstances, times)
        self._set_open(name, add_times(before, times))

    def _set_open(self, name: str, times: Sequence[TimeRange]) -> None:
        """Replace the job's open times. Known times, and ranges without an occurrence, are left out."""
        job = self._find_job(name) if times else None
        left = []
        if job is not None:
            unknown = subtract(times, self._known.get(name, ()))
            left = [each for each in unknown if has_occurrence(job.schedule, each)]
        if left:
            self._open[name] = left
        else:
            self._open.pop(name, None)
            self._circumstances.pop(name, None)

    def update(self, name: str) -> None:
        """Close the job's work for which the replica has a run or a row, and the times that do not count as missed."""
        table = self._replica.table
        rows = table.list_rows(name)
        orphans = self._departures.orphans.get(name, ())
        running = [run.key for node, run in table.list_running(name) if node != self._replica.node]
        times = self._open.get(name, ())
        oldest = times[0].after if times else FOR_EVER
        recent = (row for row in rows if (row.skipped_until or row.key.scheduled_at or 0) > oldest)
        seen = list_known(recent, (*running, *(each.key for each in orphans)))
        over = [each for each in orphans if self._is_over(each, rows, running)]
        self.close(name, intersect(times, seen), over)
        if (formed_at := self._description.formed_at) is not None:  # No time was due before the first quorum.
            self._set_open(name, clip(self._open.get(name, ()), formed_at))

    def _is_over(self, orphan: OrphanedRun, rows: Sequence[RunRecord], running: Sequence[RunKey]) -> bool:
        """Return True if an orphan needs no report: its daemon has spoken since, or its result or retry is known."""
        key, update = orphan.key, self._replica.get_last_update(orphan.node)
        if (self._jobs.get(key.job) if orphan.has_failed else self._gate.find_job(key.job)) is None:
            return True
        # A later update no longer lists the work, or makes it an orphan of its own when its daemon falls silent.
        is_outdated = update is not None and update.sender.instance == orphan.instance and update.at > orphan.seen_at
        if is_outdated or orphan.instance == self._replica.sender().instance:
            return True
        if self._is_in_contact(orphan):
            return False
        if orphan.has_failed and (retry := self._own.retries.get(key.job)) and retry.scheduled_at == key.nominal_time:
            return True
        return is_over(orphan, rows, (*running, *self._own.list_keys(key.job)))

    def describe(self, name: str, until: EpochSeconds, found_by: float) -> OpenWork | None:
        """Return the job's open times up to ``until``, and its orphans from before the boot time ``found_by``."""
        if (job := self._gate.find_job(name)) is None:
            return None
        if job.name not in self._open and name not in self._departures.orphans:
            return None
        times = subtract(intersect(self._open.get(job.name, ()), [TimeRange(0, until)]), self.list_pending(job.name))
        found = self._departures.orphans.get(name, {}).items()
        orphans = (each for each, at in found if at <= found_by or each.instance.endswith(LEFT))
        listed = tuple(islice(orphans, ORPHANS_PER_QUESTION))
        work = OpenWork(name, identify_schedule(job), tuple(times), listed, self._get_circumstances(job.name))
        return work if work.times or work.orphans else None

    def narrow(self, work: OpenWork) -> OpenWork:
        """Return ``work`` without the times that have been closed since it was described."""
        return replace(work, times=tuple(intersect(work.times, self._open.get(work.job, ()))))

    def list_pending(self, name: str) -> list[TimeRange]:
        """Return the occurrences that this node runs, or may still start. A stopping node starts no deferred one."""
        boot = self._clock.now().boot
        deadlines = self._deferred.pop(name, {})
        deferred = {at: until for at, until in deadlines.items() if until > boot}
        if deferred:
            self._deferred[name] = deferred
        times = list(self._own.list_times(name))
        if not self._loaded.stopping:
            times += deferred.keys()
        if name in self._jobs:
            times += self._catch_up.list_backlog(self._jobs[name])
        return [TimeRange.of(at) for at in times]

    # -- answering ----------------------------------------------------------------------------------------------------

    async def answer(self, question: AskAboutWork) -> WorkAnswer:
        """Answer another node, and keep its work open here too."""
        if any(work.orphans for work in question.work):
            await self._feed.refresh()
        self._departures.absences = question.absences | self._departures.absences
        for work in question.work:
            self._add(work)
        return self.tell(question, is_own=False)

    def _add(self, work: OpenWork) -> None:
        if (job := self._gate.find_job(work.job)) is not None and self._cluster.has_peers:
            times = work.times if work.schedule == identify_schedule(job) else keep_single_times(work.times)
            self._add_open(job.name, times, work.circumstances)
            for orphan in work.orphans:
                self._departures.add(orphan, self._clock.now().boot)
            self.update(work.job)

    def tell(self, question: AskAboutWork, *, is_own: bool) -> WorkAnswer:
        """Return what this node knows of the work in ``question``. ``is_own`` is set if this node asks itself.

        Another node is told that the work of this node's jobs is pending, so that only the owner reports a loss.
        """
        jobs = {work.job: self._answer_for_job(work, is_own=is_own) for work in question.work}
        watched = TimeRange(self._due.since, self._due.through or 0)
        return WorkAnswer(self._replica.node, watched, self._find_absences(), jobs, peer_names=self._name_peers())

    def _answer_for_job(self, work: OpenWork, *, is_own: bool) -> JobAnswer:
        job = self._gate.find_job(work.job)
        # This node may have the same orphan from a later update of its daemon.
        still_open = {(each.key, each.has_failed) for each in self._departures.orphans.get(work.job, ())}
        pending = self.list_pending(work.job)
        is_pending = bool(intersect(work.times, pending)) or any(map(self._is_in_contact, work.orphans))
        over: tuple[OrphanedRun, ...] = ()
        if job is not None:
            if not is_own and self._find_job(job.name) and self._gate.may_start(job):
                is_pending = True  # This node owns the job.
            over = tuple(each for each in work.orphans if (each.key, each.has_failed) not in still_open)
        known = add_times((), intersect(work.times, self._list_known(work.job)))
        return JobAnswer(tuple(known), over, is_pending, self._list_agreed(work))

    def _name_peers(self) -> dict[str, str]:
        """Return the name of each peer that this node has met, by address."""
        if (view := self._own.get_view()) is None:
            return {}
        return {peer.host: peer.node_name for peer in view.peers if peer.node_name}

    def _find_absences(self) -> dict[str, TimeRange]:
        absent = self._departures.absences.items()
        return {node: each for node, each in absent if not self._has_unannounced_daemon(node)}

    def find_ended_absences(self) -> dict[str, TimeRange]:
        """Return the absences of the nodes that have returned. No later event can shorten those."""
        return {node: each for node, each in self._find_absences().items() if not self._departures.is_stopped(node)}

    def _list_agreed(self, work: OpenWork) -> tuple[TimeRange, ...]:
        agreed = subtract(self._open.get(work.job, ()), self._get_circumstances(work.job).early)
        return tuple(intersect(work.circumstances.early, agreed))

    def _list_known(self, job: str) -> list[TimeRange]:
        """Return the job's times that have a run or a row, under any of its names."""
        known: list[TimeRange] = []
        for name in self._loaded.names.list_all(job):
            known += (*self._known.get(name, ()), *list_known(self._replica.table.list_rows(name)))
        return known

    def _is_in_contact(self, orphan: OrphanedRun) -> bool:
        """Return True if the orphan's daemon sends updates again, or has not left the run yet."""
        update = self._replica.get_update(orphan.node)
        if update is not None and update.sender.instance + LEFT == orphan.instance:
            return any(run.key == orphan.key for run in update.running)
        return update is not None and update.sender.instance == orphan.instance
