"""Runs the daemon's ``ClaimWriter`` in a fiber, and shows the checker what it does."""

from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.rows import make_unstarted_row
from cronstable.model.runs import Outcome
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.driver import STOP_TIMEOUT
from cronstable_daemon.engine.claims.launch import ClaimLauncher
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.rules.gaps import GapKind
from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.session import SWEEP_INTERVAL, Session
from cronstable_daemon.engine.claims.rules.types import AppendAnswered, Command, Event, Skip, Spawn
from cronstable_daemon.engine.claims.writer import ClaimWriter
from cronstable_daemon.model.open_run import Fate
from cronstable_daemon.simulator.claim_log_access import SimClaimLog
from cronstable_daemon.simulator.engine import FiberClock, FiberWakeup, Steps, follow, limit_time
from cronstable_daemon.simulator.faults import Moment
from cronstable_daemon.simulator.lease import SimLease
from cronstable_daemon.simulator.network import Network
from cronstable_daemon.simulator.node import DaemonProcess, Node
from cronstable_daemon.simulator.runs import SimScheduler
from cronstable_daemon.simulator.world import World


class _WatchedSession(Session):
    """A session that reports the moment between a won claim and its launch."""

    def __init__(self, world: World, node: Node, token: str, claims: ClaimLogClient) -> None:
        handover = Handover(token, world.timings[node].ttl)
        setup = world.setup
        super().__init__(
            node.name,
            token,
            handover,
            window=world.window,
            mode=setup.mode,
            late_starts_at_once=setup.limit,
            runs=claims.runs,
        )
        self._world = world
        self._node = node

    def feed(self, event: Event, now: Instant) -> tuple[Command, ...]:
        commands = super().feed(event, now)
        if isinstance(event, AppendAnswered) and not self.closing and any(isinstance(c, Spawn) for c in commands):
            self._world.on_moment(self._node, Moment.CLAIMED)
        return commands


class SimClaims:
    """The counterpart of ``ClaimsDriver``, for one election that never restarts. Implements ``LogListener``."""

    def __init__(
        self, process: DaemonProcess, network: Network, lease: SimLease, claims: ClaimLogClient, runs: SimScheduler
    ) -> None:
        self._process = process
        self._node = node = process.node
        self._network = network
        self._world = world = network.world
        self._checker = network.checker
        self._lease = lease
        self._claims = claims
        self._open_gaps = OpenGaps(claims)
        self._runs = runs
        self._is_in_round = True
        rng = process.rng.fork("claims")
        clock = FiberClock(node)
        self._session = session = _WatchedSession(world, node, rng.token(6), claims)
        session.load(world.jobs.values(), process.now())
        log = SimClaimLog(process, network, lease, session)
        if world.elects:
            lease.claims = claims.log = log
            claims.session = session
        self._writer = ClaimWriter(
            log=log,
            entries=log,
            session=session,
            claims=claims,
            launch=ClaimLauncher(
                claims=claims, gate=runs, launcher=runs.launcher, active=runs, progress=FiberWakeup(node), clock=clock
            ),
            active=runs,
            admissions=runs.admissions.component,
            # Pauses and durable runs are not simulated.
            is_paused=lambda job, at: False,
            sync_pauses=lambda session: {},
            take_over=frozenset,
            check_abandoned=self._resolve_abandoned,
            reports=self,
            clock=clock,
            ids=rng,
        )

    def can_claim(self) -> bool:
        return self._session.is_open and self._claims.may_work(self._session)

    # -- the loop -----------------------------------------------------------------------------------------------------

    def run(self) -> Steps[None]:
        session, claims = self._session, self._claims
        while True:
            claims.woken.clear()
            again = yield from follow(self._writer.run_round())
            self._settle_gaps()
            is_connected = not self._node.partitions and not self._network.faults
            is_healthy = is_connected and abs(self._node.clock.measure_error(self._world.engine.at)) < 3.0
            may_work = claims.may_work(session)
            self._checker.set_working(self._node.name, is_healthy and may_work and session.is_open)
            if not again:
                wait = session.compute_sleep(self._process.now(), may_work=may_work, longest=self._find_longest_sleep())
                self._is_in_round = False
                yield from follow(claims.woken.wait(wait))
                self._is_in_round = True

    def _settle_gaps(self) -> None:
        """Skip the occurrences that have left the window. ``onMissed`` is not simulated."""
        for gap in self._open_gaps.ready:
            for job in self._world.jobs.values() if gap.kind is GapKind.MISSED else ():
                for part in self._open_gaps.list_ranges(gap, job.name):
                    after, until = part.after, part.until
                    times = job.schedule.fires(max(after, int(self._world.setup.start)), until, until - after)
                    self._checker.record_gap(self._node, job.name, times)
            self._open_gaps.close(gap)

    def _resolve_abandoned(self, session: Session) -> None:
        """Record abandoned claims as interrupted at once, because there is no state store or process table to ask."""
        for run in session.find_abandoned():
            self._checker.record_interruption(self._node, run.key)
            fate = Fate.MAY_HAVE_STARTED if run.started_at is None else Fate.INTERRUPTED
            session.runs.record_fate(run.key.run_id, fate)
            row = make_unstarted_row(run.key, Outcome.UNKNOWN, at=self._process.now().wall)
            self._runs.admissions.component.on_recorded(row)

    # -- stopping -----------------------------------------------------------------------------------------------------

    def stop(self) -> Steps[None]:
        """Flush the log and return the unspawned claims. The fiber of ``run`` must have been cancelled."""
        yield from limit_time(self._node, STOP_TIMEOUT, follow(self._writer.close()))
        self._lease.claims_settled = self._session.state.pending_append is None and self._session.is_open
        self._writer.return_claims()

    @property
    def must_hand_over(self) -> bool:
        return self._session.must_hand_over

    def drain(self) -> Steps[None]:
        yield from follow(self._writer.notes.drain())

    def leave(self) -> Steps[None]:
        yield from follow(self._writer.notes.publish())

    # -- reports ------------------------------------------------------------------------------------------------------

    def record(self, name: str, at: EpochSeconds, decision: Decision) -> None:
        self._runs.record(self._world.jobs[name], at, decision)

    def record_skip(self, skip: Skip) -> None:
        self.record(skip.job, skip.at, Decision(Verdict.SKIP, Reason(skip.reason)))

    def record_append(self, seconds: Seconds, result: str) -> None:
        """Do nothing, because a simulation has no metrics."""

    def warn(self, kind: str, text: str) -> None:
        self._checker.record_alarm(self._node, kind, text)

    # -- idle time ----------------------------------------------------------------------------------------------------

    def _find_longest_sleep(self) -> Seconds:
        """Return the longest time to sleep. In a coarse simulation an idle process sleeps longer than the daemon."""
        state = self._session.state
        boot = self._process.now().boot
        leading = self._session.term is not None
        has_note = not leading and (self._runs.has_runs or not self._session.runs.is_idle)
        if not self._world.idle_interval or state.pending or has_note:
            return SWEEP_INTERVAL
        return self.find_next_poll(boot) - boot

    def find_next_poll(self, boot: float) -> float:
        """Return the boot time of the next idle poll. Polls are at fixed times, so skipping does not shift them."""
        return boot + self._poll_interval - boot % self._poll_interval

    def find_last_poll(self, boot: float) -> float:
        return boot - boot % self._poll_interval

    @property
    def _poll_interval(self) -> Seconds:
        return self._world.idle_interval if self._session.term is not None else 3 * self._world.idle_interval

    @property
    def next_due(self) -> EpochSeconds | None:
        """The time of the next occurrence to claim, or None on a follower."""
        return self._session.due.next_at if self._session.term is not None else None

    def skip_polls(self, boot: float) -> None:
        """Apply only the last poll of an idle leader before ``boot``. The earlier ones would find the same data."""
        now = self._process.now()
        last = self.find_last_poll(boot)
        if last <= now.boot:
            return
        handover = self._session.handover
        wall = self._session.correct(now).wall + last - now.boot
        due = self._session.due
        due.advance(wall)
        self._session.gaps.end_sweep(wall, None, due.next_at)
        if handover.is_read_due(last):
            to_cancel = handover.record_notes(self._peek_notes(), last, last)
            assert to_cancel is None, "an idle leader wants to write its handover note"

    def _peek_notes(self) -> tuple[bytes, ...]:
        return tuple(self._lease.store.lease.entries.values())

    def is_idle(self) -> bool:
        """Return True if no round is in progress and nothing is left to claim, launch or log."""
        session = self._session
        now = self._process.now()
        state = session.state
        left = session.left
        ahead = session.due.next_at
        if (
            session.closing
            or self._is_in_round
            or state.pending_append is not None
            or not (self._claims.pending.is_idle and session.handover.is_quiet(now.boot))
            or session.list_unlogged_starts(now.boot)
            or not session.runs.is_idle
        ):
            return False
        if session.term is None:
            return state.term is None
        has_claims = bool(state.pending or state.spawned or state.ledger.unstarted or state.ledger.open)
        has_sweep_left = bool(left.starts or left.skips or left.waiting)
        has_due_job = ahead is not None and ahead <= now.wall
        return (
            self.can_claim()
            and not (has_claims or has_sweep_left or has_due_job)
            and session.gaps.is_idle
            and session.waits.is_idle
            and not session.handover.has_changed(self._peek_notes(), now.boot)
            and self._checker.is_working(self._node.name)
        )
