"""Checks the invariants (S1, L2 and so on) that README.md lists.

The checker derives deadlines, terms and claims from requests, stored records and starts. It does not take them from
the rules under test.
"""

import math
from collections.abc import Callable, Mapping
from typing import Final

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.lease import Grant, Holder
from cronstable.model.policies import ClusterPolicy
from cronstable.model.runs import RunKey, Trigger
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.claims.rules.metadata import WAIT
from cronstable_daemon.engine.claims.rules.sweep import is_claimable
from cronstable_daemon.engine.claims.rules.types import Head, Record
from cronstable_daemon.simulator.node import DaemonProcess, Node
from cronstable_daemon.simulator.order import OrderChecker
from cronstable_daemon.simulator.types import Counts, Violation
from cronstable_daemon.simulator.world import World

LATE_AFTER: Final[Seconds] = 10.0
"""The delay after which a start counts as late."""
CATCH_UP_TIME: Final[Seconds] = 12.0
"""The uninterrupted time within which a leader must decide all overdue occurrences (L2)."""
RATE_WINDOW: Final[Seconds] = 30.0
"""The period over which a node's requests to a failing store are counted (L4)."""


class _Claim(Struct):
    """A claim that was written to the log."""

    job: str
    at: EpochSeconds
    attempt: int
    head: Head
    process_number: int  # -1 if the record has arrived after the death of its writer
    stored_at: float
    fence: int
    given_up: bool = False
    answered: bool = False


class Checker:
    """Collects the violations and statistics of a simulation. ``is_leader`` tells if a node would act as leader."""

    def __init__(self, world: World, is_leader: Callable[[Node], bool]) -> None:
        self._world = world
        self._is_leader = is_leader
        self.violations: list[Violation] = []
        self.counts = Counts()
        self._starts: dict[tuple[str, EpochSeconds], list[tuple[int, str]]] = {}
        self._decided: set[tuple[str, EpochSeconds]] = set()
        self._claims: dict[str, _Claim] = {}
        self._last_claim: dict[tuple[str, EpochSeconds], _Claim] = {}
        self._deadlines: dict[str, float] = {}
        self._fence = 0
        self._last_run_fence: tuple[int, DaemonProcess] | None = None
        self._head: Head | None = None
        self._floor: EpochSeconds | None = None
        self._log_deleted_at: float | None = None
        self._last_deletion = -1.0
        self._covered: list[tuple[float, EpochSeconds]] = []
        self._ahead_of_time: set[tuple[str, EpochSeconds]] = set()
        self._request_times: dict[tuple[str, str], list[float]] = {}
        self._working_periods: list[tuple[float, float]] = []
        self._working_since: tuple[str, float] | None = None
        self._led_until: float | None = None
        self._final_decisions: set[tuple[int, str, EpochSeconds]] = set()
        self._released: dict[int, tuple[int, int | None]] = {}  # the term and fence of each process's orderly release
        self._two_leaders_until = 0.0
        self._abstain_until = 0.0
        self._thawed_at: dict[str, float] = {}
        self._open_runs: dict[
            str, tuple[DaemonProcess, RunKey]
        ] = {}  # claimed runs with neither result nor interruption
        self._interrupted: set[str] = set()
        self._died_at: dict[int, float] = {}  # by process number
        self._order = OrderChecker(world)
        self._waited: set[tuple[str, EpochSeconds]] = set()
        self._logged_waits: set[tuple[str, EpochSeconds]] = set()

    def _report(self, invariant: str, text: str) -> None:
        self._world.log("!!", f"{invariant} {text}")
        self.violations.append(Violation(invariant, self._world.engine.at, text))
        if self._world.setup.first_only:
            self._world.engine.halted = True

    def record_alarm(self, node: Node, kind: str, text: str) -> None:
        self.counts.alarms[kind] = self.counts.alarms.get(kind, 0) + 1
        if kind != "unknown":
            self._world.log(node.name, f"alarm {kind}: {text}")

    # -- leadership ---------------------------------------------------------------------------------------------------

    def allow_two_leaders(self, seconds: Seconds) -> None:
        """Suspend S1 for ``seconds``. No lease can guarantee it after a deletion, an early expiry or a freeze."""
        self._two_leaders_until = max(self._two_leaders_until, self._world.engine.at + seconds)

    def _allows_two_leaders(self) -> bool:
        return self._world.engine.at < self._two_leaders_until

    def record_thaw(self, node: Node) -> None:
        """Record the end of a freeze. The node's clocks missed that time, so it may act after its real deadline."""
        self._thawed_at[node.name] = self._world.engine.at
        self.allow_two_leaders(2 * self._world.timings[node].ttl)

    def check_single_leader(self) -> None:
        """Check that at most one running node acts as leader (S1)."""
        names = [node.name for node in self._world.nodes if not node.stopped and self._is_leader(node)]
        if len(names) > 1 and not self._allows_two_leaders():
            self._report("S1", f"{' and '.join(names)} lead at the same time")

    def record_grant(self, node: Node, grant: Grant, *, sent: float, by: float, margin: Seconds) -> None:
        """Compute until when a node may act on a grant. A grant that arrives after ``by`` does not count."""
        boot = node.now().boot
        if boot <= by:
            deadline = sent + min(grant.ttl, self._world.timings[node].ttl) - max(margin, 1.0)
            self._deadlines[node.name] = deadline
            if deadline > boot:
                self._extend_leadership(self._world.engine.at + deadline - boot)

    def _extend_leadership(self, until: float) -> None:
        now = self._world.engine.at
        if self._led_until is not None and now > self._led_until:
            self.counts.worst_takeover = max(self.counts.worst_takeover, now - self._led_until)
        self._led_until = until

    def record_idle_skip(self, leader: str, seconds: Seconds) -> None:
        """Extend the leader's deadline by idle time that the simulation jumped over."""
        self.counts.skipped_seconds += seconds
        self._deadlines[leader] += seconds
        if self._led_until is not None:
            self._led_until += seconds

    def record_leader_gone(self) -> None:
        if self._led_until is not None:
            self._led_until = min(self._led_until, self._world.engine.at)

    def check_request(self, node: Node, operation: str, *, failing: bool, full: bool) -> None:
        """Check that a node sends at most two requests a second to a failing store or a full log (L4)."""
        if failing:
            self._check_rate(node, "a failing store")
        else:
            self._request_times.pop((node.name, "a failing store"), None)
        if operation == "append" and full and not failing:
            self._check_rate(node, "a full log")

    def _check_rate(self, node: Node, label: str) -> None:
        now = self._world.engine.at
        recent = [at for at in self._request_times.get((node.name, label), []) if at > now - RATE_WINDOW]
        recent.append(now)
        self._request_times[node.name, label] = recent
        if len(recent) > 2 * RATE_WINDOW + 5:
            self._report("L4", f"{node.name} asked {label} {len(recent)} times in {RATE_WINDOW:g} s")
            recent.clear()

    # -- the store ----------------------------------------------------------------------------------------------------

    def check_acquisition(self, node: Node, grant: Grant) -> None:
        """Check that a new term has a higher fence than all earlier ones (S3)."""
        self.counts.terms += 1
        if grant.fence <= self._fence:
            self._report("S3", f"{node.name} holds fence {grant.fence} after {self._fence}")
        self._fence = max(self._fence, grant.fence)

    def record_release(self, process: DaemonProcess, holder: Holder, *, is_orderly: bool) -> None:
        """Record a release request that reached the store, if it freed the lease of a running process."""
        lease = self._world.lease
        if not process.over and lease.released and lease.record is not None and lease.record.holder == holder:
            self.record_leader_gone()
            if is_orderly:
                self._released[process.number] = self.counts.terms, lease.last_fence

    def check_record(self, node: Node, number: int, data: bytes) -> None:
        """Check the term of a record that was written to the log (S3, S4), and record its claims and skips."""
        record = claim_records.decode(data)
        head, before = record.head, self._head
        if head.is_opening:
            if before is not None and head.fence <= before.fence:
                self._report("S3", f"{node.name} opened a term with fence {head.fence} after {before.fence}")
            if self._floor is None:
                self._floor = head.floor
            if self._log_deleted_at is not None:
                self._covered.append((self._log_deleted_at - self._world.window, head.floor))
                # A clock that ran far ahead claimed these above the new log's floor. They may start twice.
                self._ahead_of_time.update(key for key in self._last_claim if key[1] > head.floor)
                self._log_deleted_at = None
            self._head = head
        elif before is None or head.term != before.term:
            self._report("S4", f"{node.name} appended {number} in a term that a newer one had ended")
        process_number = -1 if node.process is None else node.process.number
        label = "opens term" if head.is_opening else "says"
        claims = " ".join(f"{start.job}/{self._format_time(start.at)}" for start in record.starts)
        self._world.log(node.name, f"record {number} is committed: {label} {head.fence} {claims}".rstrip())
        for index, start in enumerate(record.starts):
            stored_at, fence = self._world.engine.at, self._world.lease.last_fence
            claim = _Claim(start.job, start.at, start.attempt, head, process_number, stored_at, fence)
            self._claims[record.derive_run_id(index)] = self._last_claim[start.job, start.at] = claim
            self.counts.claimed += 1
        for key, waits in record.changes.metadata.items() if record.changes is not None else ():
            if key.startswith(WAIT):
                self._logged_waits.update((key.removeprefix(WAIT), wait[0]) for wait in waits or ())
        for skip in record.skips:
            self._check_skip(node, head, skip.job, skip.at, skip.reason, self._last_claim.get((skip.job, skip.at)))

    def _check_skip(
        self, node: Node, head: Head, job: str, at: EpochSeconds, reason: str, claim: _Claim | None
    ) -> None:
        self._decided.add((job, at))
        self.counts.skips[reason] = self.counts.skips.get(reason, 0) + 1
        self._world.log(node.name, f"skips {job} {self._format_time(at)}: {reason}")
        if reason != Reason.CLAIMED_NOT_STARTED or claim is None:
            return
        claim.given_up = True
        # A claim may be given up only if its process died, or could not return it in time to the node that leads now.
        term, fence = self._released.get(claim.process_number, (None, None))
        if claim.head.token == head.token:
            self._report("L2", f"{node.name} gave up its own claim of {job} {self._format_time(at)}")
        elif term == self.counts.terms - 1 and (claim.answered or claim.fence == fence):
            self._report("L2", f"the claim of {job} {self._format_time(at)} was lost in an orderly stop")

    def record_log_deleted(self) -> None:
        """Record that the claim log was deleted. Occurrences up to the next log's floor then count as claimed."""
        self._open_runs.clear()
        self._order.forget_claimed()
        self._last_deletion = self._world.engine.at
        if self._log_deleted_at is None:
            self._log_deleted_at = self._world.wall

    def record_append_answered(self, record: Record) -> None:
        for index in range(len(record.starts)):
            claim = self._claims.get(record.derive_run_id(index))
            if claim is not None:
                claim.answered = True

    # -- starts -------------------------------------------------------------------------------------------------------

    def check_start(self, process: DaemonProcess, job: Job, key: RunKey, fence: int | None) -> None:
        """Count the start of a run, and check its claim, fence, deadline and node (S2, S3, S5, S6)."""
        at = key.scheduled_at
        assert at is not None
        node, world = process.node, self._world
        claimed = fence is not None
        before = self._starts.setdefault((job.name, at), [])
        lateness = world.wall - at
        has_waited = (job.name, at) in self._waited
        late = lateness > LATE_AFTER and key.attempt == 0 and not has_waited
        self.counts.starts += 1
        self.counts.late += late
        self.counts.retries += key.attempt > 0
        if key.attempt == 0:
            self.counts.worst_lateness = max(self.counts.worst_lateness, lateness)
        notes = "".join((" late" if late else "", f" attempt {key.attempt}" if key.attempt else ""))
        world.log(node.name, f"starts {job.name} {self._format_time(at)}{notes}{f' fence {fence}' if claimed else ''}")
        self._decided.add((job.name, at))
        if fence is not None:
            self._check_run_fence(process, f"{job.name} {self._format_time(at)}", fence)
            self._check_claimed_start(process, job, key, before)
        elif world.elects and job.options.cluster_policy is ClusterPolicy.LEADER:
            self._report("S2", f"{node.name} started {job.name} {self._format_time(at)} without a claim")
        for invariant, text in self._order.check_start(process, job, key, is_claimed=claimed):
            if not self._allows_two_leaders():
                self._report(invariant, f"{node.name} at {self._format_time(at)}: {text}")
        before.append((key.attempt if claimed else -1, node.name))

    def _check_run_fence(self, process: DaemonProcess, label: str, fence: int) -> None:
        """Check that the fence passed to a run is not lower than that of the previous run on any node (S3)."""
        before = self._last_run_fence
        self._last_run_fence = (fence, process)
        if before is None or fence >= before[0]:
            return
        # A leader that was frozen, or whose lease the store dropped, may briefly overlap with its successor.
        if before[1] is process or not self._allows_two_leaders():
            self._report("S3", f"{process.node.name} started {label} with fence {fence} after {before[0]}")

    def _check_claimed_start(
        self, process: DaemonProcess, job: Job, key: RunKey, before: list[tuple[int, str]]
    ) -> None:
        node, at = process.node, key.scheduled_at
        label = f"{job.name} {self._format_time(at or 0)} attempt {key.attempt}"
        claim = self._claims.get(key.run_id)
        if claim is None or (claim.job, claim.at, claim.attempt) != (job.name, at, key.attempt):
            self._report("S2", f"{node.name} started {label} without a claim in the log")
        elif (
            claim.given_up and self._thawed_at.get(node.name, -1.0) < claim.stored_at and not self._allows_two_leaders()
        ):
            self._report("S2", f"{node.name} started {label} after its claim was given up")
        if claim is not None and claim.stored_at > self._last_deletion and key.run_id not in self._interrupted:
            self._open_runs[key.run_id] = (process, key)
        others = [name for attempt, name in before if attempt == key.attempt]
        if others and (job.name, at) not in self._ahead_of_time:
            self.counts.duplicates += 1
            self._report("S2", f"{label} was started by {others[0]} and by {node.name}")
        if key.trigger is Trigger.RETRY:
            owner = next((name for attempt, name in reversed(before) if attempt == key.attempt - 1), node.name)
            if owner != node.name:
                self._report("S6", f"{node.name} continues the retries of {owner} at {label}")
        deadline = self._deadlines.get(node.name, 0.0)
        if node.now().boot >= deadline:
            self._report("S5", f"{node.name} started {label} {node.now().boot - deadline:.3f} s after its deadline")

    def record_wait(self, job: str, at: EpochSeconds) -> None:
        """Count an occurrence that an admission rule delays."""
        self._waited.add((job, at))
        self.counts.waited = len(self._waited)

    def check_decision(self, node: Node, job: Job, at: EpochSeconds, decision: Decision) -> None:
        """Check that a process records at most one final decision for an occurrence (O1), and count skips."""
        if node.process is None:
            return
        key = (node.process.number, job.name, at)
        if key in self._final_decisions:
            self._report("O1", f"{node.name} has two terminal records of {job.name} {self._format_time(at)}")
        # An occurrence that a fast clock has skipped still runs at its real time.
        if decision.reason is not Reason.LATE_RESYNC or at <= self._world.setup.start + self._world.engine.at:
            self._final_decisions.add(key)
        if decision.verdict is Verdict.SKIP and not (self._world.elects and is_claimable(job)):
            self.counts.skips[decision.reason] = self.counts.skips.get(decision.reason, 0) + 1
            self._decided.add((job.name, at))

    def record_gap(self, node: Node, job: str, times: tuple[EpochSeconds, ...]) -> None:
        """Count the occurrences that a leader records as missed, and check that none has a claim (O1)."""
        for at in times:
            claim = self._last_claim.get((job, at))
            if claim is not None and claim.stored_at > self._last_deletion:
                self._report("O1", f"{node.name} records {job} {self._format_time(at)} as missed, but it was claimed")
            self.counts.skips[Reason.OUTSIDE_WINDOW] = self.counts.skips.get(Reason.OUTSIDE_WINDOW, 0) + 1

    # -- ends ---------------------------------------------------------------------------------------------------------

    def record_result(self, key: RunKey) -> None:
        self._open_runs.pop(key.run_id, None)
        self._order.forget(key.run_id)

    def record_interruption(self, node: Node, key: RunKey) -> None:
        self._world.log(node.name, f"records {key.job} {self._format_time(key.scheduled_at or 0)} as interrupted")
        self._interrupted.add(key.run_id)
        self._open_runs.pop(key.run_id, None)
        self._order.forget(key.run_id)

    def record_death(self, process: DaemonProcess) -> None:
        self._died_at[process.number] = self._world.engine.at

    def check_all_ended(self) -> None:
        """Check that each claimed run of a dead process has a result or is recorded as interrupted (O2).

        A leader must have had time to notice. Call this after ``check_all_decided``.
        """
        needed = max(timing.ttl for timing in self._world.timings.values()) + CATCH_UP_TIME
        for process, key in self._open_runs.values():
            died_at = self._died_at.get(process.number, math.inf)
            if any(until - max(since, died_at) >= needed for since, until in self._working_periods):
                label = f"{key.job} {self._format_time(key.scheduled_at or 0)} attempt {key.attempt}"
                self._report("O2", f"{label} started on {process.node.name} and has no result and no interruption")

    # -- liveness -----------------------------------------------------------------------------------------------------

    def set_working(self, name: str, is_working: bool) -> None:
        """Record whether a node can claim and start runs now."""
        now = self._world.engine.at
        if is_working and self._working_since is None:
            self._working_since = (name, now)
        elif not is_working and self._working_since is not None and self._working_since[0] == name:
            if now - self._working_since[1] > 1.0:
                self._working_periods.append((self._working_since[1], now))
            self._working_since = None

    def is_working(self, name: str) -> bool:
        return self._working_since is not None and self._working_since[0] == name

    def record_stand_down(self, seconds: Seconds) -> None:
        """Suspend L1 while a node with a bad clock abstains from the election. It may be the only candidate."""
        self._abstain_until = max(self._abstain_until, self._world.engine.at + seconds + 30.0)

    def check_recovery(self, *, is_term_open: bool) -> None:
        """Check that exactly one node leads, with an open term, once the cluster has had time to recover (L1)."""
        if self._world.engine.at < self._abstain_until:
            return
        names = [node.name for node in self._world.nodes if self._is_leader(node)]
        if len(names) != 1:
            self._report("L1", f"{len(names)} nodes lead while there are no faults: {', '.join(names) or 'none'}")
        elif not is_term_open:
            self._report("L1", f"{names[0]} leads without faults but has not opened its term")

    def check_all_decided(self, due: Mapping[str, tuple[EpochSeconds, ...]], end: float) -> None:
        """Check that each occurrence was started or skipped, provided that a leader had time to decide it (L2)."""
        if self._working_since is not None:
            self.set_working(self._working_since[0], False)
        window, start = self._world.window, self._world.setup.start
        if self._log_deleted_at is not None:
            self._covered.append((self._log_deleted_at - window, math.floor(start + end)))
        floor = self._floor if self._floor is not None else 0
        for name, fires in due.items():
            for at in fires:
                self.counts.due += 1
                if (name, at) in self._decided or (name, at) in self._logged_waits:
                    continue
                self.counts.misses += 1
                first = at - start
                last = min(at - start + window - 5.0, end)
                if any(since < at <= covered + 1 for since, covered in self._covered):
                    continue
                if at > floor + 1 and any(
                    min(b, last) - max(a, first) >= CATCH_UP_TIME for a, b in self._working_periods
                ):
                    self._report("L2", f"{name} {self._format_time(at)} was neither started nor skipped")

    def _format_time(self, at: EpochSeconds) -> str:
        return f"T={at - int(self._world.setup.start)}"
